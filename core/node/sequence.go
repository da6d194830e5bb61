package node

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync/atomic"

	"granary/core/cluster/membership"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/store/block"
)

// keyCommits is the key under which the store's commit count is kept.
var keyCommits = []byte("\x01node/commits")

// countingStore is a kv.Store that increments a commit count within each update. A peer that has seen a
// higher count can conclude that the store was rolled back.
type countingStore struct {
	kv.Store
	commits atomic.Uint64 // count of the last durable commit
}

// Update implements kv.Store. Updates without writes are not counted.
func (s *countingStore) Update(ctx context.Context, f func(kv.Writer) error) error {
	var n uint64
	err := s.Store.Update(ctx, func(w kv.Writer) error {
		tracker := &trackingWriter{Writer: w}
		if err := f(tracker); err != nil || !tracker.wrote {
			return err
		}
		n = commitsOf(w) + 1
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

// trackingWriter is a kv.Writer that records whether any write occurred.
type trackingWriter struct {
	kv.Writer
	wrote bool
}

// Put implements kv.Writer.
func (w *trackingWriter) Put(key, value []byte) { w.wrote = true; w.Writer.Put(key, value) }

// Delete implements kv.Writer.
func (w *trackingWriter) Delete(key []byte) { w.wrote = true; w.Writer.Delete(key) }

// commitsOf returns a store's commit count. It returns 0 if the record is corrupt, so that the store is
// treated as rolled back.
func commitsOf(r kv.Reader) uint64 {
	if raw := r.Get(keyCommits); len(raw) == 8 {
		return binary.BigEndian.Uint64(raw)
	}
	return 0
}

// ReadIncarnation returns a store's current incarnation, which its node may have announced to peers.
//
// Errors: codec.ErrCorrupt.
func ReadIncarnation(r kv.Reader) (inc membership.Incarnation, err error) {
	raw := r.Get(keyStore)
	if raw == nil {
		return inc, nil
	}
	s, err := codec.Load[storeIdentity](raw, kindStore)
	if err != nil {
		return inc, fmt.Errorf("store identity: %w", err)
	}
	return membership.Incarnation{Store: s.ID, Boot: s.Boot, Nonce: s.Nonce, Seq: commitsOf(r)}, nil
}

// currentIncarnation returns the incarnation of the store that the node announces in pings.
func (n *Node) currentIncarnation() membership.Incarnation {
	return membership.Incarnation{Store: n.storeID.ID, Boot: n.storeID.Boot, Nonce: n.storeID.Nonce,
		Seq: n.kv.commits.Load()}
}

// handleRollback gives a rolled-back store a new identity and asks the caller to reopen the node. Peers then
// treat the store as a replacement, which resyncs its data from them.
func (n *Node) handleRollback(cause error) {
	n.env.Error("the store was rolled back and gets a new identity: restart the node", "err",
		cause)
	n.group.Go("renew store", func(ctx context.Context) error {
		sealed, err := codec.Seal(kindStore, 1, storeIdentity{ID: n.env.Secret(16), NeedsBlockCheck: true})
		if err == nil {
			err = n.kv.Store.Update(ctx, func(w kv.Writer) error {
				w.Put(keyStore, sealed)
				_, err := membership.MarkUnverified(w, n.env.Self()) // the store serves no requests from here on
				return err
			})
		}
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
	if _, err := block.ForgetMissing(ctx, n.kv, disk); err != nil {
		return err
	}
	n.storeID.NeedsBlockCheck = false
	return n.saveStoreIdentity(ctx)
}
