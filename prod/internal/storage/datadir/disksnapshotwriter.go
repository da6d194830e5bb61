package datadir

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"os"
	"slices"
	"time"

	"granary/core/lib/kv"
	"granary/core/lib/stall"
	"granary/core/node"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/failpoint"
)

// diskSnapshotWriter is the state of one attempt to replace a disk snapshot.
type diskSnapshotWriter struct {
	*diskSnapshotter
	ctx    context.Context
	target diskSnapshot
	sizes  map[string]int64 // of the copies of value files that this attempt has dealt with
	added  []string         // the copies that did not exist before
	// badCopies lists the value files whose earlier copies are damaged or shorter; see replaceBadCopies.
	badCopies []string
	written   maphash.Hash // of the temporary bbolt file
}

// watchdog returns the watchdog of the target. It must cover every access while a snapshot of the store is open,
// because the store can neither reuse space nor grow without limit meanwhile.
func (w *diskSnapshotWriter) watchdog() *stall.Watchdog { return w.watchdogs[w.target] }

// readCopy reads a file on the target.
func (w *diskSnapshotWriter) readCopy(path string) ([]byte, error) {
	return stall.Call(rt.Forever, w.watchdog(), func() ([]byte, error) { return onBlockDisk.ReadFile(path) })
}

// writeSnapshot atomically replaces the target's snapshot. Value files with the same name have the same content, so
// one directory serves the old and the new snapshot until the rename of the bbolt file decides between them.
func (w *diskSnapshotWriter) writeSnapshot() error {
	needed, err := w.copyStore()
	if err == nil {
		err = w.verifyCopy()
	}
	if err == nil {
		err = w.replaceBadCopies(needed)
	}
	if err == nil {
		// After the copy, so that FORMAT has at least the feature level of the snapshot.
		w.refreshNodeFiles()
		err = w.target.saveNodeFiles(w.watchdog(), w.nodeFiles)
		err = errors.Join(err, failpoint.Pass("datadir/disk-snapshot-verified"))
	}
	if err == nil {
		err = w.watchdog().Run(func() error { return os.Rename(w.target.tempPath(), w.target.storePath()) })
	}
	if errors.Is(err, stall.ErrHung) {
		return err // the rename may still take effect, and the snapshot then needs the added files
	}
	if err != nil {
		if w.ctx.Err() != nil {
			w.added = nil // the next attempt continues with these files
		}
		return errors.Join(err, removeOwnEntries(w.watchdog(), append(w.added, w.target.tempPath())...))
	}

	err = errors.Join(failpoint.Pass("datadir/disk-snapshot-renamed"),
		w.watchdog().Run(func() error { return durable.SyncDir(w.target.dir()) }))
	if err != nil {
		return err
	}
	paths, err := callWatched(w.watchdog(), w.target.listValueFiles)
	obsolete := slices.DeleteFunc(paths, func(path string) bool { return needed[path] })
	return errors.Join(err, removeOwnEntries(w.watchdog(), obsolete...))
}

// copyStore durably writes the temporary bbolt file and its value files, and returns the paths of the latter. It
// checks the originals as granary check would, and tolerates no fault.
func (w *diskSnapshotWriter) copyStore() (needed map[string]bool, err error) {
	files, err := bolt.ValueFilePaths(w.dir.filePath(metadataName))
	for _, dir := range []string{w.target.dir(), w.target.valueDir(), w.target.nodeDir()} {
		err = errors.Join(err, w.watchdog().Run(func() error { return createPrivateDir(dir) }))
	}
	owner := w.owner // the write may outlive this attempt
	err = errors.Join(err, w.watchdog().Run(func() error { return writeDurable(w.target.ownerPath(), owner) }))
	if err != nil {
		return nil, err
	}

	// The store cannot reuse space while a snapshot is open, so most of the work is done before. A file may vanish
	// or still be growing now, which the second round corrects.
	w.job.BeginPass(2 * w.kv.Stats().SizeBytes) // the check reads everything again
	defer w.job.EndPass()
	for _, file := range files {
		if err := w.copyValueFile(file); err != nil && !errors.Is(err, os.ErrNotExist) {
			return nil, err
		}
	}

	f, err := callWatched(w.watchdog(), func() (*os.File, error) {
		return durable.CreateScratchFile(w.target.tempPath())
	})
	if err != nil {
		return nil, err
	}
	needed = map[string]bool{}
	paced := &pacedSnapshotWriter{
		env:      w.env,
		job:      w.job,
		pause:    snapshotPause,
		ctx:      w.ctx,
		file:     f,
		watchdog: w.watchdog(),
		evicts:   w.kv.ExceedsMemory(),
	}
	out := io.MultiWriter(paced, &w.written)
	err = w.kv.WriteCheckedSnapshot(w.ctx, out, func(treeBytes int64, files []string) error {
		for _, file := range files {
			needed[w.target.valuePath(file)] = true
			if err := w.copyValueFile(file); err != nil {
				return err
			}
		}
		return w.claimSpace(treeBytes)
	}, w.checkRows)
	if errors.Is(err, bolt.ErrCheckFailed) {
		w.node.Tables().Repairer.StartScrub()
		err = fmt.Errorf("%w: %w", ErrSnapshotDamaged, err)
	}

	closeErr := w.watchdog().Run(func() error { return errors.Join(durable.SyncFile(f), f.Close()) })
	if errors.Is(closeErr, stall.ErrHung) {
		go f.Close() // the watchdog may have refused the operation
		return nil, closeErr
	}
	syncErr := w.watchdog().Run(func() error { return durable.SyncDir(w.target.valueDir()) })
	return needed, errors.Join(err, closeErr, syncErr)
}

