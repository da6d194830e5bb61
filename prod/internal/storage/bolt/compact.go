package bolt

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"os"
	"slices"
	"syscall"

	"granary/core/lib/kv"
	"granary/core/lib/kv/overlay"
	"granary/prod/internal/system/failpoint"
)

// Large values are stored as entries of immutable value files, and the tree (the bbolt file) has references to
// them. An entry is live while the tree refers to it. The usage table counts the live bytes of each file, and a
// file is retired when none are left: it is removed once no reader can need it. Checkpoints move committed
// writes from the log into the tree. They take turns with compaction through changeTree, in which any error
// fails the whole store.

const (
	// lowSpaceBytes is the free space outside the reserve below which compaction becomes urgent, and
	// checkpoints reuse pages as early as they can.
	lowSpaceBytes = 64 << 20
	// Value files below smallFileBytes are merged once there are smallFilesMax of them.
	smallFileBytes, smallFilesMax = 1 << 20, 16
	// mergeBytes is the size of the live entries at which a step of compaction takes no further file.
	mergeBytes = 4 << 20
	// postponementsMax is the number of consecutive calls of Compact that wait for a mass deletion to end.
	postponementsMax = 10
)

// ErrNoRoom means that the disk has too little free space for a compaction. The store remains usable.
var ErrNoRoom = errors.New("not enough free space to compact the metadata store")

// compaction is the state of one call of Compact.
type compaction struct {
	*Store
	ctx    context.Context
	pace   func(ctx context.Context, bytes int64) error
	urgent bool // the disk is nearly full
	forced bool // a test wants everything to be rewritten
}

// Compact returns unused space to the file system, if there is enough to be worth the writes. Call it about once a
// minute. Commits and views continue meanwhile. After each step of a few MiB it calls pace, which may sleep.
//
// Errors: ErrNoRoom, and errors of ctx, pace and the file system. The store fails only if it is corrupt, or if a
// change of its current bbolt file cannot be made durable.
func (s *Store) Compact(ctx context.Context, pace func(ctx context.Context, bytes int64) error) error {
	spare, _ := s.opts.freeSpace()
	return compaction{s, ctx, pace, spare < lowSpaceBytes, failpoint.Pass("bolt/force-compaction") != nil}.run()
}

// LinkedGarbage returns the value files that the last call of Compact has skipped on a nearly full disk because they
// have other hard links, as a map from their paths to their unused bytes. It waits for a running compaction.
func (s *Store) LinkedGarbage() map[string]int64 {
	s.compactMu.Lock()
	defer s.compactMu.Unlock()
	return s.linkedGarbage
}

func (c compaction) run() error {
	c.compactMu.Lock()
	defer c.compactMu.Unlock()
	c.linkedGarbage = map[string]int64{}
	c.FailIfFilesChanged() // a tree that was rolled back may refer to the obsolete value files again
	if err := c.commits.Err(); err != nil {
		return err
	}

	if c.values.closeVanishedFiles() {
		c.reportDamagedValueFile()
		c.env.Error("value files of the metadata store were deleted: see granary status",
			"directory", c.values.dir)
	}

	// A deletion frees nothing while it is only in the log, and no further commit may come to move it.
	if c.rowsLogged.Load() && !c.mayDeferCheckpoint() {
		if err := (*commitEngine)(c.Store).checkpointAndWait(); err != nil {
			return err
		}
	}
	c.runCleanups()

	// An interrupted checkpoint comes first. Its value file looks like garbage until then, and the pacer would take the
	// progress of a compaction for that of the checkpoint.
	if isCheckpointHeldBack := c.grace.Err() == nil && !c.pacer.isIdle(); isCheckpointHeldBack {
		return nil
	}

	err := c.compactValues()
	if (err == nil || errors.Is(err, ErrNoRoom)) && c.isTreeSparse() {
		err = cmp.Or(c.compactTree(), err)
	}
	return err
}

