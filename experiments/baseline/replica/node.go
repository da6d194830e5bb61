package replica

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/experiments/baseline/site"
)

// Node acts both as a replica and as a coordinator for requests to all replicas.
type Node struct {
	*site.Node
	storage *storage
}

// headResponse is a replica's current row for a key, with the value if it is small.
type headResponse struct {
	Row   Row    `cbor:"1,keyasint"`
	Value []byte `cbor:"2,keyasint,omitempty"` // nil if the value is large, or not stored here
}

type keyRequest struct {
	Key string `cbor:"1,keyasint"`
}

type valueResponse struct {
	Held  bool   `cbor:"1,keyasint,omitempty"`
	Bytes []byte `cbor:"2,keyasint,omitempty"`
}

type rowsResponse struct {
	Rows []Row `cbor:"1,keyasint"`
}

type empty struct{}

var (
	methodHead       = rpc.NewMethod[keyRequest, headResponse]("replica.head", rpc.Meta)
	methodValue      = rpc.NewMethod[valueID, valueResponse]("replica.value", rpc.Bulk)
	methodStore      = rpc.NewMethod[WriteRequest, empty]("replica.store", rpc.Meta)
	methodStoreLarge = rpc.NewMethod[WriteRequest, empty]("replica.store-large", rpc.Bulk)
	methodRows       = rpc.NewMethod[empty, rowsResponse]("replica.rows", rpc.Meta)
)

// New creates the node and registers the handlers of its replica.
func New(n *site.Node) *Node {
	x := &Node{Node: n, storage: loadStorage(n)}
	ep := n.Endpoint
	store := func(_ context.Context, _ rt.NodeID, r *WriteRequest) (*empty, error) {
		x.storage.applyWrite(r)
		return &empty{}, nil
	}
	rpc.Handle(ep, methodStore, store)
	rpc.Handle(ep, methodStoreLarge, store)
	rpc.Handle(ep, methodHead, func(_ context.Context, _ rt.NodeID, r *keyRequest) (*headResponse, error) {
		h := &headResponse{Row: x.LocalRow(r.Key)}
		if h.Row.ValueSize <= inlineMax {
			h.Value = x.storage.values[valueID{r.Key, h.Row.Version}]
		}
		return h, nil
	})
	rpc.Handle(ep, methodValue, func(_ context.Context, _ rt.NodeID, r *valueID) (*valueResponse, error) {
		bytes, ok := x.storage.values[*r]
		return &valueResponse{Held: ok, Bytes: bytes}, nil
	})
	rpc.Handle(ep, methodRows, func(context.Context, rt.NodeID, *empty) (*rowsResponse, error) {
		list := &rowsResponse{}
		for _, key := range slices.Sorted(maps.Keys(x.storage.rows)) {
			list.Rows = append(list.Rows, x.storage.rows[key])
		}
		return list, nil
	})
	return x
}

// LocalRow returns the row that the local replica stores for key.
func (x *Node) LocalRow(key string) Row { return x.storage.rows[key] }

// NextVersion returns a unique version whose counter is higher than the given one.
func (x *Node) NextVersion(counter uint64) Version {
	return Version{Counter: counter + 1, Writer: x.Env.Rand("versions").Uint64()}
}

// callTimeout is the timeout of one call to a replica.
const callTimeout = time.Minute

// ErrQuorum means that too few replicas answered.
var ErrQuorum = errors.New("no quorum")

// CallQuorum calls every member and returns the first need successful replies. If detach is set, the
// remaining calls continue in the background, as calls that modify a replica must; otherwise they are
// cancelled.
//
// Errors: ErrQuorum, wrapping its causes, as soon as need replies are impossible; the context's error.
func CallQuorum[R any](ctx context.Context, n *site.Node, need int, detach bool,
	call func(ctx context.Context, to rt.NodeID) (R, error)) ([]quorum.Reply[R], error) {
	round := quorum.StartRound(n.Engine, n.Members, 0, callTimeout, call)
	if detach {
		defer round.FinishInBackground(0)
	} else {
		defer round.Close()
	}
	var good []quorum.Reply[R]
	var errs []error
	for len(good) < need {
		reply, err := round.Next(ctx, 0)
		switch {
		case err != nil:
			return nil, err
		case reply.Err == nil:
			good = append(good, reply)
			continue
		}
		if errs = append(errs, reply.Err); len(errs) > len(n.Members)-need {
			return nil, fmt.Errorf("%w: %d of %d answers needed: %w", ErrQuorum, need, len(n.Members),
				errors.Join(errs...))
		}
	}
	return good, nil
}

