// Package quorumstore implements the textbook quorum store, as in Dynamo and Cassandra. Every node is a replica. A
// request goes to all of them, and completes after R replies for a read, or W for a write. The write with the latest
// timestamp wins, and timestamps come from the coordinator's wall clock.
//
// There is no read repair, hinted handoff or anti-entropy. With R + W > N and synchronized clocks, a read returns
// every acknowledged write, but the store is not linearizable.
package quorumstore

import (
	"cmp"
	"context"
	"slices"

	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/sim/testbed"
)

// record is a replica's state for one key. Value is empty if the key is deleted, or was never written.
type record struct {
	Key    string
	Time   int64  // in nanoseconds since 1970
	Writer uint64 // orders writes with equal times
	Value  []byte
}

func compareVersions(a, b *record) int {
	return cmp.Or(cmp.Compare(a.Time, b.Time), cmp.Compare(a.Writer, b.Writer))
}

var (
	methodRead  = rpc.NewMethod[string, record]("quorumstore.read", rpc.Meta)
	methodWrite = rpc.NewMethod[record, struct{}]("quorumstore.write", rpc.Meta)
)

type store struct {
	*testbed.Node
	r, w int
}

// Open returns the function that starts the store on a node. r and w must be between 1 and the number of nodes.
func Open(r, w int) testbed.OpenFunc {
	return func(n *testbed.Node) (testbed.Store, error) {
		rpc.Handle(n.Endpoint, methodRead, func(_ context.Context, _ rt.NodeID, key *string) (*record, error) {
			held := &record{}
			return held, n.KV.View(func(tx kv.Reader) error { return held.load(tx, *key) })
		})
		rpc.Handle(n.Endpoint, methodWrite, func(ctx context.Context, _ rt.NodeID, next *record) (*struct{}, error) {
			return nil, n.KV.Update(ctx, next.storeIfNewer)
		})
		return &store{n, r, w}, nil
	}
}

// Get returns the newest value among the first R replies.
func (s *store) Get(ctx context.Context, key string) ([]byte, error) {
	replies, err := testbed.CallQuorum(ctx, s.Node, s.r, false,
		func(ctx context.Context, to rt.NodeID) (*record, error) {
			return methodRead.Call(ctx, s.Endpoint, to, &key)
		})
	if err != nil {
		return nil, err
	}
	if newest := slices.MaxFunc(replies, compareVersions); len(newest.Value) > 0 {
		return newest.Value, nil
	}
	return nil, testbed.ErrNotFound
}

// Put returns once W replicas have the value or a newer one. An empty value deletes the key.
func (s *store) Put(ctx context.Context, key string, value []byte) error {
	next := &record{Key: key, Time: s.Env.Wall().UnixNano(), Writer: s.Env.Rand("writer").Uint64(), Value: value}
	_, err := testbed.CallQuorum(ctx, s.Node, s.w, true, func(ctx context.Context, to rt.NodeID) (*struct{}, error) {
		return methodWrite.Call(ctx, s.Endpoint, to, next)
	})
	return err
}

// Delete writes a tombstone.
func (s *store) Delete(ctx context.Context, key string) error { return s.Put(ctx, key, nil) }

func (r *record) load(tx kv.Reader, key string) error {
	if data := tx.Get([]byte(key)); data != nil {
		return codec.Unmarshal(data, r)
	}
	return nil
}

func (r *record) storeIfNewer(tx kv.Writer) error {
	var held record
	if err := held.load(tx, r.Key); err != nil {
		return err
	}
	if compareVersions(r, &held) <= 0 {
		return nil
	}
	data, err := codec.Marshal(r)
	tx.Put([]byte(r.Key), data) // discarded if err is not nil
	return err
}
