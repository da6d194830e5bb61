package lockstore

import (
	"context"

	"granary/experiments/internal/baseline/replica"
	"granary/sim/testbed"
)

// store implements testbed.Store. It inherits listing from replica.Node, which takes no lock.
type store struct {
	*replica.Node
	locks lockTable
}

// Open creates the store of a node. It is a testbed.OpenFunc.
func Open(n *testbed.Node) (testbed.Store, error) {
	s := &store{Node: replica.New(n), locks: lockTable{env: n.Env, held: map[string][]lock{}}}
	s.registerHandlers()
	return s, nil
}

// Get implements testbed.Store. It reads the key under a read lock.
func (s *store) Get(ctx context.Context, key string) ([]byte, error) {
	_, unlock, err := s.lockQuorum(ctx, key, false)
	if err != nil {
		return nil, err
	}
	defer unlock()
	return s.Node.Get(ctx, key)
}

// GetUnlocked reads a key without a lock, as MinIO reads the list of buckets.
func (s *store) GetUnlocked(ctx context.Context, key string) ([]byte, error) {
	return s.Node.Get(ctx, key)
}

// Put implements testbed.Store. It stores the value together with its row under a write lock.
func (s *store) Put(ctx context.Context, key string, value []byte) error {
	row := replica.Row{Key: key, Live: true, ValueSize: len(value)}
	return s.writeLocked(ctx, replica.WriteRequest{Row: row, Value: value})
}

// Delete implements testbed.Deleter. It stores a tombstone under a write lock.
func (s *store) Delete(ctx context.Context, key string) error {
	return s.writeLocked(ctx, replica.WriteRequest{Row: replica.Row{Key: key}})
}

func (s *store) writeLocked(ctx context.Context, r replica.WriteRequest) error {
	counter, unlock, err := s.lockQuorum(ctx, r.Row.Key, true)
	if err != nil {
		return err
	}
	defer unlock()
	r.Row.Version, r.Commit = s.NextVersion(counter), true
	return s.Node.WriteQuorum(ctx, r)
}
