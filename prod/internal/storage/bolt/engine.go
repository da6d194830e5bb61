package bolt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"time"

	"go.etcd.io/bbolt"

	"granary/core/lib/aead"
	"granary/core/lib/kv"
	"granary/core/lib/kv/group"
	"granary/core/lib/kv/keysum"
	"granary/core/lib/kv/overlay"
	"granary/prod/internal/storage/wal"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/failpoint"
)

// commitEngine is a Store with the methods of group.Engine, which the group committer calls. It appends each
// batch of updates to the write-ahead log, and runs the checkpoints that move them into the bbolt file.
type commitEngine Store

var _ group.Gatherer = (*commitEngine)(nil)

// View implements group.Engine. f runs the updates of one commit.
func (e *commitEngine) View(f func(kv.Reader) error) error {
	e.monitor.BeginStep()
	defer e.monitor.EndStep()
	e.share.commitBegan.Store(int64(e.env.Now()))
	e.commitReads.Store(true)
	defer e.commitReads.Store(false)
	return (*Store)(e).viewRecords(f, true)
}

// viewRecords calls f with a snapshot of the file, overlaid with the writes that are not yet checkpointed.
// Corruption detected during a read fails the whole store. isCommit is set if f runs the updates of a commit.
func (s *Store) viewRecords(f func(kv.Reader) error, isCommit bool) error {
	if !isCommit && s.outgrown.Load() {
		s.share.beginView(&s.commitReads)
		defer s.share.endView()
	}

	began := s.env.Now()
	defer func() { s.warmer.ObserveRead(s.env.Now() - began) }()
	return s.viewTree(func(tree *verifyingReader, recent pendingWrites) error {
		if isCommit && (s.warmer.IsCold() || s.opts.SlowDisk) { // a fast disk is spared reading the clock so often
			tree.onProgress = s.noteProgress
		} else if !isCommit && tree.readahead != nil {
			tree.yield = (*commitEngine)(s).yieldToCommit
		}
		r := decodingReader{
			base:  recent.overlayOn(tree),
			key:   s.key,
			files: s.values,
			onError: func(err error) {
				if durable.IsReadError(err) {
					s.env.Count("disk_read_errors_total", 1, "data", "metadata")
				} else if !errors.Is(err, errValueDamaged) {
					tree.enterBolt()
					tree.leaveBolt(fmt.Errorf("%w: %w", kv.ErrFailed, err)) // aborts f
				}
				s.DisableKeyFilter()
				s.env.Warn("a value in the metadata store is unreadable", "err", err)
			},
		}
		defer r.release()
		return f(&r)
	})
}

// viewTree calls f with the published state of the tree, whose values are in their stored form, and with the
// writes that it lacks.
func (s *Store) viewTree(f func(*verifyingReader, pendingWrites) error) (err error) {
	snap, recent, err := s.views.acquire()
	if err != nil {
		return err
	}

	r := verifyingReader{bucket: snap.bucket, filter: s.filters.filterFor(snap)}
	if s.outgrown.Load() {
		r.readahead, r.share = s.readahead, &s.share
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r.inBolt { // bbolt panicked, or reading the mapped file faulted
			cause := recover() // nil if the committer has already recovered the panic
			if r.damage != nil {
				cause = r.damage
			}
			if err = r.damage; !errors.Is(err, kv.ErrFailed) {
				err = newDamageError(cause)
			}
			s.commits.Fail(err)
		}
		r.bucket = nil
		s.views.release(snap)
	}()
	return f(&r, recent)
}

// withTreeFile calls f with the published state of the tree, unless the store is closed.
func (s *Store) withTreeFile(f func(treeFile)) {
	if snap, _, err := s.views.acquire(); err == nil {
		defer s.views.release(snap)
		f(snap.treeFile)
	}
}

