package table

import (
	"context"
	"errors"
	"time"

	"granary/core/rt"
)

// CatchUp blocks until this node's copy of the global tables includes every write that was acknowledged before the
// call. Use it before a search of that copy which must not miss a row.
//
// Errors: quorum.ErrUnavailable if no read quorum of voters is reachable; context errors.
// Cost: a sync session with each voter, of which a read quorum must finish. Concurrent calls share sessions.
func (t *Tables) CatchUp(ctx context.Context) error {
	view, err := t.topology.GlobalView()
	if err != nil {
		return err
	}
	start, voters := t.env.Now(), view.ReadSet()
	_ = t.CheckLease(0) // renews the lease if this node is a read quorum by itself
	for _, voter := range voters.Nodes {
		if voter != t.env.Self() {
			t.lease.requestSync(voter)
		}
	}

	wait, cancel := t.endpoint.WithTimeout(ctx, LeaseDuration, voters.Nodes...)
	defer cancel()
	for {
		renewed := t.lease.pendingRenewalAfter(start)
		if renewed == nil {
			return nil
		}
		if _, err := renewed.Get(wait); err != nil {
			t.lease.lock.Lock()
			defer t.lease.lock.Unlock()
			return errors.Join(ctx.Err(), t.lease.leaseError(voters))
		}
	}
}

// requestSync starts a sync session with a voter, or schedules one to follow the session that it has started earlier.
// A flood of requests therefore causes only one session at a time.
func (l *globalLease) requestSync(voter rt.NodeID) {
	l.lock.Lock()
	_, running := l.syncRequested[voter]
	l.syncRequested[voter] = true
	l.lock.Unlock()
	if running {
		return
	}
	l.t.group.Go("catch up with a voter", func(ctx context.Context) error {
		for l.takeSyncRequest(voter) {
			// After a failure, the voter's next heartbeat has the same effect.
			err := rt.Guard(l.t.env, "catch up with a voter", func() error { return l.syncWithVoter(ctx, voter) })
			if err != nil && ctx.Err() == nil {
				l.t.env.Debug("failed to sync buckets and access keys with a voter", "voter",
					l.t.topology.Describe(voter), "err", err)
			}
		}
		return nil
	})
}

// takeSyncRequest reports whether the task of requestSync must run another session. If not, the task must end.
func (l *globalLease) takeSyncRequest(voter rt.NodeID) bool {
	l.lock.Lock()
	defer l.lock.Unlock()
	if !l.syncRequested[voter] {
		delete(l.syncRequested, voter)
		return false
	}
	l.syncRequested[voter] = false
	return true
}

// pendingRenewalAfter returns the future of the lease's next renewal, or nil if this node already has the rows that a
// read quorum of voters had at the given time.
func (l *globalLease) pendingRenewalAfter(since time.Duration) *rt.Future[struct{}] {
	l.lock.Lock()
	defer l.lock.Unlock()
	if l.until >= since+LeaseDuration {
		return nil
	}
	if l.renewed == nil {
		l.renewed = rt.NewFuture[struct{}](l.t.env)
	}
	return l.renewed
}
