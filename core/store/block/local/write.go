package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"granary/core/cluster/migration"
	"granary/core/lib/kv"
	"granary/core/store/table/replica"
)

// A replica stores three things for a block: a file with a whole copy or one erasure-coded fragment, a presence
// record which promises that this file is durable, and a reference row for each object or upload that needs it.
// The hash lock serializes all changes to one block's file and record.
//
// A write's plan names the layout version by which its coordinator chose the replicas. Once a node knows a
// newer layout, it raises its fence and refuses older plans, because the new replicas may already have copied
// its references. Numbered invariants are in ../DESIGN.md.

// ErrNeedBody means that a replica received a reference without the block's content, and does not have the
// block.
var ErrNeedBody = errors.New("the replica does not have the block")

// Incoming is a verified copy or fragment of a block, with the reference that needs it.
type Incoming struct {
	File
	Ref  replica.Row
	Plan migration.Plan
}

// PutResult is the outcome of storing one Incoming block.
type PutResult struct {
	Held Holding // what the node holds now, unless Err is set
	Err  error
}

// Put durably stores blocks and their references on this node, and returns a result for each. The files share a sync
// and the references a transaction, but each block succeeds or fails by itself. A copy replaces a fragment, but a
// fragment replaces no intact file. Each plan is checked against the layout fence before the file is written, and again
// in the transaction. If a hash occurs twice, all blocks fail.
//
// Put calls release exactly once, as soon as the data is no longer needed. This happens before the transaction,
// which cannot be cancelled and would otherwise pin the caller's buffers until it commits.
func (s *Store) Put(ctx context.Context, blocks []Incoming, release func()) []PutResult {
	var once sync.Once
	defer once.Do(release)

	batch := putBatch{s: s}
	hashes := make([]Hash, len(blocks))
	for i, b := range blocks {
		batch.puts = append(batch.puts, &blockPut{Incoming: b})
		hashes[i] = b.Hash
	}
	slices.SortFunc(hashes, Hash.Compare)
	hashes = slices.Compact(hashes)

	// The locks are held until the references are committed. A concurrent removal therefore either sees the
	// reference, or has finished before this call looks for the file (invariant 9).
	err := errRepeatedBlock
	if len(hashes) == len(blocks) {
		err = withHashLocks(ctx, s, hashes, func() error {
			// A file must be durable before its record (invariant 6). A crash in between leaves files without
			// records, which the scrub adopts or removes.
			batch.storeFiles(ctx)
			once.Do(release)
			batch.commit(ctx)
			return nil
		})
	}

	results := make([]PutResult, len(blocks))
	for i, p := range batch.puts {
		results[i] = PutResult{Held: p.held, Err: cmp.Or(err, p.err)}

		// The write of an object's row may be waiting here for this block to become durable (a speculative commit).
		// It can fail now instead of timing out.
		if results[i].Err != nil {
			s.notifyWaiters(p.Hash, results[i].Err)
		}
	}
	return results
}

var errRepeatedBlock = errors.New("a batch contains the same block twice")

// withHashLocks runs f while holding the locks of several distinct hashes. They must be sorted, so that two callers
// cannot deadlock.
func withHashLocks(ctx context.Context, s *Store, sorted []Hash, f func() error) error {
	if len(sorted) == 0 {
		return f()
	}
	return s.withHashLock(ctx, sorted[0], func() error { return withHashLocks(ctx, s, sorted[1:], f) })
}

// putBatch holds the blocks of one Put. Its methods need the hash locks of all of them.
type putBatch struct {
	s    *Store
	puts []*blockPut
}

// blockPut is the progress of one block within a Put.
type blockPut struct {
	Incoming
	held    Holding
	hadFile bool      // a file was recorded before, and is not known to be damaged
	written *presence // the record for the file that has been written, or nil
	err     error
}

// storeFiles makes the files of the blocks durable, or sets their errors.
func (b putBatch) storeFiles(ctx context.Context) {
	s := b.s
	var writing []*blockPut
	var files []File
	for _, p := range b.puts {
		var needsWrite bool
		needsWrite, p.err = p.prepareWrite(ctx, s)
		if needsWrite {
			p.IsRewrite = p.hadFile
			writing = append(writing, p)
			files = append(files, p.File)
		}
	}
	if len(files) == 0 {
		return
	}

	for i, err := range WriteAll(ctx, s.env, s.disk, files) {
		p := writing[i]
		recordWriteResult(ctx, s, p.Hash, err)
		if err != nil {
			p.err = fmt.Errorf("store block %v: %w", p.Hash, err)
			continue
		}
		p.written = new(presenceOf(p.Data))
	}
}

