package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"granary/core/lib/job"
	"granary/core/lib/stall"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/storage/datadir/internal/formatfile"
	"granary/prod/internal/storage/datadir/internal/freespace"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/encryption"
	"granary/prod/internal/system/powercut"
)

// syncedOptions is like options, with the syncs of production.
func syncedOptions(data string) NodeOptions {
	opts := options(data)
	opts.Config.Data.Fsync, opts.Config.Metadata.Fsync = true, true
	return opts
}

// uninterestingFiles returns patterns for the files of a data directory whose states would only make a recording
// slower: those without meaningful content, and the directories for blocks, which package diskfs tests.
func uninterestingFiles(data string) []string {
	return []string{data + "/" + freespace.BallastName, data + "/" + lockName, data + "/blocks/LOCK",
		data + "/blocks/blocks/*"}
}

// checkAfterStart starts a node on what a power cut has left, and calls check.
func checkAfterStart(t *testing.T, opts NodeOptions, check func(*testNode) error) error {
	opts.Config.Data.Fsync = false
	opts.Config.Metadata.Fsync = false
	opts.Log = &logBuffer{}
	if _, err := formatfile.Read(opts.Config.Data.Dir); err == nil { // a sparse ballast saves allocating one
		path := filepath.Join(opts.Config.Data.Dir, freespace.BallastName)
		mustSucceed(t, os.WriteFile(path, nil, 0o600), os.Truncate(path, freespace.BallastMax))
	}
	d, err := tryStart(t.Context(), opts)
	if err != nil {
		return err
	}
	return errors.Join(check(d), d.StopWithShortTimeout())
}

// checkStoreIsComplete checks the files of a closed metadata store.
func checkStoreIsComplete(path string) error {
	report, err := bolt.CheckFile(path, bolt.Options{}, nil)
	if err == nil && report.DamagedValues > 0 {
		err = fmt.Errorf("%s lacks %d values", path, report.DamagedValues)
	}
	return err
}

// checkSnapshotsAreComplete checks every snapshot that is listed, and that required is among them unless it is empty.
func checkSnapshotsAreComplete(data, required string) error {
	list, err := listSnapshotFiles(data)
	for _, s := range list {
		err = errors.Join(err, checkStoreIsComplete(snapshotPath(data, s.Name)))
	}
	if required != "" && !slices.ContainsFunc(list, func(s MetadataSnapshot) bool { return s.Name >= required }) {
		err = errors.Join(err, fmt.Errorf("neither %s nor a later snapshot is listed", required))
	}
	return err
}

// A power cut during the very first start needs no operator, and a later one loses neither keys nor objects.
func TestPowerCutsInFirstStart(t *testing.T) {
	root := powercut.TempDir(t)
	opts := syncedOptions(filepath.Join(root, "new", "data"))
	opts.Config.Encryption.KeyFile = keyFile(t, encryption.GenerateMasterKey())
	r := powercut.Record(t, root, uninterestingFiles("new/data")...)
	r.Promise("the node starts", func() error { return checkAfterStart(t, opts, func(*testNode) error { return nil }) })

	first := start(t, opts)
	putInline(t, first, "a")
	r.Promise("the node has its keys and its object", func() error {
		return checkAfterStart(t, opts, func(d *testNode) error {
			if d.env.Self() != first.env.Self() || d.Secret != first.Secret {
				return errors.New("the keys have changed")
			}
			return readInline(t, d, "a")
		})
	})
	mustSucceed(t, first.StopWithShortTimeout())
	r.Verify()
}

// A node does not take anything that a power cut leaves for damage, although it compares its store with its other
// files and with its snapshots.
func TestPowerCutsInRunningNode(t *testing.T) {
	root := powercut.TempDir(t)
	opts := syncedOptions(filepath.Join(root, "data"))
	mustSucceed(t, start(t, opts).StopWithShortTimeout())
	r := powercut.Record(t, root, uninterestingFiles("data")...)
	promise := func(keys ...string) {
		r.Promise(fmt.Sprint("the node is undamaged, and has the objects ", keys), func() error {
			return checkAfterStart(t, opts, func(d *testNode) (err error) {
				if log := fmt.Sprint(d.opts.Log); strings.Contains(log, "damaged") || d.hold.isActive() {
					return fmt.Errorf("it suspects damage:\n%s", log)
				}
				for _, key := range keys {
					err = errors.Join(err, readInline(t, d, key))
				}
				return err
			})
		})
	}
	promise()

	d := start(t, opts)
	putInline(t, d, "a")
	promise("a")
	s := newTestSnapshotter(d)
	s.noSync = false
	mustSucceed(t, s.takeSnapshot(t.Context()))
	putInline(t, d, "b")
	mustSucceed(t, d.watchStore())
	promise("a", "b")
	mustSucceed(t, d.StopWithShortTimeout())
	r.Verify()
}

func TestPowerCutsInSnapshots(t *testing.T) {
	d := start(t, syncedOptions(filepath.Join(powercut.TempDir(t), "data")))
	data, s := d.dir.path, newTestSnapshotter(d)
	s.keep, s.noSync = 1, false
	r := powercut.Record(t, data, metadataName, metadataName+"-log?", freespace.BallastName, blocksName)
	promise := func(required string) {
		r.Promise("the snapshots are complete", func() error { return checkSnapshotsAreComplete(data, required) })
	}
	promise("")

	for range 2 { // the second snapshot replaces the first
		putInline(t, d, "a")
		mustSucceed(t, s.takeSnapshot(t.Context()))
		promise(s.lastName)
	}

	s.canLink = false // as if the snapshots were on another file system
	name, err := s.nextName()
	mustSucceed(t, err, s.writeSnapshot(t.Context(), snapshotPath(data, name)))
	promise(name)
	mustSucceed(t, d.StopWithShortTimeout())
	r.Verify()
}

