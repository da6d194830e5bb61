package membership

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// Local keys of this package; rows of tables have greater ones.
var (
	keyDocument = []byte("\x01cluster/document")
	keyTokens   = []byte("\x01cluster/token/")
)

// Kinds of errors, for errors.Is.
var (
	ErrNoCluster = errors.New("this node belongs to no cluster")
	ErrNoLayout  = errors.New("the cluster has no layout yet")
	ErrInCluster = errors.New("this node belongs to a cluster already")
	ErrNotMember = errors.New("no such member")
	ErrBadMember = rpc.RegisterError("cluster.bad_member", errors.New("malformed member"))
	ErrRemoved   = rpc.RegisterError("cluster.removed", errors.New("the node was removed for good"))
	ErrFounder   = errors.New("the founder of a cluster without a layout cannot be removed")
	// ErrHasData means that a member may have the last copy of something, so it is not removed.
	ErrHasData = errors.New(
		"the node holds data: take its role, apply the layout, wait until its data has moved")
	// ErrLost means that an operator marked the node as lost.
	ErrLost = errors.New("the node was marked as lost")
	// ErrAnswers means that a node is not lost.
	ErrAnswers = errors.New(
		"the node is in reach, and so not lost; if it was stolen, granary node remove --now")
	// ErrUnsettled means that the last migration still runs, so the layout cannot change.
	ErrUnsettled = errors.New("the last change of the layout is not finished")
	// ErrChanged means that the state from which a layout was made has changed. Make it again.
	ErrChanged = rpc.RegisterError("cluster.layout_changed",
		errors.New("the layout, or what is staged, changed meanwhile"))
	ErrNotReady   = rpc.RegisterError("cluster.not_ready", errors.New("the cluster is not complete"))
	ErrUnsuitable = rpc.RegisterError("cluster.unsuitable", errors.New("unsuitable layout"))
)

// Config has what a Cluster needs.
type Config struct {
	Env      rt.Env
	Store    kv.Store
	Clock    *hlc.Clock
	Group    *rt.Group    // of the node
	Identity rpc.Identity // the node's own seed
	Self     Member       // this node's address and name
	// Program is what this node runs. The endpoint must announce its level.
	Program Program
	// Stored returns the bytes of the objects that this node has. nil: none.
	Stored func() (uint64, error)
	// StoreID identifies Store. Each store of a node has another id.
	StoreID []byte
	// Incarnation returns the durable identity and age of the store. If it is nil, the node does not detect
	// rollbacks, and Kept and RolledBack are unused.
	Incarnation func() Incarnation
	// Base is the number of commits that the store had at its first start since it was trusted last; see
	// Started.
	Base uint64
	// Kept is Store, but writes through it do not count as commits of the store. nil: Store itself.
	Kept kv.Store
	// RolledBack is called once, when the store turns out to be rolled back. It must not wait. The caller
	// then opens the node again with another store id.
	RolledBack func(error)
}

// Cluster is one node's membership. Safe for concurrent use.
type Cluster struct {
	env      rt.Env
	store    kv.Store
	clock    *hlc.Clock
	group    *rt.Group
	identity rpc.Identity
	self     Member
	storeID  []byte
	program  Program
	stored   func() (uint64, error)
	endpoint *rpc.Endpoint
	agree    Agreement

	entering   *rt.Mutex     // held by Found and JoinWith
	applying   *rt.Mutex     // held by apply
	write      *rt.Mutex     // held while the document changes
	broadcasts *rt.Semaphore // exchanges that a change has started
	kick       rt.Waiter     // wakes the gossip
	// since when a version that this node accepted is undecided; 0: none. Only runGossip uses it
	unheard time.Duration
	// when this node tries next to apply a layout by itself. Only runGossip uses it
	repairAt time.Duration

	lock         rt.Locker // guards the fields below
	doc          document
	cache        *derived
	tokens       map[rt.NodeID]time.Time // expiry by key
	joining      map[rt.NodeID]rpc.Route // peers to which this node connects with a token's identity
	ahead        rt.NodeID               // a peer that knows a newer layout; zero if none does
	clocks       clocks
	compliance   complianceClock
	incarnations incarnations
	disks        map[rt.NodeID]DiskState     // of nodes whose disks have a fault
	atCapacity   bool                        // this node
	away         map[rt.NodeID]time.Duration // since when a straggler is unreachable
	absent       map[rt.NodeID]time.Duration // since when a member is unreachable
	// since when stragglers block reads; 0 if they do not
	readsBlocked time.Duration
	removals     removals
	consents     consents
	contested    hlc.Stamp // the newest at which others said something of this node
	testimony    map[rt.NodeID]testimony
	introduced   map[rt.NodeID]introduction
	versions     map[rt.NodeID]string // of the programs of members
	onChange     []func()             // called when the document changes
}

