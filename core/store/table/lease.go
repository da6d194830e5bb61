package table

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/lib/timing"
	"granary/core/rt"
	"granary/core/store/table/merkle"
)

const (
	// LeaseDuration is how long a node may use its local copy of the global tables after confirming that the
	// copy includes all rows of a read quorum of voters. An acknowledged write, such as the revocation of an
	// access key, is therefore in effect on every node after this time.
	LeaseDuration = 10 * time.Second

	// The next three timeouts are stretched on slow paths.

	// leaseWait is the period after lease expiry or node startup during which requests wait for a renewal.
	leaseWait = 5 * time.Second
	// leaseRetry is how long a request waits for connections to the voters if the lease expired more than
	// leaseWait ago.
	leaseRetry = 2 * time.Second
	// catchUpTimeout limits the duration of a sync session with a voter whose global rows differ.
	catchUpTimeout = 4 * time.Second

	// catchUpConcurrency is the number of running sync sessions from which a heartbeat starts no further one.
	catchUpConcurrency = 8
)

// globalLease bounds the staleness of this node's copy of the global tables, which hold buckets and access
// keys. It needs no messages of its own, because heartbeats carry a digest of the rows. The node syncs only
// with the voters (the nodes that form the tables' quorums) whose digest differs.
type globalLease struct {
	t       *Tables
	started time.Duration

	lock        rt.Locker
	until       time.Duration
	lastConnect time.Duration // time of the last attempt to connect to the voters
	// per voter, the latest time as of which this node has all of the voter's rows
	syncedAt map[rt.NodeID]time.Duration
	renewed  *rt.Future[struct{}] // completed on renewal; nil if no request is waiting
	latest   *heartbeat           // cached local heartbeat, valid while the store's commit count equals commits
	commits  int64
	age      leaseAge

	// syncRequested has an entry for each task of requestSync, which is true if another session must begin.
	syncRequested map[rt.NodeID]bool
}

func newGlobalLease(t *Tables) *globalLease {
	l := &globalLease{
		t:             t,
		started:       t.env.Now(),
		lock:          t.env.NewLock(),
		syncedAt:      map[rt.NodeID]time.Duration{},
		syncRequested: map[rt.NodeID]bool{},
	}
	l.loadAge()
	return l
}

// heartbeat summarizes a node's global rows and layout state. It is piggybacked on pings and their replies.
type heartbeat struct {
	Newest uint64 `cbor:"1,keyasint"` // newest layout version known to the node
	// Since and Synced are the first and last layout versions with which the node's store is in sync. Synced
	// is 0 if the store is not in sync with any version.
	Since  uint64             `cbor:"4,keyasint"`
	Synced uint64             `cbor:"2,keyasint"`
	Rows   merkle.Fingerprint `cbor:"3,keyasint"`
}

// countsIn reports whether the node counts toward a quorum of the voters. Its store must have every write that was
// acknowledged under their layout version, unless too few such stores have survived.
func (h heartbeat) countsIn(voters layout.QuorumSet) bool {
	hasAllWrites := h.Since <= voters.Version && voters.Version <= h.Synced
	return voters.Emergency || hasAllWrites
}

// localHeartbeat returns this node's heartbeat, which covers all rows that the node acknowledged before the
// call.
//
// Cost: a few record reads if there has been a commit since the last call.
func (t *Tables) localHeartbeat() (p heartbeat, err error) {
	l, commits := t.lease, t.store.Stats().Commits
	l.lock.Lock()
	latest := l.latest
	if l.commits != commits {
		latest = nil
	}
	l.lock.Unlock()

	if latest != nil {
		return *latest, nil
	}
	err = t.store.View(func(r kv.Reader) error {
		p = heartbeat{Newest: math.MaxUint64, Synced: math.MaxUint64}
		if g, ok := migration.ReadGuard(r); ok {
			p.Newest = g.Newest
			p.Since, p.Synced = g.GlobalSyncRange()
		}
		p.Rows = t.Store.GlobalDigest(r).Fingerprint()
		return nil
	})
	if err == nil {
		l.lock.Lock()
		l.latest, l.commits = &p, commits
		l.lock.Unlock()
	}
	return p, err
}

// Heartbeat returns this node's encoded heartbeat, a digest of its global rows, for replies to pings. It
// implements rpc.Hooks.Piggyback.
func (t *Tables) Heartbeat() []byte {
	p, err := t.localHeartbeat()
	if err != nil {
		return nil
	}
	raw, err := codec.Marshal(p)
	if err != nil {
		rt.Break("cannot encode heartbeat: %v", err)
	}
	return raw
}

