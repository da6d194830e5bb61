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

// ErrRolledBack indicates that a store is older than its peers last saw it, because a virtual machine or disk
// was restored under the same store ID. The store lacks data that it acknowledged, so it must be given a new
// ID.
var ErrRolledBack = errors.New("the store was rolled back: peers have seen a newer state of it")

// rollbackDetector tracks the incarnations of this node's store and of its peers' stores, in order to detect
// rollbacks.
type rollbackDetector struct {
	current      func() StoreIncarnation // this node's incarnation; nil disables detection
	base         uint64                  // see Config.BaseSeq
	inDocument   bool                    // whether the document listed this store at startup
	unverified   bool                    // not yet confirmed by enough witnesses
	isRolledBack bool                    // a rollback was detected
	lastReported StoreIncarnation        // incarnation sent in the last ping
	uncounted    kv.Store
	onRollback   func(error)

	compared map[rt.NodeID]bool
	checked  map[rt.NodeID]uint64 // see gossipRequest.Checked
	peers    map[rt.NodeID]peerStoreRecord
	dirty    map[rt.NodeID]bool // peers whose records are not yet persisted
	wake     rt.Waiter          // signaled when a new incarnation must be persisted
}

func newRollbackDetector(c Config) rollbackDetector {
	if c.UncountedStore == nil {
		c.UncountedStore = c.Store
	}
	return rollbackDetector{
		current:    c.Incarnation,
		base:       c.BaseSeq,
		uncounted:  c.UncountedStore,
		onRollback: c.OnRollback,
		compared:   map[rt.NodeID]bool{},
		peers:      map[rt.NodeID]peerStoreRecord{},
		dirty:      map[rt.NodeID]bool{},
		checked:    map[rt.NodeID]uint64{},
		wake:       c.Env.NewWaiter(),
	}
}

// load reads the last-heard records and the store's unverified flag.
func (d *rollbackDetector) load(r kv.Reader, doc document, self rt.NodeID, store []byte) (err error) {
	g, _ := migration.ReadGuard(r)
	d.unverified, d.inDocument = g.Unverified, bytes.Equal(doc.progressOf(self).Store, store)
	r.Ascend(keyLastHeard, append(slices.Clone(keyLastHeard), 0xff), func(k, raw []byte) bool {
		var m peerStoreRecord
		if m, err = codec.Load[peerStoreRecord](raw, kindLastHeard); err != nil {
			err = fmt.Errorf("last-heard record of a peer's store: %w", err)
			return false
		}
		d.peers[rt.NodeID(k[len(keyLastHeard):])] = m
		return true
	})
	return err
}

// MarkUnverified marks a store as unverified. It must be called in the transaction that increments the
// store's start count. The store then serves no requests until enough peers confirm that it was not rolled
// back. A node without other storage nodes needs no confirmation. trusted reports whether the store was
// verified before this start.
//
// Errors: codec.ErrCorrupt.
func MarkUnverified(w kv.Writer, self rt.NodeID) (trusted bool, err error) {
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
	g.Unverified = len(doc.rollbackWitnesses(self)) > 0 && doc.witnessesNeeded(self) > 0
	if g.Unverified {
		g.Put(w)
	}
	return trusted, nil
}

// rollbackWitnesses returns the nodes that can confirm that self's store was not rolled back: the other
// storage nodes of the live versions.
func (d document) rollbackWitnesses(self rt.NodeID) (nodes []rt.NodeID) {
	for _, v := range []*layout.Version{d.Layout, d.Before} {
		if v == nil || (v == d.Before && !d.Migrating()) {
			continue
		}
		for _, id := range v.StorageNodes() {
			if id != self && !d.progressOf(id).Lost && d.isMember(id) && !slices.Contains(nodes, id) {
				nodes = append(nodes, id)
			}
		}
	}
	return nodes
}

