package table

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/merkle"
)

const (
	// LeaseFor is how long a node acts on its own global rows after it had all rows that a read quorum of the
	// voters had. So an acknowledged write, such as the revocation of a key, holds everywhere after that
	// time.
	LeaseFor = 10 * time.Second
	// leaseWait is how long after the end of a lease, or after the start, a request waits for the next lease.
	leaseWait = 5 * time.Second
	// leaseRetry is how long a request waits for connections to voters, if the lease ended more than
	// leaseWait ago.
	leaseRetry = 2 * time.Second
	// catchUpTimeout bounds the sync session with a voter that has other rows.
	catchUpTimeout = 4 * time.Second
	// catchUpTasks is how many such sessions run at once.
	catchUpTasks = 8
)

// lease allows this node to act on its own global rows for a time. It needs no messages of its own:
// heartbeats carry digests of the rows. The node syncs only with voters whose digest differs.
type lease struct {
	t       *Tables
	started time.Duration
	wake    rt.Waiter // wakes run when a voter differs

	lock    rt.Locker
	until   time.Duration
	asked   time.Duration               // when connections were last asked for
	agreed  map[rt.NodeID]time.Duration // this node has all rows that the voter had at that time
	differs map[rt.NodeID]bool
	renewed *rt.Future[struct{}] // set when the lease is renewed; nil if no request waits
	latest  *heartbeat           // of this node, as of a number of commits of its store
	commits int64
}

func newLease(t *Tables) *lease {
	return &lease{t: t, started: t.env.Now(), wake: t.env.NewWaiter(), lock: t.env.NewLock(),
		agreed: map[rt.NodeID]time.Duration{}, differs: map[rt.NodeID]bool{}}
}

// heartbeat is the digest of a node's global rows that pings and their answers carry.
type heartbeat struct {
	Newest uint64 `cbor:"1,keyasint"` // newest layout that the node knows
	// Since and Synced are the first and the last layout with which the node's store is in sync. Synced is 0
	// if there is none.
	Since  uint64        `cbor:"4,keyasint"`
	Synced uint64        `cbor:"2,keyasint"`
	Rows   merkle.Digest `cbor:"3,keyasint"`
}

// holds reports whether the node's store has everything that was acknowledged in a layout.
func (p heartbeat) holds(version uint64) bool { return p.Since <= version && version <= p.Synced }

// heartbeat returns that of this node. It has all rows that were acknowledged before the call.
//
// Cost: a few records of the store if anything was committed since the last call.
func (t *Tables) heartbeat() (p heartbeat, err error) {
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
			p.Since, p.Synced = g.FullSync()
		}
		p.Rows = t.GlobalDigest(r)
		return nil
	})
	if err == nil {
		l.lock.Lock()
		l.latest, l.commits = &p, commits
		l.lock.Unlock()
	}
	return p, err
}

// Heartbeat returns the encoded heartbeat for this node's answers to pings: rpc.Hooks.Piggyback.
func (t *Tables) Heartbeat() []byte {
	p, err := t.heartbeat()
	if err != nil {
		return nil
	}
	raw, err := codec.Marshal(p)
	if err != nil {
		rt.Break("a heartbeat cannot be encoded: %v", err)
	}
	return raw
}

// OnHeartbeat handles the heartbeat of a peer: rpc.Hooks.OnPiggyback. asked is when this node sent the ping.
func (t *Tables) OnHeartbeat(from rt.NodeID, raw []byte, asked time.Duration) {
	if asked == 0 {
		return // its age is unknown
	}
	var theirs heartbeat
	view, err := t.topology.GlobalView()
	if err != nil || !slices.Contains(view.ReadSet().Nodes, from) || codec.Unmarshal(raw, &theirs) != nil {
		return
	}
	mine, err := t.heartbeat()
	if err != nil || !theirs.holds(view.ReadSet().Version) || theirs.Newest > mine.Newest {
		return // it may lack rows, or coordinators may no longer ask it
	}
	if theirs.Rows != mine.Rows {
		t.lease.differ(from)
		return
	}
	t.lease.agree(from, asked, view.ReadSet(), mine)
}

// differ records that a voter has other rows.
func (l *lease) differ(voter rt.NodeID) {
	l.lock.Lock()
	l.differs[voter] = true
	l.lock.Unlock()
	l.wake.Unpark()
}

// agree records that this node has all rows that a voter of the set had at a time.
func (l *lease) agree(voter rt.NodeID, at time.Duration, set layout.Set, mine heartbeat) {
	now := l.t.env.Now()
	l.lock.Lock()
	l.agreed[voter] = max(l.agreed[voter], at)
	renewed := l.renew(set, mine, now)
	l.lock.Unlock()
	if renewed != nil {
		renewed.Set(struct{}{}, nil)
	}
}

// renew extends the lease. It lasts LeaseFor from the newest time at which a read quorum of the voters had no
// row that is missing here. renew returns the future of the waiting requests if the lease holds; nil if none
// waits. Call it under the lock.
func (l *lease) renew(set layout.Set, mine heartbeat, now time.Duration) (renewed *rt.Future[struct{}]) {
	at := func(id rt.NodeID) time.Duration {
		if id == l.t.env.Self() && mine.holds(set.Version) {
			return now
		}
		if at, ok := l.agreed[id]; ok {
			return at
		}
		return -1
	}
	for _, id := range set.Nodes {
		since := at(id)
		if since >= 0 && since+LeaseFor > l.until &&
			set.Reads(func(id rt.NodeID) bool { return at(id) >= since }) {
			l.until = since + LeaseFor
		}
	}
	if now < l.until {
		renewed, l.renewed = l.renewed, nil
	}
	return renewed
}

