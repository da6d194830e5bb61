package array

import (
	"context"
	"fmt"
	"slices"

	"granary/core/lib/stall"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/block/transfer"
)

// spoolCallsMax limits the concurrent operations on the spool files of one disk, each of which may block a thread.
const spoolCallsMax = 64

// CreateSpoolFile returns a spool file on the first disk in use for which create succeeds. Its calls fail with
// local.ErrDiskUnavailable if that disk hangs. It needs WatchForHangs.
func (a *Array) CreateSpoolFile(create func(local.MemberDisk) (transfer.SpoolFile, error)) (transfer.SpoolFile, error) {
	err := fmt.Errorf("%w: every disk is offline: see granary status", block.ErrDisk)
	for i, m := range a.currentMembers() {
		if !m.IsOnline() {
			continue
		}
		f := &watchedSpoolFile{array: a, watchdog: a.watchdogs[i], slots: a.spoolSlots[i], busy: rt.NewMutex(a.env)}
		_, err = f.runOperation(func() (_ int, err error) {
			f.inner, err = create(m)
			return 0, err
		})
		if err == nil {
			return f, nil
		}
		_ = f.Close() // the file may still be created
	}
	return nil, err
}

// watchedSpoolFile is to a spool file what watchedDisk is to a disk.
type watchedSpoolFile struct {
	array    *Array
	watchdog *stall.Watchdog
	slots    *rt.Semaphore

	busy     *rt.Mutex          // held during an operation; guards the fields below
	inner    transfer.SpoolFile // nil unless it was created
	isClosed bool
}

// runExclusively runs op when the file's previous operation has ended and a slot is free, unless the file is closed.
func (f *watchedSpoolFile) runExclusively(op func() (int, error)) (int, error) {
	if err := f.busy.Lock(rt.Forever); err != nil {
		return 0, err
	}
	defer f.busy.Unlock()
	if f.isClosed {
		return 0, fmt.Errorf("%w: the spool file is closed", block.ErrDisk)
	}
	if err := f.slots.Acquire(rt.Forever, 1); err != nil {
		return 0, err
	}
	defer f.slots.Release(1)
	return op()
}

func (f *watchedSpoolFile) runOperation(op func() (int, error)) (int, error) {
	n, err := stall.Call(rt.Forever, f.watchdog, func() (int, error) { return f.runExclusively(op) })
	return n, classifyHang(err)
}

// transferChunk runs op on a private buffer, which is copied from p or, if isRead is set, to p.
func (f *watchedSpoolFile) transferChunk(p []byte, isRead bool, op func([]byte) (int, error)) (int, error) {
	buf := rt.Reuse[[]byte](f.array.chunks)
	*buf = slices.Grow((*buf)[:0], len(p))[:len(p)]
	if !isRead {
		copy(*buf, p)
	}
	n, err := f.runOperation(func() (int, error) { return op(*buf) })
	if isRead {
		copy(p, (*buf)[:n])
	}
	if err == nil { // otherwise the operation may still be running
		f.array.chunks.Put(buf)
	}
	return n, err
}

// WriteAt implements io.WriterAt.
func (f *watchedSpoolFile) WriteAt(p []byte, off int64) (int, error) {
	return f.transferChunk(p, false, func(buf []byte) (int, error) { return f.inner.WriteAt(buf, off) })
}

// ReadAt implements io.ReaderAt.
func (f *watchedSpoolFile) ReadAt(p []byte, off int64) (int, error) {
	return f.transferChunk(p, true, func(buf []byte) (int, error) { return f.inner.ReadAt(buf, off) })
}

// Close closes the file in the background, because freeing its space can hang too.
func (f *watchedSpoolFile) Close() error {
	f.array.tasks.Go("close spool file", func(context.Context) error {
		_, err := f.runExclusively(func() (int, error) {
			f.isClosed = true
			if f.inner == nil {
				return 0, nil
			}
			return 0, f.inner.Close()
		})
		return err
	})
	return nil
}
