package membership

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/rt"
)

// ErrRolledBack means that a store is older than its peers have seen it: someone restored a virtual machine
// or a disk, under the same store id. The store lacks data that it has acknowledged, so it must get another
// id.
var ErrRolledBack = errors.New("the store was rolled back: peers have seen a newer state of it")

// incarnations has what a node knows of the incarnations of its own store and of its peers'.
type incarnations struct {
	is           func() Incarnation // of this node's store; nil: rollbacks are not detected
	base         uint64             // commits at its first start since it was trusted last
	known        bool               // whether the document named this store at the start
	unverified   bool               // not yet compared with enough witnesses
	isRolledBack bool               // found to be rolled back
	said         Incarnation        // in the last ping
	kept         kv.Store
	renew        func(error)

	compared map[rt.NodeID]bool
	peers    map[rt.NodeID]lastHeard
	dirty    map[rt.NodeID]bool // records that are not stored yet
	wake     rt.Waiter          // when a new incarnation has to be stored
}

func newIncarnations(c Config) incarnations {
	if c.Kept == nil {
		c.Kept = c.Store
	}
	return incarnations{is: c.Incarnation, base: c.Base, kept: c.Kept, renew: c.RolledBack,
		compared: map[rt.NodeID]bool{}, peers: map[rt.NodeID]lastHeard{}, dirty: map[rt.NodeID]bool{},
		wake: c.Env.NewWaiter()}
}

// load reads the last-heard records, and whether the store is unverified.
func (l *incarnations) load(r kv.Reader, doc document, self rt.NodeID, store []byte) (err error) {
	g, _ := migration.ReadGuard(r)
	l.unverified, l.known = g.Unverified, bytes.Equal(doc.progressOf(self).Store, store)
	r.Ascend(keyLastHeard, append(slices.Clone(keyLastHeard), 0xff), func(k, raw []byte) bool {
		var m lastHeard
		if m, err = codec.Load[lastHeard](raw, kindLastHeard); err != nil {
			err = fmt.Errorf("last-heard record of a peer's store: %w", err)
			return false
		}
		l.peers[rt.NodeID(k[len(keyLastHeard):])] = m
		return true
	})
	return err
}

// Started marks a store as unverified, in the transaction that counts its start. Until enough peers confirm
// that the store was not rolled back, it answers nothing. A node without other storage nodes needs no
// confirmation. trusted reports whether the store was verified before this start.
//
// Errors: codec.ErrCorrupt.
func Started(w kv.Writer, self rt.NodeID) (trusted bool, err error) {
	g, ok := migration.ReadGuard(w)
	trusted = !g.Unverified
	data := w.Get(keyDocument)
	if !ok || data == nil {
		return trusted, nil
	}
	doc, err := codec.Load[document](data, kindDocument)
	if err != nil {
		return trusted, fmt.Errorf("cluster document: %w", err)
	}
	if g.Unverified = len(doc.witnesses(self)) > 0 && doc.comparisons(self) > 0; g.Unverified {
		g.Put(w)
	}
	return trusted, nil
}

// witnesses returns the other storage nodes of the live versions. A node compares its store with them.
func (d document) witnesses(self rt.NodeID) (nodes []rt.NodeID) {
	for _, v := range []*layout.Version{d.Layout, d.Before} {
		if v == nil || v == d.Before && !d.Migrating() {
			continue
		}
		for _, id := range v.StorageNodes() {
			if id != self && !d.progressOf(id).Lost && d.present(id) && !slices.Contains(nodes, id) {
				nodes = append(nodes, id)
			}
		}
	}
	return nodes
}

// comparisons returns with how many witnesses a node compares its store before it answers: W - 1, so that
// together with the node they are a write quorum; fewer if there are fewer witnesses.
func (d document) comparisons(self rt.NodeID) int {
	if d.Layout == nil {
		return 0
	}
	return min(d.Layout.Params.WriteQuorum()-1, len(d.witnesses(self)))
}

// Heartbeat returns what this node's pings say of its store. It is zero while the store is unverified: peers
// record only what the store has answered for.
func (c *Cluster) Heartbeat() (is Incarnation) {
	c.lock.Lock()
	unverified := c.incarnations.unverified
	c.lock.Unlock()
	if c.incarnations.is == nil || unverified {
		return is
	}
	is = c.incarnations.is()
	c.lock.Lock()
	last := c.incarnations.said
	c.lock.Unlock()
	if bytes.Equal(is.message(), last.message()) {
		return last
	}
	is.Proof = c.sign(is.message())
	c.lock.Lock()
	c.incarnations.said = is
	c.lock.Unlock()
	return is
}

