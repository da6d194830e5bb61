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
	"granary/core/rt"
)

// Incarnation identifies one run of a store, from a start to the next, and its age.
type Incarnation struct {
	Store []byte `cbor:"1,keyasint"`           // id
	Boot  uint64 `cbor:"2,keyasint"`           // number of starts of the store
	Nonce uint64 `cbor:"3,keyasint"`           // random; differs between two starts with one Boot
	Seq   uint64 `cbor:"4,keyasint,omitempty"` // number of commits since the store was made
	// Proof is the signature of the store's node. Without it no peer could say that a store was rolled back.
	Proof []byte `cbor:"5,keyasint,omitempty"`
}

// message returns what a node signs of an incarnation.
func (i Incarnation) message() []byte {
	msg := append([]byte("granary incarnation\x00"), i.Store...)
	for _, n := range []uint64{i.Boot, i.Nonce, i.Seq} {
		msg = binary.BigEndian.AppendUint64(msg, n)
	}
	return msg
}

// provedBy reports whether a node has signed the incarnation; zero needs no signature.
func (i Incarnation) provedBy(node rt.NodeID) bool {
	return bytes.Equal(i.message(), Incarnation{}.message()) || ed25519.Verify(node[:], i.message(), i.Proof)
}

// lastHeard is the newest incarnation that a node has heard of a peer's store.
type lastHeard struct {
	Incarnation
	// Earlier is the incarnation before it that had the greatest Seq.
	Earlier Incarnation `cbor:"6,keyasint,omitzero"`
}

var kindLastHeard = codec.Register(0x03, 1, "mark of a peer's store")

// keyLastHeard begins the keys of last-heard records. The peer's id follows.
var keyLastHeard = []byte("\x01cluster/mark/")

func lastHeardKey(peer rt.NodeID) []byte { return append(slices.Clone(keyLastHeard), peer[:]...) }

// storeHeardEvery is how often a new Seq is stored. A new incarnation is stored at once.
const storeHeardEvery = 10 * time.Second

// update returns m after the store reported an incarnation. A report of an older or a parallel incarnation
// changes nothing, so m stays as evidence of a rollback.
func (m lastHeard) update(is Incarnation) lastHeard {
	switch {
	case !bytes.Equal(m.Store, is.Store):
		return lastHeard{Incarnation: is}
	case is.Boot > m.Boot:
		if m.Seq > m.Earlier.Seq {
			m.Earlier = m.Incarnation
		}
		return lastHeard{is, m.Earlier}
	case is.Boot == m.Boot && is.Nonce == m.Nonce && is.Seq > m.Seq:
		m.Incarnation = is
	}
	return m
}

// contradicts says, in words, why a store with this incarnation was rolled back, judged by m; empty if it was
// not. base is the number of commits at its first start since it was trusted last.
func (m lastHeard) contradicts(is Incarnation, base uint64) string {
	earlier := m.Earlier.Seq
	switch {
	case !bytes.Equal(m.Store, is.Store):
		return "" // m is of another store; the document says which is newer
	case m.Boot > is.Boot:
		return fmt.Sprintf("it was started %d times, and this is start %d", m.Boot, is.Boot)
	case m.Boot == is.Boot && m.Nonce != is.Nonce:
		return fmt.Sprintf("its start %d had another nonce", is.Boot)
	case m.Boot < is.Boot:
		earlier = max(earlier, m.Seq)
	}
	if earlier > base {
		return fmt.Sprintf("it had %d commits, and %d at this start", earlier, base)
	}
	return ""
}

// Heard returns what a store knows of a member's store. life is the generation of that store, 1 for the
// first. newest is its last-heard incarnation, with the greatest Seq of all its incarnations. Both are zero
// if the node is in no cluster. It is for checks of a store from outside.
//
// Errors: codec.ErrCorrupt.
func Heard(r kv.Reader, of rt.NodeID) (life uint64, newest Incarnation, err error) {
	data := r.Get(keyDocument)
	if data == nil {
		return 0, newest, nil
	}
	doc, err := codec.Load[document](data, kindDocument)
	if err != nil {
		return 0, newest, fmt.Errorf("cluster document: %w", err)
	}
	is := doc.progressOf(of)
	newest.Store = is.Store
	raw := r.Get(lastHeardKey(of))
	if raw == nil {
		return is.Generation, newest, nil
	}
	m, err := codec.Load[lastHeard](raw, kindLastHeard)
	if err != nil {
		return 0, newest, fmt.Errorf("last-heard record of a peer's store: %w", err)
	}
	if bytes.Equal(m.Store, is.Store) {
		newest = m.Incarnation
		newest.Seq = max(m.Seq, m.Earlier.Seq)
	}
	return is.Generation, newest, nil
}

// runStoreLastHeard stores the last-heard records: new incarnations at once, their progress every
// storeHeardEvery.
func (c *Cluster) runStoreLastHeard(ctx context.Context) error {
	for {
		err := c.incarnations.wake.ParkFor(ctx, storeHeardEvery)
		if err != nil && !errors.Is(err, rt.ErrTimeout) {
			return nil
		}
		if err := errors.Join(c.storeLastHeard(ctx), c.storeCompliance(ctx)); err != nil && ctx.Err() == nil {
			c.env.Warn("what is known of peers' stores and clocks could not be written", "err", err)
		}
	}
}

func (c *Cluster) storeLastHeard(ctx context.Context) error {
	c.lock.Lock()
	dirty := map[rt.NodeID]lastHeard{}
	var ids []rt.NodeID
	for _, id := range c.doc.members() {
		if c.incarnations.dirty[id] {
			ids, dirty[id] = append(ids, id), c.incarnations.peers[id]
		}
	}
	clear(c.incarnations.dirty)
	c.lock.Unlock()
	if len(ids) == 0 {
		return nil
	}
	return c.incarnations.kept.Update(ctx, func(w kv.Writer) error {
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
