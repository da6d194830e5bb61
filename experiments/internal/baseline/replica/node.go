package replica

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/sim/testbed"
)

// Node acts both as a replica and as a coordinator for requests to all replicas.
type Node struct {
	*testbed.Node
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
func New(n *testbed.Node) *Node {
	x := &Node{n}
	store := func(ctx context.Context, _ rt.NodeID, r *WriteRequest) (*empty, error) {
		return nil, n.KV.Update(ctx, func(tx kv.Writer) error { return applyWrite(tx, r) })
	}
	rpc.Handle(n.Endpoint, methodStore, store)
	rpc.Handle(n.Endpoint, methodStoreLarge, store)
	handleRead(n, methodHead, func(tx kv.Reader, r *keyRequest) (*headResponse, error) {
		row, err := loadRow(tx, r.Key)
		h := &headResponse{Row: row}
		if row.ValueSize <= inlineMax {
			h.Value = bytes.Clone(tx.Get(valueID{r.Key, row.Version}.storageKey(valuePrefix)))
		}
		return h, err
	})
	handleRead(n, methodValue, func(tx kv.Reader, r *valueID) (*valueResponse, error) {
		value := bytes.Clone(tx.Get(r.storageKey(valuePrefix)))
		return &valueResponse{Held: value != nil, Bytes: value}, nil
	})
	handleRead(n, methodRows, func(tx kv.Reader, _ *empty) (*rowsResponse, error) {
		rows, err := loadRows(tx)
		return &rowsResponse{rows}, err
	})
	return x
}

// handleRead registers a handler that runs in a read transaction.
func handleRead[Req, Resp any](n *testbed.Node, m rpc.Method[Req, Resp], f func(kv.Reader, *Req) (*Resp, error)) {
	rpc.Handle(n.Endpoint, m, func(_ context.Context, _ rt.NodeID, req *Req) (resp *Resp, err error) {
		err = n.KV.View(func(tx kv.Reader) error {
			resp, err = f(tx, req)
			return err
		})
		return resp, err
	})
}

// LocalRow returns the row that the local replica stores for key.
func (x *Node) LocalRow(key string) (row Row, err error) {
	err = x.KV.View(func(tx kv.Reader) error {
		row, err = loadRow(tx, key)
		return err
	})
	return row, err
}

// NextVersion returns a unique version whose counter is higher than the given one.
func (x *Node) NextVersion(counter uint64) Version {
	return Version{Counter: counter + 1, Writer: x.Env.Rand("versions").Uint64()}
}

// callTimeout is the timeout of one call that fetches a value.
const callTimeout = time.Minute

// WriteQuorum sends r to all replicas and returns once a majority has acknowledged it. The other calls continue in
// the background.
func (x *Node) WriteQuorum(ctx context.Context, r WriteRequest) error {
	method := methodStore
	if len(r.Value) > inlineMax {
		method = methodStoreLarge
	}
	_, err := testbed.CallMajority(ctx, x.Node, method, &r)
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
	heads, err := testbed.CallQuorum(ctx, x.Node, need, false,
		func(ctx context.Context, to rt.NodeID) (*headResponse, error) {
			return methodHead.Call(ctx, x.Endpoint, to, &keyRequest{key})
		})
	if err != nil {
		return quorumRead{}, err
	}
	best := quorumRead{onMajority: true}
	for i, h := range heads {
		order := h.Row.Version.Compare(best.row.Version)
		best.onMajority = best.onMajority && (i == 0 || order == 0)
		if order > 0 {
			best.row, best.value = h.Row, nil
		}
		if order >= 0 && best.value == nil {
			best.value = h.Value
		}
	}
	return best, nil
}

// errReplaced is returned by fetchValue when all replicas have discarded the value for a newer one.
var errReplaced = errors.New("the value has been replaced")

// Get reads a key in one round, plus a write-back round unless a majority already has the row. A large value
// is fetched from the local replica, or else from the first other replica that has it.
//
// Errors: testbed.ErrNotFound; the errors of testbed.CallQuorum.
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
			return nil, testbed.ErrNotFound
		}
		return f.value, nil
	}
}

// fetchValue retrieves the value of a row, trying the local replica first.
func (x *Node) fetchValue(ctx context.Context, row Row) ([]byte, error) {
	name := valueID{row.Key, row.Version}
	self := x.MemberIndex()
	order := slices.Concat([]rt.NodeID{x.Members[self]}, x.Members[:self], x.Members[self+1:])
	round := quorum.StartRound(x.Rounds, order, 1, callTimeout,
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

// List merges the rows of a majority of replicas in one round, and returns the sorted keys that are not
// deleted.
func (x *Node) List(ctx context.Context) ([]string, error) {
	lists, err := testbed.CallQuorum(ctx, x.Node, x.Majority(), false,
		func(ctx context.Context, to rt.NodeID) (*rowsResponse, error) {
			return methodRows.Call(ctx, x.Endpoint, to, &empty{})
		})
	if err != nil {
		return nil, err
	}
	newest := map[string]Row{}
	for _, list := range lists {
		for _, row := range list.Rows {
			if row.Version.Compare(newest[row.Key].Version) > 0 {
				newest[row.Key] = row
			}
		}
	}
	maps.DeleteFunc(newest, func(_ string, row Row) bool { return !row.Live })
	return slices.Sorted(maps.Keys(newest)), nil
}
