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

// RollbackDetector tracks the incarnations of this node's store and of its peers' stores, in order to detect
// rollbacks. It is safe for concurrent use.
type RollbackDetector struct {
	*localNode
	guardOf      func(*derivedState) migration.Guard
	persistClock func(context.Context) error // see Clocks.persistComplianceClock

	inDocument bool      // whether the document listed this store at startup
	wake       rt.Waiter // signaled when a new incarnation must be persisted

	// Guarded by docs.lock.
	unverified   bool             // not yet confirmed by enough witnesses
	isRolledBack bool             // a rollback was detected
	lastReported StoreIncarnation // incarnation sent in the last ping
	compared     map[rt.NodeID]bool
	checked      map[rt.NodeID]uint64 // see gossipRequest.Checked
	peers        map[rt.NodeID]peerStoreRecord
	dirty        map[rt.NodeID]bool // peers whose records are not yet persisted
}

// load reads the last-heard records and the store's unverified flag.
func (d *RollbackDetector) load(r kv.Reader) (err error) {
	g, _ := migration.ReadGuard(r)
	d.unverified, d.inDocument = g.Unverified, bytes.Equal(d.docs.doc.progressOf(d.env.Self()).Store, d.storeID)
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
	if !ok {
		return trusted, nil
	}
	doc, ok, err := readDocument(w)
	if !ok {
		return trusted, err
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
func (d *RollbackDetector) Heartbeat() (inc StoreIncarnation) {
	if d.config.Incarnation == nil || !d.StoreVerified() {
		return inc
	}
	inc = d.config.Incarnation()
	d.docs.lock.Lock()
	last := d.lastReported
	d.docs.lock.Unlock()
	if bytes.Equal(inc.signedBytes(), last.signedBytes()) {
		return last
	}
	inc.Proof = d.signMessage(inc.signedBytes())
	d.docs.lock.Lock()
	d.lastReported = inc
	d.docs.lock.Unlock()
	return inc
}

// OnHeartbeat records the store incarnation in a member's ping, if its store ID matches the cluster document.
func (d *RollbackDetector) OnHeartbeat(from rt.NodeID, inc StoreIncarnation) {
	d.docs.lock.Lock()
	defer d.docs.lock.Unlock()
	if inc.Boot == 0 || !d.docs.doc.isMember(from) || !bytes.Equal(d.docs.doc.progressOf(from).Store, inc.Store) {
		return
	}
	was := d.peers[from]
	m := was.withReport(inc)
	if m.Boot == was.Boot && m.Seq == was.Seq && m.Nonce == was.Nonce {
		return
	}
	d.peers[from], d.dirty[from] = m, true
	if m.Boot != was.Boot {
		d.wake.Unpark()
	}
}

// peerStoreRecordOf returns the newest start count and commit count that a peer's store has reported, or nil
// if it has reported none.
func (d *RollbackDetector) peerStoreRecordOf(peer rt.NodeID) *peerStoreRecord {
	d.docs.lock.Lock()
	defer d.docs.lock.Unlock()
	if m, ok := d.peers[peer]; ok {
		return &m
	}
	return nil
}

// bootCount returns the number of times a node's store was started, or 0 if unknown.
func (d *RollbackDetector) bootCount(id rt.NodeID) uint64 {
	if id == d.env.Self() && d.config.Incarnation != nil {
		return d.config.Incarnation().Boot
	}
	if heard := d.peerStoreRecordOf(id); heard != nil {
		return heard.Boot
	}
	return 0
}

// checkForRollback checks this node's store against a peer's last-heard record of it. The store becomes
// verified once enough witnesses have shown no evidence of a rollback.
func (d *RollbackDetector) checkForRollback(ctx context.Context, peer rt.NodeID, m *peerStoreRecord) error {
	if d.config.Incarnation == nil {
		return nil
	}

	inc, doc := d.config.Incarnation(), d.docs.current()
	reason := ""
	if m != nil {
		if self := d.env.Self(); !m.isSignedBy(self) || !m.Earlier.isSignedBy(self) {
			d.env.Warn("a member sent a forged record of this node's store and may have been stolen", "member",
				d.docs.describe(peer))
			return nil
		}
		reason = m.rollbackEvidence(inc, d.config.BaseSeq)
	}

	if d.isStoreReplaced(doc) {
		reason = "another store has replaced it"
	}
	if reason != "" {
		return d.reportRollback(d.rollbackError(reason, peer, m))
	}

	d.docs.lock.Lock()
	d.compared[peer] = true
	if m != nil && m.Nonce == inc.Nonce {
		d.checked[peer] = inc.Nonce
	}
	d.docs.lock.Unlock()
	return d.verifyStoreIfConfirmed(ctx)
}

// isStoreReplaced reports whether the document listed this node's store at startup, and doc lists another.
func (d *RollbackDetector) isStoreReplaced(doc document) bool {
	return d.inDocument && !bytes.Equal(doc.progressOf(d.env.Self()).Store, d.storeID)
}

// checkedNonce returns the value of gossipRequest.Checked for a peer.
func (d *RollbackDetector) checkedNonce(peer rt.NodeID) uint64 {
	d.docs.lock.Lock()
	defer d.docs.lock.Unlock()
	return d.checked[peer]
}

// verifyStoreIfConfirmed marks an unverified store as verified if enough witnesses have confirmed it. Fewer are needed
// once nodes are marked as lost, and none on the last node, so this can become true without any response.
func (d *RollbackDetector) verifyStoreIfConfirmed(ctx context.Context) error {
	d.docs.lock.Lock()
	doc := d.docs.doc
	n := 0
	for _, id := range doc.rollbackWitnesses(d.env.Self()) {
		if d.compared[id] {
			n++
		}
	}
	enough := d.unverified && !d.isRolledBack && n >= doc.witnessesNeeded(d.env.Self())
	d.docs.lock.Unlock()
	if !enough {
		return nil
	}
	return d.markStoreVerified(ctx)
}

// reportRollback marks the store as rolled back and calls Config.OnRollback once, so that the node reopens
// the store with a new ID.
func (d *RollbackDetector) reportRollback(why error) error {
	d.docs.lock.Lock()
	first := !d.isRolledBack
	d.isRolledBack, d.unverified = true, true
	d.docs.lock.Unlock()
	if first {
		d.env.Sometimes("a store was set back", true)
		d.config.OnRollback(why)
	}
	return why
}

// markStoreVerified records that enough peers have confirmed that this node's store was not rolled back, so
// that it serves requests.
func (d *RollbackDetector) markStoreVerified(ctx context.Context) error {
	if err := d.docs.writeMu.Lock(ctx); err != nil {
		return err
	}
	defer d.docs.writeMu.Unlock()

	// Another witness may have confirmed or contradicted the store while this call waited for writeMu.
	d.docs.lock.Lock()
	decided := !d.unverified || d.isRolledBack
	d.docs.lock.Unlock()
	if decided {
		return nil
	}

	_, cache := d.docs.snapshot()
	guard := d.guardOf(cache)
	guard.Unverified = false
	if err := d.store.Update(d.env.Background(), func(w kv.Writer) error { guard.Put(w); return nil }); err != nil {
		return err
	}

	// Requests are checked against the stored guard, so the node may report the store as verified only now. This
	// order also lets the next gossip round repeat an update that failed.
	d.docs.lock.Lock()
	defer d.docs.lock.Unlock()
	d.unverified = d.isRolledBack
	return nil
}

// StoreVerified reports whether this node's store has passed the rollback check that follows each start. Until then,
// the store counts towards no quorum.
func (d *RollbackDetector) StoreVerified() bool {
	d.docs.lock.Lock()
	defer d.docs.lock.Unlock()
	return !d.unverified
}

// IsConfirmedBy reports whether a peer has no evidence that this node's store was rolled back, as far as that peer
// is a witness. It is false from the node's start until their first gossip exchange.
func (d *RollbackDetector) IsConfirmedBy(peer rt.NodeID) bool {
	return !slices.Contains(d.pendingWitnesses(), peer)
}

// gossipWithPendingWitnesses starts gossip with the storage nodes that have not yet confirmed that this
// node's store was not rolled back. While the store is unverified it contacts all of them; afterwards, only
// the connected ones.
func (d *RollbackDetector) gossipWithPendingWitnesses(startGossip func(peers []rt.NodeID, full bool)) {
	verified := d.StoreVerified()
	startGossip(slices.DeleteFunc(d.pendingWitnesses(),
		func(id rt.NodeID) bool { return verified && !d.isReachable(id) }), false)
}

// pendingWitnesses returns the storage nodes that have not confirmed, since this node started, that its store
// was not rolled back. A store that was not yet in the cluster document at startup cannot have been rolled
// back, and needs no confirmation.
func (d *RollbackDetector) pendingWitnesses() []rt.NodeID {
	d.docs.lock.Lock()
	defer d.docs.lock.Unlock()
	if !d.unverified && (d.config.Incarnation == nil || !d.inDocument) {
		return nil
	}
	return slices.DeleteFunc(d.docs.doc.rollbackWitnesses(d.env.Self()),
		func(id rt.NodeID) bool { return d.compared[id] })
}

// UnheardMembers returns the other members, except lost ones, whose documents this node has not fetched since it
// started.
func (d *RollbackDetector) UnheardMembers() []rt.NodeID {
	d.docs.lock.Lock()
	defer d.docs.lock.Unlock()
	return slices.DeleteFunc(d.docs.doc.otherMembers(d.env.Self()),
		func(id rt.NodeID) bool { return d.compared[id] || d.docs.doc.progressOf(id).Lost })
}
