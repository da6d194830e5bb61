package bolt

import (
	"errors"
	"fmt"
	"os"

	"granary/prod/internal/storage/warmup"
	"granary/prod/internal/system/durable"
)

// A file system can be rolled back under an open store, and a file can be overwritten with a copy. The store would
// carry on from its memory, and its next checkpoint would refer to pages that no longer exist. It therefore looks for
// its latest writes before it builds on them: the last record of the log, and the last two transactions of the tree.
// Only their absence fails the store. Times, sizes and inode numbers also change for harmless reasons.

// metaBytesMax covers both meta pages in a file with the largest page size.
const metaBytesMax = 2 * 64 << 10

// FailIfFilesChanged fails the store with durable.ErrChanged if its files have been rolled back or replaced. Commits
// and checkpoints notice that by themselves, so it skips a file that one of them is using. It also restores a deleted
// log. The store must be open.
//
// Cost: three small reads from the page cache, and a few lookups.
func (s *Store) FailIfFilesChanged() {
	var err error
	if s.commitMu.TryLock() {
		err = s.log.CheckUnchanged()
		if err == nil && !s.closed {
			_ = s.log.RestoreDeletedFiles() // the next commit reports an error; until then Close can save the writes
		}
		s.commitMu.Unlock()
	}
	if err == nil && s.treeMu.TryLock() {
		err = s.checkTreeUnchanged()
		if _, statErr := s.dir.Stat(s.path); errors.Is(statErr, os.ErrNotExist) {
			err = fmt.Errorf("%w: %w", durable.ErrChanged, statErr)
		}
		s.treeMu.Unlock()
	}
	if err != nil {
		s.commits.Fail(err)
	}
}

// onLogDeleted implements wal.Log.OnDeleted. Without its tree, the whole store is being deleted, and needs no log.
func (s *Store) onLogDeleted(path string) (shouldRestore bool) {
	if _, err := s.dir.Stat(s.path); err != nil {
		return false
	}
	s.env.Warn("restoring a deleted file of the metadata store; it holds recent writes, so never delete it",
		"file", path)
	return true
}

// checkTreeUnchanged returns durable.ErrChanged if the meta pages of the file at the store's path are not those of its
// last two transactions. The caller holds treeMu.
func (s *Store) checkTreeUnchanged() error {
	// Another file may have taken the place of the open one. Only then is the path opened, because on FUSE that drops
	// the whole file from the page cache.
	f := s.db.file
	if !s.dir.LeadsTo(s.path, f) {
		var err error
		if f, err = s.dir.Open(s.path); err != nil {
			return nil // this is no evidence about the content
		}
		defer f.Close()
	}

	// After a rollback, ZFS keeps answering from the former pages of a mapped file, also to ordinary reads. Only the
	// time, which it sets back, shows that they must be read anew. Source: https://github.com/openzfs/zfs/issues/10931.
	info := s.db.Info()
	if stat, err := f.Stat(); err == nil {
		if stat.ModTime().Before(s.treeTime) {
			warmup.EvictMapped(f, info.Data, metaBytesMax)
		}
		s.treeTime = stat.ModTime()
	}

	// bbolt alternates between the meta pages. That holds only for its own commits, and not for a snapshot of the file.
	for _, id := range s.lastTxs {
		if id == 0 {
			continue
		}
		offset := int64(id%2*info.PageSize + metaTxAt)
		if err := durable.CheckContent(f, offset, native.AppendUint64(nil, uint64(id))); err != nil {
			return err
		}
	}
	return nil
}