// prepareWrite reports whether the data of a block must be written. If not, and there is no error, the node has a
// durable file that satisfies the reference.
func (p *blockPut) prepareWrite(ctx context.Context, s *Store) (needsWrite bool, err error) {
	// This check only avoids a useless file. The one in mergeReference is binding.
	err = s.kv.View(func(r kv.Reader) error {
		_, p.hadFile = readPresence(r, p.Hash)
		_, err := migration.AdmitWrite(s.env, r, p.Plan)
		return err
	})
	if err != nil {
		return false, err
	}

	// A block that another upload has stored is written again. Otherwise a faster response, or success on a
	// full disk, would tell a client that somebody else has the content. A client who may know that sends
	// only the reference.
	isShared := false
	if p.hadFile {
		isRepeated, err := s.Index.hasReference(p.Hash, p.Ref.Sort)
		if err != nil {
			return false, err
		}
		isShared = !isRepeated
	}

	// Skip the write only for a file that is recorded and has just been verified. A file without a record may
	// never have been synced.
	if !isShared {
		if p.held, p.hadFile, err = s.verifyHolding(ctx, p.Hash); err != nil {
			return false, err
		}
		if p.hadFile && (p.held.IsCopy() || !HoldingOf(p.Data).IsCopy()) {
			s.env.Sometimes("second copy of a block skipped", true)
			s.env.Count("block_duplicates_total", 1)
			return false, nil
		}
	}

	if err := s.checkSpace(); err != nil {
		return false, err
	}
	p.Data, err = s.chooseContent(ctx, p.Hash, p.Data, false)
	s.ReportUnreadable(p.Hash, err)
	return err == nil, err
}

// commit commits the records and references of the blocks that have not failed, or sets their errors.
func (b putBatch) commit(ctx context.Context) {
	s := b.s
	var ready []*blockPut
	for _, p := range b.puts {
		if p.err != nil {
			continue
		}
		ready = append(ready, p)
		if p.written != nil {
			// A file without a record would take up space until a scrub finds it, so finish even if the caller has
			// left.
			ctx = s.env.Background()
			p.held = p.written.Holding
		}
	}

	// A refusal of one reference rolls back the whole transaction, so each block then gets its own.
	if len(ready) > 1 && s.commitReferences(ctx, ready...) == nil {
		return
	}
	s.env.Sometimes("the blocks of a batch were committed one by one", len(ready) > 1)
	for _, p := range ready {
		p.err = s.commitReferences(ctx, p)
		if p.err == nil || p.written == nil {
			continue
		}

		// Only a refusal proves that nothing was committed. After any other error, the file has to stay.
		if errors.Is(p.err, ErrReferenceDeleted) || errors.Is(p.err, migration.ErrOldLayout) ||
			errors.Is(p.err, ErrDiskFull) || errors.Is(p.err, migration.ErrSyncing) {
			p.err = errors.Join(p.err, s.settleUnrecorded(ctx, p.Hash, *p.written))
		}
		if p.hadFile {
			s.ReportCorruption(p.Hash) // the file is now a copy, but a fragment may be recorded
		}
	}
}

// settleUnrecorded deals with a file that has just been written for a reference that turned out not to be live. The
// file may have replaced the block's last copy, such as one on a disk that has just returned. So it is recorded if
// another reference needs it, and stays while unreferenced blocks are kept. Otherwise it is removed, unless the block
// has a presence record. The caller must hold the hash lock.
func (s *Store) settleUnrecorded(ctx context.Context, h Hash, written presence) error {
	if s.KeepsUnreferenced() {
		return nil
	}
	need, err := s.Index.RepairNeedOf(h)
	if err != nil {
		return err
	}
	if need.Present {
		return nil // a recorded file is left to the removal job
	}

	if need.Needed {
		if isLive, _, err := s.Index.recordIfLive(ctx, h, written); err != nil || isLive {
			return err
		}
	}
	return s.disk.Remove(ctx, h)
}

