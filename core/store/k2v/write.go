package k2v

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/crdt"
	"granary/core/lib/rpc"
	"granary/core/lib/timing"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// Write is a value to write into an item.
type Write struct {
	Key
	// Seen is the causal context that the client read. The write replaces the values that it covers. It may
	// be nil.
	Seen  crdt.Context
	Value Value
	// UseReserve lets full replicas store the value from a bounded allowance; see replica.Tx.UseReserve.
	UseReserve bool
	// FromBackup limits the value only by ItemMax, because a cluster with other replicas and settings has accepted it.
	FromBackup bool
	// IsCopy marks a plain write as that of bucket replication; see Item.OriginalTime.
	IsCopy bool
}

// copyIDPrefix replaces the first half of the random ID of a write with IsCopy, so the mark needs no field in the row.
// The other half suffices, because an ID need only be unique within its item.
const copyIDPrefix = "replica:"

// writeItemsRequest asks a replica to write a set of values that all have the same replicas.
type writeItemsRequest struct {
	Writes []wireWrite `cbor:"1,keyasint"`
}

type wireWrite struct {
	Bucket     bucket.BucketID `cbor:"1,keyasint"`
	PK         string          `cbor:"2,keyasint"`
	SK         string          `cbor:"3,keyasint"`
	Seen       crdt.Context    `cbor:"4,keyasint,omitempty"`
	ID         crdt.WriteID    `cbor:"5,keyasint"`
	Deleted    bool            `cbor:"6,keyasint,omitempty"`
	Bytes      []byte          `cbor:"7,keyasint,omitempty"`
	UseReserve bool            `cbor:"8,keyasint,omitempty"`
	FromBackup bool            `cbor:"9,keyasint,omitempty"`
	// Retried is set if an earlier attempt may have stored the value.
	Retried bool `cbor:"10,keyasint,omitempty"`
}

func (w *wireWrite) key() Key { return Key{w.Bucket, w.PK, w.SK} }

func (w *wireWrite) size() int { return len(w.PK) + len(w.SK) + len(w.Bytes) + 16*len(w.Seen) + 64 }

type writeItemsResponse struct {
	Written []writeResult `cbor:"1,keyasint"` // one result per write
}

// writeResult describes an item after a write. Only is set if the written value is the item's only value, and
// Seen is then the item's causal context.
type writeResult struct {
	Only bool         `cbor:"1,keyasint,omitempty"`
	Seen crdt.Context `cbor:"2,keyasint,omitempty"`
}

// methodWriteItems asks a replica to write items and then replicate them to a write quorum.
var methodWriteItems = rpc.NewMethod[writeItemsRequest, writeItemsResponse]("k2v.write", rpc.Meta)

// errNoReplica is returned by a node that is not a replica of the partition.
var errNoReplica = rpc.RegisterError("k2v.not_replica", errors.New("not a replica of the partition"))

// errClockAhead is returned by a node whose next dot would be too far in the future for the other replicas to
// accept.
var errClockAhead = rpc.RegisterError("k2v.clock_ahead", errors.New(
	"the K2V clock is many days ahead, because of a sustained rate above 1,000 writes per second or future "+
		"times in the item"))

// chunkMax limits the total size of the writes or rows in one message, in bytes. A single larger write or row
// is still sent.
const chunkMax = 3 << 20

// Insert writes one value. If that is the item's only value afterwards, Insert returns the item's new causal
// context. Otherwise it returns nil, and the client must read the concurrent values to obtain a context.
//
// Errors: ErrInvalid; ErrFull; replica.ErrFull; *quorum.Error, which indicates whether the write may have taken
// effect.
// Cost: one quorum round trip, plus a round trip within the zone if this node is not a replica.
func (s *Store) Insert(ctx context.Context, w Write) (crdt.Context, error) {
	done, err := s.insertAll(ctx, []Write{w})
	if err != nil {
		return nil, err
	}
	return done[0].Seen, nil
}

// InsertBatch writes several values. It is not atomic: some values may have been written despite an error.
//
// Errors and cost are the same as for Insert. All replica sets are written in parallel.
func (s *Store) InsertBatch(ctx context.Context, writes []Write) error {
	_, err := s.insertAll(ctx, writes)
	return err
}

