// Package abd implements the multi-writer atomic register of Attiya, Bar-Noy and Dolev (ABD).
//
// This package is part of granary's public API.
package abd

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

// record is a replica's state for one key. Counter is 0 if the key has never been written.
type record struct {
	Key     string
	Counter uint64
	Writer  uint64 // orders writes with equal counters
	Value   []byte
}

func compareVersions(a, b *record) int {
	return cmp.Or(cmp.Compare(a.Counter, b.Counter), cmp.Compare(a.Writer, b.Writer))
}

var (
	// methodQuery asks a replica for its record of a key.
	methodQuery = rpc.NewMethod[string, record]("abd.query", rpc.Meta)
	// methodStore asks a replica to store a record, unless it has a newer one.
	methodStore = rpc.NewMethod[record, struct{}]("abd.store", rpc.Meta)
)

// register is both a replica and the coordinator of its node's requests.
type register struct {
	*testbed.Node
	writeBack bool
}

// Open returns the function that starts a register on a node. Without writeBack, the register has a bug.
func Open(writeBack bool) testbed.OpenFunc {
	return func(n *testbed.Node) (testbed.Store, error) {
		r := &register{n, writeBack}
		rpc.Handle(n.Endpoint, methodQuery, r.handleQuery)
		rpc.Handle(n.Endpoint, methodStore, r.handleStore)
		return r, nil
	}
}

// Put stores the value at a majority, with a higher version than a majority has.
func (r *register) Put(ctx context.Context, key string, value []byte) error {
	replies, err := testbed.CallMajority(ctx, r.Node, methodQuery, &key)
	if err != nil {
		return err
	}
	newest := slices.MaxFunc(replies, compareVersions)
	next := &record{Key: key, Counter: newest.Counter + 1, Writer: r.Env.Rand("writer").Uint64(), Value: value}
	_, err = testbed.CallMajority(ctx, r.Node, methodStore, next)
	return err
}

// Get returns the newest value at a majority, after writing it back to a majority.
func (r *register) Get(ctx context.Context, key string) ([]byte, error) {
	replies, err := testbed.CallMajority(ctx, r.Node, methodQuery, &key)
	if err != nil {
		return nil, err
	}
	newest := slices.MaxFunc(replies, compareVersions)
	if newest.Counter == 0 {
		return nil, testbed.ErrNotFound
	}
	if r.writeBack {
		_, err = testbed.CallMajority(ctx, r.Node, methodStore, newest)
	}
	return newest.Value, err
}

func (r *register) handleQuery(_ context.Context, _ rt.NodeID, key *string) (held *record, err error) {
	err = r.KV.View(func(tx kv.Reader) error {
		held, err = loadRecord(tx, *key)
		return err
	})
	return held, err
}

// handleStore returns when the record, or a newer one, is durable.
func (r *register) handleStore(ctx context.Context, _ rt.NodeID, next *record) (*struct{}, error) {
	return nil, r.KV.Update(ctx, func(tx kv.Writer) error {
		held, err := loadRecord(tx, next.Key)
		if err != nil || compareVersions(next, held) <= 0 {
			return err
		}
		data, err := codec.Marshal(next)
		tx.Put([]byte(next.Key), data) // discarded if err is not nil
		r.Env.Info("stores " + string(next.Value))
		return err
	})
}

func loadRecord(tx kv.Reader, key string) (*record, error) {
	held := &record{}
	if data := tx.Get([]byte(key)); data != nil {
		return held, codec.Unmarshal(data, held)
	}
	return held, nil
}
