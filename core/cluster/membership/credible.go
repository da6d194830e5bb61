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
	// stampsUnseen is how far a change may be above all stamps that this node knows, whatever its clock:
	// 65,536 changes that it has not seen yet.
	stampsUnseen = 1 << 16
	// lossAfter is how long a node must be out of reach before another member's word that it is lost counts.
	// A restart takes less.
	lossAfter = 2 * time.Minute
	// storeIDMax bounds the id of a store, in bytes.
	storeIDMax = 64
)

// credible returns what this node believes of a peer's document, entry by entry. So a lie blocks no honest
// change. A node without a layout believes all but the level: the token names the key of the member that
// admits it, and no data exists yet that a lie could harm.
func (c *Cluster) credible(from rt.NodeID, ours, theirs document) document {
	if theirs.Level > ours.Level && (theirs.Level > c.program.Level || len(c.older(ours, theirs.Level)) > 0) {
		theirs.Level = ours.Level
	}
	if ours.Layout == nil {
		return theirs
	}
	removed, newLayout := c.hear(from, ours, theirs)
	latest := max(c.clock.Limit(), ours.stamp()+stampsUnseen)
	theirs.Members = theirs.Members.Select(func(id rt.NodeID, m membership) (membership, bool) {
		known, ok := ours.Members.Get(id)
		if ok && reflect.DeepEqual(known, m) {
			return m, true
		}
		m.Removed, m.Info = m.Removed && removed[id], timely(latest, m.Info)
		if id == c.env.Self() {
			c.contest(m.Info.Stamp)
		}
		if m.Info.Value.Validate() != nil || ok && id != from && c.reaches(id) {
			m.Info = known.Info // a node that answers speaks for itself
		}
		m.Progress = c.credibleProgress(id, known.Progress, m.Progress)
		return m, ok || m.Info.Stamp > 0 && c.introduces(from)
	})
	theirs.Staged.Roles = entriesUpTo(latest, theirs.Staged.Roles).Select(
		func(id rt.NodeID, w crdt.LWW[layout.Wish]) (crdt.LWW[layout.Wish], bool) {
			_, known := ours.Members.Get(id)
			_, told := theirs.Members.Get(id)
			return w, (known || told) && w.Value.Validate(id) == nil
		})
	theirs.Staged.Params = timely(latest, theirs.Staged.Params)
	if theirs.Staged.Params.Value.Validate() != nil {
		theirs.Staged.Params = crdt.LWW[layout.Params]{}
	}
	theirs.Past = entriesUpTo(latest, theirs.Past)
	theirs.Stable = 0 // it follows from the progress of the nodes
	if !newLayout {
		theirs.Layout, theirs.Before = ours.Layout, ours.Before
	}
	theirs.Past = ours.NewHistory(theirs.Layouts)
	return theirs
}

// credibleProgress returns what this node believes of a node's progress: what the node itself has signed, and
// the first store of a new one. It believes a loss after lossAfter.
func (c *Cluster) credibleProgress(id rt.NodeID, known, told migration.NodeProgress) migration.NodeProgress {
	lost := told.Lost && (known.Lost || c.absentFor(id, lossAfter))
	told.Lost = false
	first := migration.NodeProgress{Generation: 1, Store: told.Store}
	isNew := known.Generation == 0 && reflect.DeepEqual(told, first)
	if len(told.Store) > storeIDMax || !isNew && !proved(id, told) {
		told = migration.NodeProgress{}
	}
	told.Lost = lost
	return told
}

// introduction counts the members that this node has first heard of from one member.
type introduction struct {
	since time.Duration
	count int
}

// introduces counts a new member that another one tells of, and reports whether there are not too many: in an
// hour one member can admit tokensMax nodes.
func (c *Cluster) introduces(from rt.NodeID) bool {
	c.lock.Lock()
	defer c.lock.Unlock()
	i, now := c.introduced[from], c.env.Now()
	if now-i.since >= TokenTTL {
		i = introduction{since: now}
	}
	i.count++
	c.introduced[from] = i
	return i.count <= tokensMax
}

// contest notes that others say something else of this node, with a stamp. Update then says it again.
func (c *Cluster) contest(stamp hlc.Stamp) {
	c.lock.Lock()
	defer c.lock.Unlock()
	c.contested = max(c.contested, stamp)
}

// absentFor reports whether this node has not reached a member for so long.
func (c *Cluster) absentFor(id rt.NodeID, d time.Duration) bool {
	c.lock.Lock()
	defer c.lock.Unlock()
	since, absent := c.absent[id]
	return absent && c.env.Now()-since >= d
}

// progressMessage returns what a node signs of its progress.
func progressMessage(s migration.NodeProgress) []byte {
	raw, err := codec.Marshal(s.Claims())
	if err != nil {
		rt.Break("progress cannot be encoded: %v", err)
	}
	return append([]byte("granary progress\x00"), raw...)
}

// proved reports whether a node has signed its progress.
func proved(id rt.NodeID, s migration.NodeProgress) bool {
	return ed25519.Verify(id[:], progressMessage(s), s.Proof)
}

// sign signs a message with this node's key.
func (c *Cluster) sign(message []byte) []byte {
	return ed25519.Sign(ed25519.NewKeyFromSeed(c.identity.Seed[:]), message)
}

// signed returns a document in which this node has signed its own progress, if that has changed.
func (c *Cluster) signed(before, after document) document {
	self := c.env.Self()
	was, _ := before.Members.Get(self)
	is, ok := after.Members.Get(self)
	same := is.Progress.Proof != nil && reflect.DeepEqual(was.Progress, is.Progress)
	if !ok || same || proved(self, is.Progress) {
		return after
	}
	is.Progress.Proof = c.sign(progressMessage(is.Progress))
	after.Members = after.Members.Select(func(id rt.NodeID, m membership) (membership, bool) {
		if id == self {
			m = is
		}
		return m, true
	})
	return after
}

// timely returns a register, or an empty one if its stamp is after latest: no honest member has written it.
// Its stamp would be in the way of all later changes.
func timely[T any](latest hlc.Stamp, r crdt.LWW[T]) crdt.LWW[T] {
	if r.Stamp > latest {
		return crdt.LWW[T]{}
	}
	return r
}

// entriesUpTo returns the entries of a map that are timely.
func entriesUpTo[K crdt.Key[K], T any](latest hlc.Stamp,
	m crdt.Map[K, crdt.LWW[T]]) crdt.Map[K, crdt.LWW[T]] {
	return m.Select(func(_ K, r crdt.LWW[T]) (crdt.LWW[T], bool) { return r, r.Stamp <= latest })
}
