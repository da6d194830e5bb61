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
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// An item holds concurrent values. Each is identified by a dot: the replica that wrote it, and a time that
// strictly increases on that replica. A client's causality token lists the latest time that it has read from
// each replica, and its write supersedes exactly the values that the token covers.

// handleWriteItems writes values on this replica and then replicates them to a write quorum.
//
// Errors: an error with a registered RPC kind only if nothing was written; otherwise an error without a kind.
func (s *Store) handleWriteItems(ctx context.Context, _ rt.NodeID, req *writeItemsRequest) (*writeItemsResponse,
	error) {
	if len(req.Writes) == 0 || len(req.Writes) > BatchMax {
		return nil, fmt.Errorf("batch of %d writes: %w", len(req.Writes), rpc.ErrMalformed)
	}
	resp := &writeItemsResponse{Written: make([]writeResult, len(req.Writes))}
	var partitions []partitionRows

	// The write is planned on this node, so this node's own fence may refuse it and force a new plan.
	view := func() (migration.View, error) { return s.viewOf(itemPK(req.Writes[0].Bucket, req.Writes[0].PK)) }
	err := quorum.RetryOnOldLayout(ctx, s.Env, s.Topology, view, func(migration.View) ([]quorum.ReplicaFailure, error) {
		err := s.updateItems(ctx, func(rows func([]byte) *replica.Tx) (err error) {
			l := &localWriter{Store: s, rows: rows}
			partitions, err = l.applyWrites(req.Writes, resp.Written)
			return err
		})
		return []quorum.ReplicaFailure{{Node: s.Env.Self(), Err: err}}, err
	})
	if err != nil {
		return nil, err
	}
	if s.Env.Buggify("k2v write stays local for long", 0.02) {
		s.Env.Sleep(ctx, replica.WriteTimeout/2)
	}

	// The values are durable here, and anti-entropy will spread them. The error's kind is dropped on purpose,
	// so that the coordinator cannot mistake a peer's refusal for a definite failure.
	if err := s.replicateItems(ctx, partitions, req.subject()); err != nil {
		return nil, errors.New(err.Error())
	}
	return resp, nil
}

// eligibleWriters returns the nodes that may create new values in a view: the in-sync replicas. A node that
// is still restoring its data lacks its own earlier writes, yet the context that it returns would cover them.
func (s *Store) eligibleWriters(view migration.View) []rt.NodeID {
	return view.ReadSet().Nodes
}

// checkMayWrite returns an error unless this node may create values in the transaction's partition. Otherwise
// it returns the layout plan and this replica's share of ItemMax.
func (s *Store) checkMayWrite(tx *replica.Tx) (p migration.Plan, share int, err error) {
	view, err := s.viewOf(tx.PK())
	if err != nil {
		return p, 0, err
	}
	nodes := s.eligibleWriters(view)
	inSync, err := migration.AdmitWrite(s.Env, tx.Records(), view.Plan())
	switch {
	case err != nil:
		return p, 0, err
	case !slices.Contains(nodes, s.Env.Self()):
		return p, 0, errNoReplica
	case !inSync:
		return p, 0, migration.ErrSyncing
	}
	return view.Plan(), ItemMax / len(nodes), nil
}

// checkWriteLock refuses writes to a bucket that is locked on this node. It also applies to writes replicated
// from another node, because they count toward that node's write quorum.
func (s *Store) checkWriteLock(rows func([]byte) *replica.Tx, b bucket.BucketID) error {
	return s.Rows.writeLocks.CheckWritable(&rows(replica.GlobalPK()).Reader, b)
}

// localWriter applies a batch of writes to this replica's items in one transaction.
type localWriter struct {
	*Store
	rows       func([]byte) *replica.Tx
	now        uint64
	tokenLimit uint64 // latest time that a causality token may contain
	items      []*itemWrite
}

// itemWrite is the working state of one item during a transaction, shared by all writes to that item.
type itemWrite struct {
	pk        []byte
	tx        *replica.Tx
	plan      migration.Plan
	share     int // this replica's share of ItemMax
	keys      *wireWrite
	state     crdt.DVVS
	watermark uint64 // GC watermark, up to which this replica has seen all writes
	changed   bool
}

