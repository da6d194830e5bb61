package bolt

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
)

// errSnapshotAbandoned means that a snapshot has given way to the store's own need for space.
var errSnapshotAbandoned = errors.New("abandoned, because the metadata file cannot reuse its pages meanwhile, and " +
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
	if err := s.commits.Err(); err != nil {
		return err
	}
	if err := (*commitEngine)(s).checkpointAndWait(); err != nil {
		return err
	}

	var files []string
	var snap *sharedReadTx
	s.treeMu.Lock() // the usage table must match the view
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
	if _, err := snap.tx.WriteTo(&yieldingWriter{Writer: w, store: s, began: size, checked: size}); err != nil {
		return fmt.Errorf("kv: snapshot: %w", err)
	}
	if !s.dir.IsAtPath() {
		return fmt.Errorf("kv: snapshot: %s was moved, unmounted or replaced", filepath.Dir(s.path))
	}
	return nil
}

// yieldingWriter ends a snapshot before it can fill the store's disk. A full node continues to accept deletions, and
// each of them costs new pages for as long as the snapshot pins the old ones.
type yieldingWriter struct {
	io.Writer
	store          *Store
	began, checked int64 // sizes of the tree at the start, and at the last check of the free space
}

// Write fails once the disk has only its reserve left, and the tree has grown by more than can still be borrowed.
func (w *yieldingWriter) Write(b []byte) (int, error) {
	if size := w.store.treeBytes.Load(); size > w.checked {
		w.checked = size
		if spare, borrowable := w.store.opts.freeSpace(); spare == 0 && size-w.began > borrowable {
			return 0, errSnapshotAbandoned
		}
	}
	return w.Writer.Write(b)
}
