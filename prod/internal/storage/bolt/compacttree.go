package bolt

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"runtime/debug"
	"slices"

	"go.etcd.io/bbolt"

	"granary/core/lib/kv/keysum"
	"granary/core/lib/kv/overlay"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/failpoint"
)

// The tree is the store's bbolt file. Checkpoints move committed writes from the write-ahead log into it, and
// record how far they have come as its log position. Checkpoints and the steps of a compaction take turns
// through changeTree, which holds Store.treeMu, and in which any error fails the whole store.

const (
	// compactSuffix names the copy that replaces the bbolt file at the end of a compaction.
	compactSuffix = ".compact"
	// freeBytesMin is the least space in free pages for which the bbolt file is compacted.
	freeBytesMin = 2 << 20
	// mirrorBatch is the number of a checkpoint's writes in one transaction of the copy.
	mirrorBatch = 512
)

// treeCopy is a new bbolt file that is being filled in key order, because bbolt cannot shrink a file. Whenever
// Store.treeMu is free, the copy has exactly the records of the tree whose keys are below next.
type treeCopy struct {
	db   boltFile
	path string
	fill float64
	next []byte
	err  error // the first failure, after which the copy is useless
}

// update runs f in a transaction of the copy. Only the last transaction is synced.
func (t *treeCopy) update(f func(*bbolt.Tx) error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if v := recover(); v != nil {
			t.err = fmt.Errorf("the copy is unusable: %v", newDamageError(v))
		}
	}()
	if t.err == nil {
		limitFreelistWrites(t.db.DB)
		t.err = commitTx(t.db.DB, t.path, f)
	}
}

func (t *treeCopy) putRecords(writes []overlay.Write) {
	t.update(func(tx *bbolt.Tx) error {
		bucket, err := tx.CreateBucketIfNotExists(bucketName)
		for i := 0; err == nil && i < len(writes); i++ {
			bucket.FillPercent = t.fill
			err = putRecord(bucket, writes[i])
		}
		return err
	})
}

// mirrorWrites applies those of a checkpoint's sorted writes that fall into the range already copied.
func (t *treeCopy) mirrorWrites(writes []overlay.Write, onProgress func()) {
	n, _ := slices.BinarySearchFunc(writes, t.next, compareWriteKey)
	for batch := range slices.Chunk(writes[:n], mirrorBatch) {
		t.putRecords(batch)
		onProgress()
	}
}

// isTreeSparse reports whether at least half of the bbolt file is unused. Pages that a checkpoint frees become
// reusable two checkpoints later, so a busy store needs some free pages, and would only grow again without them.
func (c compaction) isTreeSparse() bool {
	c.treeMu.Lock()
	defer c.treeMu.Unlock()
	size, free := c.treeBytes.Load(), c.FreePageBytes()
	unused := free - 3*min(c.peakDirtyBytes, size-free)
	c.peakDirtyBytes = 0
	return c.forced || unused >= max(freeBytesMin, size/2)
}

// checkTreeReplaceable returns an error if the bbolt file is a symbolic link. Renaming a copy over it would move the
// tree to another disk, and leave an outdated one at the link's target.
func (s *Store) checkTreeReplaceable() error {
	if s.dir.IsSymlink(s.path) {
		return fmt.Errorf("%s cannot be rewritten, because it is a symbolic link: stop the node, and move the file "+
			"to the place of the link", s.path)
	}
	return nil
}

