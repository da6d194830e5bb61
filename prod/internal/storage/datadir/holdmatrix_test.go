package datadir

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/storage/refusal"
)

// holdFixture is a stopped single node with snapshots in its data directory and on its block disk. It was restored
// once, and that hold has been released.
type holdFixture struct {
	opts         NodeOptions
	place        diskSnapshot
	older, newer string // the names of its periodic snapshots
	replaced     string // the name of the store that the restore has replaced

	savedDir, savedDisk string
}

func newHoldFixture(t *testing.T, mount string) *holdFixture {
	f := &holdFixture{}
	f.opts, f.place = diskSnapshotOptions(t, mount)
	run := func(key string) string {
		d := start(t, f.opts)
		putInline(t, d, key)
		name, err := d.takeSnapshot(t.Context())
		mustSucceed(t, err, d.watchStore(), d.StopWithShortTimeout())
		return name
	}

	f.older = run("a")
	result, err := runRestore(t.Context(), f.opts.Config, f.older)
	mustSucceed(t, err, loadHold(f.opts.Config.Data).release())
	f.replaced, f.newer = filepath.Base(result.Replaced), run("b")
	f.savedDir, f.savedDisk = f.opts.Config.Data.Dir, copyDataDir(t, f.place.dir())
	return f
}

// renew undoes the changes of the previous case.
func (f *holdFixture) renew(t *testing.T) {
	f.opts.Config.Data.Dir, f.opts.Log = copyDataDir(t, f.savedDir), &logBuffer{}
	mustSucceed(t, os.RemoveAll(f.place.dir()), os.CopyFS(f.place.dir(), os.DirFS(f.savedDisk)))
}

func (f *holdFixture) path(names ...string) string {
	return filepath.Join(f.opts.Config.Data.Dir, filepath.Join(names...))
}

// runJobs starts the node, has it replace every snapshot that it can, and returns the files of snapshots that were
// deleted or changed.
func (f *holdFixture) runJobs(t *testing.T) (lost []string) {
	readFiles := func() map[string][32]byte {
		sums := checksumFiles(t, f.path(snapshotsName))
		maps.Copy(sums, checksumFiles(t, f.place.dir()))
		delete(sums, filepath.Join(f.place.nodeDir(), formatName)) // follows the data directory
		return sums
	}
	before, opts := readFiles(), f.opts
	opts.Config.Metadata.Snapshots = 1
	d := start(t, opts)
	if name, err := d.takeSnapshot(t.Context()); name == "" { // after a reset, the block disk reports an error
		t.Fatal(err)
	}
	mustSucceed(t, d.StopWithShortTimeout())

	after := readFiles()
	for _, path := range slices.Sorted(maps.Keys(before)) {
		if after[path] != before[path] {
			lost = append(lost, path)
		}
	}
	return lost
}

// holdCauses lists events that must begin a hold. They leave the node stopped.
var holdCauses = map[string]func(*testing.T, *holdFixture) error{
	"restore": func(t *testing.T, f *holdFixture) error {
		_, err := runRestore(t.Context(), f.opts.Config, f.older)
		return err
	},
	"reset": func(t *testing.T, f *holdFixture) error {
		_, err := runReset(t.Context(), f.opts.Config, true)
		return err
	},
	"damaged HOLD": func(t *testing.T, f *holdFixture) error {
		mustSucceed(t, os.WriteFile(f.path(holdName), nil, 0o600))
		return start(t, f.opts).StopWithShortTimeout()
	},
	"store from before a restore": func(t *testing.T, f *holdFixture) error {
		mustSucceed(t, copyMetadataStore(f.path(metadataName), f.path(snapshotsName, f.replaced)))
		return start(t, f.opts).StopWithShortTimeout()
	},
}

// holdCircumstances lists the conditions under which such an event is tried.
var holdCircumstances = map[string]func(t *testing.T, f *holdFixture, event func() error){
	"disk is not mounted": func(t *testing.T, f *holdFixture, event func() error) {
		root := string(f.place)
		mustSucceed(t, os.Rename(root, root+".away"), os.Mkdir(root, 0o700))
		err := event()
		mustSucceed(t, os.Remove(root), os.Rename(root+".away", root))
		if refusal.CodeOf(err) != "" { // a restore needs all disks
			err = event()
		}
		mustSucceed(t, err)
	},
	"disk snapshot is misdated": func(t *testing.T, f *holdFixture, event func() error) {
		mustSucceed(t, os.Chtimes(f.place.storePath(), time.Time{}, time.Now().AddDate(-1, 0, 0)), event())
	},
	"snapshot then loses its tree": func(t *testing.T, f *holdFixture, event func() error) {
		tree := f.path(snapshotsName, f.newer+snapshotSuffix)
		mustSucceed(t, event(), os.Remove(tree))
		if values, _ := bolt.ValueFilePaths(tree); len(values) == 0 {
			t.Fatal("the snapshot has no value files")
		}
	},
}

// TestHoldKeepsEverySnapshotFile combines each cause of a hold with each circumstance (invariant 6). It compares the
// files, and so does not depend on what the hold believes that it protects.
func TestHoldKeepsEverySnapshotFile(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		f := newHoldFixture(t, mount)
		f.renew(t)
		lost := f.runJobs(t)
		if !slices.Contains(lost, f.place.storePath()) ||
			!slices.Contains(lost, f.path(snapshotsName, f.newer+snapshotSuffix)) {
			t.Fatalf("without a hold, the node replaces only %q", lost)
		}

		for cause, begin := range holdCauses {
			for circumstance, arrange := range holdCircumstances {
				t.Run(cause+"/"+circumstance, func(t *testing.T) {
					f.renew(t)
					arrange(t, f, func() error { return begin(t, f) })
					if lost := f.runJobs(t); len(lost) > 0 {
						t.Errorf("deleted or changed: %q", lost)
					}

					// After a reset, the files would show this only once the node has rejoined its former cluster.
					if !loadHold(f.opts.Config.Data).protects(diskSnapshotEntry) {
						t.Error("the snapshot on the block disk is not held")
					}
				})
			}
		}
	})
}
