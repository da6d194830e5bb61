package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"granary/core/lib/kv"
	"granary/core/node"
	"granary/core/store/block"
	"granary/prod/bolt"
	"granary/prod/config"
	"granary/prod/durable"
	"granary/prod/point"
	"granary/prod/sched"
)

// ErrNoSnapshot means that a data folder has no snapshot of that name.
var ErrNoSnapshot = errors.New("no such snapshot")

// ErrAbsent means that disks of the node are missing.
var ErrAbsent = errors.New("disks are missing")

// ErrDamaged means that a snapshot is not sound.
var ErrDamaged = errors.New("damaged snapshot")

// Restored says what Restore did.
type Restored struct {
	Snapshot Snapshot
	Replaced string // the file that keeps the replaced store, empty if there was none
	Gone     int    // blocks that the snapshot has and the disk does not
}

// Restore replaces the metadata store of a stopped node by a snapshot. It keeps the replaced store beside the
// snapshots. The restored one gets a new identity, because it lacks what the node has acknowledged since. A
// crash at any moment leaves one of the two stores.
//
// Errors: ErrInUse, ErrFormat, ErrForeign, ErrNoSnapshot, ErrAbsent; ErrDamaged if granary check would find
// faults in the snapshot; of ctx and the file system.
func Restore(ctx context.Context, c config.Config, name string) (Restored, error) {
	f, err := holdFolder(c)
	if err != nil {
		return Restored{}, err
	}
	defer f.close()
	return f.restore(ctx, c.Data, name)
}

func (f *folder) restore(ctx context.Context, c config.Data, name string) (done Restored, err error) {
	if done.Snapshot, err = f.snapshot(name); err != nil {
		return done, err
	}
	fresh := f.file(metadataName + ".restored.tmp")
	defer bolt.Remove(fresh) // unless it was renamed
	from := f.file(filepath.Join(snapshotsName, done.Snapshot.Name+snapshotSuffix))
	if err := copyStore(fresh, from); err != nil {
		return done, err
	}
	env := sched.New([32]byte{}, sched.Options{})
	defer env.Stop(taskTimeout)
	disk, err := f.openReadOnly(env, c)
	if err != nil {
		return done, err
	}
	defer disk.Close()
	if absent := block.Absent(disk.Parts()); len(absent) > 0 {
		return done, fmt.Errorf("%w: %w: the restored store would count the blocks on them as lost; mount "+
			"them, or take them out of data.disks", ErrAbsent, errors.Join(absent...))
	}
	if err := f.verifySnapshot(ctx, env, fresh); err != nil {
		return done, err
	}
	opts := bolt.DefaultOptions()
	opts.Encryption = f.key
	store, err := bolt.Open(env, fresh, opts)
	if err != nil {
		return done, err
	}
	done.Gone, err = node.Renew(ctx, env, store, disk)
	if err = errors.Join(err, store.Close()); err != nil {
		return done, err
	}
	return done, f.replace(fresh, &done)
}

// snapshot returns the snapshot of that name.
func (f *folder) snapshot(name string) (Snapshot, error) {
	list, err := Snapshots(f.path)
	if err != nil {
		return Snapshot{}, err
	}
	var names []string
	for _, s := range list {
		if s.Name == name {
			return s, nil
		}
		names = append(names, s.Name)
	}
	return Snapshot{}, fmt.Errorf("%w: %.80q; the folder has %s", ErrNoSnapshot, name,
		cmp.Or(strings.Join(names, ", "), "none"))
}

// verifySnapshot returns why a copy of a metadata store is damaged, nil if it is sound.
func (f *folder) verifySnapshot(ctx context.Context, env *sched.Env, path string) error {
	var report *node.Report
	var failed error
	_, err := bolt.Check(path, bolt.Options{Encryption: f.key}, func(r kv.Reader) error {
		report, failed = node.Stopped{Env: env, KV: r}.Check(ctx)
		return nil
	})
	switch {
	case failed != nil:
		return failed
	case err != nil:
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	case report.Faulty > 0:
		return fmt.Errorf("%w: %d faults, the first: %s", ErrDamaged, report.Faulty, report.Faults[0])
	}
	return nil
}

// replace makes fresh the metadata store, and keeps the replaced one.
func (f *folder) replace(fresh string, done *Restored) error {
	if err := point.Pass("daemon/restore-ready"); err != nil {
		return err
	}
	kept := filepath.Join(snapshotsName, replacedPrefix+time.Now().UTC().Format(snapshotTime)+snapshotSuffix)
	err := f.keepStore(f.file(kept), done)
	if err == nil {
		err = point.Pass("daemon/restore-kept")
	}
	if err == nil {
		err = os.Rename(fresh, f.file(metadataName))
	}
	if err == nil {
		err = point.Pass("daemon/restore-renamed")
	}
	if err != nil {
		return err
	}
	return durable.SyncFolder(f.path)
}

// copyStore copies the files of a metadata store: a snapshot has one, a replaced store may have a log.
func copyStore(to, from string) error {
	if err := bolt.Remove(to); err != nil { // what a crash left
		return err
	}
	copies := bolt.Files(to)
	for i, name := range bolt.Files(from) {
		if err := copySynced(copies[i], name); err != nil && (i == 0 || !errors.Is(err, os.ErrNotExist)) {
			return err
		}
	}
	return nil
}

// keepStore gives the files of the metadata store, if there is one, a second name: the log first, so that no
// store is listed without its log.
func (f *folder) keepStore(kept string, done *Restored) error {
	to := bolt.Files(kept)
	for i, from := range slices.Backward(bolt.Files(f.file(metadataName))) {
		switch err := os.Link(from, to[i]); {
		case errors.Is(err, os.ErrNotExist): // it was lost, or has no log
		case err != nil:
			return err
		case i == 0:
			done.Replaced = kept
		}
	}
	return durable.SyncFolder(f.file(snapshotsName))
}

// copySynced makes a durable copy of a file. It replaces the file at to.
func copySynced(to, from string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	if err == nil {
		err = out.Sync()
	}
	return errors.Join(err, out.Close())
}