// compactTree replaces the bbolt file with a copy that has no free pages. Steps alternate with checkpoints, and
// no read transaction spans them, so the old file does not grow however long the compaction takes.
func (c compaction) compactTree() (err error) {
	if err := c.checkTreeReplaceable(); err != nil {
		return err
	}

	// Both files exist until the end, so a copy that is unlikely to fit is not begun.
	before := c.treeBytes.Load()
	used := before - c.FreePageBytes()
	if err := c.checkRoom(used + used/4 + 2*dirtyBytesMax); err != nil {
		return err
	}
	path := c.path + compactSuffix
	if err := c.dir.RemoveAll(path); err != nil {
		return err
	}
	db, err := c.openBolt(path, before)
	if err != nil {
		return errors.Join(err, c.dir.RemoveAll(path))
	}

	// A start deletes an unfinished copy, so its transactions need not be durable one by one.
	db.NoSync = true
	target := &treeCopy{db: db, path: path, fill: float64(c.opts.FillPercent) / 100}

	// Checkpoints must stop writing to the copy before it is closed. Once it has been installed, it is the
	// store, and must stay even if a later step has failed.
	defer func() {
		c.treeMu.Lock()
		c.copy = nil
		installed := c.db == db
		c.treeMu.Unlock()
		if !installed {
			err = errors.Join(err, db.Close(), c.dir.RemoveAll(path))
		}
	}()

	for done := false; !done; {
		// Other writers use the disk too, so the room is checked for each step. A lack of it, or any failure of
		// the copy, leaves the store intact. Such an error is passed around changeTree, in abandon.
		var copied int64
		abandon := c.checkRoom(2 * dirtyBytesMax)
		if abandon != nil {
			return abandon
		}
		err := c.changeTree(func() (err error) {
			// From now on, checkpoints repeat their writes in the copied range. The copy is installed in the
			// same turn in which it gets its last records, so that no checkpoint can come in between.
			c.copy = target
			if copied, done, err = c.copyNextRecords(target); err == nil && done {
				err = c.installCopy(target)
			}
			abandon = target.err
			return err
		})

		// Syncing every step keeps the last sync short, for which checkpoints have to wait.
		if err = cmp.Or(err, abandon); err == nil && !done && c.opts.Fsync {
			err = durable.SyncWith(path, db.Sync)
		}

		// This may sleep to limit the rate, so it must be outside changeTree.
		if err == nil {
			err = c.finishStep("tree", copied)
		}
		if err != nil {
			return err
		}
	}
	c.env.Info("compacted the metadata file", "before", before, "after", c.treeBytes.Load())
	return nil
}

// copyNextRecords extends the copy by one step. The caller is in changeTree.
func (c compaction) copyNextRecords(target *treeCopy) (size int64, done bool, err error) {
	err = c.viewTree(func(tree *verifyingReader, _ pendingWrites) error {
		var records []overlay.Write
		done, tree.onProgress = true, c.noteTreeProgress
		tree.Ascend(target.next, nil, func(key, stored []byte) bool {
			if size >= min(dirtyBytesMax, c.opts.CheckpointBytes) {
				target.next, done = bytes.Clone(key), false
				return false
			}
			records = append(records, overlay.Write{Key: key, Value: stored})
			size += int64(len(key) + keysum.Size + len(stored))
			return true
		})
		target.putRecords(records)
		return nil
	})
	target.err = cmp.Or(target.err, failpoint.Pass("bolt/tree-copied"))
	return size, done, err
}

// installCopy makes a complete copy the store's file. The caller is in changeTree. Failures up to the rename are
// left in target.err, since they do not affect the store.
//
// Both files have the same records and log position, so a crash may leave either. But the rename must be durable
// before the next checkpoint, which updates only the new file and then lets the log be overwritten.
func (c compaction) installCopy(target *treeCopy) error {
	// bbolt falls back to the previous transaction if the newer meta page is damaged, so the last two must both be
	// complete. A tree without the position would ignore the log.
	var lastTxs [2]int
	finish := func(tx *bbolt.Tx) error {
		lastTxs = [2]int{lastTxs[1], tx.ID()}
		return errors.Join(c.applied.put(tx), c.usage.putFiles(tx, c.usage.sortedIDs()))
	}
	target.update(finish)
	target.db.NoSync = !c.opts.Fsync
	target.update(finish)
	target.err = cmp.Or(target.err, failpoint.Pass("bolt/tree-synced"))
	if err := c.checkTreeUnchanged(); err != nil {
		return err
	}
	if target.err == nil {
		target.err = c.dir.Rename(c.path+compactSuffix, c.path)
	}
	if target.err != nil {
		return nil
	}

	c.views.deferCleanup(c.db.Close)
	c.db, c.copy = target.db, nil
	c.lastTxs = lastTxs
	c.revision.Add(1)
	err := failpoint.Pass("bolt/tree-renamed")
	if err == nil && c.opts.Fsync {
		err = c.dir.SyncDir(filepath.Dir(c.path))
	}
	return cmp.Or(err, c.views.publishSnapshot(c.db, nil))
}
