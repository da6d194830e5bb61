package membership

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"granary/core/cluster/membership/internal/timekeeping"
	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// Local store keys used by this package. Table rows sort after them.
var (
	keyDocument = []byte(keyspace.ClusterDocument)
	keyTokens   = []byte(keyspace.JoinToken)
)

// Sentinel errors for use with errors.Is.
var (
	ErrNoCluster = errors.New("this node belongs to no cluster")
	ErrNoLayout  = errors.New("the cluster has no layout yet")
	ErrInCluster = errors.New("this node belongs to a cluster already")
	ErrNotMember = errors.New("no such member")
	ErrBadMember = rpc.RegisterError("cluster.invalid_member", errors.New("malformed member"))
	ErrRemoved   = rpc.RegisterError("cluster.removed", errors.New("the node was removed permanently"))
	ErrFounder   = errors.New("the founder of a cluster without a layout cannot be removed")
	// ErrHasData indicates that a member cannot be removed because it may hold the last replica of some data.
	ErrHasData = errors.New(
		"the node holds data: remove its role, apply the layout, and wait until its data has moved")
	// ErrLost indicates that an operator has marked the node as lost.
	ErrLost = errors.New("the node was marked as lost")
	// ErrReachable indicates that a node cannot be marked as lost because it still responds.
	ErrReachable = errors.New(
		"the node is reachable, so it is not lost; if it was stolen, run granary node remove NODE --now")
	// ErrRefused indicates that a node cannot be marked as lost because it is running, but does not admit this one.
	ErrRefused = errors.New("the node is running, so it is not lost, but it refuses this node, which has probably " +
		"been removed or replaced")
	// ErrMigrating indicates that the layout cannot change because the previous migration is still running.
	ErrMigrating = errors.New("the previous layout migration is not finished")
	// ErrChanged indicates that the live layout or the staged changes were modified after a version was
	// computed from them. The caller should compute the version again.
	ErrChanged = rpc.RegisterError("cluster.layout_changed",
		errors.New("the layout or the staged changes were modified concurrently"))
	ErrNotReady   = rpc.RegisterError("cluster.not_ready", errors.New("the cluster is not complete"))
	ErrUnsuitable = rpc.RegisterError("cluster.unsuitable_layout", errors.New("unsuitable layout"))
)

// Config holds the dependencies and settings of a Cluster.
type Config struct {
	Env      rt.Env
	Store    kv.Store
	Clock    *hlc.Clock
	Group    *rt.Group    // runs the node's background tasks
	Identity rpc.Identity // seed of the node's private key
	Self     MemberInfo   // this node's address and name
	// Program describes the running build. The RPC endpoint must announce its feature level.
	Program BuildInfo
	// RecordLevel, if not nil, durably locks out the programs that do not support a level. It is called before the
	// node stores or sends anything of that level. Calls are not concurrent, and may be repeated.
	RecordLevel func(FeatureLevel) error
	// CheckDataFits returns an error if the layout to which a single node would grow automatically has no room for its
	// data. If it is nil, the node is assumed to be empty.
	CheckDataFits func(context.Context, *layout.Version) error
	// StoreID identifies Store. A node whose store is replaced must use a new ID.
	StoreID []byte
	// Incarnation returns the store's durable identity, start count and commit count. If it is nil, the node
	// does not detect rollbacks, and UncountedStore and OnRollback are unused.
	Incarnation func() StoreIncarnation
	// BaseSeq is the store's commit count at its first start after it was last verified; see MarkUnverified.
	BaseSeq uint64
	// UncountedStore is a view of Store whose writes do not increase the commit count. If it is nil, Store is
	// used.
	UncountedStore kv.Store
	// OnRollback is called once if the store is found to have been rolled back. It must not block. The caller
	// should then reopen the node with a new store ID.
	OnRollback func(error)
}