// claimSpace accounts for a file that is about to be written, unless it would use the disk's reserve.
func (w *diskSnapshotWriter) claimSpace(size int64) error {
	free, err := stall.Call(rt.Forever, w.watchdog(), func() (int64, error) {
		_, free, err := diskfs.UsableSpace(string(w.target), int64(w.opts.Config.Data.Reserve))
		return free, err
	})
	if err == nil && free < size {
		return fmt.Errorf("%w: the snapshot was abandoned to leave room for blocks", block.ErrDiskFull)
	}
	w.bytes.Add(size)
	return err
}

// copyValueFile copies a value file, unless an earlier attempt has done so. That copy is judged by its own checksums
// rather than by comparison, and is left to replaceBadCopies if it fails.
func (w *diskSnapshotWriter) copyValueFile(from string) error {
	to := w.target.valuePath(from)
	info, err := os.Stat(from)
	if err != nil {
		return err
	}
	if w.sizes[to] == info.Size() {
		return nil
	}

	content, readErr := w.readCopy(to)
	if errors.Is(readErr, stall.ErrHung) {
		return readErr
	}
	if errors.Is(readErr, os.ErrNotExist) {
		w.added = append(w.added, to)
	}
	switch {
	case readErr == nil && int64(len(content)) >= info.Size() && bolt.IsValueFileIntact(content):
	case slices.Contains(w.added, to):
		if err := w.copyAndReadBack(from); err != nil {
			return err
		}
	default:
		w.badCopies = append(w.badCopies, from)
	}

	w.sizes[to] = info.Size()
	w.job.AddDone(info.Size())
	return w.env.Sleep(w.ctx, snapshotPause*time.Duration(info.Size())/snapshotStep)
}

// replaceBadCopies must follow copyStore, which shows that the originals have every value that the new snapshot needs.
// Until then, the old snapshot needs these copies, because an original may be in a worse state.
func (w *diskSnapshotWriter) replaceBadCopies(needed map[string]bool) error {
	for _, from := range w.badCopies {
		if !needed[w.target.valuePath(from)] {
			continue
		}
		if err := w.copyAndReadBack(from); err != nil {
			return err
		}
	}
	return nil
}

func (w *diskSnapshotWriter) copyAndReadBack(from string) error {
	path := w.target.valuePath(from)
	content, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	if err := w.claimSpace(int64(len(content))); err != nil {
		return err
	}
	err = w.watchdog().Run(func() error { return durable.WriteFile(path, content, func(string) error { return nil }) })
	if err != nil {
		return err
	}
	stored, err := w.readCopy(path)
	if err == nil && !bytes.Equal(stored, content) {
		err = fmt.Errorf("%w: %s differs from the data that was written", ErrSnapshotDamaged, path)
	}
	return err
}

func (w *diskSnapshotWriter) checkRows(r kv.Reader) error {
	report, err := node.OfflineChecker{Env: w.env, KV: r}.Check(w.ctx)
	if err == nil && report.Faulty > 0 && !report.AwaitsScrub {
		err = fmt.Errorf("%d faults, the first: %s", report.Faulty, report.Faults[0])
	}
	return err
}

// verifyCopy compares the temporary bbolt file with what was written. It must not map the file: a page fault on a
// hung disk would block the garbage collector, and with it the whole process.
func (w *diskSnapshotWriter) verifyCopy() error {
	const readSize = 1 << 20
	var stored maphash.Hash
	stored.SetSeed(w.written.Seed())
	path, buf := w.target.tempPath(), make([]byte, readSize)
	for offset := int64(0); w.ctx.Err() == nil; offset += readSize {
		n, err := callWatched(w.watchdog(), func() (int, error) { return readFileAt(path, buf, offset) })
		stored.Write(buf[:n])
		switch {
		case err == nil:
		case !errors.Is(err, io.EOF):
			return err
		case stored.Sum64() != w.written.Sum64():
			return fmt.Errorf("%w: %s differs from the data that was written", ErrSnapshotDamaged, path)
		default:
			return nil
		}
	}
	return w.ctx.Err()
}

func readFileAt(path string, buf []byte, offset int64) (int, error) {
	f, err := onBlockDisk.Open(path)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	return f.ReadAt(buf, offset)
}
