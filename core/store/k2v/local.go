package k2v

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// handleStore writes values at this node and then at a write quorum.
//
// Errors: one of a registered kind if nothing was written; else of no kind.
func (s *Store) handleStore(ctx context.Context, _ rt.NodeID, req *storeRequest) (*storeResponse, error) {
	if len(req.Writes) == 0 || len(req.Writes) > BatchMax {
		return nil, fmt.Errorf("batch of %d writes: %w", len(req.Writes), rpc.ErrMalformed)
	}
	resp := &storeResponse{Written: make([]written, len(req.Writes))}
	var parts []mergePart
	// This node plans the write, so its own fence may refuse it.
	view := func() (migration.View, error) { return s.viewOf(itemPK(req.Writes[0].Bucket, req.Writes[0].PK)) }
	err := quorum.Planned(ctx, s.env, s.topology, view, func(migration.View) ([]quorum.Failure, error) {
		err := s.tables.Change(ctx, func(rows func([]byte) *replica.Tx) (err error) {
			l := &local{Store: s, rows: rows}
			parts, err = l.write(req.Writes, resp.Written)
			return err
		})
		return []quorum.Failure{{Node: s.env.Self(), Err: err}}, err
	})
	if err != nil {
		return nil, err
	}
	if s.env.Buggify("k2v write stays local for long", 0.02) {
		s.env.Sleep(ctx, replica.WriteTimeout/2)
	}
	if err := s.replicate(ctx, parts, req.subject()); err != nil {
		return nil, errors.New(err.Error())
	}
	return resp, nil
}

// writers are the nodes that may write into the items of a view: those in sync. A node that is still
// restoring its data does not know its own former writes, which the context that it returns would cover.
func (s *Store) writers(view migration.View) []rt.NodeID {
	return view.ReadSet().Nodes
}

// checkReplica refuses a write that this node may not make. It returns the plan under which it may, and the
// node's share of an item.
func (s *Store) checkReplica(tx *replica.Tx) (p migration.Plan, share int, err error) {
	view, err := s.viewOf(tx.PK())
	if err != nil {
		return p, 0, err
	}
	nodes := s.writers(view)
	inSync, err := migration.AdmitWrite(s.env, tx.Records(), view.Plan())
	switch {
	case err != nil:
		return p, 0, err
	case !slices.Contains(nodes, s.env.Self()):
		return p, 0, errNoReplica
	case !inSync:
		return p, 0, migration.ErrSyncing
	}
	return view.Plan(), ItemMax / len(nodes), nil
}

// admit refuses writes into a bucket that is locked at this node. That includes writes that another replica
// sends, since they count towards its write quorum.
func (s *Store) admit(rows func([]byte) *replica.Tx, b bucket.BucketID) error {
	return s.rows.writeLocks.Admit(&rows(replica.GlobalPK()).Reader, b)
}

// local is a transaction that writes items on this node.
type local struct {
	*Store
	rows  func([]byte) *replica.Tx
	now   uint64
	seen  uint64 // the latest valid time in a token
	items []*itemWrite
}

// itemWrite is an item that the transaction writes, once for all its writes.
type itemWrite struct {
	pk      []byte
	tx      *replica.Tx
	plan    migration.Plan
	share   int // of ItemMax, for each replica
	keys    *wireWrite
	state   crdt.DVVS
	floor   uint64 // this replica has seen all writes of the item up to it
	changed bool
}

// keyClock is the record of this node's latest write time.
var keyClock = []byte("\x01k2v/clock")

// write writes values, and returns the items to replicate.
func (l *local) write(writes []wireWrite, done []written) ([]mergePart, error) {
	index := map[string]*itemWrite{}
	for i := range writes {
		w := &writes[i]
		pk := itemPK(w.Bucket, w.PK)
		name := string(pk) + w.SK
		item := index[name]
		if item == nil {
			var err error
			if item, err = l.open(pk, w); err != nil {
				return nil, err
			}
			index[name], l.items = item, append(l.items, item)
		}
		if i == 0 {
			l.readClock(item.tx)
		}
		var err error
		if done[i], err = l.writeOne(item, w); err != nil {
			return nil, err
		}
	}
	// Each write moves the clock by a millisecond. At the horizon the other replicas would refuse all.
	if l.now > timeOf(l.clock.Horizon().Add(-hlc.StoredMax/2)) {
		return nil, errAhead
	}
	l.items[0].tx.Records().Put(keyClock, binary.BigEndian.AppendUint64(nil, l.now))
	return l.store()
}

