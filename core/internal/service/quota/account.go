package quota

import (
	"context"
	"maps"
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
// writes admitted since. Enforcer.lock guards all fields except the first two.
type cachedUsage struct {
	fetchMu  *rt.Mutex // held by the request that is fetching the usage
	fetchErr error     // error of the last failed fetch; guarded by fetchMu
	usageSnapshot
	fetchedAt time.Duration // when the fetch of the snapshot began, on the Env.Now clock
	fetched   bool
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

// refreshUsage returns the cached usage for id, calling fetch first if it is older than maxAge. Concurrent
// requests share one call of fetch, and its result or error.
func (e *Enforcer) refreshUsage(ctx context.Context, id any, maxAge time.Duration,
	fetch func(context.Context) (usageSnapshot, error)) (*cachedUsage, error) {
	a := e.cacheEntryFor(id)
	fresh, failures := e.isFresh(a, maxAge)
	if fresh {
		return a, nil
	}
	if err := a.fetchMu.Lock(ctx); err != nil {
		return nil, err
	}
	defer a.fetchMu.Unlock()

	if fresh, now := e.isFresh(a, maxAge); fresh {
		return a, nil
	} else if now != failures {
		return nil, a.fetchErr
	}

	e.lock.Lock()
	at, ended := e.Env.Now(), a.completed
	e.lock.Unlock()
	now, err := fetch(ctx)
	e.lock.Lock()
	defer e.lock.Unlock()
	if err != nil {
		if ctx.Err() == nil { // a cancellation concerns only this request, so do not share it
			a.failures, a.fetchErr = a.failures+1, err
		}
		return nil, err
	}
	a.usageSnapshot, a.fetchedAt, a.fetched, a.completed = now, at, true, a.completed.minus(ended)
	return a, nil
}

// isFresh reports whether the cached usage is younger than maxAge, and returns the number of failed fetches.
func (e *Enforcer) isFresh(a *cachedUsage, maxAge time.Duration) (fresh bool, failures int) {
	e.lock.Lock()
	defer e.lock.Unlock()
	return a.fetched && e.Env.Now()-a.fetchedAt < maxAge, a.failures
}
