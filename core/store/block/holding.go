package block

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/erasure"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// Holding identifies the file that a replica has for a block: a full copy, which is the zero value, or one
// erasure-coded fragment.
type Holding struct {
	// Data is the number of fragments that restore the block, or 0 for a copy.
	Data int `cbor:"1,keyasint,omitempty"`
	// Position is the number of the fragment.
	Position int `cbor:"2,keyasint,omitempty"`
}

// IsCopy reports whether h is a full copy.
func (h Holding) IsCopy() bool { return h.Data == 0 }

// Covers reports whether a replica that has h also has other. A copy covers every fragment.
func (h Holding) Covers(other Holding) bool { return h.IsCopy() || h == other }

// String describes h for messages.
func (h Holding) String() string {
	if h.IsCopy() {
		return "a copy"
	}
	return fmt.Sprintf("fragment %d of a code with %d data fragments", h.Position, h.Data)
}

// holdingOf classifies a block's stored form by its trailer, without verifying it.
func holdingOf(stored []byte) Holding {
	f, _ := erasure.Peek(stored)
	return Holding{Data: f.Data, Position: f.Position}
}

// holdingInSet returns what a replica set assigns to a node for an erasure-coded block.
func holdingInSet(set layout.QuorumSet, node rt.NodeID) Holding {
	position, ok := set.Code.Position(node)
	if !ok {
		return Holding{}
	}
	return Holding{Data: set.Code.Data, Position: position}
}

// assignedHolding returns what the newest live set that contains a node assigns to it for an erasure-coded block.
// isReplica is false if no live set contains the node.
func assignedHolding(view migration.View, node rt.NodeID) (h Holding, isReplica bool) {
	for _, set := range slices.Backward(view.Live) {
		if slices.Contains(set.Nodes, node) {
			return holdingInSet(set, node), true
		}
	}
	return Holding{}, false
}

// redundancy returns the number of files that must be lost before a block cannot be restored from the given
// holdings. It is 0 if it cannot be restored now.
func redundancy(holdings []Holding) int {
	copies, spare := 0, 0
	distinct := map[int]int{} // number of distinct positions, by k
	for i, h := range holdings {
		if h.IsCopy() {
			copies++
		} else if !slices.Contains(holdings[:i], h) {
			distinct[h.Data]++
			spare = max(spare, distinct[h.Data]-h.Data+1)
		}
	}
	return copies + spare
}

// presence is a decoded presence record. It is stored as the size in 8 bytes and, for a fragment, k and the
// position in one byte each.
type presence struct {
	Holding
	size int64 // stored size in bytes
}

const (
	copyRecordLen     = 8
	fragmentRecordLen = 10
)

func presenceOf(stored []byte) presence { return presence{holdingOf(stored), int64(len(stored))} }

func (p presence) encode() []byte {
	record := binary.BigEndian.AppendUint64(nil, uint64(p.size))
	if p.IsCopy() {
		return record
	}
	return append(record, byte(p.Data), byte(p.Position))
}

func decodePresence(record []byte) presence {
	p := presence{size: decodeStoredSize(record)}
	if len(record) == fragmentRecordLen {
		p.Data, p.Position = int(record[copyRecordLen]), int(record[copyRecordLen+1])
	}
	return p
}

// readPresence returns a block's presence record; ok is false if the block is absent.
func readPresence(r kv.Reader, h Hash) (p presence, ok bool) {
	record := r.Get(presenceKey(h))
	if record == nil {
		return p, false
	}
	return decodePresence(record), true
}

// hasCopy reports whether a block is recorded as present with a full copy.
func hasCopy(r kv.Reader, h Hash) bool {
	p, ok := readPresence(r, h)
	return ok && p.IsCopy()
}

// Holding returns what this node has recorded for a block. present is false if it has neither a copy nor a
// fragment.
//
// Errors: any error from the metadata store.
func (s *Store) Holding(h Hash) (held Holding, present bool, err error) {
	var p presence
	err = s.kv.View(func(r kv.Reader) error { p, present = readPresence(r, h); return nil })
	return p.Holding, present, err
}

// CodeEnabled reports whether the newest layout has an erasure code.
func (s *Store) CodeEnabled() bool { return s.dataFragments() > 0 }

// dataFragments returns k for the erasure code of the newest layout, or 0 if it has none.
func (s *Store) dataFragments() int {
	view, err := s.topology.View(0)
	if err != nil {
		return 0
	}
	return view.Live[len(view.Live)-1].Code.Data
}

// isLayoutChanging reports whether a transaction runs in the short interval in which the store's guard knows of a
// layout that the topology does not. ReviewHoldings may miss such a transaction, so it must assume the worst.
func (s *Store) isLayoutChanging(r kv.Reader) bool {
	guard, _ := migration.ReadGuard(r)
	view, err := s.topology.View(0)
	return err != nil || guard.Newest > view.Layout
}

// assignedToSelf is assignedHolding for this node, within a transaction. While the layout is changing, only a copy
// is certain to cover the assignment.
func (s *Store) assignedToSelf(r kv.Reader, h Hash) (assigned Holding, isReplica bool) {
	changing := s.isLayoutChanging(r)
	view, err := s.topology.View(layout.PrefixOf(h[:]))
	if err != nil || changing {
		return Holding{}, true
	}
	return assignedHolding(view, s.env.Self())
}

// isMisplaced reports whether held is a fragment that the layout does not assign to this node. A former replica
// keeps its fragment until the migration drops its references.
func (s *Store) isMisplaced(r kv.Reader, h Hash, held Holding) bool {
	if held.IsCopy() {
		return false
	}
	assigned, isReplica := s.assignedToSelf(r, h)
	return isReplica && held != assigned
}

