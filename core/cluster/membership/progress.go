package membership

import (
	"bytes"
	"context"
	"fmt"
	"reflect"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/rt"
)

// updateMigrationProgress records in the cluster document that this node has a new store, and that it rejects
// requests based on the previous layout version once no node needs that version.
func (c *Cluster) updateMigrationProgress(ctx context.Context) {
	self := c.env.Self()
	doc, cache := c.docs.snapshot()
	if !doc.isMember(self) {
		return
	}

	c.stragglers.watchStragglers(cache)
	var s migration.NodeProgress
	switch step := cache.FenceableStep(self, c.isReachable, c.stragglers.waitsForStragglers); {
	case !doc.listsStore(self, c.storeID):
		// The step applies to the lost store. An empty delta records the new one.
	case step == layout.LastStep:
		s.ReadFenced = doc.NewestNumber()
	case step > 0:
		c.env.Sometimes("a layout was closed in parts", true)
		s.ReadFencing = migration.StepsDone{Version: doc.NewestNumber(), Step: step}
	default:
		return
	}

	if err := c.mergeOwnProgress(ctx, s); err != nil && ctx.Err() == nil {
		c.env.Warn("this node's migration progress could not be stored", "err", err)
	}
}

// ownProgress returns this node's migration progress in a document, or that of a new generation if the document
// lists another store.
func (c *Cluster) ownProgress(doc document) migration.NodeProgress {
	return doc.progressWithStore(c.env.Self(), c.storeID)
}

// keepsGeneration reports whether two documents list this node's store under the same generation.
func (c *Cluster) keepsGeneration(before, after document) bool {
	self := c.env.Self()
	return before.listsStore(self, c.storeID) && after.listsStore(self, c.storeID) &&
		before.progressOf(self).Generation == after.progressOf(self).Generation
}

// listsStore reports whether store is the current store of a node.
func (d document) listsStore(id rt.NodeID, store []byte) bool {
	return d.progressOf(id).WithStore(store).Generation == 0
}

// progressWithStore is like migration.RoutingState.ProgressWithStore.
func (d document) progressWithStore(id rt.NodeID, store []byte) migration.NodeProgress {
	if d.listsStore(id, store) {
		return d.progressOf(id)
	}
	return migration.NewRoutingState(d.Layouts, d.progressOf, nil).ProgressWithStore(id, store)
}

// mergeOwnProgress merges s into the migration progress of this node's store.
func (c *Cluster) mergeOwnProgress(ctx context.Context, s migration.NodeProgress) error {
	return c.updateDocument(ctx, func(now document, _ hlc.Stamp) (document, error) {
		own := c.ownProgress(now)
		s.Generation, s.Store = own.Generation, own.Store
		return progressDelta(c.env.Self(), own.Join(s)), nil
	})
}

// withLossBound returns doc with this node's migration.NodeProgress.LostUpTo recorded, if that is due. Every commit
// applies it, so the bound becomes durable together with the store's first report or with the feature level, whichever
// comes last. A later update could find a newer layout, and would have to exclude that too.
func (c *Cluster) withLossBound(doc document) document {
	self := c.env.Self()
	if !doc.listsStore(self, c.storeID) {
		return doc
	}

	own := doc.progressOf(self)
	bounded := own.WithLossBound(doc.NewestNumber())
	if bounded.LostUpTo == own.LostUpTo {
		return doc
	}
	return doc.Join(progressDelta(self, bounded))
}

// withRestoredFence returns doc with this node's read fence raised, if the node has lost a store and a peer claims that
// the running migration has ended. The peer may have derived that from the lost store's fence. Without a new one,
// neither this node nor any other that missed the end could derive it.
func (c *Cluster) withRestoredFence(doc document, claimedStable uint64) document {
	self := c.env.Self()
	if !doc.Migrating() || claimedStable != doc.NewestNumber() || !doc.Before.IsStorageNode(self) {
		return doc
	}

	// A store that another has replaced must not start a new generation, which would hide that from checkForRollback.
	own := c.ownProgress(doc)
	if c.rollback.isStoreReplaced(doc) || own.Generation <= 1 {
		return doc
	}

	own.ReadFenced = doc.NewestNumber()
	fenced := doc.Join(progressDelta(self, own))
	if !migration.NewRoutingState(fenced.Layouts, fenced.progressOf, nil).MayHaveEnded() {
		return doc
	}
	return fenced
}

// withoutUnsignedFences returns d without the fences that it attributes to a replacement store on behalf of the lost
// one, wherever theirs has that store's own signed progress. Versions 0.1 and 0.2 make such records, and so does a
// member that admits the store. No peer accepts them, so the documents would otherwise differ for good.
func (d document) withoutUnsignedFences(theirs document) document {
	d.Members = d.Members.FilterMap(func(id rt.NodeID, m memberEntry) (memberEntry, bool) {
		p := &m.Progress
		if p.Generation <= 1 || p.Proof != nil {
			return m, true
		}
		signed := theirs.progressOf(id)
		if signed.Proof != nil && signed.Generation == p.Generation && bytes.Equal(signed.Store, p.Store) {
			p.ReadFenced = 0
			p.ReadFencing = migration.StepsDone{}
			p.RegistersTransferred = 0
		}
		return m, true
	})
	return d
}