// OnHeartbeat uses a peer's heartbeat to renew the lease on the global tables. sentAt is the time at which
// this node sent the ping. It implements rpc.Hooks.OnPiggyback.
func (t *Tables) OnHeartbeat(from rt.NodeID, raw []byte, sentAt time.Duration) {
	if sentAt == 0 {
		return // the heartbeat's age is unknown
	}
	t.collector.OnHeartbeat(from)

	var theirs heartbeat
	view, err := t.topology.GlobalView()
	isFromVoter := err == nil && slices.Contains(view.ReadSet().Nodes, from)
	if !isFromVoter {
		return
	}
	if err := codec.UnmarshalEnvelope(raw, &theirs); err != nil {
		return
	}
	mine, err := t.localHeartbeat()
	if err != nil {
		return
	}
	if !theirs.countsIn(view.ReadSet()) || theirs.Newest > mine.Newest {
		return // the voter may lack rows, or coordinators may no longer write to it
	}
	if theirs.Rows != mine.Rows {
		t.lease.markDiverged(from)
		return
	}
	t.lease.markSynced(from, sentAt, view.ReadSet(), mine)
}

// markDiverged schedules a sync with a voter whose global rows differ from the local rows. If too many are running, it
// leaves that to the voter's next heartbeat.
func (l *globalLease) markDiverged(voter rt.NodeID) {
	l.lock.Lock()
	running := len(l.syncRequested)
	l.lock.Unlock()
	if running < catchUpConcurrency {
		l.requestSync(voter)
	}
}

// markSynced records that this node has all global rows that a voter had at the given time, and tries to
// renew the lease.
func (l *globalLease) markSynced(voter rt.NodeID, at time.Duration, set layout.QuorumSet, mine heartbeat) {
	now := l.t.env.Now()
	l.lock.Lock()
	l.syncedAt[voter] = max(l.syncedAt[voter], at)
	renewed := l.tryRenew(set, mine, now)
	l.lock.Unlock()
	if renewed != nil {
		renewed.Set(struct{}{}, nil)
	}
}

// tryRenew extends the lease to LeaseDuration after the latest time as of which this node has all rows of a
// read quorum of voters. If the lease is valid and requests are waiting, it returns their future for the
// caller to complete. The caller must hold l.lock.
func (l *globalLease) tryRenew(set layout.QuorumSet, mine heartbeat, now time.Duration) (renewed *rt.Future[struct{}]) {
	at := func(id rt.NodeID) time.Duration {
		if id == l.t.env.Self() && mine.countsIn(set) {
			return now
		}
		if at, ok := l.syncedAt[id]; ok {
			return at
		}
		return -1
	}

	for _, id := range set.Nodes {
		since := at(id)
		if since >= 0 && since+LeaseDuration > l.until &&
			set.HasReadQuorum(func(id rt.NodeID) bool { return at(id) >= since }) {
			l.until = since + LeaseDuration
		}
	}

	if now < l.until {
		renewed, l.renewed = l.renewed, nil
	}
	return renewed
}

// AwaitLease blocks until this node's copy of the global tables includes every write acknowledged more than
// LeaseDuration ago. It returns immediately while the lease, which heartbeats renew, is valid.
//
// Errors: quorum.ErrUnavailable if no read quorum of voters is reachable; context errors.
// Cost: none while the lease is valid. Up to leaseWait just after expiry or startup. After a longer lapse,
// the node connects to the voters and waits for up to leaseRetry.
func (t *Tables) AwaitLease(ctx context.Context) error { return t.awaitLease(ctx, false) }

// awaitLease implements AwaitLease. If retried is set, it does not wait for connections after a longer lapse.
func (t *Tables) awaitLease(ctx context.Context, retried bool) error {
	l := t.lease
	for ; ; retried = true {
		renewed, left, err := l.pendingRenewal(t.env.Now(), retried)
		if renewed == nil {
			return err
		}
		t.env.Sometimes("global lease was over", true)
		wait, cancel := t.env.WithTimeout(ctx, left)
		renewal := timing.From(ctx).Begin(timing.Metadata)
		_, err = renewed.Get(wait)
		renewal.End()
		cancel()
		if err != nil && ctx.Err() != nil {
			return err
		}
	}
}