// mayDeferCheckpoint reports whether the logged writes should wait for outgrownCheckpointInterval, because a checkpoint
// is expensive and their space is not needed yet.
func (c compaction) mayDeferCheckpoint() bool {
	if c.forced || !c.outgrown.Load() || c.opts.isLowOnSpace() {
		return false
	}
	c.commitMu.Lock()
	defer c.commitMu.Unlock()
	return c.env.Now()-c.oldestWrite < outgrownCheckpointInterval
}

// finishStep releases the files that a step has replaced, and returns an error if the compaction must stop.
func (c compaction) finishStep(kind string, written int64) error {
	c.runCleanups()
	c.env.Count("metadata_compaction_bytes_total", float64(written), "kind", kind)
	return cmp.Or(c.pace(c.ctx, written), c.ctx.Err(), c.commits.Err())
}

// checkRoom returns ErrNoRoom unless the given number of bytes may be written. An urgent compaction borrows from
// the reserve, since deletions could otherwise never make room on a full disk.
func (c compaction) checkRoom(bytes int64) error {
	room, borrowable := c.opts.freeSpace()
	if c.urgent {
		room += borrowable
	}
	if room < bytes {
		return ErrNoRoom
	}
	return nil
}

// candidate is a value file that is worth rewriting.
type candidate struct {
	id fileID
	fileUsage
}

// pickValueFiles returns the files to rewrite, those with the least live data first.
func (c compaction) pickValueFiles() (picked []candidate) {
	c.treeMu.Lock()
	defer c.treeMu.Unlock()

	// During a mass deletion, most of the values that compaction would copy are about to be deleted too.
	live := c.liveValueBytes.Load()
	shrinking := live < c.peakLiveBytes-c.peakLiveBytes/50
	c.peakLiveBytes = live
	if shrinking && !c.urgent && !c.forced && c.postponements < postponementsMax {
		c.postponements++
		return nil
	}
	c.postponements = 0

	var small []candidate
	for id, u := range c.usage {
		switch garbage := u.size - u.live; {
		case c.unmovable[id] == u.live:
		case c.forced, garbage >= u.size/2, c.urgent && garbage >= u.size/16:
			picked = append(picked, candidate{id, u})
		case u.size < smallFileBytes:
			small = append(small, candidate{id, u})
		}
	}
	if len(small) >= smallFilesMax {
		picked = append(picked, small...)
	}
	slices.SortFunc(picked, func(a, b candidate) int { return cmp.Compare(a.live, b.live) })
	return picked
}

func (c compaction) compactValues() error {
	files := c.pickValueFiles()
	if c.urgent {
		// Rewriting a file that a snapshot shares frees nothing, so the reserve would not get its space back.
		files = slices.DeleteFunc(files, func(f candidate) bool {
			path := f.id.pathIn(c.values.dir)
			stat, err := c.dir.Stat(path)
			isShared := err == nil && stat.Nlink > 1
			if !isShared {
				return false
			}
			c.linkedGarbage[path] = f.size - f.live
			return true
		})
	}

	for len(files) > 0 {
		// The second limit bounds the reads of a step whose files are nearly empty.
		var sources []fileID
		var live, size int64
		for _, f := range files {
			if live >= mergeBytes || size >= 16*mergeBytes {
				break
			}
			sources = append(sources, f.id)
			live = live + f.live
			size = size + f.size
		}

		err := c.mergeValueFiles(sources)
		if errors.Is(err, ErrNoRoom) && len(sources) > 1 {
			// The file with the least live data may still fit, and its garbage then makes room for the next.
			sources, live = sources[:1], files[0].live
			err = c.mergeValueFiles(sources)
		}
		if err != nil {
			return err
		}

		files = files[len(sources):]
		if err := c.finishStep("values", live); err != nil {
			return err
		}
		if spare, _ := c.opts.freeSpace(); !c.urgent && spare < lowSpaceBytes {
			c.urgent = true // pick again, without the files that snapshots share
			return c.compactValues()
		}
	}
	return nil
}

// liveEntry is an entry of a value file, with the reference to it that was found in the tree.
type liveEntry struct {
	overlay.Write
	ref valueRef
}

func (e liveEntry) isReferencedBy(tree kv.Reader) bool {
	ref, ok := decodeValueRef(tree.Get(e.Key))
	return ok && ref == e.ref
}

