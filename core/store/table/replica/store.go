package replica

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/merkle"
)

// StoreConfig has what the rows of a node need.
type StoreConfig struct {
	Env      rt.Env
	KV       kv.Store
	Clock    *hlc.Clock
	Registry *Registry
	// Room returns an error that wraps ErrFull when the node can take no more data. It must not wait. nil:
	// there is always room.
	Room func() error
	// Keep is the least age of a tombstone that may be collected; 0: they stay.
	Keep time.Duration
	// PurgeWait is how long a GC watermark waits before tombstones up to it go, by the compliance clock. nil:
	// the time since the start of the process.
	PurgeWait       time.Duration
	ComplianceClock func() time.Duration
	// Unreadable is called with the local key of each unreadable row that a transaction met.
	Unreadable func(key []byte)
}

// Store is the rows of one node.
type Store struct {
	env      rt.Env
	kv       kv.Store
	clock    *hlc.Clock
	registry *Registry
	room     func() error
	keep     time.Duration
	closings *closings
	// compliance and purgeWait are as in StoreConfig.
	compliance func() time.Duration
	purgeWait  time.Duration
	hurry      atomic.Int64 // the end of the present hurry, by Env.Now
}

// HurryMax is the longest time that requests may take while garbage is collected in a hurry.
const HurryMax = time.Minute

// Hurry makes GC watermarks wait for HurryMax at most, for some time.
func (s *Store) Hurry(d time.Duration) { s.hurry.Store(int64(s.env.Now() + d)) }

// Hurrying reports whether garbage is collected in a hurry.
func (s *Store) Hurrying() bool { return int64(s.env.Now()) < s.hurry.Load() }

// wait is how long a GC watermark waits now.
func (s *Store) wait() time.Duration {
	if s.Hurrying() {
		return min(s.purgeWait, HurryMax)
	}
	return s.purgeWait
}

// NewStore returns the rows in a node's kv store.
func NewStore(c StoreConfig) *Store {
	if c.ComplianceClock == nil {
		c.ComplianceClock = c.Env.Now
	}
	return &Store{env: c.Env, kv: watchedStore{c.KV, c.Unreadable}, clock: c.Clock, registry: c.Registry,
		room: c.Room, keep: c.Keep, closings: newClosings(c.Env, c.Clock, c.Keep),
		compliance: c.ComplianceClock, purgeWait: c.PurgeWait}
}

// Registry returns the node's tables.
func (s *Store) Registry() *Registry { return s.registry }

// KV returns the node's kv store. Its transactions report unreadable rows.
func (s *Store) KV() kv.Store { return s.kv }

// Change runs f in one local transaction of this node, and returns when it is durable. f gets the node's own
// rows of a partition key by rows. Change sends nothing to other replicas. The rules for f are those of
// kv.Store.Update.
func (s *Store) Change(ctx context.Context, f func(rows func(pk []byte) *Tx) error) error {
	var after []func()
	err := s.kv.Update(ctx, func(w kv.Writer) error {
		return f(func(pk []byte) *Tx {
			return s.txOn(w, pk, &after)
		})
	})
	return finish(after, err)
}

// txOn returns the rows of a partition key in a transaction of this node.
func (s *Store) txOn(w kv.Writer, pk []byte, after *[]func()) *Tx {
	return &Tx{Reader: *NewReader(w, pk), w: w, registry: s.registry, origin: Local, room: s.room,
		after: after, closings: s.closings}
}

// finish runs the functions that waited for a transaction to be durable.
func finish(after []func(), err error) error {
	if err == nil {
		for _, f := range after {
			f()
		}
	}
	return err
}

// Records returns the node's own records, which are not rows: their keys begin with a byte below that of
// rows. They change in the same transaction.
func (tx *Tx) Records() kv.Writer { return tx.w }

// After calls f once the transaction is durable, and not if it fails. f must not wait.
func (tx *Tx) After(f func()) {
	if tx.after != nil {
		*tx.after = append(*tx.after, f)
	}
}

// ApplyRows merges rows of this transaction's partition key that another replica sent. Nothing is refused or
// voted on.
func (tx *Tx) ApplyRows(rows []Row) error {
	sent := *tx
	sent.origin = AntiEntropy
	_, err := sent.applyItem(rows)
	return err
}

// Local reads this node's own rows of a partition key, without a round trip. f must not wait.
func (s *Store) Local(pk []byte, f func(*Reader) error) error {
	return s.kv.View(func(r kv.Reader) error { return f(NewReader(r, pk)) })
}

// Apply merges rows into this node's own, durably. The caller knows that they are valid, for example because
// a Paxos register decided them.
func (s *Store) Apply(ctx context.Context, pk []byte, rows []Row) error {
	return s.kv.Update(ctx, func(w kv.Writer) error { return s.ApplyIn(w, pk, rows) })
}

// ApplyIn merges a coordinator's unvoted rows into this node's own, in a transaction of the caller.
func (s *Store) ApplyIn(w kv.Writer, pk []byte, rows []Row) error {
	return s.MergeUnvoted(s.txOn(w, pk, nil), rows)
}

// MergeUnvoted merges a coordinator's unvoted rows of a transaction's partition key.
//
// Errors: *Refusal; quorum.ErrTooOld if they are too old.
func (s *Store) MergeUnvoted(tx *Tx, rows []Row) error {
	sent := *tx
	sent.origin, sent.stampMax = Coordinator, hlc.StampMax
	if !migration.InSync(s.env, tx.w) {
		sent.late = s.lateUnsynced(tx.w)
	}
	_, err := sent.applyItem(rows)
	return err
}

// CheckDigests computes the digests of all rows of this node again, and compares them with the stored ones.
//
// Cost: a read of all rows, in one transaction.
func (s *Store) CheckDigests() error {
	return s.kv.View(func(r kv.Reader) error { return merkle.Check(r, s.registry.digest) })
}

// Prepare loads what tables keep in memory, and builds the Merkle tree of a store that has none. Call it
// before anything is written.
func (s *Store) Prepare(ctx context.Context) error {
	if err := s.closings.load(s.kv); err != nil {
		return err
	}
	if err := merkle.Build(ctx, s.kv, s.registry.digest); err != nil {
		return fmt.Errorf("build the digests of the rows: %w", err)
	}
	return nil
}
