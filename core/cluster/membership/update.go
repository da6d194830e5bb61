package membership

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"

	"granary/core/cluster/membership/internal/timekeeping"
	"granary/core/cluster/migration"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/rt"
)

// documentReplica is this node's copy of the cluster document. Every part reads it. After Open, only
// Cluster.commitDocument replaces it.
type documentReplica struct {
	level atomic.Uint32 // copy of doc.Level
	// routing is a copy of cache.RoutingState, for callers that take no lock.
	routing atomic.Pointer[migration.RoutingState]
	writeMu *rt.Mutex // serializes updates of the document and of the store's guard

	// lock guards the fields below, and the state of other parts that must be read together with the document.
	lock     rt.Locker
	doc      document
	cache    *derivedState
	onChange []func() // called when the document changes
}

// snapshot returns the current document and the state derived from it.
func (d *documentReplica) snapshot() (document, *derivedState) {
	d.lock.Lock()
	defer d.lock.Unlock()
	return d.doc, d.cache
}

func (d *documentReplica) current() document {
	doc, _ := d.snapshot()
	return doc
}

func (d *documentReplica) isInCluster() bool { return len(d.current().ID) > 0 }

func (d *documentReplica) featureLevel() FeatureLevel { return FeatureLevel(d.level.Load()) }

// memberAddr implements Cluster.MemberAddr.
func (d *documentReplica) memberAddr(id rt.NodeID) (addr string, ok bool) {
	m, ok := d.current().Members.Get(id)
	return m.Info.Value.Addr, ok && !m.Removed
}

// describe implements Cluster.Describe.
func (d *documentReplica) describe(id rt.NodeID) string {
	doc, cache := d.snapshot()
	m, _ := doc.Members.Get(id)
	name := cmp.Or(m.Info.Value.Name, id.Short())
	if zone := cache.zones[id]; zone != "" {
		return fmt.Sprintf("%s (zone %s)", name, zone)
	}
	return name
}

// awaitCommit waits for any document update in progress. An update's guard rejects requests as soon as its
// transaction commits, but its document becomes current only slightly later.
func (d *documentReplica) awaitCommit(ctx context.Context) error {
	if err := d.writeMu.Lock(ctx); err != nil {
		return err
	}
	d.writeMu.Unlock()
	return nil
}

// publish makes a durable document current, and calls the functions that were registered with OnChange. The caller must
// hold d.writeMu.
func (d *documentReplica) publish(doc document, cache *derivedState) {
	d.level.Store(uint32(doc.Level))
	d.routing.Store(cache.RoutingState)
	d.lock.Lock()
	d.doc, d.cache = doc, cache
	onChange := d.onChange
	d.lock.Unlock()
	for _, f := range onChange {
		f()
	}
}

// OnChange registers f to be called after each change of the cluster document. It must be called before
// Start.
func (c *Cluster) OnChange(f func()) {
	c.docs.lock.Lock()
	defer c.docs.lock.Unlock()
	c.docs.onChange = append(c.docs.onChange, f)
}

// updateFunc is Cluster.updateDocument, through which the parts change the document.
type updateFunc func(context.Context, func(document, hlc.Stamp) (document, error)) error

// updateDocument merges the delta returned by f into the document, persists the result and broadcasts it to
// all members. f receives the current document and a timestamp later than any in it. An empty delta has no
// effect.
func (c *Cluster) updateDocument(ctx context.Context, f func(document, hlc.Stamp) (document, error)) error {
	if err := c.docs.writeMu.Lock(ctx); err != nil {
		return err
	}
	defer c.docs.writeMu.Unlock()
	doc, _ := c.docs.snapshot()
	delta, err := f(doc, c.clocks.stampAfter(doc))
	if err != nil {
		return err
	}
	changed, err := c.commitDocument(doc.Join(delta))
	if err != nil {
		return err
	}
	if !changed {
		return nil
	}
	c.gossip.broadcastDocument()
	c.gossip.wake()
	return nil
}

// mergeEncodedDocument decodes a peer's document and merges it with mergeDocument.
func (c *Cluster) mergeEncodedDocument(ctx context.Context, from rt.NodeID, raw []byte) (bool, error) {
	var theirs document
	if err := codec.Unmarshal(raw, &theirs); err != nil {
		c.filter.reportRejectedDocument(from, err)
		return false, err
	}
	return c.mergeDocument(ctx, from, theirs)
}