// keyClock is the key of the record that stores the time of this node's latest write.
var keyClock = []byte(keyspace.K2VClock)

// applyWrites applies the writes, stores their results in done, and returns the items to replicate.
//
// writes must not be empty. Any error rolls back the caller's transaction, and with it the whole batch.
func (l *localWriter) applyWrites(writes []wireWrite, done []writeResult) ([]partitionRows, error) {
	// Writes to the same item share one working state, so each sees the previous ones, and the item is stored
	// and replicated only once.
	index := map[string]*itemWrite{}
	for i := range writes {
		w := &writes[i]
		pk := itemPK(w.Bucket, w.PK)
		name := string(pk) + w.SK
		item := index[name]
		if item == nil {
			var err error
			if item, err = l.loadItem(pk, w); err != nil {
				return nil, err
			}
			index[name] = item
			l.items = append(l.items, item)
		}

		// The clock belongs to the node, but reading it takes the transaction handle of some item.
		if i == 0 {
			l.initClock(item.tx)
		}
		var err error
		if done[i], err = l.writeOne(item, w); err != nil {
			return nil, err
		}
	}

	// Each write advances the clock by at least a millisecond. Stop well before the horizon, beyond which the
	// other replicas would refuse every write.
	if l.now > stampToDotTime(l.Clock.Horizon().Add(-hlc.StoredSkewMax/2)) {
		return nil, errClockAhead
	}

	// The clock is committed together with the values. If a restart could set it back, a new value could get a
	// time that clients believe they have already seen.
	l.items[0].tx.Records().Put(keyClock, binary.BigEndian.AppendUint64(nil, l.now))
	return l.storeItems()
}

// loadItem checks that this node may perform a write, and reads the item.
func (l *localWriter) loadItem(pk []byte, w *wireWrite) (*itemWrite, error) {
	item := &itemWrite{pk: pk, tx: l.rows(pk), keys: w}
	var err error
	if item.plan, item.share, err = l.checkMayWrite(item.tx); err != nil {
		return nil, err // checked first: the write lock of a non-replica is not authoritative
	}
	if err := l.checkWriteLock(l.rows, w.Bucket); err != nil {
		return nil, err
	}
	old, _, err := l.Rows.items.Get(&item.tx.Reader, []byte(w.SK))
	if err != nil {
		return nil, err
	}
	item.state = old.State
	item.watermark, err = watermarkOf(item.tx)
	return item, err
}

// storeItems stores the changed items, and returns the rows of all items of the batch for replication.
func (l *localWriter) storeItems() (partitions []partitionRows, err error) {
	index := map[string]int{}
	for _, item := range l.items {
		sk := []byte(item.keys.SK)
		if item.changed {
			row := itemRow{PK: item.keys.PK, State: item.state}
			item.tx.UseReserve(item.keys.UseReserve)
			if err := l.Rows.items.Merge(item.tx, sk, row); err != nil {
				return nil, err
			}
		}

		row, _, err := l.Rows.items.GetRow(&item.tx.Reader, sk)
		if err != nil {
			return nil, err
		}

		row.Value = slices.Clone(row.Value)
		at, ok := index[string(item.pk)]
		if !ok {
			at = len(partitions)
			index[string(item.pk)], partitions = at, append(partitions, partitionRows{PK: item.pk, plan: item.plan})
		}
		partitions[at].Rows = append(partitions[at].Rows, row)
		partitions[at].UseReserve = partitions[at].UseReserve || item.keys.UseReserve
	}
	return partitions, nil
}

// initClock initializes the time that this node's new dots must exceed: the maximum of the wall clock, the
// node's latest write, and its closed timestamps.
func (l *localWriter) initClock(tx *replica.Tx) {
	l.now = l.nowMillis()
	raw := tx.Records().Get(keyClock)
	if len(raw) == 8 {
		l.now = max(l.now, binary.BigEndian.Uint64(raw))
	}
	l.now = max(l.now, stampToDotTime(l.Tables.Store.MaxClosedStamp()))
	l.tokenLimit = max(l.now, l.maxTokenTime())
}

