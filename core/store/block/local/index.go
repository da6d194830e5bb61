package local

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// Index is a node's record of its blocks in the metadata store: the presence records, the references, and the three
// queues of work that follow from them. It never accesses a file, and is safe for concurrent use.
type Index struct {
	Repairs   *RepairQueue
	Deletions *DeleteQueue
	Trims     *TrimQueue
	Placement *Placement

	env    rt.Env
	kv     kv.Store
	clock  *hlc.Clock
	tables *replica.Store
	rows   *RefTable

	used, saved byteTotal // the sums of presence.size and presence.saved

	nextMissingWarning atomic.Int64 // on the Env.Now clock
}

func newIndex(c Config) *Index {
	placement := &Placement{env: c.Env, topology: c.Layout}
	ix := &Index{
		env:       c.Env,
		kv:        c.KV,
		clock:     c.Clock,
		tables:    c.Tables,
		rows:      c.Rows,
		Placement: placement,
		used:      byteTotal{space: c.Space},
		Repairs: &RepairQueue{
			QueueBacklog: newBacklog(c, c.Jobs.Resync, keyRepair),
			tables:       c.Tables,
			checkSpace:   c.admitBlock,
		},
		Deletions: &DeleteQueue{
			QueueBacklog: newBacklog(c, c.Jobs.Removal, keyDelete),
			tables:       c.Tables,
			removeDelay:  c.RemoveDelay,
			isSuspended:  c.KeepUnreferenced,
		},
		Trims: &TrimQueue{
			QueueBacklog: newBacklog(c, c.Jobs.Trim, keyTrim),
			tables:       c.Tables,
			rows:         c.Rows,
			placement:    placement,
			trimDelay:    c.TrimDelay,
			codedSizeMin: c.CodedSizeMin,
		},
	}
	ix.Repairs.tally, ix.Trims.tally = ix.Repairs.counts.tally, ix.Trims.tallyBytes
	return ix
}

// LoadBacklogs begins to count the entries that were queued before the last restart. It must be called once, before any
// other method, and CountBacklogs must follow.
//
// Errors: any error from the metadata store. Cost: one page of each queue.
func (ix *Index) LoadBacklogs() error {
	return errors.Join(ix.Repairs.countFirstPage(), ix.Deletions.countFirstPage(), ix.Trims.countFirstPage())
}

// CountBacklogs counts the entries that LoadBacklogs has left, while the queues are in use. After an error of the
// metadata store or the context, another call continues the count.
func (ix *Index) CountBacklogs(ctx context.Context) error {
	return errors.Join(ix.Repairs.countRemainingPages(ctx), ix.Deletions.countRemainingPages(ctx),
		ix.Trims.countRemainingPages(ctx))
}

// Holding returns what this node has recorded for a block. present is false if it has neither a copy nor a
// fragment.
//
// Errors: any error from the metadata store.
func (ix *Index) Holding(h Hash) (held Holding, present bool, err error) {
	p, present, err := ix.lookUpPresence(h)
	return p.Holding, present, err
}

// lookUpPresence runs readPresence in a transaction of its own.
func (ix *Index) lookUpPresence(h Hash) (p presence, present bool, err error) {
	err = ix.kv.View(func(r kv.Reader) error { p, present = readPresence(r, h); return nil })
	return p, present, err
}

// StoredSize returns the recorded size of a block's file, or 0 if the block is absent.
func (ix *Index) StoredSize(h Hash) (int, error) {
	p, _, err := ix.lookUpPresence(h)
	return int(p.size), err
}

// RepairNeed compares what this node has of a block with what its references require.
type RepairNeed struct {
	Needed  bool    // the block has live references, which the node's file does not satisfy
	Coded   bool    // some live reference is coded
	Present bool    // the node has a file
	held    Holding // valid if present
	Want    Holding // what a repair must store
}

