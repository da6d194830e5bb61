package quota

import (
	"context"
	"maps"
	"sync/atomic"
	"time"

	"granary/core/rt"
	"granary/core/store/bucket"
)

const (
	// usageTTL is how long a node caches the usage fetched from the replicas.
	usageTTL = 10 * time.Second
	// recheckAfter is the age at which cached usage is fetched again before a write is refused.
	recheckAfter = time.Second
	// cacheEntriesMax limits the number of buckets and access keys whose usage is cached, not counting those
	// with requests in progress.
	cacheEntriesMax = 10_000
)

// Size is an amount of stored data, as counted against a quota. Bytes includes the estimated size of the
// metadata rows.
type Size struct{ Objects, Bytes int64 }

func (s Size) plus(o Size) Size  { return Size{s.Objects + o.Objects, s.Bytes + o.Bytes} }
func (s Size) minus(o Size) Size { return Size{s.Objects - o.Objects, s.Bytes - o.Bytes} }

// cachedUsage is this node's cached usage of one bucket, or of all buckets owned by one access key, plus the
// writes admitted since. Enforcer.lock guards all fields except the first three.
type cachedUsage struct {
	fetchMu      *rt.Mutex   // held by the request that is fetching the usage
	fetchErr     error       // error of the last failed fetch; guarded by fetchMu
	isRefreshing atomic.Bool // a background task is fetching the usage, or waiting to do so
	usageSnapshot
	fetchedAt     time.Duration // when the fetch of the snapshot began, on the Env.Now clock
	fetchDuration time.Duration // how long that fetch took
	fetched       bool
	// failures counts the failed fetches.
	failures int
	// inFlight is the size of the admitted writes in progress. completed is the growth from writes that ended
	// after fetchedAt.
	inFlight, completed Size
	replaced            Size // the part of inFlight that those writes will free by overwriting
}

// usageSnapshot is the usage fetched from the replicas and, for an access key, its quota.
type usageSnapshot struct {
	usage Usage
	quota bucket.Quota
	// hasManyBuckets is set if the fetch takes more than one round trip. It is valid even if the fetch has failed.
	hasManyBuckets bool
}

// chargedSize returns the size that counts against the quota in a write to b: the fetched usage plus the writes
// admitted since.
func (u *cachedUsage) chargedSize(b *bucket.Bucket) Size {
	return Size{u.usage.Objects, u.usage.ChargesOf(b).Quota}.plus(u.inFlight).plus(u.completed)
}

// cacheEntryFor returns the cached usage for id, a bucket.BucketID or a identity.KeyID, creating an empty entry
// if necessary.
func (e *Enforcer) cacheEntryFor(id any) *cachedUsage {
	e.lock.Lock()
	defer e.lock.Unlock()
	a := e.cache[id]
	if a != nil {
		return a
	}
	if len(e.cache) >= cacheEntriesMax {
		maps.DeleteFunc(e.cache, func(_ any, a *cachedUsage) bool { return a.inFlight == Size{} })
	}
	a = &cachedUsage{fetchMu: rt.NewMutex(e.Env)}
	e.cache[id] = a
	return a
}

// usageFetcher fetches the usage of one bucket or access key from the replicas.
type usageFetcher func(context.Context) (usageSnapshot, error)

// refreshUsage returns the cached usage for id, calling fetch first if it is older than maxAge. Concurrent
// requests share one call of fetch, and its result or error.
//
// Adding up many buckets can take longer than usageTTL, so that the sum would be too old on arrival. A caller that
// accepts usageTTL therefore gets such a sum for longer, and a background task replaces it in time.
func (e *Enforcer) refreshUsage(ctx context.Context, id any, maxAge time.Duration,
	fetch usageFetcher) (*cachedUsage, error) {
	a, arrivedAt := e.cacheEntryFor(id), e.Env.Now()
	state, err := e.awaitUsage(ctx, a, arrivedAt, maxAge, fetch)
	if state == usageExpiring || state == usageAbandoned {
		e.refreshInBackground(a, fetch)
	}
	return a, err
}

// usageState is the freshness of a cachedUsage for one request.
type usageState int

const (
	usageStale     usageState = iota // missing or too old
	usageAbandoned                   // stale, and the client did not wait for the sum of its many buckets
	usageExpiring                    // usable, but only for about as long as two fetches take
	usageFresh
)

// awaitUsage makes a usable for a request that arrived at the given time. The age is measured from that time, so that
// a fetch serves all requests that have waited for it, however long it takes.
func (e *Enforcer) awaitUsage(ctx context.Context, a *cachedUsage, arrivedAt, maxAge time.Duration,
	fetch usageFetcher) (usageState, error) {
	state, failuresBefore := e.stateOf(a, arrivedAt, maxAge)
	if state != usageStale {
		return state, nil
	}
	if err := a.fetchMu.Lock(ctx); err != nil {
		return usageStale, err
	}
	defer a.fetchMu.Unlock()

	state, failures := e.stateOf(a, arrivedAt, maxAge)
	if state != usageStale {
		return state, nil
	}
	if failures != failuresBefore {
		return usageStale, a.fetchErr
	}

	e.lock.Lock()
	began, ended := e.Env.Now(), a.completed
	e.lock.Unlock()
	snapshot, err := fetch(ctx)
	e.lock.Lock()
	defer e.lock.Unlock()
	switch {
	case err == nil:
		a.usageSnapshot = snapshot
		a.fetched = true
		a.completed = a.completed.minus(ended)
		a.fetchedAt, a.fetchDuration = began, e.Env.Now()-began
		return usageFresh, nil
	case ctx.Err() == nil: // a cancellation concerns only this request, so it is not shared
		a.failures, a.fetchErr = a.failures+1, err
	case snapshot.hasManyBuckets: // every retry of an impatient client would otherwise start from the beginning
		return usageAbandoned, err
	}
	return usageStale, err
}

// stateOf returns the state of a for a request that arrived at the given time, and the number of failed fetches.
func (e *Enforcer) stateOf(a *cachedUsage, arrivedAt, maxAge time.Duration) (state usageState, failures int) {
	e.lock.Lock()
	defer e.lock.Unlock()
	var extension time.Duration
	if a.hasManyBuckets && maxAge == usageTTL {
		extension = a.fetchDuration
	}

	switch age := arrivedAt - a.fetchedAt; {
	case !a.fetched || age >= maxAge+3*extension:
		return usageStale, a.failures
	case age >= maxAge+extension:
		return usageExpiring, a.failures
	}
	return usageFresh, a.failures
}

// refreshInBackground starts a task that fetches a again, unless one is running.
func (e *Enforcer) refreshInBackground(a *cachedUsage, fetch usageFetcher) {
	if !a.isRefreshing.CompareAndSwap(false, true) {
		return
	}
	e.Group.Go("refresh quota usage", func(ctx context.Context) error {
		defer a.isRefreshing.Store(false)
		// After a failure the usage expires, and the next write fetches it and reports the error.
		_, _ = e.awaitUsage(ctx, a, e.Env.Now(), recheckAfter, fetch)
		return nil
	})
}
