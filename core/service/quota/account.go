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
	// accountsMax limits the number of cached accounts, not counting those with requests in progress.
	accountsMax = 10_000
)

// Size is an amount of stored data. Bytes includes the charge for metadata.
type Size struct{ Objects, Bytes int64 }

func (s Size) plus(o Size) Size  { return Size{s.Objects + o.Objects, s.Bytes + o.Bytes} }
func (s Size) minus(o Size) Size { return Size{s.Objects - o.Objects, s.Bytes - o.Bytes} }

// account is this node's cached usage of one bucket, or of all buckets owned by one access key, plus the
// writes admitted since. Enforcer.lock guards all fields except the first two.
type account struct {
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

// chargedSize returns the size that counts against the quota: the fetched usage plus the writes admitted
// since.
func (a *account) chargedSize() Size {
	return Size{a.usage.Objects, a.usage.ChargedBytes()}.plus(a.inFlight).plus(a.completed)
}

// accountFor returns the account for id, a bucket.BucketID or a bucket.KeyID, creating it if necessary.
func (k *Enforcer) accountFor(id any) *account {
	k.lock.Lock()
	defer k.lock.Unlock()
	a := k.accounts[id]
	if a != nil {
		return a
	}
	if len(k.accounts) >= accountsMax {
		maps.DeleteFunc(k.accounts, func(_ any, a *account) bool { return a.inFlight == Size{} })
	}
	a = &account{fetchMu: rt.NewMutex(k.Env)}
	k.accounts[id] = a
	return a
}

// refreshAccount returns the account for id with a snapshot younger than maxAge. Concurrent requests share
// one call of fetch, and its result or error.
func (k *Enforcer) refreshAccount(ctx context.Context, id any, maxAge time.Duration,
	fetch func(context.Context) (usageSnapshot, error)) (*account, error) {
	a := k.accountFor(id)
	fresh, failures := k.isFresh(a, maxAge)
	if fresh {
		return a, nil
	}
	if err := a.fetchMu.Lock(ctx); err != nil {
		return nil, err
	}
	defer a.fetchMu.Unlock()
	if fresh, now := k.isFresh(a, maxAge); fresh {
		return a, nil
	} else if now != failures {
		return nil, a.fetchErr
	}
	k.lock.Lock()
	at, ended := k.Env.Now(), a.completed
	k.lock.Unlock()
	now, err := fetch(ctx)
	k.lock.Lock()
	defer k.lock.Unlock()
	if err != nil {
		if ctx.Err() == nil { // a cancellation concerns only this request, so do not share it
			a.failures, a.fetchErr = a.failures+1, err
		}
		return nil, err
	}
	a.usageSnapshot, a.fetchedAt, a.fetched, a.completed = now, at, true, a.completed.minus(ended)
	return a, nil
}

// isFresh reports whether the account's snapshot is younger than maxAge, and returns the number of failed
// fetches.
func (k *Enforcer) isFresh(a *account, maxAge time.Duration) (fresh bool, failures int) {
	k.lock.Lock()
	defer k.lock.Unlock()
	return a.fetched && k.Env.Now()-a.fetchedAt < maxAge, a.failures
}
