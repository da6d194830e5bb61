package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"granary/core/lib/kv"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/storage/refusal"
	"granary/prod/internal/system/durable"
)

// A store that loses rows while the node runs keeps its good snapshot. The node then refuses to start until the loss is
// accepted, and the hold lasts until it is released.
func TestLostRowsKeepGoodSnapshot(t *testing.T) {
	opts := options(t.TempDir())
	opts.Config.Metadata.Snapshots = 1
	d := start(t, opts)
	putKeys(t, d, "vanishing")
	good, err := d.takeSnapshot(t.Context())
	mustSucceed(t, err)
	putKeys(t, d, "later")
	deleteRowsOf(t, d, "vanishing")
	if _, err := d.takeSnapshot(t.Context()); !errors.Is(err, ErrSnapshotDamaged) {
		t.Errorf("a snapshot of the damaged store: %v", err)
	}
	if names := listSnapshotNames(t, d.dir.path); !slices.Equal(names, []string{good}) {
		t.Errorf("snapshots %v, want %s", names, good)
	}
	expectStatusText(t, d, "metadata store of this node is damaged", true)
	if d.snapshots.expendableBytes() > 0 || refusal.CodeOf(d.awaitStop(t)) != codeRowsMissing {
		t.Error("a full disk would delete the good snapshot, or the node goes on serving")
	}
	mustSucceed(t, d.StopWithShortTimeout())

	if salvaged := followAdvice(t, opts, expectRefusal(t, opts, codeRowsMissing)); salvaged != "latervanishing" {
		t.Errorf("the advised salvage has written %q", salvaged)
	}
	d = start(t, opts)
	if found := findStoredKeys(t, d, "vanishing", "later"); found != "later" {
		t.Errorf("the accepted store has %q", found)
	}
	for _, confirmed := range []bool{false, true} {
		if _, err := runRelease(t.Context(), opts.Config, confirmed); errors.Is(err, ErrNotConfirmed) == confirmed {
			t.Errorf("release, confirmed %v: %v", confirmed, err)
		}
		mustSucceed(t, d.watchStore())
		_, err := d.takeSnapshot(t.Context())
		if kept := slices.Contains(listSnapshotNames(t, d.dir.path), good); err != nil || kept == confirmed {
			t.Errorf("released: %v, kept: %v, %v", confirmed, kept, err)
		}
		expectStatusText(t, d, "granary snapshot release", !confirmed)
	}
}

// If a damaged page has held only block references, their objects are still readable. Accepting the store must bring
// the references back at once, because the hold may be released even before the next start.
func TestAcceptedStoreRegainsBlockReferences(t *testing.T) {
	opts := newPopulatedStore(t)
	d := start(t, opts)
	mustSucceed(t, d.kv.Update(t.Context(), func(w kv.Writer) error {
		for _, key := range kv.Keys(w, []byte{rowkey.First}, nil) {
			if replica.TableID(rowkey.Table(key)) == replica.BlockRef {
				w.Delete(key)
			}
		}
		return nil
	}))
	mustSucceed(t, d.StopWithShortTimeout())
	followAdvice(t, opts, expectRefusal(t, opts, codeRowsMissing))

	found, err := runCheck(t.Context(), opts.Config, CheckOptions{Content: true, Leaks: true})
	mustSucceed(t, err)
	if found.Faulty > 0 || found.Blocks.Blocks == 0 || found.Blocks.Unreferenced > 0 {
		t.Errorf("blocks: %+v, faults: %q", found.Blocks, found.Faults)
	}
}

// Replicas that a single node gains after a restore do not have what the restore has dropped.
func TestHoldOfOnlyReplicaOutlastsGrowth(t *testing.T) {
	opts := options(t.TempDir())
	d := start(t, opts)
	name, err := d.takeSnapshot(t.Context())
	mustSucceed(t, err, d.StopWithShortTimeout())
	_, err = runRestore(t.Context(), opts.Config, name)
	mustSucceed(t, err)
	d = start(t, opts)
	mustSucceed(t, d.watchStore())

	d.watchMu.Lock()
	defer d.watchMu.Unlock()
	_, grown, err := d.recorder.readState()
	grown.HasReplicas, grown.InSync = true, true
	if mustSucceed(t, err, d.updateHold(grown)); !loadHold(opts.Config.Data).isActive() {
		t.Error("the hold has ended")
	}
}

func TestRestoreRefusesSnapshotOfAnotherNode(t *testing.T) {
	own, other := options(t.TempDir()), options(t.TempDir())
	mustSucceed(t, start(t, own).StopWithShortTimeout())
	d := start(t, other)
	name, err := d.takeSnapshot(t.Context())
	mustSucceed(t, err, d.StopWithShortTimeout(), os.CopyFS(filepath.Join(own.Config.Data.Dir, snapshotsName),
		os.DirFS(d.dir.filePath(snapshotsName))))
	if _, err := runRestore(t.Context(), own.Config, name); !errors.Is(err, ErrForeignSnapshot) {
		t.Errorf("got %v", err)
	}
	start(t, own)
}