func (s *Store) insertAll(ctx context.Context, writes []Write) ([]writeResult, error) {
	if err := s.validateWrites(writes); err != nil {
		return nil, err
	}
	needed, err := s.selectNeededWrites(ctx, writes)
	if err != nil {
		return nil, err
	}

	b := &writeBatch{writes: make([]wireWrite, len(writes)), results: make([]writeResult, len(writes))}
	for i, w := range writes {
		b.writes[i] = wireWrite{
			Bucket:     w.Bucket,
			PK:         w.PK,
			SK:         w.SK,
			Seen:       w.Seen,
			ID:         crdt.WriteID(s.Env.Secret(len(crdt.WriteID{}))),
			Deleted:    w.Value.Deleted,
			Bytes:      w.Value.Bytes,
			UseReserve: w.UseReserve,
			FromBackup: w.FromBackup,
		}
		if w.IsCopy {
			copy(b.writes[i].ID[:], copyIDPrefix)
		}
	}

	written := 0
	pkOf := func(i int) []byte { return itemPK(writes[needed[i]].Bucket, writes[needed[i]].PK) }
	sent, err := s.Tables.Throttle().WriteInBatches(ctx, len(needed), pkOf, func(from, to int) error {
		ctx, cancel := s.Env.WithTimeout(ctx, replica.WriteTimeout)
		defer cancel()
		err := s.dispatchWrites(ctx, b, needed[from:to], false)
		if err == nil {
			written = to
		}
		return err
	})
	if err != nil && sent == 0 {
		return nil, quorum.CoordinatorError("write", "items", err, false)
	}
	if written > 0 {
		err = quorum.WrapPartialFailure("batch of items", err)
	}
	return b.results, err
}

// selectNeededWrites returns the indexes of all writes except the deletions that need no tombstone.
func (s *Store) selectNeededWrites(ctx context.Context, writes []Write) (needed []int, err error) {
	var deletions []table.Deletion
	for _, w := range writes {
		if w.Value.Deleted {
			// A token may cover a value that the client has read from the only replica that has it.
			deletions = append(deletions, table.Deletion{
				AllReplicas: len(w.Seen) > 0,
				Bytes:       int64(valueCharge + len(w.PK) + len(w.SK) + 16*len(w.Seen)),
				Row: replica.RowQuery{
					PK:    itemPK(w.Bucket, w.PK),
					Query: replica.Query{Name: fetchItem, Args: []byte(w.SK)},
				},
			})
		}
	}

	needless, err := s.Tables.FindNeedlessDeletions(ctx, deletions)
	if err != nil {
		return nil, err
	}

	for i, w := range writes {
		if !w.Value.Deleted || !needless[0] {
			needed = append(needed, i)
		}
		if w.Value.Deleted {
			needless = needless[1:]
		}
	}
	return needed, nil
}

// writeBatch holds the writes of one call and their results. Write IDs stay the same across retries.
type writeBatch struct {
	writes  []wireWrite
	results []writeResult
}

// writeGroup is a subset of a batch's writes that have the same replicas.
type writeGroup struct {
	*writeBatch
	view  migration.View
	index []int // positions of the writes in the batch
	size  int
}

// buildRequest returns the request for one attempt. Every replica gets the same write IDs. If one stores a value
// and its response is lost, the next one's copy is therefore recognized as the same write.
func (g *writeGroup) buildRequest(retried bool) *writeItemsRequest {
	req := &writeItemsRequest{}
	for _, i := range g.index {
		w := g.writes[i]
		w.Retried = retried
		req.Writes = append(req.Writes, w)
	}
	return req
}

// dispatchWrites groups the writes at the given indexes by replica set and sends the groups in parallel.
// maybeWritten is true if an earlier attempt may have applied them.
func (s *Store) dispatchWrites(ctx context.Context, b *writeBatch, index []int, maybeWritten bool) error {
	groups, err := s.groupByReplicas(b, index)
	if err != nil {
		return err
	}
	err = rt.Each(ctx, s.Env, "k2v batch", parallelMax, len(groups), func(ctx context.Context, i int) error {
		return s.sendWriteGroup(ctx, groups[i], maybeWritten)
	})
	if err != nil && len(groups) > 1 {
		err = quorum.WrapPartialFailure("batch of items", err)
	}
	return err
}