// Open loads the cluster document from the store and stores the guard that belongs to it. The result answers
// look-ups at once; Start begins gossip.
//
// Errors: of the store; codec.ErrCorrupt if the document is damaged; ErrOldProgram.
func Open(c Config) (*Cluster, error) {
	cl := &Cluster{env: c.Env, store: c.Store, clock: c.Clock, group: c.Group, identity: c.Identity,
		self: c.Self, storeID: c.StoreID, program: c.Program, stored: c.Stored,
		versions: map[rt.NodeID]string{},
		entering: rt.NewMutex(c.Env), applying: rt.NewMutex(c.Env), write: rt.NewMutex(c.Env),
		broadcasts: rt.NewSemaphore(c.Env, broadcastsMax), kick: c.Env.NewWaiter(),
		lock: c.Env.NewLock(), tokens: map[rt.NodeID]time.Time{}, joining: map[rt.NodeID]rpc.Route{},
		away: map[rt.NodeID]time.Duration{}, absent: map[rt.NodeID]time.Duration{},
		disks:  map[rt.NodeID]DiskState{},
		clocks: clocks{readings: map[rt.NodeID]clockReading{}}, incarnations: newIncarnations(c)}
	var guard migration.Guard
	err := c.Store.View(func(r kv.Reader) error {
		guard, _ = migration.ReadGuard(r)
		if data := r.Get(keyDocument); data != nil {
			doc, err := codec.Load[document](data, kindDocument)
			if err != nil {
				return fmt.Errorf("cluster document: %w", err)
			}
			cl.doc = doc
		}
		if err := cl.consents.load(r); err != nil {
			return err
		}
		cl.loadTokens(r)
		c.Clock.Merge(cl.compliance.load(r, c.Env.Now()))
		return cl.incarnations.load(r, cl.doc, c.Env.Self(), c.StoreID)
	})
	if err != nil {
		return nil, err
	}
	if err := cl.doc.admits(c.Program.Level); err != nil {
		return nil, err
	}
	cl.cache = derive(cl.doc, encode(cl.doc), &derived{})
	cl.removals, cl.testimony = newRemovals(cl.doc), map[rt.NodeID]testimony{}
	cl.introduced = map[rt.NodeID]introduction{}
	if err := cl.restoreGuard(guard); err != nil {
		return nil, err
	}
	return cl, nil
}

// restoreGuard replaces the guard that a store was opened with, if it differs from that of the document. A
// store that was restored from a copy has the guard of another store.
func (c *Cluster) restoreGuard(stored migration.Guard) error {
	now := c.guardOf(c.cache)
	if len(c.doc.ID) == 0 || now == stored {
		return nil
	}
	err := c.store.Update(c.env.Background(), func(w kv.Writer) error { now.Put(w); return nil })
	if err != nil {
		return fmt.Errorf("store the guard: %w", err)
	}
	return nil
}

// Hooks returns the functions that the endpoint calls.
func (c *Cluster) Hooks() rpc.Hooks {
	return rpc.Hooks{Route: c.route, Permit: c.permit, Layout: c.LayoutNumber, OnLayout: c.onNewerLayout}
}

// Start registers the cluster's methods and begins gossip. agree decides the next layout.
func (c *Cluster) Start(endpoint *rpc.Endpoint, agree Agreement) {
	c.endpoint, c.agree = endpoint, agree
	rpc.Handle(endpoint, methodGossip, c.handleGossip)
	rpc.Handle(endpoint, methodJoin, c.handleJoin)
	rpc.Handle(endpoint, methodConsent, c.handleConsent)
	rpc.Handle(endpoint, methodRequests, c.handleRequests)
	c.group.Keep("cluster gossip", c.runGossip)
	c.group.Keep("cluster marks", c.runStoreLastHeard)
}

// Admits reports whether a key may connect: that of a member, or of an unexpired token.
func (c *Cluster) Admits(peer rt.NodeID) bool { return c.permit(peer, methodJoin.Name(), 0) }

// permit reports whether a peer may call a method. A member may call all methods, the key of a token only
// cluster.join, with few bytes.
func (c *Cluster) permit(peer rt.NodeID, method string, bytes int64) bool {
	c.lock.Lock()
	m, ok := c.doc.Members.Get(peer)
	until, issued := c.tokens[peer]
	c.lock.Unlock()
	if ok {
		return !m.Removed
	}
	return issued && method == methodJoin.Name() && bytes <= joinMax && until.After(c.env.Wall())
}

func (c *Cluster) route(peer rt.NodeID) (rpc.Route, bool) {
	c.lock.Lock()
	defer c.lock.Unlock()
	if r, ok := c.joining[peer]; ok {
		return r, true
	}
	m, ok := c.doc.Members.Get(peer)
	return rpc.Route{Addr: m.Info.Value.Addr}, ok && (!m.Removed || c.removals.parting[peer])
}

