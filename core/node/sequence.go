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

// keyCommits is the key of the store's number of updates.
var keyCommits = []byte("\x01node/commits")

// counted is a store that counts its updates, in the updates themselves. Peers that have heard of a greater
// count know that the store was rolled back.
type counted struct {
	kv.Store
	commits atomic.Uint64 // durable
}

// Update implements kv.Store. An update that writes nothing does not count.
func (s *counted) Update(ctx context.Context, f func(kv.Writer) error) error {
	var n uint64
	err := s.Store.Update(ctx, func(w kv.Writer) error {
		noting := &notingWriter{Writer: w}
		if err := f(noting); err != nil || !noting.wrote {
			return err
		}
		n = commitsOf(w) + 1
		w.Put(keyCommits, binary.BigEndian.AppendUint64(nil, n))
		return nil
	})
	if err != nil {
		return err
	}
	for was := s.commits.Load(); was < n && !s.commits.CompareAndSwap(was, n); {
		was = s.commits.Load()
	}
	return nil
}

// notingWriter notes whether anything is written.
type notingWriter struct {
	kv.Writer
	wrote bool
}

// Put implements kv.Writer.
func (w *notingWriter) Put(key, value []byte) { w.wrote = true; w.Writer.Put(key, value) }

// Delete implements kv.Writer.
func (w *notingWriter) Delete(key []byte) { w.wrote = true; w.Writer.Delete(key) }

// commitsOf returns the number of updates that a store has counted. It is 0 if the count is damaged, so that
// the store counts as rolled back.
func commitsOf(r kv.Reader) uint64 {
	if raw := r.Get(keyCommits); len(raw) == 8 {
		return binary.BigEndian.Uint64(raw)
	}
	return 0
}

// StoreOf returns the present incarnation of a store, as its node may have told peers.
//
// Errors: codec.ErrCorrupt.
func StoreOf(r kv.Reader) (is membership.Incarnation, err error) {
	raw := r.Get(keyStore)
	if raw == nil {
		return is, nil
	}
	s, err := codec.Load[storeIdentity](raw, kindStore)
	if err != nil {
		return is, fmt.Errorf("store identity: %w", err)
	}
	return membership.Incarnation{Store: s.ID, Boot: s.Boot, Nonce: s.Nonce, Seq: commitsOf(r)}, nil
}

// incarnation returns what pings say of the store.
func (n *Node) incarnation() membership.Incarnation {
	return membership.Incarnation{Store: n.store.ID, Boot: n.store.Boot, Nonce: n.store.Nonce,
		Seq: n.kv.commits.Load()}
}

// rolledBack gives the store a new identity, and asks for the node to be opened again. It then has a
// replacement store, which copies its data from other nodes.
func (n *Node) rolledBack(why error) {
	n.env.Error("the store was rolled back: it gets a new identity; start the node again", "err",
		why)
	n.group.Go("renew store", func(ctx context.Context) error {
		sealed, err := codec.Seal(kindStore, 1, storeIdentity{ID: n.env.Secret(16), Forget: true})
		if err == nil {
			err = n.kv.Store.Update(ctx, func(w kv.Writer) error {
				w.Put(keyStore, sealed)
				_, err := membership.Started(w, n.env.Self()) // from now on it answers nothing
				return err
			})
		}
		if err == nil {
			why = fmt.Errorf("%w; it has a new identity now: start the node again", why)
		}
		n.end(errors.Join(why, err))
		return nil
	})
}

// forget deletes the records of blocks that are not on the disk, if the store was rolled back.
func (n *Node) forget(ctx context.Context, disk block.Disk) error {
	if !n.store.Forget {
		return nil
	}
	if _, err := block.Forget(ctx, n.kv, disk); err != nil {
		return err
	}
	n.store.Forget = false
	return n.storeIdentity(ctx)
}