// LastProgress returns when the disk last completed an operation for which a commit may have been waiting, on the
// Env.Now clock. It tells a commit that needs thousands of seeks from one whose disk hangs, and does not block.
func (s *Store) LastProgress() time.Duration { return time.Duration(s.progressAt.Load()) }

func (s *Store) noteProgress() { s.progressAt.Store(int64(s.env.Now())) }

// noteTreeProgress records the progress of a checkpoint or a compaction. It does not count while a commit waits for the
// disk itself, because it would hide that this operation hangs.
func (s *Store) noteTreeProgress() {
	if !s.commitReads.Load() && !s.commitWrites.Load() {
		s.noteProgress()
	}
}

// Commit implements group.Engine. It appends the writes to the write-ahead log as one record and then makes
// them visible to new views. It first starts a checkpoint if one is due.
func (e *commitEngine) Commit(_ context.Context, writes *overlay.Overlay) error {
	began := e.env.Now()
	e.monitor.BeginStep()
	defer e.monitor.EndStep()
	e.commitMu.Lock()
	defer e.commitMu.Unlock()

	// A checkpoint seals the log segment and the layer together, so they must hold the same commits. It therefore
	// cannot start between the append and addWrites: it would record the segment as applied without having seen
	// this commit, and a crash would lose it.
	if err := e.checkpointIfDue(); err != nil {
		return err
	}
	cipher := aead.AESGCM
	if e.opts.ChooseCipher != nil {
		cipher = e.opts.ChooseCipher()
	}
	stored := encodeWrites(writes, e.key, cipher)
	e.commitWrites.Store(true)
	defer e.commitWrites.Store(false)
	err := e.log.Append(func(b []byte) []byte {
		for _, w := range stored {
			b = appendEncodedWrite(b, w)
		}
		return b
	})
	if err != nil {
		return fmt.Errorf("kv: commit: %w", err)
	}

	// The writes become visible only after the sync. Otherwise a reader could act on a commit that a power failure
	// undoes.
	e.views.addWrites(stored)
	isBookkeeping := e.classifyWrites(stored)
	if err := failpoint.Pass("bolt/published"); err != nil {
		return err
	}

	segment, used := e.log.CurrentSegment()
	grown := e.logged.Swap(used)/wal.GrowthStep != used/wal.GrowthStep
	if (grown || segment != e.loggedSegment) && e.opts.LogAdvanced != nil {
		e.opts.LogAdvanced()
	}

	if !isBookkeeping && e.opts.Fsync {
		e.loggedEnd = used
	} else if segment != e.loggedSegment {
		e.loggedEnd = 0
	}
	e.loggedSegment = segment
	e.lastCommitTime = e.env.Now() - began
	e.env.Observe("metadata_commit_seconds", e.lastCommitTime.Seconds())
	return nil
}

// GatherTime implements group.Gatherer. A commit takes about 8 ms on a hard disk that has nothing else to do, and no
// update waits then. A much slower one has competed with other writes, which every further commit would interrupt.
func (e *commitEngine) GatherTime() time.Duration {
	if e.lastCommitTime < 15*time.Millisecond {
		return 0
	}
	return 2 * time.Millisecond
}

// classifyWrites records whether a commit's sorted writes call for a checkpoint soon, and for a new snapshot.
func (e *commitEngine) classifyWrites(writes []overlay.Write) (isBookkeeping bool) {
	if (*Store)(e).isRow(writes[len(writes)-1].Key) {
		e.rowsLogged.Store(true)
	}
	for _, w := range slices.Backward(writes) {
		if e.opts.IsBookkeeping == nil || !e.opts.IsBookkeeping(w.Key) {
			e.revision.Add(1)
			return false
		}
	}
	return true
}

