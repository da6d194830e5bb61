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

// gossipFilter decides which entries of a peer's document this node believes. See "A malicious member" in DESIGN.md.
type gossipFilter struct {
	*localNode
	peers           *peerTracker
	consents        *removalConsents
	startGossip     func(peers []rt.NodeID, full bool)
	acceptedVersion func(document) *layout.Version // see LayoutChanger.acceptedVersion

	lock           rt.Locker // guards the fields below
	contestedStamp hlc.Stamp // newest timestamp of a peer's claim about this node
	claims         map[rt.NodeID]unconfirmedClaims
	introduced     map[rt.NodeID]newMemberCount
	rejection      documentRejection
}

// filterGossip returns a peer's document without the entries that this node cannot verify. Filtering entry by
// entry ensures that a forged entry does not block honest ones. A node without a layout accepts everything
// except the feature level, because its join token authenticated the admitting member and there is no data to
// harm yet.
func (f *gossipFilter) filterGossip(from rt.NodeID, ours, theirs document) document {
	if len(ours.ID) > 0 {
		theirs.Level = ours.Level // a member learns the level only through adoptPeerLevel
		theirs.Origin = ours.Origin.filterPeerClaim(theirs.Origin)
	}
	if ours.Layout == nil {
		return theirs
	}

	removed, newLayout := f.confirmIrreversibleChanges(from, ours, theirs)
	latest := max(f.clock.MergeLimit(), ours.newestStamp()+unseenChangesMax)
	theirs.Members = theirs.Members.FilterMap(func(id rt.NodeID, m memberEntry) (memberEntry, bool) {
		known, ok := ours.Members.Get(id)
		if ok && reflect.DeepEqual(known, m) {
			return m, true
		}
		m.Removed, m.Info = m.Removed && removed[id], dropFutureWrite(latest, m.Info)
		if id == f.env.Self() {
			f.recordClaimAboutSelf(m.Info.Stamp)
		}
		isHearsay := ok && id != from
		if m.Info.Value.Validate() != nil || (isHearsay && f.isReachable(id)) {
			m.Info = known.Info // only a reachable node itself may change its address and name
		}
		m.Progress = f.filterProgress(id, known.Progress, m.Progress)
		if ok {
			return m, true
		}
		return m, m.Info.Stamp > 0 && f.allowNewMemberFrom(from)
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
func (f *gossipFilter) filterProgress(id rt.NodeID, known, claimed migration.NodeProgress) migration.NodeProgress {
	lost := claimed.Lost && (known.Lost || f.peers.unreachableFor(id, lossTimeout))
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
func (f *gossipFilter) allowNewMemberFrom(from rt.NodeID) bool {
	f.lock.Lock()
	defer f.lock.Unlock()
	i, now := f.introduced[from], f.env.Now()
	if now-i.since >= TokenTTL {
		i = newMemberCount{since: now}
	}
	i.count++
	f.introduced[from] = i
	return i.count <= tokensMax
}

// recordClaimAboutSelf records the timestamp of a peer's claim about this node's address or name, so that
// AnnounceSelf overrides it with a later one.
func (f *gossipFilter) recordClaimAboutSelf(stamp hlc.Stamp) {
	f.lock.Lock()
	defer f.lock.Unlock()
	f.contestedStamp = max(f.contestedStamp, stamp)
}

// newestClaimAboutSelf returns the newest timestamp that recordClaimAboutSelf has recorded.
func (f *gossipFilter) newestClaimAboutSelf() hlc.Stamp {
	f.lock.Lock()
	defer f.lock.Unlock()
	return f.contestedStamp
}

// progressMessage returns the message that a node signs to authenticate its migration progress.
func progressMessage(s migration.NodeProgress) []byte {
	return append([]byte("granary progress\x00"), codec.MustMarshal(s.SignedFields())...)
}

// isProgressSigned reports whether s carries a valid signature of node id.
func isProgressSigned(id rt.NodeID, s migration.NodeProgress) bool {
	return ed25519.Verify(id[:], progressMessage(s), s.Proof)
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
