package pack

import (
	"errors"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"granary/prod/internal/system/durable"
)

// rewriteStepSize is how much of the old index one step of a rewrite reads, in bytes. It amounts to 7 MiB.
const rewriteStepSize = (128 << 10) * entrySize

// rewriteAtCloseMax is the largest remainder of a rewrite that Close finishes, in bytes. It takes a few seconds.
const rewriteAtCloseMax = 128 << 20

// indexRewrite is the state of a copy of the index that leaves out the obsolete entries. The old file stays in use
// until the last step.
//
// The entries that were logged before the rewrite began are copied if they agree with the table. All later ones are
// copied unconditionally, because they may cancel an entry that an earlier step has copied.
type indexRewrite struct {
	from, to int64  // the part of the old file that has yet to be read, in bytes
	unsaved  []byte // the entries that were unsaved at the beginning, and have yet to be read

	// appended has the entries that have moved from Store.unsaved to the old file since the beginning. In the
	// concatenation of the two, the later entries start at the offset laterFrom.
	appended  []byte
	laterFrom int

	wasStale bool            // Store.indexIsStale at the beginning
	hasFile  bool            // the new file has been created
	size     int64           // of the new file, in bytes
	ranges   map[*pack]*pack // only indexFrom and indexTo of the values are used
}

func (w *indexRewrite) remainingBytes() int64 { return w.to - w.from + int64(len(w.unsaved)) }

func (s *Store) tempIndexPath() string { return s.indexPath() + ".tmp" }

func (s *Store) beginRewrite(fileSize int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rewrite = &indexRewrite{
		to:        fileSize - fileSize%entrySize,
		unsaved:   s.unsaved,
		laterFrom: len(s.unsaved),
		wasStale:  s.indexIsStale,
		ranges:    map[*pack]*pack{},
	}
	s.indexIsStale = false
}

// abandonRewrite discards the rewrite in progress, if there is one.
func (s *Store) abandonRewrite(dir durable.Dir) {
	if s.rewrite == nil {
		return
	}
	_ = dir.Remove(s.tempIndexPath()) // or else the next rewrite removes it

	s.mu.Lock()
	defer s.mu.Unlock()
	s.indexIsStale = s.indexIsStale || s.rewrite.wasStale
	s.rewrite = nil
}

// continueRewrite performs one step of the rewrite. The last one replaces the index. After an error, the caller must
// abandon the rewrite.
func (s *Store) continueRewrite(dir durable.Dir) (isDone bool, err error) {
	w := s.rewrite
	fromFile := min(s.opts.rewriteStepSize, w.to-w.from)
	fromMemory := min(int(s.opts.rewriteStepSize-fromFile), len(w.unsaved))

	var kept []byte
	s.readIndex(dir, w.from, w.from+fromFile, func(entries []byte, _ int64) {
		kept = s.copyEntries(kept, entries, s.isEntryCurrentLocked)
	})
	kept = s.copyEntries(kept, w.unsaved[:fromMemory], s.isEntryCurrentLocked)
	w.from, w.unsaved = w.from+fromFile, w.unsaved[fromMemory:]
	if w.from < w.to || len(w.unsaved) > 0 {
		return false, s.extendTempIndex(dir, kept)
	}

	s.mu.Lock()
	unsaved := s.unsaved
	s.mu.Unlock()
	skipped := min(w.laterFrom, len(w.appended))
	later := slices.Concat(w.appended[skipped:], unsaved[w.laterFrom-skipped:])
	kept = s.copyEntries(kept, later, func(*pack, indexEntry) bool { return true })
	if err := s.extendTempIndex(dir, kept); err != nil {
		return false, err
	}
	if err := dir.Rename(s.tempIndexPath(), s.indexPath()); err != nil {
		return false, err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.rewrite, s.indexSize = nil, w.size
	s.unsaved = append([]byte(nil), s.unsaved[len(unsaved):]...)
	for p, r := range w.ranges {
		p.indexFrom, p.indexTo = r.indexFrom, r.indexTo
	}
	return true, nil
}

// copyEntries appends entries to the output of the current step if keep, which runs under s.mu, returns true.
func (s *Store) copyEntries(output, entries []byte, keep func(*pack, indexEntry) bool) []byte {
	w := s.rewrite
	for chunk := range slices.Chunk(entries, 1024*entrySize) {
		s.mu.Lock()
		s.forEachEntryLocked(chunk, 0, func(p *pack, e indexEntry, at int64) {
			if !keep(p, e) {
				return
			}
			if w.ranges[p] == nil {
				w.ranges[p] = &pack{}
			}
			w.ranges[p].noteEntry(e, w.size+int64(len(output)))
			output = append(output, chunk[at:at+entrySize]...)
		})
		s.mu.Unlock()
	}
	return output
}

// extendTempIndex appends the output of a step to the new file. It syncs the file each time, so that no single sync
// takes long, and closes it, because a file that is open for writing prevents a read-only remount.
func (s *Store) extendTempIndex(dir durable.Dir, entries []byte) error {
	w, flag := s.rewrite, os.O_WRONLY
	if !w.hasFile {
		_ = dir.Remove(s.tempIndexPath()) // it may have other links
		flag |= os.O_CREATE | os.O_EXCL
	} else if !s.opts.HasRoom(int64(len(entries))) {
		return unix.ENOSPC
	}
	f, err := dir.OpenFile(s.tempIndexPath(), flag, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	w.hasFile = true

	stat, err := statFile(f)
	if err != nil {
		return err
	} else if stat.Size != w.size || stat.Nlink > 1 {
		return errors.New("another program has changed or linked the new index")
	}
	if _, err := f.WriteAt(entries, w.size); err != nil {
		return err
	}
	w.size += int64(len(entries))

	err = s.syncIndex(f)
	if s.opts.Cache.isActive() {
		dropCache(f, 0, 0)
	}
	return err
}