// commitCheckpointBatch applies a prefix of writes in one durable bbolt transaction, and returns its length n. If the
// prefix is all of writes, it also records the log position at. changed is the size of the pages written,
// which should be close to budget.
func (e *commitEngine) commitCheckpointBatch(writes []overlay.Write, budget int64, at logPosition) (n int,
	changed int64, err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	var tx *bbolt.Tx
	defer func() {
		if v := recover(); v != nil {
			err = newDamageError(v)
			abandonTx(tx)
		}
	}()

	limitFreelistWrites(e.db.DB)
	if tx, err = e.db.Begin(true); err != nil {
		return 0, 0, err
	}

	changes := liveBytes{}
	n, err = e.putWithinBudget(tx, writes[:min(len(writes), e.batchSize)], budget, changes)
	if err == nil && len(changes) > 0 {
		err = (*Store)(e).updateUsage(tx, changes)
	}
	if err == nil && n == len(writes) {
		err = at.put(tx)
	}
	if err == nil {
		err = failpoint.Pass("bolt/commit-before")
	}
	if err == nil { // as late as possible, because nothing has been written yet
		err = (*Store)(e).checkTreeUnchanged()
	}
	if err != nil {
		tx.Rollback()
		return 0, 0, err
	}

	id := tx.ID()
	if err := durable.Commit(e.path, !e.db.NoSync, tx.Commit); err != nil {
		return 0, 0, err
	}

	// If the transaction went to a file that has been replaced, or was rolled back meanwhile, the log must stay.
	e.lastTxs = [2]int{e.lastTxs[1], id}
	stats := tx.Stats()
	return n, stats.GetPageAlloc(), cmp.Or((*Store)(e).checkTreeUnchanged(), failpoint.Pass("bolt/commit-after"))
}

// putWithinBudget applies writes until their size plus that of the pages they touch reaches budget bytes. It
// returns the number of writes applied, and adds their effect on value files to changes.
func (e *commitEngine) putWithinBudget(tx *bbolt.Tx, writes []overlay.Write, budget int64,
	changes liveBytes) (n int, err error) {
	bucket, page := tx.Bucket(bucketName), int64(e.db.Info().PageSize)
	bucket.FillPercent = float64(e.opts.FillPercent) / 100
	cursor := &writeCursor{cursor: bucket.Cursor()}
	for i, w := range writes {
		e.yieldToCommit(0) // the prefetched pages may have been evicted

		// Verify the neighboring keys first. A corrupt key would misdirect the write, and the misplaced
		// record would hide the corruption from reads.
		began := e.env.Now()
		old, err := keysum.Get(cursor, w.Key)
		took := e.env.Now() - began
		e.warmer.ObserveRead(took)
		if took >= time.Millisecond {
			(*Store)(e).noteTreeProgress()
		}
		if err != nil {
			return i, newDamageError(err)
		}
		changes.count(w.Key, old, -1)
		changes.count(w.Key, w.Value, 1)
		if err := putRecord(bucket, w); err != nil {
			return i + 1, err
		}
		budget -= int64(len(w.Key) + len(w.Value))
		if stats := tx.Stats(); stats.GetNodeCount()*page >= budget {
			return i + 1, nil
		}
	}
	return len(writes), nil
}

// putRecord applies a write, whose value is in its stored form, to the records bucket.
func putRecord(bucket *bbolt.Bucket, w overlay.Write) error {
	if w.Value == nil {
		return bucket.Delete(w.Key)
	}
	return bucket.Put(w.Key, keysum.PrependChecksum(w.Key, w.Value))
}

// abandonTx releases the write lock of a transaction in which bbolt panicked. Otherwise Close would block on
// it. tx is nil if the panic was in Begin. The lock is then lost, and the process must stop without closing the store.
func abandonTx(tx *bbolt.Tx) {
	defer func() { recover() }() // the corruption has already been reported
	if tx != nil {
		tx.Rollback()
	}
}