// parallelMax limits the number of messages of a batch that are in flight at once.
const parallelMax = 64

func (s *Store) validateWrites(writes []Write) error {
	if len(writes) > BatchMax {
		return invalidf("%d writes; at most %d", len(writes), BatchMax)
	}
	for _, w := range writes {
		if err := errors.Join(CheckKey("partition key", w.PK), CheckKey("sort key", w.SK)); err != nil {
			return err
		}
		if n := len(w.Value.Bytes); n > s.Config.ValueMax && (!w.FromBackup || n > ItemMax) {
			return invalidf("value of %v: %d bytes; at most %d", w.Key, n, s.Config.ValueMax)
		}
		if err := s.admitValue(w); err != nil {
			return err
		}
	}
	return nil
}

// admitValue returns an error that wraps replica.ErrFull if too many replicas are full to send them a write.
func (s *Store) admitValue(w Write) error {
	if w.Value.Deleted {
		return nil
	}
	full := s.Space.CheckContentFits(itemPK(w.Bucket, w.PK))
	if full == nil || !w.UseReserve {
		return full
	}
	return s.Tables.Store.ChargeCoordinatedValue(replica.RowCharge(len(w.SK), len(w.PK)+len(w.Value.Bytes)), full)
}

// groupByReplicas splits the writes at the given indexes into groups with the same replicas, each of at most
// chunkMax bytes.
func (s *Store) groupByReplicas(b *writeBatch, index []int) (groups []*writeGroup, err error) {
	open, sizeMax := map[string]*writeGroup{}, s.Env.BatchLimit("k2v: bytes per write request", chunkMax)
	for _, i := range index {
		w := &b.writes[i]
		view, err := s.viewOf(itemPK(w.Bucket, w.PK))
		if err != nil {
			return nil, err
		}
		name := replicaSetKey(view)
		g := open[name]
		if g == nil || g.size+w.size() > sizeMax {
			g = &writeGroup{writeBatch: b, view: view}
			open[name], groups = g, append(groups, g)
		}
		g.index, g.size = append(g.index, i), g.size+w.size()
	}
	return groups, nil
}

func (s *Store) viewOf(pk []byte) (migration.View, error) {
	return s.Topology.View(layout.PrefixOf(pk))
}

// replicaSetKey returns a map key for the replicas and the plan of a view. Writes with equal keys can share a
// message.
func replicaSetKey(v migration.View) string {
	name := []byte(fmt.Sprint(v.Plan()))
	for _, set := range v.Live {
		name = append(name, '|')
		for _, n := range set.Nodes {
			name = append(name, n[:]...)
		}
	}
	return string(name)
}