// OnHeartbeat records what a member's ping says of its store, if the document names the same store.
func (c *Cluster) OnHeartbeat(from rt.NodeID, is Incarnation) {
	c.lock.Lock()
	defer c.lock.Unlock()
	if is.Boot == 0 || !c.doc.present(from) || !bytes.Equal(c.doc.progressOf(from).Store, is.Store) {
		return
	}
	l := &c.incarnations
	was := l.peers[from]
	m := was.update(is)
	if m.Boot == was.Boot && m.Seq == was.Seq && m.Nonce == was.Nonce {
		return
	}
	l.peers[from], l.dirty[from] = m, true
	if m.Boot != was.Boot {
		l.wake.Unpark()
	}
}

// lastHeardOf returns the last-heard record of a peer's store; nil if there is none.
func (c *Cluster) lastHeardOf(peer rt.NodeID) *lastHeard {
	c.lock.Lock()
	defer c.lock.Unlock()
	if m, ok := c.incarnations.peers[peer]; ok {
		return &m
	}
	return nil
}

// verifyIncarnation compares this node's store with a peer's last-heard record of it. Once enough witnesses
// found no contradiction, the store is trusted.
func (c *Cluster) verifyIncarnation(ctx context.Context, peer rt.NodeID, m *lastHeard) error {
	l := &c.incarnations
	if l.is == nil {
		return nil
	}
	is, doc := l.is(), c.document()
	why := ""
	if m != nil {
		if self := c.env.Self(); !m.provedBy(self) || !m.Earlier.provedBy(self) {
			c.env.Warn("a member lies about this node's store: was it stolen?", "member", c.Describe(peer))
			return nil
		}
		why = m.contradicts(is, l.base)
	}
	if store := doc.progressOf(c.env.Self()).Store; l.known && !bytes.Equal(store, c.storeID) {
		why = "another store has replaced it"
	}
	if why != "" {
		return c.rolledBack(fmt.Errorf("%w: %s, says %s", ErrRolledBack, why, c.Describe(peer)))
	}
	c.lock.Lock()
	l.compared[peer] = true
	n := 0
	for _, id := range doc.witnesses(c.env.Self()) {
		if l.compared[id] {
			n++
		}
	}
	enough := l.unverified && !l.isRolledBack && n >= doc.comparisons(c.env.Self())
	c.lock.Unlock()
	if !enough {
		return nil
	}
	return c.trust(ctx)
}

// rolledBack reports a rollback to the node, once. The node then opens the store with another id.
func (c *Cluster) rolledBack(why error) error {
	c.lock.Lock()
	first := !c.incarnations.isRolledBack
	c.incarnations.isRolledBack, c.incarnations.unverified = true, true
	c.lock.Unlock()
	if first {
		c.env.Sometimes("a store was set back", true)
		c.incarnations.renew(why)
	}
	return why
}

// trust ends the unverified state, so that the store answers requests.
func (c *Cluster) trust(ctx context.Context) error {
	if err := c.write.Lock(ctx); err != nil {
		return err
	}
	defer c.write.Unlock()
	c.lock.Lock()
	c.incarnations.unverified = false
	c.lock.Unlock()
	_, cache := c.snapshot()
	guard := c.guardOf(cache)
	return c.store.Update(c.env.Background(), func(w kv.Writer) error { guard.Put(w); return nil })
}

// guardOf returns the guard that follows from a document and from the state of this node's store.
func (c *Cluster) guardOf(cache *derived) migration.Guard {
	g := cache.Guard(c.env.Self(), c.storeID)
	c.lock.Lock()
	defer c.lock.Unlock()
	g.Unverified = c.incarnations.unverified
	return g
}

// verifyWithWitnesses starts exchanges with the witnesses that have not confirmed the store yet: with all
// while it is unverified, and afterwards with each as soon as it is connected.
func (c *Cluster) verifyWithWitnesses() {
	c.lock.Lock()
	unverified := c.incarnations.unverified
	c.lock.Unlock()
	c.exchangeWith(slices.DeleteFunc(c.pendingWitnesses(),
		func(id rt.NodeID) bool { return !unverified && !c.reaches(id) }), false)
}

// pendingWitnesses returns the witnesses that have not confirmed the store since the node started. A store
// that was not yet a member's then has no past to roll back to.
func (c *Cluster) pendingWitnesses() []rt.NodeID {
	c.lock.Lock()
	defer c.lock.Unlock()
	l := &c.incarnations
	if !l.unverified && (l.is == nil || !l.known) {
		return nil
	}
	return slices.DeleteFunc(c.doc.witnesses(c.env.Self()), func(id rt.NodeID) bool { return l.compared[id] })
}