// open reads the item of a write, if this node may write it.
func (l *local) open(pk []byte, w *wireWrite) (*itemWrite, error) {
	item := &itemWrite{pk: pk, tx: l.rows(pk), keys: w}
	var err error
	if item.plan, item.share, err = l.checkReplica(item.tx); err != nil {
		return nil, err // a node that is no replica must not answer from its write lock
	}
	if err := l.admit(l.rows, w.Bucket); err != nil {
		return nil, err
	}
	old, _, err := l.Store.rows.items.Get(&item.tx.Reader, []byte(w.SK))
	if err != nil {
		return nil, err
	}
	item.state = old.State
	item.floor, err = watermarkOf(item.tx)
	return item, err
}

// store stores the changed items, and returns all.
func (l *local) store() (parts []mergePart, err error) {
	index := map[string]int{}
	for _, item := range l.items {
		sk := []byte(item.keys.SK)
		if item.changed {
			row := itemRow{PK: item.keys.PK, State: item.state}
			if err := l.Store.rows.items.Merge(item.tx, sk, row); err != nil {
				return nil, err
			}
		}
		row, _, err := l.Store.rows.items.GetRow(&item.tx.Reader, sk)
		if err != nil {
			return nil, err
		}
		row.Value = slices.Clone(row.Value)
		at, ok := index[string(item.pk)]
		if !ok {
			at = len(parts)
			index[string(item.pk)], parts = at, append(parts, mergePart{PK: item.pk, plan: item.plan})
		}
		parts[at].Rows = append(parts[at].Rows, row)
	}
	return parts, nil
}

// readClock sets the time above which this node writes. It is the maximum of the wall clock, its latest
// write, and the timestamps that it has closed.
func (l *local) readClock(tx *replica.Tx) {
	l.now = l.millis()
	raw := tx.Records().Get(keyClock)
	if len(raw) == 8 {
		l.now = max(l.now, binary.BigEndian.Uint64(raw))
	}
	l.now = max(l.now, timeOf(l.tables.ClosedMax()))
	l.seen = max(l.now, l.latest())
}

// latest returns the latest time that a token may bring. It does not follow the times of writes, since a
// token moves those.
func (s *Store) latest() uint64 {
	return max(s.millis(), timeOf(s.clock.Last())) + uint64(hlc.SkewMax.Milliseconds())
}

// writeOne applies a write to its item.
func (l *local) writeOne(item *itemWrite, w *wireWrite) (out written, err error) {
	if item.state.Has(w.ID) {
		l.env.Sometimes("k2v write was there already", true)
	} else if item.state, err = l.add(item, w); err != nil {
		return out, err
	} else {
		item.changed = true
	}
	return writtenIn(item.state, w.ID), nil
}

// writtenIn describes an item after the write with an id.
func writtenIn(state crdt.DVVS, id crdt.WriteID) (out written) {
	for _, v := range state.Dots {
		if out.Only = v.ID == id; !out.Only {
			return written{}
		}
	}
	if out.Only {
		out.Seen = state.Context()
	}
	return out
}

// nodesMax bounds the nodes to which a token may bring the context of an item. Clients can invent nodes.
const nodesMax = 64

// checkSeen refuses a token with a time that is after the latest one, and not in the item's context. It also
// refuses one with too many new nodes.
func checkSeen(token, item crdt.Context, latest uint64) error {
	nodes := len(item)
	for _, d := range token {
		known := slices.ContainsFunc(item, func(o crdt.Dot) bool { return o.Node == d.Node })
		if !known && d.Time > item.At(d.Node) {
			if nodes++; nodes > nodesMax {
				return invalid("causality token: with it more than %d nodes have written the item", nodesMax)
			}
		}
		if d.Time > max(latest, item.At(d.Node)) {
			return invalid("causality token: it names a time more than %v ahead; check the nodes' clocks",
				hlc.SkewMax)
		}
	}
	return nil
}

// add checks a write against the item, and adds its value.
func (l *local) add(item *itemWrite, w *wireWrite) (crdt.DVVS, error) {
	state := item.state
	if err := checkSeen(w.Seen, state.Context(), l.seen); err != nil {
		return state, err
	}
	next, t := state.Write(l.actor, l.now, w.Seen, crdt.DVVSValue{ID: w.ID, Deleted: w.Deleted,
		Bytes: w.Bytes})
	l.now = t
	values, length := next.Own(l.actor)
	if size := length + values*valueOverhead; values > ValuesMax || size > item.share {
		return state, fmt.Errorf("%w: %v would hold %d concurrent values of %d bytes of one "+
			"replica; at most %d, and %d bytes; read it and write with its causality token", ErrFull, w.key(),
			values, length, ValuesMax, item.share)
	}
	l.env.Sometimes("an item was written again after it was forgotten",
		len(state.Entries) == 0 && item.floor > 0)
	return next.Raise(item.floor), nil
}

// valueOverhead is the approximate size of a value in a row besides its bytes.
const valueOverhead = 48
