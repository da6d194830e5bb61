package membership

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/rt"
)

// StoreIncarnation identifies one run of a store, from one start to the next, and the store's commit count.
type StoreIncarnation struct {
	Store []byte `cbor:"1,keyasint"`           // store ID
	Boot  uint64 `cbor:"2,keyasint"`           // number of times the store was started
	Nonce uint64 `cbor:"3,keyasint"`           // random; distinguishes starts with the same Boot
	Seq   uint64 `cbor:"4,keyasint,omitempty"` // number of commits since the store was created
	// Proof is the signature of the store's node. It prevents a peer from forging evidence of a rollback.
	Proof []byte `cbor:"5,keyasint,omitempty"`
}

// signedBytes returns the message that a node signs to authenticate an incarnation.
func (i StoreIncarnation) signedBytes() []byte {
	msg := append([]byte("granary incarnation\x00"), i.Store...)
	for _, n := range []uint64{i.Boot, i.Nonce, i.Seq} {
		msg = binary.BigEndian.AppendUint64(msg, n)
	}
	return msg
}

// isSignedBy reports whether node signed the incarnation. The zero incarnation needs no signature.
func (i StoreIncarnation) isSignedBy(node rt.NodeID) bool {
	return bytes.Equal(i.signedBytes(), StoreIncarnation{}.signedBytes()) || ed25519.Verify(node[:], i.signedBytes(),
		i.Proof)
}

// peerStoreRecord is a last-heard record: the newest start count and commit count that a peer's store has
// reported. If the store later has lower counts, it was rolled back.
type peerStoreRecord struct {
	StoreIncarnation
	// Earlier is the previous incarnation with the highest Seq.
	Earlier StoreIncarnation `cbor:"6,keyasint,omitzero"`
}

var kindLastHeard = codec.Register(0x03, 1, "last-heard record")

// keyLastHeard is the key prefix of last-heard records. It is followed by the peer's node ID.
var keyLastHeard = []byte(keyspace.LastHeard)

func lastHeardKey(peer rt.NodeID) []byte { return append(slices.Clone(keyLastHeard), peer[:]...) }

// lastHeardStoreInterval is the interval at which new Seq values are persisted. A new incarnation is
// persisted immediately.
const lastHeardStoreInterval = 10 * time.Second

// withReport returns r updated with an incarnation that the store reported. A report of an older or
// conflicting incarnation is ignored, so that r remains as evidence of a rollback.
func (r peerStoreRecord) withReport(inc StoreIncarnation) peerStoreRecord {
	switch {
	case !bytes.Equal(r.Store, inc.Store):
		return peerStoreRecord{StoreIncarnation: inc}
	case inc.Boot > r.Boot:
		if r.Seq > r.Earlier.Seq {
			r.Earlier = r.StoreIncarnation
		}
		return peerStoreRecord{inc, r.Earlier}
	case inc.Boot == r.Boot && inc.Nonce == r.Nonce && inc.Seq > r.Seq:
		r.StoreIncarnation = inc
	}
	return r
}

// rollbackEvidence describes why r proves that a store with the given incarnation was rolled back, or returns
// an empty string if it does not. base is the store's commit count at its first start after it was last
// verified.
func (r peerStoreRecord) rollbackEvidence(inc StoreIncarnation, base uint64) string {
	earlier := r.Earlier.Seq
	switch {
	case !bytes.Equal(r.Store, inc.Store):
		return "" // r describes a different store; the document determines which is newer
	case r.Boot > inc.Boot:
		return fmt.Sprintf("it was started %d times, and this is start %d", r.Boot, inc.Boot)
	case r.Boot == inc.Boot && r.Nonce != inc.Nonce:
		return fmt.Sprintf("its start %d had a different nonce", inc.Boot)
	case r.Boot < inc.Boot:
		earlier = max(earlier, r.Seq)
	}
	if earlier > base {
		return fmt.Sprintf("it had %d commits, but only %d at this start", earlier, base)
	}
	return ""
}

// ReadLastHeard reads from a store its record of a member's store, for use by external checkers. generation
// is the generation of the member's store, starting at 1. newest is its last-heard incarnation, with the
// highest Seq of all its incarnations. Both are zero if the store belongs to no cluster.
//
// Errors: codec.ErrCorrupt.
func ReadLastHeard(r kv.Reader, node rt.NodeID) (generation uint64, newest StoreIncarnation, err error) {
	doc, ok, err := readDocument(r)
	if !ok {
		return 0, newest, err
	}

	progress := doc.progressOf(node)
	newest.Store = progress.Store
	raw := r.Get(lastHeardKey(node))
	if raw == nil {
		return progress.Generation, newest, nil
	}

	m, err := codec.Load[peerStoreRecord](raw, kindLastHeard)
	if err != nil {
		return 0, newest, fmt.Errorf("last-heard record of a peer's store: %w", err)
	}
	if bytes.Equal(m.Store, progress.Store) {
		newest = m.StoreIncarnation
		newest.Seq = max(m.Seq, m.Earlier.Seq)
	}
	return progress.Generation, newest, nil
}

// runPersistPeerStoreRecords persists the start and commit counts reported by peers until the node stops: a
// new start immediately, and new commit counts every lastHeardStoreInterval. It also persists the compliance
// clock.
func (d *RollbackDetector) runPersistPeerStoreRecords(ctx context.Context) error {
	for {
		err := d.wake.ParkFor(ctx, rt.UntilTick(d.env, lastHeardStoreInterval))
		if err != nil && !errors.Is(err, rt.ErrTimeout) {
			return nil
		}
		if err := errors.Join(d.persistPeerStoreRecords(ctx), d.persistClock(ctx)); err != nil &&
			ctx.Err() == nil {
			d.env.Warn("last-heard records or the compliance clock could not be stored", "err", err)
		}
	}
}

func (d *RollbackDetector) persistPeerStoreRecords(ctx context.Context) error {
	d.docs.lock.Lock()
	dirty := map[rt.NodeID]peerStoreRecord{}
	var ids []rt.NodeID
	for _, id := range d.docs.doc.memberIDs() {
		if d.dirty[id] {
			ids, dirty[id] = append(ids, id), d.peers[id]
		}
	}

	clear(d.dirty)
	d.docs.lock.Unlock()
	if len(ids) == 0 {
		return nil
	}

	return d.uncounted.Update(ctx, func(w kv.Writer) error {
		for _, id := range ids {
			sealed, err := codec.Seal(kindLastHeard, 1, dirty[id])
			if err != nil {
				return err
			}
			w.Put(lastHeardKey(id), sealed)
		}
		return nil
	})
}