// witnessesNeeded returns the number of witnesses that must confirm a store before it serves requests. It is
// W - 1, so that they form a write quorum with the node itself, or all witnesses if there are fewer.
func (d document) witnessesNeeded(self rt.NodeID) int {
	if d.Layout == nil {
		return 0
	}
	return min(d.Layout.Params.WriteQuorum()-1, len(d.rollbackWitnesses(self)))
}

// Heartbeat returns the signed store incarnation to include in this node's pings. It returns the zero value
// while the store is unverified, so that peers record only states in which the store served requests.
func (c *Cluster) Heartbeat() (inc StoreIncarnation) {
	if c.incarnations.current == nil || !c.StoreVerified() {
		return inc
	}
	inc = c.incarnations.current()
	c.lock.Lock()
	last := c.incarnations.lastReported
	c.lock.Unlock()
	if bytes.Equal(inc.signedBytes(), last.signedBytes()) {
		return last
	}
	inc.Proof = c.signMessage(inc.signedBytes())
	c.lock.Lock()
	c.incarnations.lastReported = inc
	c.lock.Unlock()
	return inc
}

// OnHeartbeat records the store incarnation in a member's ping, if its store ID matches the cluster document.
func (c *Cluster) OnHeartbeat(from rt.NodeID, inc StoreIncarnation) {
	c.lock.Lock()
	defer c.lock.Unlock()
	if inc.Boot == 0 || !c.doc.isMember(from) || !bytes.Equal(c.doc.progressOf(from).Store, inc.Store) {
		return
	}
	l := &c.incarnations
	was := l.peers[from]
	m := was.withReport(inc)
	if m.Boot == was.Boot && m.Seq == was.Seq && m.Nonce == was.Nonce {
		return
	}
	l.peers[from], l.dirty[from] = m, true
	if m.Boot != was.Boot {
		l.wake.Unpark()
	}
}

// peerStoreRecordOf returns the newest start count and commit count that a peer's store has reported, or nil
// if it has reported none.
func (c *Cluster) peerStoreRecordOf(peer rt.NodeID) *peerStoreRecord {
	c.lock.Lock()
	defer c.lock.Unlock()
	if m, ok := c.incarnations.peers[peer]; ok {
		return &m
	}
	return nil
}

// checkForRollback checks this node's store against a peer's last-heard record of it. The store becomes
// verified once enough witnesses have shown no evidence of a rollback.
func (c *Cluster) checkForRollback(ctx context.Context, peer rt.NodeID, m *peerStoreRecord) error {
	l := &c.incarnations
	if l.current == nil {
		return nil
	}

	inc, doc := l.current(), c.currentDocument()
	reason := ""
	if m != nil {
		if self := c.env.Self(); !m.isSignedBy(self) || !m.Earlier.isSignedBy(self) {
			c.env.Warn("a member sent a forged record of this node's store and may have been stolen", "member",
				c.Describe(peer))
			return nil
		}
		reason = m.rollbackEvidence(inc, l.base)
	}

	if store := doc.progressOf(c.env.Self()).Store; l.inDocument && !bytes.Equal(store, c.storeID) {
		reason = "another store has replaced it"
	}
	if reason != "" {
		return c.reportRollback(c.rollbackError(reason, peer, m))
	}

	c.lock.Lock()
	l.compared[peer] = true
	if m != nil && m.Nonce == inc.Nonce {
		l.checked[peer] = inc.Nonce
	}
	c.lock.Unlock()
	return c.verifyStoreIfConfirmed(ctx)
}

// verifyStoreIfConfirmed marks an unverified store as verified if enough witnesses have confirmed it. Fewer are needed
// once nodes are marked as lost, and none on the last node, so this can become true without any response.
func (c *Cluster) verifyStoreIfConfirmed(ctx context.Context) error {
	c.lock.Lock()
	l, doc := &c.incarnations, c.doc
	n := 0
	for _, id := range doc.rollbackWitnesses(c.env.Self()) {
		if l.compared[id] {
			n++
		}
	}
	enough := l.unverified && !l.isRolledBack && n >= doc.witnessesNeeded(c.env.Self())
	c.lock.Unlock()
	if !enough {
		return nil
	}
	return c.markStoreVerified(ctx)
}