// verifyingReader reads stored values from a snapshot of the file and verifies their keys. inBolt is true while bbolt
// code runs, so that its panics can be distinguished from the caller's. A corrupt key also aborts the
// transaction's function with a panic.
type verifyingReader struct {
	bucket *bbolt.Bucket
	inBolt bool
	damage error // set if a key failed its checksum, or a value file is inaccessible

	// The following fields are optional.
	filter     *keyFilter
	onProgress func() // called whenever a read of the tree has returned
	readahead  *readahead
	share      *diskShare
	seekWeight int // the number of records that the start of a scan counts as
	unsampled  int // records scanned since the last report to readahead

	yield     func(busy time.Duration) // see reportPosition
	samples   int                      // reports to readahead
	sampledAt time.Time                // the end of the last one
}

// longViewSamples is the length from which a view is taken for background work. A page of a listing is shorter.
const longViewSamples = 2048 / sampleRecords

// reportPosition tells the readahead how far a scan has come. Until its window is loaded, a scan keeps the disk busy
// with one seek after another, so a long view also pauses for commits.
func (r *verifyingReader) reportPosition(key []byte) {
	r.readahead.notePosition(key)
	r.samples++
	if r.yield != nil && r.samples > longViewSamples {
		r.yield(time.Since(r.sampledAt))
	}
	r.unsampled, r.sampledAt = 0, time.Now()
}

// Get implements kv.Reader.
func (r *verifyingReader) Get(key []byte) []byte {
	r.enterBolt()
	defer r.capturePanic()
	if r.filter.excludes(key) {
		r.inBolt = false
		return nil
	}
	if r.share != nil {
		r.share.noteLookup()
	}
	v, err := keysum.Get(r.bucket.Cursor(), key)
	touchPages(v)
	r.leaveBolt(err)
	return v
}

// Ascend implements kv.Reader.
func (r *verifyingReader) Ascend(start, end []byte, f func(key, value []byte) bool) {
	r.enterBolt()
	defer r.capturePanic()
	r.unsampled += r.seekWeight
	r.leaveBolt(keysum.Ascend(r.bucket.Cursor(), start, end, func(k, v []byte) bool {
		r.unsampled++
		if r.readahead != nil && r.unsampled >= sampleRecords {
			r.reportPosition(k)
		}
		return r.callVisitor(f, k, v)
	}))
}

// AscendKeys implements kv.Reader.
func (r *verifyingReader) AscendKeys(start, end []byte, f func(key []byte) bool) {
	r.Ascend(start, end, func(k, _ []byte) bool { return f(k) })
}

// Descend implements kv.Reader.
func (r *verifyingReader) Descend(start, end []byte, f func(key, value []byte) bool) {
	r.enterBolt()
	defer r.capturePanic()
	r.leaveBolt(keysum.Descend(r.bucket.Cursor(), start, end, func(k, v []byte) bool { return r.callVisitor(f, k, v) }))
}

// callVisitor calls the scan's callback with inBolt cleared, so that a panic in it is not mistaken for
// corruption.
func (r *verifyingReader) callVisitor(f func(key, value []byte) bool, key, value []byte) bool {
	touchPages(value)
	r.leaveBolt(nil)
	more := f(key, value)
	r.enterBolt()
	return more
}

// capturePanic, when deferred, records the cause of a panic in bbolt. During a commit, the committer recovers the panic
// before viewTree could examine it.
func (r *verifyingReader) capturePanic() {
	if r.inBolt && r.damage == nil {
		r.leaveBolt(newDamageError(recover()))
	}
}

func (r *verifyingReader) leaveBolt(damage error) {
	if damage != nil {
		r.damage = damage
		panic(group.ReadAbort{Cause: damage})
	}
	r.inBolt = false
	if r.onProgress != nil {
		r.onProgress()
	}
}

func (r *verifyingReader) enterBolt() {
	if r.bucket == nil {
		panic("kv reader used after its transaction")
	}
	if r.inBolt {
		panic(group.ReadAbort{Cause: errors.New("an earlier read of the transaction has failed")})
	}
	r.inBolt = true
}
