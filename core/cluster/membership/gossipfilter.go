package membership

import (
	"crypto/ed25519"
	"reflect"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/rt"
)

const (
	// unseenChangesMax is how far a timestamp may exceed the newest one in this node's document, regardless
	// of the local clock. It allows for 65,536 updates that the node has not yet seen.
	unseenChangesMax = 1 << 16
	// lossTimeout is how long a node must be unreachable before this node accepts another member's claim that
	// it is lost. It is longer than a restart.
	lossTimeout = 2 * time.Minute
	// storeIDMax is the maximum length of a store ID, in bytes.
	storeIDMax = 64
)

// filterGossip returns a peer's document without the entries that this node cannot verify. Filtering entry by
// entry ensures that a forged entry does not block honest ones. A node without a layout accepts everything
// except the feature level, because its join token authenticated the admitting member and there is no data to
// harm yet.
func (c *Cluster) filterGossip(from rt.NodeID, ours, theirs document) document {
	if len(ours.ID) > 0 {
		theirs.Level = ours.Level // a member learns the level only through adoptPeerLevel
		theirs.Origin = ours.Origin.filterPeerClaim(theirs.Origin)
	}
	if ours.Layout == nil {
		return theirs
	}

	removed, newLayout := c.confirmIrreversibleChanges(from, ours, theirs)
	latest := max(c.clock.MergeLimit(), ours.newestStamp()+unseenChangesMax)
	theirs.Members = theirs.Members.FilterMap(func(id rt.NodeID, m memberEntry) (memberEntry, bool) {
		known, ok := ours.Members.Get(id)
		if ok && reflect.DeepEqual(known, m) {
			return m, true
		}
		m.Removed, m.Info = m.Removed && removed[id], dropFutureWrite(latest, m.Info)
		if id == c.env.Self() {
			c.recordClaimAboutSelf(m.Info.Stamp)
		}
		isHearsay := ok && id != from
		if m.Info.Value.Validate() != nil || (isHearsay && c.isReachable(id)) {
			m.Info = known.Info // only a reachable node itself may change its address and name
		}
		m.Progress = c.filterProgress(id, known.Progress, m.Progress)
		if ok {
			return m, true
		}
		return m, m.Info.Stamp > 0 && c.allowNewMemberFrom(from)
	})

	theirs.Staged.Roles = entriesUpTo(latest, theirs.Staged.Roles).FilterMap(
		func(id rt.NodeID, w crdt.LWW[layout.StagedRole]) (crdt.LWW[layout.StagedRole], bool) {
			_, known := ours.Members.Get(id)
			_, claimed := theirs.Members.Get(id)
			return w, (known || claimed) && w.Value.Validate(id) == nil
		})

	theirs.Staged.Params = dropFutureWrite(latest, theirs.Staged.Params)
	if theirs.Staged.Params.Value.Validate() != nil {
		theirs.Staged.Params = crdt.LWW[layout.Params]{}
	}

	theirs.Past = entriesUpTo(latest, theirs.Past)
	theirs.Stable = 0 // recomputed locally from the nodes' progress
	if !newLayout {
		theirs.Layout, theirs.Before = ours.Layout, ours.Before
	}
	theirs.Past = ours.FilterPeerHistory(theirs.Layouts)
	return theirs
}

// filterProgress returns the verifiable part of a node's claimed migration progress: progress signed by that
// node, or the first store of a new node. A claim that the node is lost is accepted once it has been
// unreachable for lossTimeout.
func (c *Cluster) filterProgress(id rt.NodeID, known, claimed migration.NodeProgress) migration.NodeProgress {
	lost := claimed.Lost && (known.Lost || c.unreachableFor(id, lossTimeout))
	claimed.Lost = false
	first := migration.NodeProgress{Generation: 1, Store: claimed.Store}
	isNew := known.Generation == 0 && reflect.DeepEqual(claimed, first)
	isCredible := len(claimed.Store) <= storeIDMax && (isNew || isProgressSigned(id, claimed))
	if !isCredible {
		claimed = migration.NodeProgress{}
	}
	claimed.Lost = lost
	return claimed
}

// newMemberCount counts the new members that this node first learned of from one peer in the current
// period.
type newMemberCount struct {
	since time.Duration
	count int
}

// allowNewMemberFrom counts a new member reported by a peer, and reports whether the peer is within its limit
// of tokensMax new members per hour.
func (c *Cluster) allowNewMemberFrom(from rt.NodeID) bool {
	c.lock.Lock()
	defer c.lock.Unlock()
	i, now := c.introduced[from], c.env.Now()
	if now-i.since >= TokenTTL {
		i = newMemberCount{since: now}
	}
	i.count++
	c.introduced[from] = i
	return i.count <= tokensMax
}

// recordClaimAboutSelf records the timestamp of a peer's claim about this node's address or name, so that
// AnnounceSelf overrides it with a later one.
func (c *Cluster) recordClaimAboutSelf(stamp hlc.Stamp) {
	c.lock.Lock()
	defer c.lock.Unlock()
	c.contestedStamp = max(c.contestedStamp, stamp)
}

// unreachableFor reports whether a member has been unreachable from this node for at least d.
func (c *Cluster) unreachableFor(id rt.NodeID, d time.Duration) bool {
	c.lock.Lock()
	defer c.lock.Unlock()
	since, absent := c.unreachableSince[id]
	return absent && c.env.Now()-since >= d
}

// progressMessage returns the message that a node signs to authenticate its migration progress.
func progressMessage(s migration.NodeProgress) []byte {
	raw, err := codec.Marshal(s.SignedFields())
	if err != nil {
		rt.Break("progress cannot be encoded: %v", err)
	}
	return append([]byte("granary progress\x00"), raw...)
}

// isProgressSigned reports whether s carries a valid signature of node id.
func isProgressSigned(id rt.NodeID, s migration.NodeProgress) bool {
	return ed25519.Verify(id[:], progressMessage(s), s.Proof)
}

// signMessage signs message with this node's private key.
func (c *Cluster) signMessage(message []byte) []byte {
	return ed25519.Sign(ed25519.NewKeyFromSeed(c.identity.Seed[:]), message)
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

// dropFutureWrite returns r, or an empty register if its timestamp is after latest. No honest member writes
// such a timestamp, and accepting it would block all later updates.
func dropFutureWrite[T any](latest hlc.Stamp, r crdt.LWW[T]) crdt.LWW[T] {
	if r.Stamp > latest {
		return crdt.LWW[T]{}
	}
	return r
}

// entriesUpTo returns the entries of m whose timestamps are not after latest.
func entriesUpTo[K crdt.Key[K], T any](latest hlc.Stamp,
	m crdt.Map[K, crdt.LWW[T]]) crdt.Map[K, crdt.LWW[T]] {
	return m.FilterMap(func(_ K, r crdt.LWW[T]) (crdt.LWW[T], bool) { return r, r.Stamp <= latest })
}