// repairNeed compares what this node has of a block with what its references require.
type repairNeed struct {
	needed  bool    // the block has live references, which the node's file does not satisfy
	coded   bool    // some live reference is coded
	present bool    // the node has a file
	held    Holding // valid if present
	want    Holding // what a repair must store
}

// assessRepair determines whether a block needs repair on this node. It reads all references to the block, unless
// a copy is present.
func (s *Store) assessRepair(rows *replica.Reader, h Hash) (n repairNeed, err error) {
	p, present := readPresence(rows.Records(), h)
	if n.present, n.held = present, p.Holding; present && p.IsCopy() {
		return n, nil
	}
	standard := false
	err = s.rows.refs.Scan(rows, nil, nil, func(_ []byte, v refRow) bool {
		if v.isLive() {
			n.coded, standard = n.coded || v.Coded, standard || !v.Coded
		}
		return !n.coded || !standard
	})
	n.needed = standard || n.coded && (!present || s.isMisplaced(rows.Records(), h, p.Holding))
	// A fragment is only ever replaced by a copy. Otherwise its code would lose a fragment before the new code
	// is complete.
	if n.needed && !standard && !present {
		n.want, _ = s.assignedToSelf(rows.Records(), h)
	}
	return n, err
}

// repairNeedOf runs assessRepair in a transaction of its own.
func (s *Store) repairNeedOf(h Hash) (n repairNeed, err error) {
	err = s.tables.ViewLocal(h[:], func(r *replica.Reader) error { n, err = s.assessRepair(r, h); return err })
	return n, err
}

// recordPresent writes a block's presence record, and updates the repair and trim queues to match. If this
// completes a repair, it returns the repair's cause, and clears any lost mark from the block's references.
func (s *Store) recordPresent(tx *replica.Tx, h Hash, p presence) (why repairCause, err error) {
	w := tx.Records()
	old, _ := readPresence(w, h)
	w.Put(presenceKey(h), p.encode())
	s.used.add(h, p.size-old.size)
	need, err := s.assessRepair(&tx.Reader, h)
	if err != nil {
		return reasonNew, err
	}
	if need.needed {
		s.requestRepair(tx, h)
		return reasonNew, nil
	}
	was, why := unqueueRepair(w, h)
	if was {
		tx.AfterCommit(s.resync.countDequeued)
	}
	if s.queueTrimIfCoded(tx, h); why != reasonMarkedLost {
		return why, nil
	}
	s.env.Sometimes("a block that was given up turned up", true)
	found, err := s.rows.clearLostRows(w, h)
	if err != nil {
		return why, err
	}
	return why, tx.ApplyRows(found)
}

// requestRepair queues the repair of a block or, if it is already queued, has its replicas surveyed again.
func (s *Store) requestRepair(tx *replica.Tx, h Hash) {
	if queueRepair(tx.Records(), h, reasonNew) {
		tx.AfterCommit(s.resync.countEnqueued)
		return
	}
	setRepairRank(tx.Records(), h, rankUnknown)
	tx.AfterCommit(s.resync.job.Wake)
}

// reviewPage is the number of presence records that ReviewHoldings reads per transaction.
const reviewPage = 1024

// ReviewHoldings updates the repair and trim queues after a layout change, which may have assigned other
// fragments to this node. It also forgets which blocks were confirmed missing, because writes under the previous
// layout may have completed since. A node must call it once for each layout version before it relies on
// CountRecoverable.
//
// Errors: errors of the metadata store and the context.
// Cost: a scan of all presence records and, if the layout has a code, one lookup of references for each copy.
func (s *Store) ReviewHoldings(ctx context.Context) error {
	for from := keyPresent; from != nil; {
		var stale []Hash
		err := s.kv.View(func(r kv.Reader) error { stale, from = s.listStaleHoldings(r, from); return ctx.Err() })
		if err == nil && len(stale) > 0 {
			err = s.requeueHoldings(ctx, stale)
		}
		if err != nil {
			return err
		}
	}
	confirmed, err := s.listByRank(rankConfirmedMissing, rankConfirmedMissing, math.MaxInt)
	if err != nil {
		return err
	}
	for page := range slices.Chunk(confirmed, reviewPage) {
		if err := s.storeRepairRanks(ctx, page, rankUnknown); err != nil {
			return err
		}
		s.resync.job.Wake()
	}
	return nil
}

// listStaleHoldings reads one page of presence records, and returns the misplaced fragments and the copies that
// are missing from the trim queue. next is nil after the last page.
func (s *Store) listStaleHoldings(r kv.Reader, from []byte) (stale []Hash, next []byte) {
	hasCode := s.CodeEnabled()
	var hashes []Hash
	var records []presence
	r.Ascend(from, kv.PrefixEnd(keyPresent), func(k, record []byte) bool {
		if len(hashes) == reviewPage {
			next = slices.Clone(k)
			return false
		}
		hashes, records = append(hashes, Hash(k[len(keyPresent):])), append(records, decodePresence(record))
		return true
	})
	for i, h := range hashes {
		if s.isMisplaced(r, h, records[i].Holding) ||
			hasCode && s.isTrimCandidate(replica.NewReader(r, h[:]), h, records[i]) {
			stale = append(stale, h)
		}
	}
	return stale, next
}

func (s *Store) requeueHoldings(ctx context.Context, hashes []Hash) error {
	return s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		for _, h := range hashes {
			tx := rows(h[:])
			if p, ok := readPresence(tx.Records(), h); ok && s.isMisplaced(tx.Records(), h, p.Holding) {
				s.env.Sometimes("a layout change misplaced a fragment", true)
				s.requestRepair(tx, h)
			}
			s.queueTrimIfCoded(tx, h)
		}
		return nil
	})
}