// assessRepair determines whether a block needs repair on this node. It reads all references to the block, unless
// a copy is present.
func (ix *Index) assessRepair(rows *replica.Reader, h Hash) (n RepairNeed, err error) {
	p, present := readPresence(rows.Records(), h)
	n.Present, n.held = present, p.Holding
	if present && p.IsCopy() {
		return n, nil
	}

	// One standard reference requires a copy. Coded references are satisfied by the assigned fragment.
	standard := false
	err = ix.rows.refs.Scan(rows, nil, nil, func(_ []byte, v refRow) bool {
		if v.isLive() {
			n.Coded, standard = n.Coded || v.Coded, standard || !v.Coded
		}
		return !n.Coded || !standard
	})
	lacksFragment := func() bool { return !present || ix.Placement.isMisplaced(rows.Records(), h, p.Holding) }
	n.Needed = standard || (n.Coded && lacksFragment())

	// A fragment is only ever replaced by a copy. Otherwise its code would lose a fragment before the new code
	// is complete.
	if n.Needed && !standard && !present {
		n.Want, _ = ix.Placement.assignedToSelf(rows.Records(), h)
	}
	return n, err
}

// RepairNeedOf runs assessRepair in a transaction of its own.
func (ix *Index) RepairNeedOf(h Hash) (n RepairNeed, err error) {
	err = ix.tables.ViewLocal(h[:], func(r *replica.Reader) error { n, err = ix.assessRepair(r, h); return err })
	return n, err
}

// recordPresent writes a block's presence record, and updates the repair and trim queues to match. If this
// completes a repair, it returns the repair's cause, and clears any lost mark from the block's references.
func (ix *Index) recordPresent(tx *replica.Tx, h Hash, p presence) (why repairCause, err error) {
	w := tx.Records()
	old, _ := readPresence(w, h)
	w.Put(presenceKey(h), p.encode())
	ix.countChange(h, old, p)

	// The new file may not be enough: a standard reference or a new layout may have arrived while a fragment was on
	// its way.
	need, err := ix.assessRepair(&tx.Reader, h)
	if err != nil {
		return reasonNew, err
	}
	if need.Needed {
		ix.Repairs.requestRepair(tx, h)
		return reasonNew, nil
	}

	why = ix.Repairs.unqueueRepair(tx, h)
	ix.Trims.queueTrimIfCoded(tx, h)
	if why != reasonMarkedLost {
		return why, nil
	}

	// The cleared marks reach the other replicas through anti-entropy, and the block counts as missing there again.
	ix.env.Sometimes("a block that was given up turned up", true)
	found, err := ix.rows.clearLostRows(w, h)
	if err != nil {
		return why, err
	}
	return why, tx.ApplyRows(found)
}

// recordIfLive is recordPresent in a transaction of its own, for a file without a record. It does nothing
// unless the block has a live reference. References change without the hash lock, and if the last one has
// been deleted, nothing would queue the block's removal.
func (ix *Index) recordIfLive(ctx context.Context, h Hash, p presence) (live bool, why repairCause, err error) {
	err = ix.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) (err error) {
		tx := rows(h[:])
		if live, err = ix.rows.hasLiveRef(&tx.Reader); err != nil || !live {
			return err
		}

		// The scrub may have started the grace period after which it deletes an unknown file.
		tx.Records().Delete(unrecordedFileKey(h))
		why, err = ix.recordPresent(tx, h, p)
		return err
	})
	return live, why, err
}

// countMax is the number of records that countKeys scans per read transaction.
// If the metadata exceeds the memory, that takes a few seconds. With far fewer, the storage engine would take the scan
// for a client's listing, and would not make it pause for commits.
const countMax = 10_000

// countKeys counts the records in [lo, hi) that satisfy counts, or all of them if counts is nil. It
// uses short transactions.
func countKeys(store kv.Store, lo, hi []byte, counts func(key, record []byte) bool) (n int64, err error) {
	return countKeysUntil(func() error { return nil }, store, lo, hi, counts)
}

// countKeysUntil is like countKeys, but calls interrupt before each transaction, and ends with its error.
func countKeysUntil(interrupt func() error, store kv.Store, lo, hi []byte,
	counts func(key, record []byte) bool) (n int64, err error) {
	for {
		if err := interrupt(); err != nil {
			return n, err
		}
		seen := 0
		err := kv.Ascend(store, lo, hi, func(k, v []byte) bool {
			seen++
			if counts == nil || counts(k, v) {
				n++
			}
			lo = append(append(lo[:0:0], k...), 0)
			return seen < countMax
		})
		if err != nil || seen < countMax {
			return n, err
		}
	}
}