// A damaged HOLD file holds every snapshot.
func TestDamagedHold(t *testing.T) {
	const name = "2020-01-01T00-00-00.000Z"
	c := options(t.TempDir()).Config.Data
	mustSucceed(t, os.Mkdir(filepath.Join(c.Dir, snapshotsName), 0o700), loadHold(c).begin(nil, true),
		os.WriteFile(snapshotPath(c.Dir, name), nil, 0o600))
	if loadHold(c).protects(name) {
		t.Error("a later snapshot is held")
	}
	if mustSucceed(t, os.Truncate(filepath.Join(c.Dir, holdName), 20)); !loadHold(c).protects(name) {
		t.Error("the snapshot is not held")
	}
}

// On a disk with room for only one snapshot, the good one does not give way to the upgrade snapshot of a damaged store.
func TestDamagedStoreDisplacesNoSnapshot(t *testing.T) {
	d := start(t, options(t.TempDir()))
	putKeys(t, d, "vanishing")
	good, err := d.takeSnapshot(t.Context())
	mustSucceed(t, err)
	deleteRowsOf(t, d, "vanishing")

	s, total := newTestSnapshotter(d), snapshotBytes(d.dir.path)*3/2
	s.prefix, s.failure = upgradePrefix, &durable.AtomicError{}
	s.space = &snapshotSpace{
		env:               d.env,
		dataDir:           d.dir.path,
		hold:              d.hold,
		removedValueFiles: d.kv.RemovedValueFiles,
		free:              func() (int64, error) { return total - snapshotBytes(d.dir.path), nil },
	}
	err = s.takeSnapshot(t.Context())
	if names := listSnapshotNames(t, d.dir.path); !errors.Is(err, ErrSnapshotDamaged) || !slices.Contains(names, good) {
		t.Errorf("snapshots %v, %v", names, err)
	}
}

// Snapshots on another file system free no space for data, so they are not deleted for it.
func TestSnapshotsElsewhereAreNotEvicted(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		d := start(t, options(t.TempDir()))
		mustSucceed(t, os.Symlink(mount, d.dir.filePath(snapshotsName)))
		s := &snapshotSpace{
			env:               d.env,
			dataDir:           d.dir.path,
			hold:              d.hold,
			removedValueFiles: d.kv.RemovedValueFiles,
			free:              func() (int64, error) { return 0, nil },
		}
		mustSucceed(t, os.WriteFile(snapshotPath(d.dir.path, "2020-01-01T00-00-00.000Z"), []byte("content"), 0o600))
		if s.makeRoom(1) || s.expendableBytes() > 0 || len(listSnapshotNames(t, d.dir.path)) != 1 {
			t.Error("the snapshot counts as free space, or was deleted")
		}
	})
}

// A single node's hold can last for months. New damage must add the snapshots that were taken meanwhile.
func TestDamageExtendsHold(t *testing.T) {
	d := start(t, options(t.TempDir()))
	mustSucceed(t, d.hold.begin(nil, true))
	putKeys(t, d, "vanishing")
	good, err := d.takeSnapshot(t.Context())
	mustSucceed(t, err)
	deleteRowsOf(t, d, "vanishing")
	mustSucceed(t, d.verifyStore(t.Context(), false))
	if !loadHold(d.opts.Config.Data).protects(good) {
		t.Error("the last good snapshot is not held")
	}
}

// A single node can run for months with an unreadable object. If further damage then prevents snapshots, the last good
// one is held all the same.
func TestWorseDamageExtendsHold(t *testing.T) {
	for _, wasDamaged := range []bool{false, true} {
		opts := options(t.TempDir())
		d := start(t, opts)
		putInline(t, d, "old")
		mustSucceed(t, d.StopWithShortTimeout())
		store := d.dir.filePath(metadataName)
		if wasDamaged {
			files, err := bolt.ValueFilePaths(store)
			mustSucceed(t, err, os.Truncate(files[0], 1000))
		}

		d = start(t, opts)
		putInline(t, d, "new")
		good, err := d.takeSnapshot(t.Context())
		mustSucceed(t, err, os.RemoveAll(store+bolt.ValueDirSuffix))
		if _, err := d.takeSnapshot(t.Context()); !errors.Is(err, bolt.ErrValueFileMissing) {
			t.Fatalf("a snapshot without the value files: %v", err)
		}
		if mustSucceed(t, d.watchStore()); !loadHold(opts.Config.Data).protects(good) {
			t.Errorf("earlier damage: %v: the only copy of the new object is not held", wasDamaged)
		}
	}
}

// A hold that cannot be written, as on a full disk, outlasts a restart. That includes the extension of an earlier one.
func TestHoldThatCannotBeWritten(t *testing.T) {
	const name = "2020-01-01T00-00-00.000Z"
	for _, isExtension := range []bool{false, true} {
		c := options(t.TempDir()).Config.Data
		hold := loadHold(c)
		if isExtension {
			mustSucceed(t, hold.begin(nil, true))
		}
		mustSucceed(t, os.Mkdir(filepath.Join(c.Dir, snapshotsName), 0o700),
			os.WriteFile(snapshotPath(c.Dir, name), nil, 0o600), os.Mkdir(hold.path()+".tmp", 0o700))
		if err := hold.begin(nil, true); err == nil || !loadHold(c).protects(name) {
			t.Errorf("extension: %v: the snapshot is not held after the error %v", isExtension, err)
		}
	}
}