// A restore leaves one of the two stores in place. If that is the restored one, the other has been preserved.
func TestPowerCutsInRestore(t *testing.T) {
	root := powercut.TempDir(t)
	opts := syncedOptions(filepath.Join(root, "data"))
	d := start(t, opts)
	data, s := d.dir.path, newTestSnapshotter(d)
	putInline(t, d, "old")
	mustSucceed(t, s.takeSnapshot(t.Context()))
	deleteAndCompact(t, d, "old") // so that each store has a value file that the other lacks
	putInline(t, d, "new")
	mustSucceed(t, d.StopWithShortTimeout())

	r := powercut.Record(t, root, uninterestingFiles("data")...)
	promise := func(name string, mayBeUnchanged bool) {
		r.Promise(name, func() error {
			if err := checkSnapshotsAreComplete(data, s.lastName); err != nil {
				return err
			}
			return checkAfterStart(t, opts, func(d *testNode) error {
				if mayBeUnchanged && readInline(t, d, "new") == nil {
					return nil
				}
				return errors.Join(readInline(t, d, "old"), checkSnapshotsAreComplete(data, replacedPrefix))
			})
		})
	}
	promise("the restore is atomic", true)
	_, err := runRestore(t.Context(), opts.Config, s.lastName)
	mustSucceed(t, err)
	promise("the restore is durable", false)
	r.Verify()
}

func TestPowerCutsInDiskSnapshot(t *testing.T) {
	d := start(t, options(filepath.Join(powercut.TempDir(t), "data")))
	s := &diskSnapshotter{Storage: d.Storage, job: job.NewRegistry(d.env).NewJob(diskSnapshotSpec), owner: "owner\n"}
	place := diskSnapshot(powercut.TempDir(t))
	s.watchdogs = map[diskSnapshot]*stall.Watchdog{place: stall.NewWatchdog(d.env, nil)}
	r := powercut.Record(t, string(place))
	promise := func(name string, check func() error) {
		r.Promise(name, func() error {
			if !place.exists() {
				return check()
			}
			if place.isForeign(s.owner) {
				return place.foreignError()
			}
			_, keyErr := os.Stat(filepath.Join(place.nodeDir(), keyName))
			_, formatErr := formatfile.Read(place.nodeDir())
			return errors.Join(keyErr, formatErr, checkStoreIsComplete(place.storePath()), check())
		})
	}
	write := func() {
		w := diskSnapshotWriter{diskSnapshotter: s, ctx: t.Context(), target: place, sizes: map[string]int64{}}
		mustSucceed(t, w.writeSnapshot())
		promise("the snapshot is complete", func() error { _, err := os.Stat(place.storePath()); return err })
	}
	promise("the snapshot is complete or absent", func() error { return nil })
	putInline(t, d, "a")
	write()

	// The second snapshot has another value file. A killed process has copied it, but did not sync the directory.
	putInline(t, d, "a")
	deleteAndCompact(t, d)
	files, err := listDirPaths(s.liveValueDir())
	mustSucceed(t, err)
	for _, file := range files {
		content, err := os.ReadFile(file)
		mustSucceed(t, err)
		r.Kill(place.valueDir(), func() {
			durable.WriteFile(place.valuePath(file), content, func(string) error { return nil })
		})
	}
	write()

	promise("the snapshot is complete or absent", func() error { return nil })
	mustSucceed(t, place.remove(nil), d.StopWithShortTimeout())
	r.Verify()
}

// The restore of a lost data directory from a block disk can be repeated after a power cut.
func TestPowerCutsInRebuild(t *testing.T) {
	root := powercut.TempDir(t)
	opts := options(filepath.Join(root, "data"))
	opts.Config.Data.BlockDir = filepath.Join(root, "disk")
	opts.Config.Encryption.KeyFile = keyFile(t, encryption.GenerateMasterKey())
	d := start(t, opts)
	putInline(t, d, "a")
	w := diskSnapshotWriter{
		diskSnapshotter: d.disk.snapshotter.Load(),
		ctx:             t.Context(),
		sizes:           map[string]int64{},
		target:          diskSnapshot(opts.Config.Data.BlockDir),
	}
	mustSucceed(t, w.writeSnapshot(), d.StopWithShortTimeout(), os.RemoveAll(d.dir.path))

	restore := func() error { // the name includes a modification time, which the model does not keep
		_, err := runRestore(t.Context(), opts.Config, listDiskSnapshots(opts.Config.Data)[0].Name)
		return err
	}
	check := func() error {
		found, err := runCheck(t.Context(), opts.Config, CheckOptions{})
		if err == nil && found.Faulty > 0 {
			err = fmt.Errorf("faults: %q", found.Faults)
		}
		return err
	}
	r := powercut.Record(t, root, uninterestingFiles("data")...)
	r.Promise("the restore can be repeated", func() error { return errors.Join(restore(), check()) })
	mustSucceed(t, restore())
	r.Promise("the data directory is complete", check)
	r.Verify()
}
