package datadir

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// takeTwoSnapshots leaves a stopped node with a snapshot that has the object "a", and a later one that also has "b".
// The clock was wrong by the given number of years when the first was taken.
func takeTwoSnapshots(t *testing.T, opts NodeOptions, years int) (first, second string) {
	d := start(t, opts)
	putKeys(t, d, "a")
	name, err := d.takeSnapshot(t.Context())
	first = upgradePrefix + time.Now().UTC().AddDate(years, 0, 0).Format(snapshotTimeFormat)
	mustSucceed(t, err, os.Rename(snapshotPath(d.dir.path, name), snapshotPath(d.dir.path, first)))
	putKeys(t, d, "b")
	second, err = d.takeSnapshot(t.Context())
	mustSucceed(t, err, d.StopWithShortTimeout())
	return first, second
}

var clockErrors = map[string]int{"clock was behind": -1, "clock was ahead": 1}

// The advice and salvage go by the content of the snapshots, and not by their dates.
func TestAdviceAfterWrongClock(t *testing.T) {
	for name, years := range clockErrors {
		t.Run(name, func(t *testing.T) {
			opts := options(t.TempDir())
			takeTwoSnapshots(t, opts, years)
			mustSucceed(t, os.Remove(filepath.Join(opts.Config.Data.Dir, metadataName)))
			salvaged := followAdvice(t, opts, expectRefusal(t, opts, codeMetadataLost))
			if restored := findStoredKeys(t, start(t, opts), "a", "b"); salvaged != "ab" || restored != "ab" {
				t.Errorf("salvaged %q, restored %q", salvaged, restored)
			}
		})
	}
}

// A restore holds a snapshot on a block disk that has more than the restored store, whatever their dates (invariant 6).
func TestRestoreHoldsLaterDiskSnapshot(t *testing.T) {
	for name, years := range clockErrors {
		t.Run(name, func(t *testing.T) {
			opts := options(t.TempDir())
			first, second := takeTwoSnapshots(t, opts, years)
			c := opts.Config.Data
			place := diskSnapshot(singleDiskPath(c))
			mustSucceed(t, createPrivateDir(place.dir()), os.Rename(snapshotPath(c.Dir, second), place.storePath()))
			_, err := runRestore(t.Context(), opts.Config, first)
			if mustSucceed(t, err); !loadHold(c).protects(diskSnapshotEntry) {
				t.Error("the only snapshot with the later object would be replaced")
			}
		})
	}
}

// A snapshot from before a reset would take the node back into a cluster that it has left.
func TestAdviceIgnoresFormerCluster(t *testing.T) {
	for _, isReset := range []bool{false, true} {
		opts := options(t.TempDir())
		d := start(t, opts)
		name, err := d.takeSnapshot(t.Context())
		mustSucceed(t, err, d.watchStore(), d.StopWithShortTimeout())
		if isReset {
			_, err = runReset(t.Context(), opts.Config, true)
			d = start(t, opts)
			mustSucceed(t, err, d.watchStore(), d.StopWithShortTimeout())
		}

		mustSucceed(t, os.Remove(d.dir.filePath(metadataName)))
		advice := expectRefusal(t, opts, codeMetadataLost)
		if strings.Contains(advice, "restore "+name) == isReset {
			t.Errorf("reset: %v: %s", isReset, advice)
		}
	}
}

// A failing device can damage the node key together with the store. The advised restore must still work (invariant 3),
// but not in the directory of another node.
func TestDiskSnapshotReplacesDamagedNodeKey(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		opts, _ := diskSnapshotOptions(t, mount)
		d := start(t, opts)
		putInline(t, d, "a")
		mustSucceed(t, updateDiskSnapshot(t, d, true), d.StopWithShortTimeout())

		for _, damaged := range [][]string{{metadataName}, {metadataName, keyName}} {
			opts.Config.Data.Dir = copyDataDir(t, d.dir.path)
			for _, name := range damaged {
				mustSucceed(t, os.Truncate(filepath.Join(opts.Config.Data.Dir, name), 0))
			}
			followAdvice(t, opts, expectRefusal(t, opts, codeMetadataLost))
			restored := start(t, opts)
			mustSucceed(t, readInline(t, restored, "a"), restored.StopWithShortTimeout())
		}

		other := start(t, options(t.TempDir()))
		mustSucceed(t, other.StopWithShortTimeout(), os.Truncate(other.dir.filePath(keyName), 0))
		opts.Config.Data.Dir = other.dir.path
		_, err := runRestore(t.Context(), opts.Config, listDiskSnapshots(opts.Config.Data)[0].Name)
		if err == nil || !strings.Contains(err.Error(), "differs from that of the snapshot") {
			t.Errorf("a restore into the directory of another node: %v", err)
		}
	})
}