// mergeDocument merges the credible entries of a peer's document into this node's, and reports whether the
// document changed.
func (c *Cluster) mergeDocument(ctx context.Context, from rt.NodeID, theirs document) (bool, error) {
	if err := c.docs.writeMu.Lock(ctx); err != nil {
		return false, err
	}
	defer c.docs.writeMu.Unlock()

	doc, _ := c.docs.snapshot()
	if len(doc.ID) > 0 && len(theirs.ID) > 0 && string(doc.ID) != string(theirs.ID) {
		return false, fmt.Errorf("peer belongs to cluster %x, this node to %x", theirs.ID, doc.ID)
	}
	if theirs.NewerThan(doc.Layouts) { // validate first, since later loops are bounded by its values
		if err := theirs.Layouts.Validate(); err != nil {
			return false, fmt.Errorf("from a peer: %w", err)
		}
	}

	claimedStable := theirs.Stable // filterGossip removes it
	c.consents.resendConsentRequests(from, doc, theirs)
	theirs = c.filter.filterGossip(from, doc, theirs)
	if theirs.NewerThan(doc.Layouts) {
		c.layouts.recomputeAndCompareLayout(theirs.Layout, doc.Layout)
	}
	doc = c.withoutAbandonedStore(doc, from, theirs.progressOf(from))
	merged := doc.withoutUnsignedFences(theirs).Join(theirs)
	return c.commitDocument(c.withRestoredFence(merged, claimedStable))
}

// commitDocument persists a document and makes it current. The caller must hold c.docs.writeMu.
//
// The migration guard is updated in the same transaction, so a write planned without the new layout is either
// stored before any later read or rejected. commitDocument takes no context, because an abandoned transaction
// could still commit and leave the guard ahead of the in-memory document.
func (c *Cluster) commitDocument(after document) (changed bool, err error) {
	before, cache := c.docs.snapshot()
	after = c.signOwnProgress(before, c.withLossBound(after))
	form := encodeDocument(after)
	if form.digest == cache.digest {
		return false, nil
	}
	if after.Level > before.Level {
		if err := c.upgrader.prepareLevel(after.Level); err != nil {
			return false, err
		}
	}

	// Retirement is derived from the nodes' progress. Recording it makes it permanent, even if a node later
	// loses its store and with it that progress.
	next := deriveState(after, form, cache)
	if after.Stable < after.NewestNumber() && next.PreviousRetired() {
		after.Stable = after.NewestNumber()
		next = deriveState(after, encodeDocument(after), next)
	}

	sealed, err := codec.Seal(kindDocument, 1, next.raw)
	if err != nil {
		return false, err
	}
	guard := c.guardOf(next)
	if c.keepsGeneration(before, after) && !guard.AssertFollows(c.env, c.guardOf(cache)) {
		return false, rt.ErrAssertion
	}
	isFirst := len(before.ID) == 0
	err = c.store.Update(c.env.Background(), func(w kv.Writer) error {
		if isFirst {
			timekeeping.PutDates(w, after.initialDates())
		}
		w.Put(keyDocument, sealed)
		guard.Put(w)
		return nil
	})
	if err != nil {
		return false, fmt.Errorf("store the cluster document: %w", err)
	}
	if isFirst {
		c.clocks.resumeClock(after, after.initialDates(), 0)
	}

	// Publish the document only now that it is durable. Peers rely on the fences that it announces, so a
	// crash must not take them back.
	c.docs.publish(after, next)
	if guard.LacksWriteFence || next.FenceableStep(c.env.Self(), c.isReachable, c.stragglers.waitsForStragglers) > 0 {
		c.gossip.wake()
	}
	c.sharedKeys.recordStoreReplacements(before, after)
	c.remover.disconnectRemoved()
	return true, nil
}

// guardOf returns the record against which this node's store checks the layout version of each request. It
// combines a document's derived state with whether the store has passed its rollback check.
func (c *Cluster) guardOf(cache *derivedState) migration.Guard {
	g := cache.Guard(c.env.Self(), c.storeID)
	g.LacksWriteFence = c.writeFence.lacksWriteFence(g)
	g.Unverified = !c.rollback.StoreVerified()
	return g
}