// WriteQuorum sends r to all replicas and returns once a majority has acknowledged it. The other calls continue in
// the background.
func (x *Node) WriteQuorum(ctx context.Context, r WriteRequest) error {
	method := methodStore
	if len(r.Value) > inlineMax {
		method = methodStoreLarge
	}
	_, err := CallQuorum(ctx, x.Node, x.Majority(), true, func(ctx context.Context, to rt.NodeID) (*empty, error) {
		return method.Call(ctx, x.Endpoint, to, &r)
	})
	return err
}

// NewestRow returns the newest row of a key at a majority.
func (x *Node) NewestRow(ctx context.Context, key string) (Row, error) {
	f, err := x.readQuorum(ctx, key)
	return f.row, err
}

// quorumRead is the result of reading a key from a majority.
type quorumRead struct {
	row        Row
	value      []byte
	onMajority bool // a majority has the row
}

func (x *Node) readQuorum(ctx context.Context, key string) (quorumRead, error) {
	need := x.Majority()
	heads, err := CallQuorum(ctx, x.Node, need, false, func(ctx context.Context, to rt.NodeID) (*headResponse, error) {
		return methodHead.Call(ctx, x.Endpoint, to, &keyRequest{key})
	})
	if err != nil {
		return quorumRead{}, err
	}
	best := quorumRead{onMajority: true}
	for i, h := range heads {
		order := h.Value.Row.Version.Compare(best.row.Version)
		best.onMajority = best.onMajority && (i == 0 || order == 0)
		if order > 0 {
			best.row, best.value = h.Value.Row, nil
		}
		if order >= 0 && best.value == nil {
			best.value = h.Value.Value
		}
	}
	return best, nil
}

// errReplaced is returned by fetchValue when all replicas have discarded the value for a newer one.
var errReplaced = errors.New("the value has been replaced")

// Get reads a key in one round, plus a write-back round unless a majority already has the row. A large value
// is fetched from the local replica, or else from the first other replica that has it.
//
// Errors: site.ErrAbsent; the errors of CallQuorum.
func (x *Node) Get(ctx context.Context, key string) ([]byte, error) {
	for {
		f, err := x.readQuorum(ctx, key)
		if err != nil {
			return nil, err
		}
		if f.row.Live && f.value == nil {
			if f.value, err = x.fetchValue(ctx, f.row); errors.Is(err, errReplaced) {
				continue
			} else if err != nil {
				return nil, err
			}
		}
		if !f.onMajority {
			if err := x.WriteQuorum(ctx, WriteRequest{Row: f.row, Value: f.value, Commit: true}); err != nil {
				return nil, err
			}
		}
		if !f.row.Live {
			return nil, site.ErrAbsent
		}
		return f.value, nil
	}
}

// fetchValue retrieves the value of a row, trying the local replica first.
func (x *Node) fetchValue(ctx context.Context, row Row) ([]byte, error) {
	name := valueID{row.Key, row.Version}
	self := x.MemberIndex()
	order := slices.Concat([]rt.NodeID{x.Members[self]}, x.Members[:self], x.Members[self+1:])
	round := quorum.StartRound(x.Engine, order, 1, callTimeout,
		func(ctx context.Context, to rt.NodeID) (*valueResponse, error) {
			return methodValue.Call(ctx, x.Endpoint, to, &name)
		})
	defer round.Close()
	failed := error(errReplaced)
	for {
		reply, err := round.Next(ctx, 0)
		switch {
		case errors.Is(err, quorum.ErrAllAnswered):
			return nil, failed
		case err != nil:
			return nil, err
		case reply.Err != nil:
			failed = reply.Err
		case reply.Value.Held:
			return reply.Value.Bytes, nil
		}
		round.CallNext()
	}
}

// Buckets reads the bucket list, which is stored as the value of site.BucketsKey.
func (x *Node) Buckets(ctx context.Context) ([]byte, error) { return x.Get(ctx, site.BucketsKey) }

// List merges the rows of a majority of replicas in one round, and returns the sorted keys that are not
// deleted.
func (x *Node) List(ctx context.Context) ([]string, error) {
	lists, err := CallQuorum(ctx, x.Node, x.Majority(), false,
		func(ctx context.Context, to rt.NodeID) (*rowsResponse, error) {
			return methodRows.Call(ctx, x.Endpoint, to, &empty{})
		})
	if err != nil {
		return nil, err
	}
	newest := map[string]Row{}
	for _, list := range lists {
		for _, row := range list.Value.Rows {
			if row.Version.Compare(newest[row.Key].Version) > 0 {
				newest[row.Key] = row
			}
		}
	}
	delete(newest, site.BucketsKey)
	maps.DeleteFunc(newest, func(_ string, row Row) bool { return !row.Live })
	return slices.Sorted(maps.Keys(newest)), nil
}
