package node

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync/atomic"

	"granary/core/cluster/membership"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/table/replica"
)

// keyCommits is the key under which the store's commit count is kept.
var keyCommits = []byte(keyspace.CommitCount)

// commitCountingStore is a kv.Store that increments a commit count within each update. A peer that has seen a
// higher count can conclude that the store was rolled back.
type commitCountingStore struct {
	kv.Store
	commits atomic.Uint64 // count of the last durable commit
}

// Update runs f in a transaction and, if f wrote anything, increments the commit count in the same
// transaction.
func (s *commitCountingStore) Update(ctx context.Context, f func(kv.Writer) error) error {
	var n uint64
	err := s.Store.Update(ctx, func(w kv.Writer) error {
		tracker := &writeDetector{Writer: w}
		if err := f(tracker); err != nil {
			return err
		}
		if !tracker.wrote {
			return nil
		}
		n = readCommitCount(w) + 1
		w.Put(keyCommits, binary.BigEndian.AppendUint64(nil, n))
		return nil
	})
	if err != nil {
		return err
	}
	for current := s.commits.Load(); current < n && !s.commits.CompareAndSwap(current, n); {
		current = s.commits.Load()
	}
	return nil
}

// writeDetector is a kv.Writer that records whether any write occurred.
type writeDetector struct {
	kv.Writer
	wrote bool
}

// Put stores a value and records that the transaction has written.
func (w *writeDetector) Put(key, value []byte) { w.wrote = true; w.Writer.Put(key, value) }

// Delete removes a key and records that the transaction has written.
func (w *writeDetector) Delete(key []byte) { w.wrote = true; w.Writer.Delete(key) }

// readCommitCount returns a store's commit count. It returns 0 if the record is corrupt, so that the store is
// treated as rolled back.
func readCommitCount(r kv.Reader) uint64 {
	if raw := r.Get(keyCommits); len(raw) == 8 {
		return binary.BigEndian.Uint64(raw)
	}
	return 0
}

// ReadIncarnation returns a store's ID, boot count, nonce and commit count. Peers compare these values with
// the ones they last saw to detect a replaced or rolled-back store.
//
// Errors: codec.ErrCorrupt.
func ReadIncarnation(r kv.Reader) (inc membership.StoreIncarnation, err error) {
	s, exists, err := identityRecord.Get(r)
	if err != nil {
		return inc, fmt.Errorf("store identity: %w", err)
	}
	if !exists {
		return inc, nil
	}
	return membership.StoreIncarnation{Store: s.ID, Boot: s.Boot, Nonce: s.Nonce, Seq: readCommitCount(r)}, nil
}

// currentIncarnation returns the store's ID, boot count, nonce and commit count, which the node sends in
// pings so that peers can detect a rollback.
func (n *Node) currentIncarnation() membership.StoreIncarnation {
	return membership.StoreIncarnation{
		Store: n.storeID.ID,
		Boot:  n.storeID.Boot,
		Nonce: n.storeID.Nonce,
		Seq:   n.kv.commits.Load(),
	}
}

// handleRollback gives a rolled-back store a new identity and asks the caller to reopen the node. Peers then
// treat the store as a replacement, which resyncs its data from them.
func (n *Node) handleRollback(cause error) {
	n.env.Error("the store was rolled back and gets a new identity: restart the node", "err", cause)
	n.group.Go("renew store", func(ctx context.Context) error {
		renewed := storeIdentity{ID: n.env.Secret(16), NeedsBlockCheck: true}
		err := n.kv.Store.Update(ctx, func(w kv.Writer) error {
			replica.DeleteAllAcceptors(w)
			_, err := membership.MarkUnverified(w, n.env.Self()) // the store serves no requests from here on
			return errors.Join(err, identityRecord.Put(w, renewed))
		})
		if err == nil {
			cause = fmt.Errorf("%w; it has a new identity now: start the node again", cause)
		}
		n.onRollback(errors.Join(cause, err))
		return nil
	})
}

// dropMissingBlocks deletes the records of blocks that are missing from the disk, if the store was rolled
// back.
func (n *Node) dropMissingBlocks(ctx context.Context, disk block.Disk) error {
	if !n.storeID.NeedsBlockCheck {
		return nil
	}
	if _, err := local.QueueMissingForRepair(ctx, n.kv, disk); err != nil {
		return err
	}
	n.storeID.NeedsBlockCheck = false
	return n.saveStoreIdentity(ctx)
}
