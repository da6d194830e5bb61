package pack

import (
	"errors"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"granary/prod/internal/storage/warmup"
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

	// appended has the entries that have moved from catalog.unsaved to the old file since the beginning. In the
	// concatenation of the two, the later entries start at the offset laterFrom.
	appended  []byte
	laterFrom int

	wasStale bool            // catalog.indexIsStale at the beginning
	hasFile  bool            // the new file has been created
	size     int64           // of the new file, in bytes
	ranges   map[*pack]*pack // only indexFrom and indexTo of the values are used
}

func (w *indexRewrite) remainingBytes() int64 { return w.to - w.from + int64(len(w.unsaved)) }

func (x *indexFile) tempPath() string { return x.path() + ".tmp" }

func (x *indexFile) beginRewrite(fileSize int64) {
	x.catalog.mu.Lock()
	defer x.catalog.mu.Unlock()
	x.rewrite = &indexRewrite{
		to:        fileSize - fileSize%entrySize,
		unsaved:   x.catalog.unsaved,
		laterFrom: len(x.catalog.unsaved),
		wasStale:  x.catalog.indexIsStale,
		ranges:    map[*pack]*pack{},
	}
	x.catalog.indexIsStale = false
}

// abandonRewrite discards the rewrite in progress, if there is one.
func (x *indexFile) abandonRewrite(dir durable.Dir) {
	if x.rewrite == nil {
		return
	}
	_ = dir.Remove(x.tempPath()) // or else the next rewrite removes it

	x.catalog.mu.Lock()
	defer x.catalog.mu.Unlock()
	x.catalog.indexIsStale = x.catalog.indexIsStale || x.rewrite.wasStale
	x.rewrite = nil
}

// finishShortRewrite completes the rewrite in progress, if there is one with at most rewriteAtCloseMax left to read.
func (x *indexFile) finishShortRewrite(dir durable.Dir) {
	for x.rewrite != nil && x.rewrite.remainingBytes() <= x.opts.rewriteAtCloseMax {
		x.save(dir)
	}
}

// continueRewrite performs one step of the rewrite. The last one replaces the index. After an error, the caller must
// abandon the rewrite.
func (x *indexFile) continueRewrite(dir durable.Dir) (isDone bool, err error) {
	w := x.rewrite
	fromFile := min(x.opts.rewriteStepSize, w.to-w.from)
	fromMemory := min(int(x.opts.rewriteStepSize-fromFile), len(w.unsaved))

	var kept []byte
	x.readEntries(dir, w.from, w.from+fromFile, func(entries []byte, _ int64) {
		kept = x.copyEntries(kept, entries, x.catalog.isEntryCurrentLocked)
	})
	kept = x.copyEntries(kept, w.unsaved[:fromMemory], x.catalog.isEntryCurrentLocked)
	w.from, w.unsaved = w.from+fromFile, w.unsaved[fromMemory:]
	if w.from < w.to || len(w.unsaved) > 0 {
		return false, x.extendTempFile(dir, kept)
	}

	x.catalog.mu.Lock()
	unsaved := x.catalog.unsaved
	x.catalog.mu.Unlock()
	skipped := min(w.laterFrom, len(w.appended))
	later := slices.Concat(w.appended[skipped:], unsaved[w.laterFrom-skipped:])
	kept = x.copyEntries(kept, later, func(*pack, indexEntry) bool { return true })
	if err := x.extendTempFile(dir, kept); err != nil {
		return false, err
	}
	if err := dir.Rename(x.tempPath(), x.path()); err != nil {
		return false, err
	}

	x.catalog.mu.Lock()
	defer x.catalog.mu.Unlock()
	x.rewrite, x.size = nil, w.size
	x.catalog.unsaved = append([]byte(nil), x.catalog.unsaved[len(unsaved):]...)
	for p, r := range w.ranges {
		p.indexFrom, p.indexTo = r.indexFrom, r.indexTo
	}
	return true, nil
}

// copyEntries appends entries to the output of the current step if keep, which runs under x.catalog.mu, returns true.
func (x *indexFile) copyEntries(output, entries []byte, keep func(*pack, indexEntry) bool) []byte {
	w := x.rewrite
	for chunk := range slices.Chunk(entries, 1024*entrySize) {
		x.catalog.mu.Lock()
		x.catalog.forEachEntryLocked(chunk, 0, func(p *pack, e indexEntry, at int64) {
			if !keep(p, e) {
				return
			}
			if w.ranges[p] == nil {
				w.ranges[p] = &pack{}
			}
			w.ranges[p].noteEntry(e, w.size+int64(len(output)))
			output = append(output, chunk[at:at+entrySize]...)
		})
		x.catalog.mu.Unlock()
	}
	return output
}

// extendTempFile appends the output of a step to the new file. It syncs the file each time, so that no single sync
// takes long, and closes it, because a file that is open for writing prevents a read-only remount.
func (x *indexFile) extendTempFile(dir durable.Dir, entries []byte) error {
	w, flag := x.rewrite, os.O_WRONLY
	if !w.hasFile {
		_ = dir.Remove(x.tempPath()) // it may have other links
		flag |= os.O_CREATE | os.O_EXCL
	} else if !x.opts.HasRoom(int64(len(entries))) {
		return unix.ENOSPC
	}
	f, err := dir.OpenFile(x.tempPath(), flag, 0o600)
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

	err = x.syncIndex(f)
	if x.opts.Cache.isActive() {
		warmup.Evict(f, 0, 0)
	}
	return err
}