// AddReference durably stores a reference on this node, and returns what the node holds. It returns
// ErrNeedBody unless the node has an intact copy or, for a coded reference, an intact fragment.
func (s *Store) AddReference(ctx context.Context, h Hash, ref replica.Row, coded bool,
	p migration.Plan) (held Holding, err error) {
	err = s.withHashLock(ctx, h, func() (err error) {
		// The hash lock is held from the verification to the commit. A concurrent removal therefore either sees the
		// reference, or has finished and makes this call fail (invariant 9).
		var have bool
		if held, have, err = s.verifyHolding(ctx, h); err != nil {
			return err
		}
		satisfiesReference := held.IsCopy() || coded
		if !have || !satisfiesReference {
			return fmt.Errorf("block %v: %w", h, ErrNeedBody)
		}
		return s.commitReferences(ctx, &blockPut{Incoming: Incoming{File: File{Hash: h}, Ref: ref, Plan: p}})
	})
	return held, err
}

// commitReferences commits the references of blocks, and the presence records of the files that have been written, in
// one transaction. An error names the first block.
func (s *Store) commitReferences(ctx context.Context, puts ...*blockPut) error {
	err := s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		for _, p := range puts {
			if err := p.mergeReference(s, rows(p.Hash[:])); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil {
		for _, p := range puts {
			s.notifyWaiters(p.Hash, nil)
		}
	}

	if replica.IsPrecaution(err) {
		return fmt.Errorf("block %v: %w", puts[0].Hash, migration.ErrSyncing)
	}

	// A reference that is too old may have had a tombstone that has been collected, so it counts as deleted.
	refusal := (*replica.Refusal)(nil)
	isDeleted := errors.As(err, &refusal) && refusal.Code == RefDeleted
	if isDeleted || replica.IsTooOld(err) {
		return fmt.Errorf("block %v: %w: %w", puts[0].Hash, ErrReferenceDeleted, err)
	}
	return err
}

// mergeReference is the part of commitReferences for one block. Presence is written first so that merging the reference
// does not queue a repair.
func (p *blockPut) mergeReference(s *Store, tx *replica.Tx) error {
	// The fence may have been raised while the file was written. The migration would then miss this reference.
	if _, err := migration.AdmitWrite(s.env, tx.Records(), p.Plan); err != nil {
		return err
	}
	if p.written != nil {
		if _, err := s.Index.recordPresent(tx, p.Hash, *p.written); err != nil {
			return err
		}
	}
	return s.tables.MergeUnvoted(tx, []replica.Row{p.Ref})
}

// verifyHolding returns what this node has recorded for a block. ok is false unless the block is present and its
// file is intact and covers the record.
func (s *Store) verifyHolding(ctx context.Context, h Hash) (held Holding, ok bool, err error) {
	held, here, err := s.Index.Holding(h)
	if err != nil {
		return held, false, err
	}
	if !here {
		return held, false, nil
	}

	buf, err := s.checking.Acquire(ctx)
	if err != nil {
		return held, false, err
	}
	defer buf.Release()
	stored, err := s.disk.Read(ctx, h, buf.Data[:0])
	if err == nil {
		err = s.Codec.VerifyStored(ctx, stored, h)
	}

	// A file may hold more than its record after an interrupted trim, but never less.
	if found := HoldingOf(stored); err == nil && !found.Covers(held) {
		err = fmt.Errorf("the file is %v, but %v is recorded: %w", found, held, ErrCorrupt)
	}
	if !isDamage(err) {
		return held, err == nil, err
	}

	// Damage is not an error for the caller, which may have the content to replace the file.
	mayBeOnAbsentDisk := isFromAbsentDisk(err) || (errors.Is(err, ErrNotFound) && s.AwaitsDisk())
	if isReadError(err) {
		s.ReportCorruption(h) // the check counts the read error
	} else if !mayBeOnAbsentDisk {
		s.env.Warn("a stored block is corrupt and will be rewritten", "block", h, "err", err)
		s.env.Count("block_corrupt_total", 1)
		s.ReportCorruption(h) // in case the write carries only a reference
	}
	s.env.Sometimes("stored block found damaged before a write", true)
	return held, false, nil
}
