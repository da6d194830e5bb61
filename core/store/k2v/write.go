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
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// Write is a value to write into an item.
type Write struct {
	Key
	// Seen is the context that the client read, and whose values it replaces; nil for none.
	Seen  crdt.Context
	Value Value
}

// storeRequest asks a replica to write values, which all have the same replicas.
type storeRequest struct {
	Writes []wireWrite `cbor:"1,keyasint"`
}

type wireWrite struct {
	Bucket  bucket.BucketID `cbor:"1,keyasint"`
	PK      string          `cbor:"2,keyasint"`
	SK      string          `cbor:"3,keyasint"`
	Seen    crdt.Context    `cbor:"4,keyasint,omitempty"`
	ID      crdt.WriteID    `cbor:"5,keyasint"`
	Deleted bool            `cbor:"6,keyasint,omitempty"`
	Bytes   []byte          `cbor:"7,keyasint,omitempty"`
}

func (w *wireWrite) key() Key { return Key{w.Bucket, w.PK, w.SK} }

func (w *wireWrite) size() int { return len(w.PK) + len(w.SK) + len(w.Bytes) + 16*len(w.Seen) + 64 }

type storeResponse struct {
	Written []written `cbor:"1,keyasint"` // per write
}

// written describes an item after a write. Only says that the written value is its only one; Seen is its
// context then.
type written struct {
	Only bool         `cbor:"1,keyasint,omitempty"`
	Seen crdt.Context `cbor:"2,keyasint,omitempty"`
}

// methodStore goes from the node that a client asked to a replica: it writes items there, and from there to
// a write quorum.
var methodStore = rpc.NewMethod[storeRequest, storeResponse]("k2v.store", rpc.Meta)

// errNoReplica is the answer of a node that does not store the partition.
var errNoReplica = rpc.RegisterError("k2v.no_replica", errors.New("not a replica of the partition"))

// errAhead is the answer of a node whose next write would be too far ahead for the other replicas.
var errAhead = rpc.RegisterError("k2v.ahead", errors.New(
	"the clock of K2V is many days ahead: over 1,000 writes a second have put it there, or the item's times"))

// chunkMax bounds the writes and rows of one message, in bytes. A single longer one is still sent.
const chunkMax = 3 << 20

// Insert writes one value. It returns the item's new context if the value is its only one. Else it returns
// nil: there are values that the client has not seen, and must read.
//
// Errors: ErrInvalid, ErrFull; *quorum.Error, after which the write may have happened unless it says
// otherwise. Cost: one round, and a round trip in the zone if this node is no replica.
func (s *Store) Insert(ctx context.Context, w Write) (crdt.Context, error) {
	done, err := s.insert(ctx, []Write{w})
	if err != nil || !done[0].Only {
		return nil, err
	}
	return done[0].Seen, nil
}

// InsertBatch writes values. It is not atomic: on an error some may have been written.
//
// Errors and cost: those of Insert; all replica sets in parallel.
func (s *Store) InsertBatch(ctx context.Context, writes []Write) error {
	_, err := s.insert(ctx, writes)
	return err
}

func (s *Store) insert(ctx context.Context, writes []Write) ([]written, error) {
	if err := s.check(writes); err != nil {
		return nil, err
	}
	b := &batch{writes: make([]wireWrite, len(writes)), done: make([]written, len(writes))}
	all := make([]int, len(writes))
	for i, w := range writes {
		b.writes[i] = wireWrite{Bucket: w.Bucket, PK: w.PK, SK: w.SK, Seen: w.Seen,
			ID: crdt.WriteID(s.env.Secret(len(crdt.WriteID{}))), Deleted: w.Value.Deleted,
			Bytes: w.Value.Bytes}
		all[i] = i
	}
	ctx, cancel := s.env.WithTimeout(ctx, replica.WriteTimeout)
	defer cancel()
	return b.done, s.dispatch(ctx, b, all, false)
}

// batch has writes, whose ids do not change between retries, and their results.
type batch struct {
	writes []wireWrite
	done   []written
}

// group has writes of a batch with the same replicas.
type group struct {
	*batch
	view  migration.View
	index []int // indexes of the writes
	size  int
}

// dispatch sends writes of a batch to their replicas. earlier says that they may have been written already.
func (s *Store) dispatch(ctx context.Context, b *batch, index []int, earlier bool) error {
	groups, err := s.groups(b, index)
	if err != nil {
		return err
	}
	err = rt.Each(ctx, s.env, "k2v batch", parallelMax, len(groups), func(ctx context.Context, i int) error {
		return s.send(ctx, groups[i], earlier)
	})
	if err != nil && len(groups) > 1 {
		err = quorum.Incomplete("batch of items", err)
	}
	return err
}

// parallelMax is how many parts of a batch are sent in parallel.
const parallelMax = 64

func (s *Store) check(writes []Write) error {
	if len(writes) > BatchMax {
		return invalid("%d writes; at most %d", len(writes), BatchMax)
	}
	for _, w := range writes {
		if err := errors.Join(CheckKey("partition key", w.PK), CheckKey("sort key", w.SK)); err != nil {
			return err
		}
		if n := len(w.Value.Bytes); n > s.valueMax {
			return invalid("value of %v: %d bytes; at most %d", w.Key, n, s.valueMax)
		}
	}
	return nil
}

