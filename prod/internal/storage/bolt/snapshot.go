package bolt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"runtime/debug"
	"time"

	"granary/core/lib/kv"
	"granary/core/lib/kv/overlay"
	"granary/prod/internal/storage/warmup"
	"granary/prod/internal/system/durable"
)

// ErrCheckFailed means that WriteCheckedSnapshot has found a fault in the store.
var ErrCheckFailed = errors.New("the check of the store failed")

// ErrAbandoned means that a snapshot or Verify has given way to the store's own need for space.
var ErrAbandoned = errors.New("abandoned, because the metadata file cannot reuse its pages meanwhile, and " +
	"its disk is nearly full")

// WriteSnapshot writes a consistent copy of the bbolt file. Commits and views continue meanwhile, and the store's
// file grows because pages replaced by checkpoints cannot be reused. The snapshot fails if that threatens to fill
// the disk.
//
// It first calls begin with the size of the copy and the paths of the value files that the copy references. begin
// must link or copy these into the copy's own directory (see ValueDirSuffix), or abort by returning an error.
//
// Errors: ErrValueFileMissing, errors of w and begin, or the failure of the store. It also fails if the store's
// directory has left its path, since the caller would then link, write and delete files in another one.
func (s *Store) WriteSnapshot(w io.Writer, begin func(bytes int64, valueFiles []string) error) error {
	return s.WriteCheckedSnapshot(context.Background(), w, begin, nil)
}

// WriteCheckedSnapshot is like WriteSnapshot. Unless visit is nil, it then verifies the state that it has copied as
// CheckFile would, until ctx is done, and tolerates no damaged value. It reads only the store's own files, because
// a mapped copy would freeze or crash the process if its disk failed.
//
// Errors: ErrCheckFailed, which wraps those of visit; the context's error; read errors; those of WriteSnapshot.
func (s *Store) WriteCheckedSnapshot(ctx context.Context, w io.Writer, begin func(int64, []string) error,
	visit func(kv.Reader) error,
) error {
	if err := s.commits.Err(); err != nil {
		return err
	}
	if err := (*commitEngine)(s).checkpointAndWait(); err != nil {
		return err
	}

	var files []string
	var snap *sharedReadTx
	s.treeMu.Lock() // the usage table and the file must match the view
	for id := range s.usage {
		files = append(files, id.pathIn(s.values.dir))
	}

	err := s.treeErr
	if err == nil {
		snap, _, err = s.views.acquire()
	}
	s.treeMu.Unlock()
	if err != nil {
		return err
	}
	defer s.views.release(snap)

	if err := s.checkValueFilesExist(files); err != nil {
		return err
	}
	size := snap.tx.Size()
	if err := begin(size, files); err != nil {
		return err
	}
	if s.ExceedsMemory() {
		w = &evictingWriter{Writer: w, source: snap.treeFile, yield: s.YieldToRequests}
	}
	out := &yieldingWriter{Writer: w, growthGuard: s.newGrowthGuard(size), meta: make([]byte, 0, snap.pageSize)}
	_, err = snap.tx.WriteTo(out)
	if err == nil && visit != nil {
		p := &pageFile{treeFile: snap.treeFile, meta: out.meta}
		p.yield = s.YieldToRequests
		p.interrupt = func() error { return cmp.Or(ctx.Err(), out.checkSpace()) }
		err = s.checkSnapshotSource(p, visit)
		if err != nil && ctx.Err() == nil && !errors.Is(err, ErrAbandoned) && !durable.IsReadError(err) {
			s.DisableKeyFilter()
			return fmt.Errorf("%w: %w", ErrCheckFailed, err)
		}
	}
	if err != nil {
		return fmt.Errorf("kv: snapshot: %w", err)
	}
	if !s.dir.IsAtPath() {
		return fmt.Errorf("kv: snapshot: %s was moved, unmounted or replaced", filepath.Dir(s.path))
	}
	return nil
}

// checkSnapshotSource verifies the pages and records of an open transaction of the store.
func (s *Store) checkSnapshotSource(p *pageFile, visit func(kv.Reader) error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer recoverCheck(&err)
	defer warmup.Start(s.path, nil).Stop()

	if err := p.checkRootIsLeaf(); err != nil {
		return err
	}

	var report CheckReport
	c := fullCheck{file: p, log: overlay.NewLayer(), files: newValueFileCache(s.dir, s.path), opts: s.opts}
	err = c.run(&report, visit)
	if err == nil && report.DamagedValues > 0 {
		err = fmt.Errorf("%d values are unreadable", report.DamagedValues)
	}
	return err
}

// evictingWriter receives a copy of a file that is too large for the page cache. It has the file read in large pieces,
// and evicts each one afterwards, so that the copy does not displace the pages that requests use.
type evictingWriter struct {
	io.Writer
	source            treeFile
	copied, requested int64
	yield             func(time.Duration)
	requestedAt       time.Time
}

// Write implements io.Writer.
func (w *evictingWriter) Write(b []byte) (int, error) {
	n, err := w.Writer.Write(b)
	w.copied += int64(n)
	if w.copied >= w.requested {
		if w.requested > 0 {
			warmup.Evict(w.source.File, w.requested-requestBytesMax, requestBytesMax)
			w.yield(time.Since(w.requestedAt))
		}
		w.requestedAt = time.Now()
		warmup.Request(w.source.File, w.requested, requestBytesMax)
		w.requested += requestBytesMax
	}
	return n, err
}

// yieldingWriter ends a snapshot before it can fill the store's disk. A full node continues to accept deletions, and
// each of them costs new pages for as long as the snapshot pins the old ones.
type yieldingWriter struct {
	io.Writer
	*growthGuard
	meta []byte // receives the first page, since checkpoints overwrite the meta pages of the store
}

// Write implements io.Writer.
func (w *yieldingWriter) Write(b []byte) (int, error) {
	if err := w.checkSpace(); err != nil {
		return 0, err
	}
	w.meta = append(w.meta, b[:min(len(b), cap(w.meta)-len(w.meta))]...)
	return w.Writer.Write(b)
}

// growthGuard watches the growth of the tree while a long read pins its pages. It is not safe for concurrent use.
type growthGuard struct {
	store          *Store
	began, checked int64 // sizes of the tree at the start, and at the last check of the free space
}

func (s *Store) newGrowthGuard(treeBytes int64) *growthGuard {
	return &growthGuard{store: s, began: treeBytes, checked: treeBytes}
}

// checkSpace fails once the disk has only its reserve left, and the tree has grown by more than can still be borrowed.
func (g *growthGuard) checkSpace() error {
	if size := g.store.treeBytes.Load(); size > g.checked {
		g.checked = size
		if spare, borrowable := g.store.opts.freeSpace(); spare == 0 && size-g.began > borrowable {
			return ErrAbandoned
		}
	}
	return nil
}