// readLiveEntries returns the intact entries of the given files that the tree references, in key order.
func (c compaction) readLiveEntries(sources []fileID) (live []liveEntry, err error) {
	for _, id := range sources {
		// The file may have become obsolete since it was picked. If it is unreadable instead, it keeps its
		// references, and mergeValueFiles reports it.
		content, err := c.dir.ReadFile(id.pathIn(c.values.dir))
		if errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOMEM) ||
			errors.Is(err, os.ErrPermission) {
			return nil, err // no evidence of damage
		}

		err = c.viewTree(func(tree *verifyingReader, _ pendingWrites) error {
			forEachIntactEntry(id, content, func(w overlay.Write, ref valueRef) {
				if e := (liveEntry{w, ref}); e.isReferencedBy(tree) {
					e.Key, e.Value = bytes.Clone(w.Key), bytes.Clone(w.Value)
					live = append(live, e)
				}
			})
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	slices.SortFunc(live, func(a, b liveEntry) int { return bytes.Compare(a.Key, b.Key) })
	return live, nil
}

// mergeValueFiles copies the live entries of some files to a new one, and redirects their references. It does not
// remove the sources: like any value file, they are retired when they lose their last reference.
func (c compaction) mergeValueFiles(sources []fileID) error {
	// The copying happens outside changeTree, so it does not delay checkpoints, and a full disk only ends the
	// compaction.
	live, err := c.readLiveEntries(sources)
	if err != nil {
		return err
	}

	// The new file is durable before the tree refers to it. A crash in between leaves an unreferenced file,
	// which the next start removes. The room must also suffice for the change of the tree, where a lack of it
	// would be fatal.
	var refs []valueRef
	if len(live) > 0 {
		entries, size := make([]overlay.Write, len(live)), int64(0)
		pageSize := int64(c.db.Info().PageSize)
		for i, e := range live {
			entries[i] = e.Write
			size += e.ref.entrySize(e.Key) + 2*pageSize // the reference's leaf and its parent
		}
		if err := c.checkRoom(size); err != nil {
			return err
		}
		if refs, err = c.writeValueFile(entries); err != nil {
			return err
		}
	}

	if err := failpoint.Pass("bolt/merge-copied"); err != nil {
		return err
	}
	return c.changeTree(func() error {
		if err := c.redirectReferences(live, refs); err != nil {
			return err
		}

		// All intact entries have moved, so a source that is still referenced has damaged ones. It is kept, and
		// the damage is reported once, so that the node can repair the rows. pickValueFiles skips the file
		// until its live size changes, since another attempt would achieve nothing.
		for _, id := range sources {
			if u, referenced := c.usage[id]; referenced {
				if c.unmovable[id] == 0 {
					c.reportDamagedValueFile()
				}
				c.unmovable[id] = u.live
				c.env.Warn("a value file is partly unreadable, and is kept until its rows are rewritten or deleted",
					"file", id.pathIn(c.values.dir))
			}
		}
		return nil
	})
}

// redirectReferences points the tree at refs, the copies of the given entries. The caller is in changeTree.
//
// A checkpoint may have replaced or deleted a record since its entry was copied, so each reference is compared
// again. Writes that are still in the log need no such care: they hide the tree from views, and a later checkpoint
// or replay applies them on top of this change.
func (c compaction) redirectReferences(entries []liveEntry, refs []valueRef) error {
	var writes []overlay.Write
	err := c.viewTree(func(tree *verifyingReader, _ pendingWrites) error {
		tree.onProgress = c.noteTreeProgress
		for i, e := range entries {
			if e.isReferencedBy(tree) {
				writes = append(writes, overlay.Write{Key: e.Key, Value: refs[i].encode()})
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	if len(refs) == 0 {
		return nil
	}

	if len(writes) == 0 {
		c.retireValueFile(refs[0].file)
	} else if err := (*commitEngine)(c.Store).applyWrites(writes, c.applied); err != nil {
		return err
	}
	c.revision.Add(1)
	return cmp.Or(failpoint.Pass("bolt/merge-committed"), c.views.publishSnapshot(c.db, nil))
}