// wallMillis returns the wall time plus offset, in milliseconds since the Unix epoch.
func wallMillis(env rt.Env, offset time.Duration) int64 { return env.Wall().Add(offset).UnixMilli() }

// ListPresent returns up to limit present blocks in hash order, starting after the given hash.
func (ix *Index) ListPresent(after Hash, limit int) ([]Hash, error) {
	return listHashes(ix.kv, append(presenceKey(after), 0), kv.PrefixEnd(keyPresent), limit)
}

// listHashes returns the hashes with which the first limit keys in [lo, hi) end.
func listHashes(store kv.Store, lo, hi []byte, limit int) (page []Hash, err error) {
	err = kv.Ascend(store, lo, hi, func(k, _ []byte) bool {
		page = append(page, Hash(k[len(k)-len(Hash{}):]))
		return len(page) < limit
	})
	return page, err
}

// unqueueIfUnneeded removes a block from the repair queue if it no longer needs repair. The caller must hold
// the hash lock.
func (ix *Index) unqueueIfUnneeded(ctx context.Context, h Hash) error {
	return ix.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(h[:])
		need, err := ix.assessRepair(&tx.Reader, h)
		if err != nil {
			return err
		}
		if need.Needed {
			return nil
		}
		ix.Repairs.unqueueRepair(tx, h)
		return nil
	})
}

// missingWarningInterval is the minimum interval between warnings about corrupt or missing blocks.
const missingWarningInterval = 10 * time.Minute

// recordMissing deletes the presence record of a corrupt or missing block, and queues its repair if it has a
// live reference. The caller must hold the hash lock.
//
// It also serves a block with a read error, on which other nodes must not count either. Its file stays, reads still try
// it, and the repair records it again if the disk recovers first.
func (ix *Index) recordMissing(ctx context.Context, h Hash, isReadError bool) error {
	if isReadError {
		ix.env.Warn("the disk cannot read a block, which will be fetched if another copy exists", "block", h)
	} else {
		log := ix.env.Debug // the loss of a disk would flood the log
		if now := ix.env.Now(); now >= time.Duration(ix.nextMissingWarning.Load()) {
			ix.nextMissingWarning.Store(int64(now + missingWarningInterval))
			log = ix.env.Warn
		}
		log("a block is corrupt or missing, and will be repaired if another copy exists", "block", h)
		ix.env.Count("block_corrupt_total", 1)
	}
	return ix.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(h[:])
		live, err := ix.rows.hasLiveRef(&tx.Reader)
		if err != nil {
			return err
		}
		old, _ := readPresence(tx.Records(), h)
		ix.countChange(h, old, presence{})
		tx.Records().Delete(presenceKey(h))
		ix.Trims.unqueueTrim(tx, h)
		if live {
			ix.Repairs.queueRepair(tx, h, reasonLost)
		}
		return nil
	})
}

// CountPresent returns the number of blocks on this node. It scans all presence records.
func (ix *Index) CountPresent() (int64, error) {
	return countKeys(ix.kv, keyPresent, kv.PrefixEnd(keyPresent), nil)
}

// BlockState is the state of a block on this node, as other nodes see it in a survey.
type BlockState struct {
	Present bool
	Held    Holding // valid if Present
	Size    int     // stored size; 0 unless Present
	// Digest is a hash of the owners of the live references, or nil if these do not allow a trim.
	Digest []byte
}

// DescribeBlocks returns the state of each block and this node's write fence, all from one transaction. It computes
// BlockState.Digest only if digests is set.
func (ix *Index) DescribeBlocks(hashes []Hash, digests bool) (states []BlockState, fence uint64, err error) {
	states = make([]BlockState, len(hashes))
	err = ix.kv.View(func(r kv.Reader) error {
		guard, _ := migration.ReadGuard(r)
		fence = guard.Newest
		for i, h := range hashes {
			p, present := readPresence(r, h)
			states[i] = BlockState{Present: present, Held: p.Holding, Size: int(p.size)}
			if digests {
				// Unreadable rows yield no digest, which prevents the trim.
				states[i].Digest, _ = ix.rows.codedRefsDigest(replica.NewReader(r, h[:]))
			}
		}
		return nil
	})
	return states, fence, err
}
