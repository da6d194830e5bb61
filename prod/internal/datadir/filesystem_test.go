package datadir

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"granary/prod/internal/datadir/internal/fscheck"
	"granary/prod/internal/refusal"
)

// A start on a read-only file system or on one without inodes is refused, and succeeds after the remedy.
func TestUnwritableDataDirIsRefused(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		opts := options(filepath.Join(mount, "data"))
		mustSucceed(t, start(t, opts).StopWithShortTimeout())
		expectRefusal := func(code refusal.Code, remedy string) {
			t.Helper()
			_, err := tryStart(t.Context(), opts)
			if refusal.CodeOf(err) != code || !strings.Contains(fmt.Sprint(err), remedy) {
				t.Fatalf("Start: %v, want %s", err, code)
			}
		}

		runCommand(t, "mount", "-o", "remount,ro", mount)
		expectRefusal(fscheck.CodeDiskReadOnly, "mount it read-write")
		runCommand(t, "mount", "-o", "remount,rw,nr_inodes=400", mount)
		for i := 0; os.WriteFile(filepath.Join(mount, fmt.Sprint(i)), nil, 0o600) == nil; i++ {
		}
		expectRefusal(fscheck.CodeDiskFull, "out of inodes")
		runCommand(t, "mount", "-o", "remount,nr_inodes=4000", mount)
		start(t, opts)
	})
}

// Removing the snapshot on a block disk deletes all of its files, and no others.
func TestDiskSnapshotRemovalSparesForeignFiles(t *testing.T) {
	place := diskSnapshot(t.TempDir())
	kept := map[string]bool{
		"OWNER":                               false,
		"metadata.db":                         false,
		"metadata.db.tmp":                     false,
		"node/node.key":                       false,
		"metadata.db-values/00000000000000a1": false,
		"metadata.db-values/00000000000000a2.tmp": false,
		"metadata.db.bak":                         true,
		"node/.DS_Store":                          true,
		"metadata.db-values/@eaDir/index":         true,
	}
	for name := range kept {
		path := filepath.Join(place.dir(), name)
		mustSucceed(t, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600))
	}
	mustSucceed(t, place.remove(nil))
	for name, want := range kept {
		if _, err := os.Stat(filepath.Join(place.dir(), name)); (err == nil) != want {
			t.Errorf("%s: %v, want kept: %t", name, err, want)
		}
	}
}