// Cluster is one node's view of the cluster's members and layout, kept up to date by gossip. It is safe for
// concurrent use.
type Cluster struct {
	env         rt.Env
	store       kv.Store
	clock       *hlc.Clock
	group       *rt.Group
	identity    rpc.Identity
	self        MemberInfo
	storeID     []byte
	program     BuildInfo
	checkGrowth func(context.Context, *layout.Version) error
	endpoint    *rpc.Endpoint
	transport   rpc.Transport // see WrapTransport
	agreement   Consensus
	recordLevel func(FeatureLevel) error
	timekeeper  *timekeeping.Keeper
	writeFence  writeFenceRecovery
	level       atomic.Uint32 // copy of doc.Level
	// routing is a copy of cache.RoutingState, for callers that take no lock.
	routing atomic.Pointer[migration.RoutingState]
	// awaitedInviter is nil unless this node is in the middle of a reversed join.
	awaitedInviter atomic.Pointer[awaitedInviter]

	joinMu      *rt.Mutex     // held by Bootstrap, JoinWith and ConnectAt
	applyMu     *rt.Mutex     // held by applyVersion
	writeMu     *rt.Mutex     // serializes updates of the document
	broadcasts  *rt.Semaphore // limits concurrent background gossip exchanges
	gossipWaker rt.Waiter     // wakes runGossip early
	// undecidedSince is when this node first noticed that a version it accepted is undecided, or 0. Only
	// runGossip accesses it.
	undecidedSince time.Duration
	// nextAutoApply is the earliest time at which this node may next apply a layout automatically. Only
	// runGossip accesses it.
	nextAutoApply time.Duration

	lock             rt.Locker // guards the fields below
	doc              document
	cache            *derivedState
	tokens           map[rt.NodeID]issuedToken // outstanding join tokens, by public key
	routeOverrides   map[rt.NodeID]rpc.Route   // see overrideRoute
	newerPeer        rt.NodeID                 // a peer that has a newer layout; zero if none is known
	incarnations     rollbackDetector
	disks            map[rt.NodeID]DiskState     // only nodes that report a disk problem
	spaceState       DiskState                   // see SetSpaceState
	stragglerSince   map[rt.NodeID]time.Duration // when each straggler became unreachable or ran out of room
	unreachableSince map[rt.NodeID]time.Duration // when each member became unreachable
	// readsBlockedSince is when stragglers began to block reads, or 0 if they do not.
	readsBlockedSince time.Duration
	removals          removalNotices
	consents          removalConsents
	contestedStamp    hlc.Stamp // newest timestamp of a peer's claim about this node
	claims            map[rt.NodeID]unconfirmedClaims
	storeReplacements map[rt.NodeID][]time.Duration // the latest few, oldest first; see IsKeyShared
	rejection         documentRejection
	introduced        map[rt.NodeID]newMemberCount
	versions          map[rt.NodeID]string // program version of each member
	onChange          []func()             // called when the document changes
}

// Open loads the cluster document from the store and writes the matching migration guard. The returned
// Cluster serves lookups immediately; call Start to begin gossip.
// A document below LevelMin is raised to it, so the caller must have evidence that the cluster has reached that level.
//
// Errors: store errors; codec.ErrCorrupt if the document is damaged; ErrOldVersion.
func Open(c Config) (*Cluster, error) {
	cl := &Cluster{
		env:              c.Env,
		store:            c.Store,
		clock:            c.Clock,
		group:            c.Group,
		identity:         c.Identity,
		self:             c.Self,
		storeID:          c.StoreID,
		program:          c.Program,
		checkGrowth:      c.CheckDataFits,
		versions:         map[rt.NodeID]string{},
		recordLevel:      c.RecordLevel,
		joinMu:           rt.NewMutex(c.Env),
		applyMu:          rt.NewMutex(c.Env),
		writeMu:          rt.NewMutex(c.Env),
		broadcasts:       rt.NewSemaphore(c.Env, broadcastsMax),
		gossipWaker:      c.Env.NewWaiter(),
		lock:             c.Env.NewLock(),
		tokens:           map[rt.NodeID]issuedToken{},
		routeOverrides:   map[rt.NodeID]rpc.Route{},
		stragglerSince:   map[rt.NodeID]time.Duration{},
		unreachableSince: map[rt.NodeID]time.Duration{},
		disks:            map[rt.NodeID]DiskState{},
		incarnations:     newRollbackDetector(c),
	}
	cl.timekeeper = cl.newTimekeeper()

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
		cl.loadClocks(r)
		return cl.incarnations.load(r, cl.doc, c.Env.Self(), c.StoreID)
	})
	if err != nil {
		return nil, err
	}
	if err := cl.doc.Level.CheckSupport(c.Program.Level); err != nil {
		return nil, err
	}
	cl.cache = deriveState(cl.doc, encodeDocument(cl.doc), &derivedState{})
	cl.removals, cl.claims = newRemovalNotices(cl.doc), map[rt.NodeID]unconfirmedClaims{}
	cl.introduced = map[rt.NodeID]newMemberCount{}
	cl.storeReplacements = map[rt.NodeID][]time.Duration{}
	cl.loadWriteFence(guard)
	if err := cl.rewriteStaleGuard(guard); err != nil {
		return nil, err
	}

	// This follows the guard, because the stored level determines how the next start interprets that.
	if err := cl.raiseToLevelMin(); err != nil {
		return nil, err
	}
	cl.level.Store(uint32(cl.doc.Level))
	cl.routing.Store(cl.cache.RoutingState)
	return cl, nil
}