// sendWriteGroup asks the nearest replica to perform a group's writes, and falls back to the next replica on
// failure. If a replica has a newer layout, this node fetches it and dispatches the writes again.
//
// That replica stores the values, and responds once a write quorum has them. maybeWritten is set if an earlier
// attempt may have stored them. The error then never claims that the writes had no effect.
func (s *Store) sendWriteGroup(ctx context.Context, g *writeGroup, maybeWritten bool) error {
	req := g.buildRequest(false)

	// Only replicas that hold all data of the partition may write. The causality token that a replica returns
	// covers its own earlier writes, so it has to have them.
	missed := &quorum.Error{Op: "write", Subject: req.subject(), Unknown: maybeWritten}
	nodes := s.Topology.Nearest(s.eligibleWriters(g.view))
	for i, node := range nodes {
		// An earlier replica may return with its copy long after the value was superseded. The mark makes the
		// item keep the write's ID for that case.
		if missed.Unknown {
			req = g.buildRequest(true)
		}

		// Every replica but the last gets half of the remaining time, so that a silent one leaves time for
		// the next.
		limit, _ := s.Env.Remaining(ctx)
		actx, cancel := s.Env.WithTimeout(ctx, limit/time.Duration(min(2, len(nodes)-i)))
		resp, err := s.callWriteItems(actx, node, req)
		cancel()

		switch {
		case err == nil && len(resp.Written) == len(g.index):
			for n, at := range g.index {
				g.results[at] = resp.Written[n]
			}
			return nil
		case err == nil:
			err = fmt.Errorf("%d answers: %w", len(resp.Written), rpc.ErrMalformed)
		case errors.Is(err, ErrInvalid) && i < len(nodes)-1: // the next replica may have seen the times in the token
		case isPermanent(err) && !missed.Unknown:
			// A refusal is the request's outcome only if no earlier replica can have written the values.
			return remoteCause(err)
		case isLayoutMismatch(err) && s.refreshLayout(ctx, g, node):
			// Under the new layout, the writes may belong to different replicas, so they are grouped again.
			return s.dispatchWrites(ctx, g.writeBatch, g.index, missed.Unknown)
		}

		// After a timeout, for example, this replica may have stored the values, and repair would then spread
		// them. The outcome stays unknown unless another replica succeeds.
		s.Env.Sometimes("k2v write tried at another replica", true)
		missed.Unknown = missed.Unknown || !isDefiniteFailure(err)
		missed.Causes = append(missed.Causes, quorum.ReplicaCause{Node: s.Topology.Describe(node), Err: err})
		if ctx.Err() != nil {
			break
		}
	}

	s.Quorum.CountFailure("k2v_write")
	return missed
}

// callWriteItems sends writes to a replica, and returns no later than when ctx ends. A call to this node runs in a
// separate task, because a slow local commit would otherwise keep the caller from trying the next replica.
func (s *Store) callWriteItems(ctx context.Context, node rt.NodeID, req *writeItemsRequest) (*writeItemsResponse,
	error) {
	call := func() (*writeItemsResponse, error) { return methodWriteItems.Call(ctx, s.Endpoint, node, req) }
	record := timing.From(ctx)
	defer record.Begin(timing.Commit).End()
	if node != s.Env.Self() {
		since := record.Now()
		defer record.AddReplicaWait(node, since, since)
		return call()
	}
	return rt.Await(ctx, s.Group, "k2v local write", call)
}

// refreshLayout fetches the layout from a node that rejected this node's layout, and reports whether the
// group's plan has changed.
func (s *Store) refreshLayout(ctx context.Context, g *writeGroup, node rt.NodeID) bool {
	_ = s.Topology.FetchDocument(ctx, node) // the layout may have arrived by another path despite an error
	w := &g.writes[g.index[0]]
	view, err := s.viewOf(itemPK(w.Bucket, w.PK))
	return err == nil && view.Plan() != g.view.Plan()
}

// isPermanent reports whether every replica would refuse a write with the same error.
func isPermanent(err error) bool {
	return errors.Is(err, ErrInvalid) || errors.Is(err, ErrFull) || errors.Is(err, bucket.ErrWriteLocked)
}

// isLayoutMismatch reports whether a replica refused a write because it has a different layout.
func isLayoutMismatch(err error) bool {
	return errors.Is(err, errNoReplica) || errors.Is(err, migration.ErrOldLayout)
}

// isDefiniteFailure reports whether an error proves that the replica did not apply the write. Replicas return
// these kinds of error only in that case.
func isDefiniteFailure(err error) bool {
	return errors.Is(err, rpc.ErrUnsent) || isPermanent(err) || isLayoutMismatch(err) ||
		errors.Is(err, migration.ErrSyncing) || errors.Is(err, replica.ErrFull) || errors.Is(err, errClockAhead)
}

func (r *writeItemsRequest) subject() string {
	if n := len(r.Writes) - 1; n > 0 {
		return fmt.Sprintf("%v and %d more", r.Writes[0].key(), n)
	}
	return r.Writes[0].key().String()
}

// remoteCause unwraps an RPC error and returns the replica's own error.
func remoteCause(err error) error {
	if remote, ok := errors.AsType[*rpc.Error](err); ok && remote.Cause != nil {
		return remote.Cause
	}
	return err
}