// reportRollback marks the store as rolled back and calls Config.OnRollback once, so that the node reopens
// the store with a new ID.
func (c *Cluster) reportRollback(why error) error {
	c.lock.Lock()
	first := !c.incarnations.isRolledBack
	c.incarnations.isRolledBack, c.incarnations.unverified = true, true
	c.lock.Unlock()
	if first {
		c.env.Sometimes("a store was set back", true)
		c.incarnations.onRollback(why)
	}
	return why
}

// markStoreVerified records that enough peers have confirmed that this node's store was not rolled back, so
// that it serves requests.
func (c *Cluster) markStoreVerified(ctx context.Context) error {
	if err := c.writeMu.Lock(ctx); err != nil {
		return err
	}
	defer c.writeMu.Unlock()

	// Another witness may have confirmed or contradicted the store while this call waited for writeMu.
	c.lock.Lock()
	decided := !c.incarnations.unverified || c.incarnations.isRolledBack
	c.lock.Unlock()
	if decided {
		return nil
	}

	_, cache := c.snapshot()
	guard := c.guardOf(cache)
	guard.Unverified = false
	if err := c.store.Update(c.env.Background(), func(w kv.Writer) error { guard.Put(w); return nil }); err != nil {
		return err
	}

	// Requests are checked against the stored guard, so the node may report the store as verified only now. This
	// order also lets the next gossip round repeat an update that failed.
	c.lock.Lock()
	defer c.lock.Unlock()
	c.incarnations.unverified = c.incarnations.isRolledBack
	return nil
}

// StoreVerified reports whether this node's store has passed the rollback check that follows each start. Until then,
// the store counts towards no quorum.
func (c *Cluster) StoreVerified() bool {
	c.lock.Lock()
	defer c.lock.Unlock()
	return !c.incarnations.unverified
}

// IsConfirmedBy reports whether a peer has no evidence that this node's store was rolled back, as far as that peer
// is a witness. It is false from the node's start until their first gossip exchange.
func (c *Cluster) IsConfirmedBy(peer rt.NodeID) bool {
	return !slices.Contains(c.pendingWitnesses(), peer)
}

// guardOf returns the record against which this node's store checks the layout version of each request. It
// combines a document's derived state with whether the store has passed its rollback check.
func (c *Cluster) guardOf(cache *derivedState) migration.Guard {
	g := cache.Guard(c.env.Self(), c.storeID)
	g.LacksWriteFence = c.lacksWriteFence(g)
	c.lock.Lock()
	defer c.lock.Unlock()
	g.Unverified = c.incarnations.unverified
	return g
}

// gossipWithPendingWitnesses starts gossip with the storage nodes that have not yet confirmed that this
// node's store was not rolled back. While the store is unverified it contacts all of them; afterwards, only
// the connected ones.
func (c *Cluster) gossipWithPendingWitnesses() {
	verified := c.StoreVerified()
	c.startGossip(slices.DeleteFunc(c.pendingWitnesses(),
		func(id rt.NodeID) bool { return verified && !c.isReachable(id) }), false)
}

// pendingWitnesses returns the storage nodes that have not confirmed, since this node started, that its store
// was not rolled back. A store that was not yet in the cluster document at startup cannot have been rolled
// back, and needs no confirmation.
func (c *Cluster) pendingWitnesses() []rt.NodeID {
	c.lock.Lock()
	defer c.lock.Unlock()
	l := &c.incarnations
	if !l.unverified && (l.current == nil || !l.inDocument) {
		return nil
	}
	return slices.DeleteFunc(c.doc.rollbackWitnesses(c.env.Self()), func(id rt.NodeID) bool { return l.compared[id] })
}
