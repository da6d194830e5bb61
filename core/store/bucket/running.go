package bucket

import (
	"container/list"
	"context"
	"errors"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/rt"
	"granary/core/store/identity"
	"granary/core/store/internal/global"
	"granary/core/store/table"
)

// revocationCheckInterval is how often running requests are checked for revoked authorization.
const revocationCheckInterval = time.Second

// ErrRevoked means that a request was aborted because its authorization was revoked.
var ErrRevoked = errors.New("authorization was revoked while the request was running")

// RequestAuthorization records the credentials and the bucket under which a running request was allowed.
type RequestAuthorization struct {
	Caller *identity.Caller // nil if the request is anonymous
	Bucket Bucket
	Writes bool
	// Allowed reports whether the request is still allowed for the current state of its caller and bucket.
	Allowed func(*identity.Caller, *Bucket) bool
	// Abort, if not nil, interrupts the request's I/O with its client. It may be called more than once.
	Abort func()
}

// runningRequests tracks the requests in progress, in the order in which they started.
type runningRequests struct {
	lock rt.Locker
	list list.List // of *runningRequest
}

// runningRequest is a request in progress that is subject to revocation checks.
type runningRequest struct {
	RequestAuthorization
	offline  bool // the request is an offline read, which needs no lease
	cancel   context.CancelFunc
	abortErr error // reason for the cancellation, or nil
	done     bool
}

// RunRevocable calls f for a potentially long request, and cancels f's context if the request loses its authorization
// because its key is revoked or expires, or the bucket's permissions change. That happens within
// table.LeaseDuration. The context is also cancelled if this node is partitioned from the voters and cannot
// verify the authorization.
//
// Errors: the error from f. After such a cancellation it is replaced by ErrRevoked, by quorum.ErrUnavailable on a
// partitioned node, or by an rt.PanicError if the check panicked, unless it
// indicates that a write may have taken effect.
func (s *Store) RunRevocable(ctx context.Context, u RequestAuthorization, f func(context.Context) error) error {
	return s.runRequest(ctx, &runningRequest{RequestAuthorization: u}, f)
}

// runRequest subjects r to the revocation checks while f runs.
func (s *Store) runRequest(ctx context.Context, r *runningRequest, f func(context.Context) error) (err error) {
	ctx, r.cancel = s.env.WithCancel(ctx)
	s.running.lock.Lock()
	at := s.running.list.PushBack(r)
	s.running.lock.Unlock()
	defer func() {
		s.running.lock.Lock()
		s.running.list.Remove(at)
		r.done = true
		s.running.lock.Unlock()
		r.cancel()
		unknown := r.Writes && (errors.Is(err, quorum.ErrUnknown) || errors.Is(err, context.Canceled))
		if r.abortErr != nil && err != nil && !unknown {
			err = r.abortErr
		}
	}()
	return f(ctx)
}

// abortRevokedRequests periodically aborts running requests that are no longer authorized. The node considers itself
// partitioned only if two consecutive checks find the lease about to expire, which gives a node that was
// paused time to renew its lease.
func (s *Store) abortRevokedRequests(ctx context.Context) error {
	var prevLeaseErr error // result of the previous lease check
	for pause := revocationCheckInterval; s.env.Sleep(ctx, pause) == nil; {
		s.running.lock.Lock()
		all := make([]*runningRequest, 0, s.running.list.Len())
		for e := s.running.list.Front(); e != nil; e = e.Next() {
			all = append(all, e.Value.(*runningRequest))
		}
		s.running.lock.Unlock()
		if len(all) == 0 {
			pause = rt.UntilTick(s.env, revocationCheckInterval)
			continue
		}
		pause = revocationCheckInterval // a shorter one would leave less time to renew the lease
		leaseErr := s.tables.CheckLease(2 * revocationCheckInterval)
		c := revocationCheck{s: s, buckets: map[string]*Bucket{}}
		if prevLeaseErr != nil {
			c.partitionErr = leaseErr
		}
		prevLeaseErr = leaseErr

		// Checking and aborting a request both run code of its endpoint. A panic there must neither let that request
		// continue unchecked nor keep the requests behind it from being checked.
		for _, r := range all {
			cause := rt.Guard(s.env, "recheck request", func() error { return c.checkRequest(r) })
			if cause != nil {
				_ = rt.Guard(s.env, "abort request", func() error { s.running.abortRequest(r, cause); return nil })
			}
		}
	}
	return nil
}

// abortRequest cancels a request with the given cause, unless it has already finished.
func (rr *runningRequests) abortRequest(r *runningRequest, cause error) {
	rr.lock.Lock()
	defer rr.lock.Unlock()
	if r.done {
		return
	}
	r.abortErr = cause
	r.cancel()
	if r.Abort != nil {
		r.Abort()
	}
}

// revocationCheck is one pass over all running requests. It reads each bucket row only once, from
// this node's copy.
type revocationCheck struct {
	s       *Store
	buckets map[string]*Bucket // a nil entry means that the bucket has not reached this node yet
	// partitionErr is the error of the lease check if the node is partitioned, and otherwise nil.
	partitionErr error
}

// checkRequest returns the reason to abort a request, or nil if it may continue.
func (c *revocationCheck) checkRequest(r *runningRequest) error {
	switch {
	case r.offline && c.s.checkOfflineRead(r.Bucket.Name, revocationCheckInterval) != nil:
		return table.ErrOffline
	case c.partitionErr != nil && !r.offline:
		return c.partitionErr
	case c.isRevoked(r):
		return ErrRevoked
	}
	return nil
}

// isRevoked reports whether a request's caller or its permission on the bucket has been revoked.
func (c *revocationCheck) isRevoked(r *runningRequest) bool {
	caller, ok := c.s.identities.RecheckCaller(r.Caller)
	if !ok {
		return true
	}
	b, seen := c.buckets[r.Bucket.Name]
	if !seen {
		row, err := global.ReadLocal(c.s.global, c.s.rows.buckets, r.Bucket.Name)
		if known, ok := c.s.toBucket(row, r.Bucket.Name); ok && err == nil {
			b = &known
		}
		c.buckets[r.Bucket.Name] = b
	}
	if b == nil || b.ID != r.Bucket.ID { // the caller's own policies may still have changed
		b = &r.Bucket
	}
	return !r.Allowed(caller, b)
}