// Fresh returns when this node's global rows include all that was acknowledged LeaseFor ago. It returns at
// once while the lease lasts, which heartbeats renew.
//
// Errors: quorum.ErrUnavailable if no read quorum of the voters can be compared with; those of ctx.
// Cost: nothing. If the lease has just ended, or the node has just started, up to leaseWait. If it ended
// earlier, the node connects to the voters and waits for up to leaseRetry.
func (t *Tables) Fresh(ctx context.Context) error {
	l := t.lease
	for asked := false; ; asked = true {
		renewed, left, err := l.awaited(t.env.Now(), asked)
		if renewed == nil {
			return err
		}
		t.env.Sometimes("global lease was over", true)
		wait, cancel := t.env.WithTimeout(ctx, left)
		_, err = renewed.Get(wait)
		cancel()
		if err != nil && ctx.Err() != nil {
			return err
		}
	}
}

// FreshFor returns nil if Fresh will return at once for d longer. It does not wait, but connects to the
// voters if the lease ends sooner.
//
// Errors: as Fresh.
func (t *Tables) FreshFor(d time.Duration) error {
	view, err := t.topology.GlobalView()
	if err != nil {
		return err
	}
	mine, err := t.heartbeat()
	if err != nil {
		return err
	}
	l, now := t.lease, t.env.Now()
	l.lock.Lock()
	waiting := l.renew(view.ReadSet(), mine, now)
	if now+d >= l.until {
		l.connect(view.ReadSet(), now)
		err = l.leaseError(view.ReadSet())
	}
	l.lock.Unlock()
	if waiting != nil {
		waiting.Set(struct{}{}, nil)
	}
	return err
}

// awaited returns what a request must wait for, and for how long. It returns nil while the lease lasts. It
// returns an error if the lease has been over for long and connecting to the voters did not help.
func (l *lease) awaited(now time.Duration, asked bool) (renewed *rt.Future[struct{}], left time.Duration,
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
	mine, err := l.t.heartbeat()
	if err != nil {
		return nil, 0, err
	}
	l.lock.Lock()
	others := l.renew(view.ReadSet(), mine, now)
	if others != nil {
		defer others.Set(struct{}{}, nil) // after the lock
	}
	defer l.lock.Unlock()
	if now < l.until { // this node is a voter, and a read quorum by itself
		return nil, 0, nil
	}
	if left = max(l.until, l.started) + leaseWait - now; left <= 0 {
		if asked {
			return nil, 0, l.leaseError(view.ReadSet())
		}
		l.connect(view.ReadSet(), now)
		left = l.asked + leaseRetry - now
	}
	if l.renewed == nil {
		l.renewed = rt.NewFuture[struct{}](l.t.env)
	}
	return l.renewed, left, nil
}

// connect connects to the voters without a connection, such as those that were away: heartbeats use existing
// connections only. Call it under the lock.
func (l *lease) connect(set layout.Set, now time.Duration) {
	if now < l.asked+leaseRetry {
		return
	}
	l.asked = now
	for _, id := range set.Nodes {
		l.t.endpoint.Warm(id)
	}
}

// leaseError names the voters that cannot be compared with. Call it under the lock.
func (l *lease) leaseError(set layout.Set) error {
	l.t.quorum.Missed("lease")
	since := l.t.env.Now() - LeaseFor
	e := &quorum.Error{Op: "compare", Subject: "buckets and access keys with other nodes"}
	known := func(id rt.NodeID) bool {
		at, ok := l.agreed[id]
		return id == l.t.env.Self() || ok && at >= since
	}
	e.Lack(set.Reading(), known)
	for _, id := range set.Nodes {
		if !known(id) {
			e.Causes = append(e.Causes, quorum.Cause{Node: l.t.topology.Describe(id), Err: quorum.ErrSilent})
		}
	}
	return fmt.Errorf("this node's copy may be out of date by more than %v: %w", LeaseFor, e)
}

// run syncs with voters that have other rows, until the node stops.
func (l *lease) run(ctx context.Context) error {
	for {
		if err := l.wake.Park(ctx); err != nil {
			return nil
		}
		l.lock.Lock()
		voters := slices.SortedFunc(maps.Keys(l.differs), rt.NodeID.Compare)
		clear(l.differs)
		l.lock.Unlock()
		_ = rt.Each(ctx, l.t.env, "catch up with a voter", catchUpTasks, len(voters),
			func(ctx context.Context, i int) error {
				err := l.catchUp(ctx, voters[i])
				if err != nil && ctx.Err() == nil {
					l.t.env.Debug("a voter's buckets and keys could not be compared", "voter",
						l.t.topology.Describe(voters[i]), "err", err)
				}
				return err
			})
	}
}

// catchUp copies the global rows of a voter that this node lacks.
func (l *lease) catchUp(ctx context.Context, voter rt.NodeID) error {
	ctx, cancel := l.t.env.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	view, err := l.t.topology.GlobalView()
	if err != nil {
		return err
	}
	start, set := l.t.env.Now(), view.ReadSet()
	source := migration.Source{Fenced: view.Layout, Synced: set.Version, Step: view.Step}
	_, err = l.t.Repairer.TakeOver(ctx, voter, l.t.GlobalRanges(), source,
		func(context.Context, int) error { return nil })
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%w within %v", quorum.ErrSilent, catchUpTimeout)
	}
	if err != nil {
		return err
	}
	mine, err := l.t.heartbeat()
	if err == nil {
		l.agree(voter, start, set, mine)
	}
	return err
}