// snapshot returns the document and the values derived from it.
func (c *Cluster) snapshot() (document, *derived) {
	c.lock.Lock()
	defer c.lock.Unlock()
	return c.doc, c.cache
}

func (c *Cluster) document() document {
	doc, _ := c.snapshot()
	return doc
}

// change joins the result of f into the document, stores the document, and sends it to all members. f gets
// the document and a stamp above all stamps in it. An empty result changes nothing.
func (c *Cluster) change(ctx context.Context, f func(document, hlc.Stamp) (document, error)) error {
	if err := c.write.Lock(ctx); err != nil {
		return err
	}
	defer c.write.Unlock()
	doc, _ := c.snapshot()
	delta, err := f(doc, c.stampAfter(doc))
	if err != nil {
		return err
	}
	changed, err := c.commit(doc.Join(delta))
	if err != nil || !changed {
		return err
	}
	c.broadcast()
	c.kick.Unpark()
	return nil
}

// stampAfter returns the stamp of a change: above all stamps in the document, and not before the wall clock.
// A node that has compared its clock with no peer yet goes by the document alone.
func (c *Cluster) stampAfter(doc document) hlc.Stamp {
	c.lock.Lock()
	compared := len(c.clocks.readings) > 0 || len(c.others()) == 0
	c.lock.Unlock()
	next := doc.stamp() + 1
	if compared {
		next = max(next, c.clock.Wall())
	}
	return next
}

// mergeRaw is merge of an encoded document.
func (c *Cluster) mergeRaw(ctx context.Context, from rt.NodeID, raw []byte) (bool, error) {
	var theirs document
	if err := codec.Unmarshal(raw, &theirs); err != nil {
		return false, err
	}
	return c.merge(ctx, from, theirs)
}

// merge joins a peer's document into this node's, and reports whether that changed.
func (c *Cluster) merge(ctx context.Context, from rt.NodeID, theirs document) (bool, error) {
	if err := c.write.Lock(ctx); err != nil {
		return false, err
	}
	defer c.write.Unlock()
	doc, _ := c.snapshot()
	if len(doc.ID) > 0 && len(theirs.ID) > 0 && string(doc.ID) != string(theirs.ID) {
		return false, fmt.Errorf("peer belongs to cluster %x, this node to %x", theirs.ID, doc.ID)
	}
	if theirs.Newer(doc.Layouts) { // first, since its numbers bound loops
		if err := theirs.Layouts.Validate(); err != nil {
			return false, fmt.Errorf("from a peer: %w", err)
		}
	}
	c.remind(from, doc, theirs)
	if theirs = c.credible(from, doc, theirs); theirs.Newer(doc.Layouts) {
		c.verify(theirs.Layout, doc.Layout)
	}
	return c.commit(doc.Join(theirs))
}

// verify computes a peer's layout again, if it follows the version that this node knows. A different result
// means that one of the two programs has a fault; the layout is valid all the same.
func (c *Cluster) verify(theirs, ours *layout.Version) {
	if ours == nil && theirs.Number != 1 || ours != nil && theirs.Parent != ours.Hash() {
		return
	}
	if err := theirs.Verify(ours); err != nil {
		c.env.Always(false, fmt.Sprintf("a peer computed another layout than this node: %v", err))
	}
}

// commit stores a document, and uses it from then on. The caller holds c.write.
//
// The guard changes in the same transaction. So every write that was planned without the new layout is either
// in the store before any later read, or refused. commit has no context: a transaction that was abandoned
// might still be stored, and leave the guard ahead of the document in use.
func (c *Cluster) commit(after document) (changed bool, err error) {
	before, cache := c.snapshot()
	after = c.signed(before, after)
	form := encode(after)
	if form.digest == cache.digest {
		return false, nil
	}
	next := derive(after, form, cache)
	if after.Stable < after.Number() && next.Retired() {
		after.Stable = after.Number()
		next = derive(after, encode(after), next)
	}
	sealed, err := codec.Seal(kindDocument, after.storedVersion(), next.raw)
	if err != nil {
		return false, err
	}
	guard := c.guardOf(next)
	err = c.store.Update(c.env.Background(), func(w kv.Writer) error {
		w.Put(keyDocument, sealed)
		guard.Put(w)
		return nil
	})
	if err != nil {
		return false, fmt.Errorf("store the cluster document: %w", err)
	}
	c.lock.Lock()
	c.doc, c.cache = after, next
	onChange := c.onChange
	c.lock.Unlock()
	for _, f := range onChange {
		f()
	}
	if next.FenceableStep(c.env.Self(), c.reaches, c.waitsForStragglers) > 0 {
		c.kick.Unpark()
	}
	c.disconnectRemoved()
	return true, nil
}