// CheckLease returns nil if the lease on the global tables stays valid for at least d. It does not block, but
// starts connecting to the voters if the lease expires sooner.
//
// Errors: the same as AwaitLease.
func (t *Tables) CheckLease(d time.Duration) error {
	view, err := t.topology.GlobalView()
	if err != nil {
		return err
	}

	mine, err := t.localHeartbeat()
	if err != nil {
		return err
	}

	l, now := t.lease, t.env.Now()
	l.lock.Lock()
	waiting := l.tryRenew(view.ReadSet(), mine, now)
	if now+d >= l.until {
		l.connectVoters(view.ReadSet(), now)
		err = l.leaseError(view.ReadSet())
	}
	l.lock.Unlock()

	if waiting != nil {
		waiting.Set(struct{}{}, nil)
	}
	return err
}

// pendingRenewal returns the future on which a request must wait for a lease renewal, and the timeout of that
// wait. The future is nil while the lease is valid. It returns an error if the lease expired long ago and
// connecting to the voters did not help.
func (l *globalLease) pendingRenewal(now time.Duration, retried bool) (renewed *rt.Future[struct{}], left time.Duration,
	err error) {
	l.lock.Lock()
	lasts := now < l.until
	l.lock.Unlock()
	if lasts {
		return nil, 0, nil
	}

	view, err := l.t.topology.GlobalView()
	if err != nil {
		return nil, 0, err
	}

	mine, err := l.t.localHeartbeat()
	if err != nil {
		return nil, 0, err
	}

	l.lock.Lock()
	others := l.tryRenew(view.ReadSet(), mine, now)
	if others != nil {
		defer others.Set(struct{}{}, nil) // runs after the lock is released
	}
	defer l.lock.Unlock()

	if now < l.until { // this node is a voter and forms a read quorum by itself
		return nil, 0, nil
	}
	voters := view.ReadSet().Nodes
	left = max(l.until, l.started) + l.t.endpoint.StretchTimeout(leaseWait, voters...) - now
	if left <= 0 {
		if retried {
			return nil, 0, l.leaseError(view.ReadSet())
		}
		l.connectVoters(view.ReadSet(), now)
		left = l.lastConnect + l.t.endpoint.StretchTimeout(leaseRetry, voters...) - now
	}

	if l.renewed == nil {
		l.renewed = rt.NewFuture[struct{}](l.t.env)
	}
	return l.renewed, left, nil
}

// connectVoters dials the voters that have no connection, for example after an outage, because heartbeats use
// only existing connections. The caller must hold l.lock.
func (l *globalLease) connectVoters(set layout.QuorumSet, now time.Duration) {
	if now < l.lastConnect+leaseRetry {
		return
	}
	l.lastConnect = now
	for _, id := range set.Nodes {
		l.t.endpoint.Preconnect(id)
	}
}

// leaseError returns an error that names the voters with which this node could not compare its global rows.
// The caller must hold l.lock.
func (l *globalLease) leaseError(set layout.QuorumSet) error {
	l.t.quorum.CountFailure("lease")
	since := l.t.env.Now() - LeaseDuration
	e := &quorum.Error{Op: "compare", Subject: "buckets and access keys with other nodes"}
	known := func(id rt.NodeID) bool {
		at, ok := l.syncedAt[id]
		return id == l.t.env.Self() || (ok && at >= since)
	}
	e.SetCounts(set.ForReads(), known)
	for _, id := range set.Nodes {
		if !known(id) {
			e.Causes = append(e.Causes, quorum.ReplicaCause{Node: l.t.topology.Describe(id), Err: quorum.ErrSilent})
		}
	}
	return fmt.Errorf("this node's copy may be out of date by more than %v: %w", LeaseDuration, e)
}

// syncWithVoter copies missing global rows from a voter, and then counts the voter toward the lease.
func (l *globalLease) syncWithVoter(ctx context.Context, voter rt.NodeID) error {
	timeout := l.t.endpoint.StretchTimeout(catchUpTimeout, voter)
	ctx, cancel := l.t.env.WithTimeout(ctx, timeout)
	defer cancel()
	view, err := l.t.topology.GlobalView()
	if err != nil {
		return err
	}

	start, set := l.t.env.Now(), view.ReadSet()
	source := migration.SourceRequirement{
		Fenced:    view.Layout,
		Synced:    set.Version,
		Step:      view.Step,
		Emergency: set.Emergency,
	}
	_, err = l.t.Repairer.TakeOver(ctx, voter, l.t.Store.GlobalRanges(), source,
		func(context.Context, int) error { return nil })
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%w within %v", quorum.ErrSilent, timeout)
	}
	if err != nil {
		return err
	}

	mine, err := l.t.localHeartbeat()
	if err == nil {
		l.markSynced(voter, start, set, mine)
	}
	return err
}
