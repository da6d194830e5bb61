// Package fourround implements the baseline with the simplest protocol: a quorum store whose PUT takes four
// sequential rounds, each acknowledged by a majority.
//
//  1. Read the latest version of the key.
//  2. Announce the new version, so that its value has an owner.
//  3. Store the value.
//  4. Store the row that makes the value visible.
//
// A GET reads the row in one round and then fetches a large value from the nearest replica. A removal takes
// two rounds, one to read the version and one to store the tombstone. Listing keys or buckets takes one
// round. Package replica explains why the protocol is linearizable.
package fourround

import (
	"context"

	"granary/experiments/internal/baseline/replica"
	"granary/sim/testbed"
)

// store implements testbed.Store. It inherits its read operations from replica.Node.
type store struct{ *replica.Node }

// Open creates the store of a node. It is a testbed.OpenFunc.
func Open(n *testbed.Node) (testbed.Store, error) { return &store{replica.New(n)}, nil }

// Put writes a value in four majority rounds: it reads the latest version, announces a new one, stores the
// value and commits the row.
func (s *store) Put(ctx context.Context, key string, value []byte) error {
	row, err := s.nextRow(ctx, key)
	if err != nil {
		return err
	}
	row.Live, row.ValueSize = true, len(value)
	if err := s.WriteQuorum(ctx, replica.WriteRequest{Row: row, Announce: true}); err != nil {
		return err
	}
	if err := s.WriteQuorum(ctx, replica.WriteRequest{Row: row, Value: value}); err != nil {
		return err
	}
	return s.WriteQuorum(ctx, replica.WriteRequest{Row: row, Commit: true})
}

// Delete deletes a key in two majority rounds: it reads the latest version and commits a newer tombstone.
func (s *store) Delete(ctx context.Context, key string) error {
	row, err := s.nextRow(ctx, key)
	if err != nil {
		return err
	}
	return s.WriteQuorum(ctx, replica.WriteRequest{Row: row, Commit: true})
}

// nextRow returns a row for key whose version is higher than any version found at a majority.
func (s *store) nextRow(ctx context.Context, key string) (replica.Row, error) {
	row, err := s.NewestRow(ctx, key)
	return replica.Row{Key: key, Version: s.NextVersion(row.Version.Counter)}, err
}