// groups groups writes of a batch by their replicas.
func (s *Store) groups(b *batch, index []int) (groups []*group, err error) {
	open := map[string]*group{}
	for _, i := range index {
		w := &b.writes[i]
		view, err := s.viewOf(itemPK(w.Bucket, w.PK))
		if err != nil {
			return nil, err
		}
		name := targetsKey(view)
		g := open[name]
		if g == nil || g.size+w.size() > chunkMax {
			g = &group{batch: b, view: view}
			open[name], groups = g, append(groups, g)
		}
		g.index, g.size = append(g.index, i), g.size+w.size()
	}
	return groups, nil
}

func (s *Store) viewOf(pk []byte) (migration.View, error) {
	return s.topology.View(layout.PrefixOf(pk))
}

// targetsKey identifies the replicas and the plan of a view: writes with equal keys may share a message.
func targetsKey(v migration.View) string {
	name := []byte(fmt.Sprint(v.Plan()))
	for _, set := range v.Live {
		name = append(name, '|')
		for _, n := range set.Nodes {
			name = append(name, n[:]...)
		}
	}
	return string(name)
}

// send asks one replica to write, the nearest that can. If a replica has a newer layout, this node learns it
// and dispatches the writes again.
func (s *Store) send(ctx context.Context, g *group, earlier bool) error {
	req := &storeRequest{}
	for _, i := range g.index {
		req.Writes = append(req.Writes, g.writes[i])
	}
	missed := &quorum.Error{Op: "write", Subject: req.subject(), Unknown: earlier}
	nodes := s.topology.Nearest(s.writers(g.view))
	for i, node := range nodes {
		limit, _ := s.env.Remaining(ctx)
		actx, cancel := s.env.WithTimeout(ctx, limit/time.Duration(min(2, len(nodes)-i)))
		resp, err := s.callStore(actx, node, req)
		cancel()
		switch {
		case err == nil && len(resp.Written) == len(g.index):
			for n, at := range g.index {
				g.done[at] = resp.Written[n]
			}
			return nil
		case err == nil:
			err = fmt.Errorf("%d answers: %w", len(resp.Written), rpc.ErrMalformed)
		case errors.Is(err, ErrInvalid) && i < len(nodes)-1: // the next one may know the times of the token
		case permanent(err) && !missed.Unknown:
			return refusal(err)
		case otherLayout(err) && s.outdated(ctx, g, node):
			return s.dispatch(ctx, g.batch, g.index, missed.Unknown)
		}
		s.env.Sometimes("k2v write tried at another replica", true)
		missed.Unknown = missed.Unknown || !nothingWritten(err)
		missed.Causes = append(missed.Causes, quorum.Cause{Node: s.topology.Describe(node), Err: err})
		if ctx.Err() != nil {
			break
		}
	}
	s.quorum.Missed("k2v write")
	return missed
}

// callStore sends writes to a replica, and returns when ctx ends at the latest. A call to this node would run
// in the caller's task, where a slow commit would keep it from trying the next replica.
func (s *Store) callStore(ctx context.Context, node rt.NodeID, req *storeRequest) (*storeResponse, error) {
	call := func() (*storeResponse, error) { return methodStore.Call(ctx, s.endpoint, node, req) }
	if node != s.env.Self() {
		return call()
	}
	return rt.Await(ctx, s.group, "k2v local write", call)
}

// outdated learns the layout of a node that refused this node's, and reports whether a group must be
// dispatched again.
func (s *Store) outdated(ctx context.Context, g *group, node rt.NodeID) bool {
	_ = s.topology.Learn(ctx, node) // the layout may have come all the same
	w := &g.writes[g.index[0]]
	view, err := s.viewOf(itemPK(w.Bucket, w.PK))
	return err == nil && view.Plan() != g.view.Plan()
}

// permanent reports whether every replica would refuse a write for the same reason.
func permanent(err error) bool {
	return errors.Is(err, ErrInvalid) || errors.Is(err, ErrFull) || errors.Is(err, bucket.ErrClosed)
}

// otherLayout reports whether a replica refused a write because of another layout.
func otherLayout(err error) bool {
	return errors.Is(err, errNoReplica) || errors.Is(err, migration.ErrOldLayout)
}

// nothingWritten reports whether an error proves that the replica has written nothing. A replica returns
// these kinds only then.
func nothingWritten(err error) bool {
	return errors.Is(err, rpc.ErrUnsent) || permanent(err) || otherLayout(err) ||
		errors.Is(err, migration.ErrSyncing) || errors.Is(err, replica.ErrFull) || errors.Is(err, errAhead)
}

func (r *storeRequest) subject() string {
	if n := len(r.Writes) - 1; n > 0 {
		return fmt.Sprintf("%v and %d more", r.Writes[0].key(), n)
	}
	return r.Writes[0].key().String()
}

// refusal returns the cause of a replica's refusal, as an error of this node.
func refusal(err error) error {
	var remote *rpc.Error
	if errors.As(err, &remote) && remote.Cause != nil {
		return remote.Cause
	}
	return err
}