// maxTokenTime returns the latest time that a causality token may contain. It does not depend on the times of
// K2V writes, because tokens can advance those.
func (s *Store) maxTokenTime() uint64 {
	return max(s.nowMillis(), stampToDotTime(s.Clock.Last())) + uint64(hlc.SkewMax.Milliseconds())
}

// writeOne applies a write to its item, unless the item already contains the write's ID.
func (l *localWriter) writeOne(item *itemWrite, w *wireWrite) (out writeResult, err error) {
	if item.state.HasWrite(w.ID) {
		l.Env.Sometimes("k2v write was there already", true)
		if w.Retried { // another attempt may have made a second copy, which this replica has not seen
			item.state = item.state.MarkRetried(w.ID)
			item.changed = true
		}
	} else if item.state, err = l.addValue(item, w); err != nil {
		return out, err
	} else {
		item.changed = true
	}
	return writeResultOf(item.state, w.ID), nil
}

// writeResultOf returns the result of the write with the given ID, based on the item's state after the write.
func writeResultOf(state crdt.DVVS, id crdt.WriteID) (out writeResult) {
	for _, v := range state.AllValues {
		out.Only = v.ID == id
		if !out.Only {
			return writeResult{}
		}
	}
	if out.Only {
		out.Seen = state.Context()
	}
	return out
}

// nodesMax limits the number of nodes to which causality tokens can grow an item's context, because clients
// can forge node IDs.
const nodesMax = 64

// checkToken rejects a causality token with a time beyond both latest and the item's context, or with too
// many unknown nodes.
func checkToken(token, item crdt.Context, latest uint64) error {
	nodes := len(item)
	for _, d := range token {
		known := slices.ContainsFunc(item, func(o crdt.Dot) bool { return o.Node == d.Node })
		if !known && d.Time > item.TimeOf(d.Node) {
			nodes++
			if nodes > nodesMax {
				return invalidf("causality token: it would give the item more than %d writer nodes", nodesMax)
			}
		}
		if d.Time > max(latest, item.TimeOf(d.Node)) {
			return invalidf("causality token: it names a time more than %v ahead; check the nodes' clocks", hlc.SkewMax)
		}
	}
	return nil
}

// addValue validates a write's causality token and size against the item, and returns the item's state with
// the new value.
func (l *localWriter) addValue(item *itemWrite, w *wireWrite) (crdt.DVVS, error) {
	state := item.state
	if err := checkToken(w.Seen, state.Context(), l.tokenLimit); err != nil {
		return state, err
	}
	next, t := state.Write(l.actor, l.now, w.Seen, crdt.DVVSValue{
		ID:      w.ID,
		Deleted: w.Deleted,
		Bytes:   w.Bytes,
		Retried: w.Retried,
	})
	l.now = t
	l.Env.Sometimes("an item kept the old ID of a retried write", len(next.Superseded) > crdt.SupersededMax)
	values, length := next.UsageByNode(l.actor)
	if size := length + values*valueOverhead; !w.FromBackup && (values > ValuesMax || size > item.share) {
		return state, fmt.Errorf("%w: %v would hold %d concurrent values of %d bytes of one "+
			"replica; at most %d, and %d bytes; read it and write with its causality token", ErrFull, w.key(),
			values, length, ValuesMax, item.share)
	}

	// The shares of the current replicas leave no room for the values of former replicas and replaced stores.
	if size := sizeOfValues(next); size > ItemMax {
		return state, fmt.Errorf("%w: %v would hold %d bytes of concurrent values; at most %d; read it and write "+
			"with its causality token", ErrFull, w.key(), size, ItemMax)
	}
	l.Env.Sometimes("an item was written again after it was forgotten",
		len(state.Entries) == 0 && item.watermark > 0)

	next = next.RaiseFloor(item.watermark)
	if !assertWrite(item.tx, state, next, w.Seen) {
		return state, rt.ErrAssertion
	}
	return next, nil
}

// valueOverhead is the approximate encoding overhead of a value in a row, in bytes.
const valueOverhead = 48

// sizeOfValues returns the approximate encoded size of an item's values, whichever nodes wrote them.
func sizeOfValues(state crdt.DVVS) (size int) {
	for _, v := range state.AllValues {
		size += len(v.Bytes) + valueOverhead
	}
	return size
}