// withoutAbandonedStore returns doc without its record of a peer's store, if that record is left over from an
// interrupted join and would hide the progress that the peer has signed. claimed is the peer's progress in its own
// document, after filterGossip.
//
// An inviter records the store of a joining node without a signature, so the node's next store does not accept the
// record, and cannot know that it has to outrank it. The same applies to the recorded store itself, if another
// inviter has then given it a lower generation. Only the node itself can refute the record. Any other member may
// simply not have heard of the join yet.
func (c *Cluster) withoutAbandonedStore(doc document, peer rt.NodeID, claimed migration.NodeProgress) document {
	listed := doc.progressOf(peer)
	joined := listed.Join(claimed)
	hidesClaim := joined.Generation != claimed.Generation || !bytes.Equal(joined.Store, claimed.Store)
	isUnconfirmed := listed.Proof == nil && listed.Synced == 0
	if !isUnconfirmed || claimed.Proof == nil || !hidesClaim {
		return doc
	}

	c.env.Sometimes("the store of an interrupted join was forgotten", true)
	doc.Members = doc.Members.FilterMap(func(id rt.NodeID, m memberEntry) (memberEntry, bool) {
		if id == peer {
			m.Progress = migration.NodeProgress{Lost: m.Progress.Lost}
		}
		return m, true
	})
	return doc
}

// AnnounceStore makes sure that a peer's document lists this node's store. A replacement store calls it before it
// copies from the peer. Whoever later learns of the peer's read fence then learns of the replacement too, and does
// not count a fence of the lost store.
//
// Errors: ErrChanged if the store is not in the document yet; RPC and store errors.
func (c *Cluster) AnnounceStore(ctx context.Context, peer rt.NodeID) error {
	before := c.docs.current().progressOf(c.env.Self())
	if err := c.gossip.gossipWith(ctx, peer, false); err != nil {
		return fmt.Errorf("announce this node's new store: %w", err)
	}

	// The peer may know a store of this node with a higher generation, which this one has yet to exceed.
	after := c.docs.current().progressOf(c.env.Self())
	if after.Generation != before.Generation || !bytes.Equal(after.Store, c.storeID) {
		return fmt.Errorf("the cluster document does not list this node's new store yet: %w", ErrChanged)
	}
	return nil
}

// SetSynced records that this node's store holds all data that a layout version assigns to it. The version
// must be live, because a retired version has no sources that the data could have been copied from.
//
// Errors: ErrChanged, store errors.
func (c *Cluster) SetSynced(ctx context.Context, version uint64) error {
	self := c.env.Self()
	return c.updateDocument(ctx, func(now document, _ hlc.Stamp) (document, error) {
		if !now.IsLive(version) {
			return now, fmt.Errorf("in sync with version %d, and the newest is %d: %w", version, now.NewestNumber(),
				ErrChanged)
		}
		own := c.ownProgress(now)
		return progressDelta(self, own.Join(own.WithSynced(version))), nil
	})
}

// SetStepsDone records that this node's store holds all data that the newest version assigns to it, up to and
// including the given migration step.
//
// Errors: ErrChanged, store errors.
func (c *Cluster) SetStepsDone(ctx context.Context, version uint64, step int) error {
	self := c.env.Self()
	return c.updateDocument(ctx, func(now document, _ hlc.Stamp) (document, error) {
		s := now.progressOf(self)
		if now.Before == nil || now.NewestNumber() != version || s.WithStore(c.storeID).Generation > 0 {
			return now, fmt.Errorf("in sync with parts of version %d, and the newest is %d: %w", version,
				now.NewestNumber(), ErrChanged)
		}
		s.SyncedSteps = migration.StepsDone{Version: version, Step: step}
		return progressDelta(self, s), nil
	})
}

// SetRegistersTransferred records that every Paxos register with a value accepted by this node has been
// decided among the voters of the given version.
func (c *Cluster) SetRegistersTransferred(ctx context.Context, version uint64) error {
	return c.mergeOwnProgress(ctx, migration.NodeProgress{RegistersTransferred: version})
}

// signOwnProgress returns after with this node's migration progress signed again if it has changed.
func (c *Cluster) signOwnProgress(before, after document) document {
	self := c.env.Self()
	was, _ := before.Members.Get(self)
	is, ok := after.Members.Get(self)
	same := is.Progress.Proof != nil && reflect.DeepEqual(was.Progress, is.Progress)
	if !ok || same || isProgressSigned(self, is.Progress) {
		return after
	}
	is.Progress.Proof = c.signMessage(progressMessage(is.Progress))
	after.Members = after.Members.FilterMap(func(id rt.NodeID, m memberEntry) (memberEntry, bool) {
		if id == self {
			m = is
		}
		return m, true
	})
	return after
}