// rewriteStaleGuard rewrites the store's migration.Guard if it does not match the cluster document. This
// happens when the store was restored from a backup, which contains the guard of the original store.
func (c *Cluster) rewriteStaleGuard(stored migration.Guard) error {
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

// RPCHooks returns the routing, authorization, layout and feature level callbacks for the RPC endpoint.
func (c *Cluster) RPCHooks() rpc.Hooks {
	return rpc.Hooks{
		Route:    c.routeTo,
		Permit:   c.permitCall,
		Layout:   c.LayoutNumber,
		OnLayout: c.onNewerLayout,
		Level:    func() uint16 { return uint16(c.FeatureLevel()) },
		OnLevel:  c.adoptPeerLevel,
	}
}

// Start registers the cluster's RPC handlers and starts gossip. agree is used to decide new layout versions.
func (c *Cluster) Start(endpoint *rpc.Endpoint, agree Consensus) {
	c.endpoint, c.agreement = endpoint, agree
	rpc.Handle(endpoint, methodGossip, c.handleGossip)
	rpc.Handle(endpoint, methodJoin, c.handleJoin)
	rpc.Handle(endpoint, methodInvite, c.handleInvite)
	rpc.Handle(endpoint, methodConsent, c.handleRemovalConsent)
	rpc.Handle(endpoint, methodRemovalRequestLog, c.handleRemovalRequestLog)
	c.resumeReversedJoins()
	c.group.Keep("cluster gossip", c.runGossip)
	c.group.Keep("cluster marks", c.runPersistPeerStoreRecords)
}

// AllowsConnection reports whether a peer may connect, which requires the key of a member or of an unexpired join
// token. During a reversed join, the new node also admits its inviter's carriers.
func (c *Cluster) AllowsConnection(peer rt.NodeID) bool {
	if inviter := c.awaitedInviter.Load(); inviter != nil && peer == inviter.carrierKey {
		return true
	}
	return c.permitCall(peer, methodJoin.Name(), 0)
}

// permitCall reports whether a peer may call an RPC method. Members may call any method. A join token's key
// may call only cluster.join, with a request of at most joinBytesMax bytes.
func (c *Cluster) permitCall(peer rt.NodeID, method string, bytes int64) bool {
	c.lock.Lock()
	m, ok := c.doc.Members.Get(peer)
	token, doc := c.tokens[peer], c.doc
	c.lock.Unlock()
	if ok {
		return !m.Removed
	}
	return method == methodJoin.Name() && bytes <= joinBytesMax && token.isValid(doc, c.env.Wall())
}

func (c *Cluster) routeTo(peer rt.NodeID) (rpc.Route, bool) {
	c.lock.Lock()
	defer c.lock.Unlock()
	if r, ok := c.routeOverrides[peer]; ok {
		return r, true
	}
	m, ok := c.doc.Members.Get(peer)
	return rpc.Route{Addr: m.Info.Value.Addr}, ok && (!m.Removed || c.removals.inProgress[peer])
}

// MemberAddr returns the address that a member advertises. ok is false for a removed member, a join token's
// key and any unknown key.
func (c *Cluster) MemberAddr(id rt.NodeID) (addr string, ok bool) {
	m, ok := c.currentDocument().Members.Get(id)
	return m.Info.Value.Addr, ok && !m.Removed
}

// MemberIDs returns the members that have not been removed, including this node, sorted by ID.
func (c *Cluster) MemberIDs() []rt.NodeID { return c.currentDocument().memberIDs() }

// snapshot returns the current document and the state derived from it.
func (c *Cluster) snapshot() (document, *derivedState) {
	c.lock.Lock()
	defer c.lock.Unlock()
	return c.doc, c.cache
}

func (c *Cluster) currentDocument() document {
	doc, _ := c.snapshot()
	return doc
}

// updateDocument merges the delta returned by f into the document, persists the result and broadcasts it to
// all members. f receives the current document and a timestamp later than any in it. An empty delta has no
// effect.
func (c *Cluster) updateDocument(ctx context.Context, f func(document, hlc.Stamp) (document, error)) error {
	if err := c.writeMu.Lock(ctx); err != nil {
		return err
	}
	defer c.writeMu.Unlock()
	doc, _ := c.snapshot()
	delta, err := f(doc, c.stampAfter(doc))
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
	c.broadcastDocument()
	c.gossipWaker.Unpark()
	return nil
}

// stampAfter returns a timestamp for a document update: later than every timestamp in the document, and no
// earlier than the wall clock. The wall clock is ignored until the node has compared it with a peer's.
func (c *Cluster) stampAfter(doc document) hlc.Stamp {
	c.lock.Lock()
	compared := c.timekeeper.HasReadings() || len(c.otherMembers()) == 0
	c.lock.Unlock()
	next := doc.newestStamp() + 1
	if compared {
		next = max(next, c.clock.Wall())
	}
	return next
}

// mergeEncodedDocument decodes a peer's document and merges it with mergeDocument.
func (c *Cluster) mergeEncodedDocument(ctx context.Context, from rt.NodeID, raw []byte) (bool, error) {
	var theirs document
	if err := codec.Unmarshal(raw, &theirs); err != nil {
		c.reportRejectedDocument(from, err)
		return false, err
	}
	return c.mergeDocument(ctx, from, theirs)
}

// mergeDocument merges the credible entries of a peer's document into this node's, and reports whether the
// document changed.
func (c *Cluster) mergeDocument(ctx context.Context, from rt.NodeID, theirs document) (bool, error) {
	if err := c.writeMu.Lock(ctx); err != nil {
		return false, err
	}
	defer c.writeMu.Unlock()

	doc, _ := c.snapshot()
	if len(doc.ID) > 0 && len(theirs.ID) > 0 && string(doc.ID) != string(theirs.ID) {
		return false, fmt.Errorf("peer belongs to cluster %x, this node to %x", theirs.ID, doc.ID)
	}
	if theirs.NewerThan(doc.Layouts) { // validate first, since later loops are bounded by its values
		if err := theirs.Layouts.Validate(); err != nil {
			return false, fmt.Errorf("from a peer: %w", err)
		}
	}

	claimedStable := theirs.Stable // filterGossip removes it
	c.resendConsentRequests(from, doc, theirs)
	theirs = c.filterGossip(from, doc, theirs)
	if theirs.NewerThan(doc.Layouts) {
		c.recomputeAndCompareLayout(theirs.Layout, doc.Layout)
	}
	doc = c.withoutAbandonedStore(doc, from, theirs.progressOf(from))
	merged := doc.withoutUnsignedFences(theirs).Join(theirs)
	return c.commitDocument(c.withRestoredFence(merged, claimedStable))
}

// recomputeAndCompareLayout recomputes a peer's layout if it directly follows this node's version. A mismatch
// indicates a
// bug in one of the two programs, but the layout is still valid.
func (c *Cluster) recomputeAndCompareLayout(theirs, ours *layout.Version) {
	if (ours == nil && theirs.Number != 1) || (ours != nil && theirs.Parent != ours.Hash()) {
		return
	}
	if err := theirs.VerifyByRecomputing(ours); err != nil {
		c.env.Error("a peer computed a different layout than this node", "err", err)
		c.env.Always(false, "all nodes compute the same layout")
	}
}

// commitDocument persists a document and makes it current. The caller must hold c.writeMu.
//
// The migration guard is updated in the same transaction, so a write planned without the new layout is either
// stored before any later read or rejected. commitDocument takes no context, because an abandoned transaction
// could still commit and leave the guard ahead of the in-memory document.
func (c *Cluster) commitDocument(after document) (changed bool, err error) {
	before, cache := c.snapshot()
	after = c.signOwnProgress(before, c.withLossBound(after))
	form := encodeDocument(after)
	if form.digest == cache.digest {
		return false, nil
	}
	if after.Level > before.Level {
		if err := c.prepareLevel(after.Level); err != nil {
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
		c.resumeClock(after, after.initialDates(), 0)
	}

	// Publish the document only now that it is durable. Peers rely on the fences that it announces, so a
	// crash must not take them back.
	c.level.Store(uint32(after.Level))
	c.routing.Store(next.RoutingState)
	c.lock.Lock()
	c.doc, c.cache = after, next
	onChange := c.onChange
	c.lock.Unlock()
	for _, f := range onChange {
		f()
	}
	if guard.LacksWriteFence || next.FenceableStep(c.env.Self(), c.isReachable, c.waitsForStragglers) > 0 {
		c.gossipWaker.Unpark()
	}
	c.recordStoreReplacements(before, after)
	c.disconnectRemoved()
	return true, nil
}
