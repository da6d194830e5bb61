package quota

import (
	"context"
	"maps"
	"time"

	"granary/core/rt"
	"granary/core/store/bucket"
)

const (
	// keepFor is how long a node uses an answer of the replicas.
	keepFor = 10 * time.Second
	// recheckAfter is the age of an answer at which it is asked again before a write is refused.
	recheckAfter = time.Second
	// accountsMax bounds the accounts in memory, but for those of requests in progress.
	accountsMax = 10_000
)

// Size is an amount of stored data. Bytes includes the charge for metadata.
type Size struct{ Objects, Bytes int64 }

func (s Size) plus(o Size) Size  { return Size{s.Objects + o.Objects, s.Bytes + o.Bytes} }
func (s Size) minus(o Size) Size { return Size{s.Objects - o.Objects, s.Bytes - o.Bytes} }

// account is what this node knows of the usage of a bucket, or of all buckets of an access key. The lock of
// the Keeper guards all fields but the first two.
type account struct {
	asking *rt.Mutex // held by the request that asks
	failed error     // of the last one that asked in vain; asking guards it
	answer
	at    time.Duration // when answer was asked for, by Env.Now
	known bool
	// failures counts those that asked in vain.
	failures int
	// open is what requests in progress add. ended is what others added that ended after at.
	open, ended Size
	replaced    Size // the part of open that goes when those requests end
}

// answer is the usage, and for an access key its quota.
type answer struct {
	usage Usage
	quota bucket.Quota
}

// used is what counts for a quota.
func (a *account) used() Size {
	return Size{a.usage.Objects, a.usage.ChargedBytes()}.plus(a.open).plus(a.ended)
}

// account finds or makes an account. id is a bucket.BucketID or a bucket.KeyID.
func (k *Keeper) account(id any) *account {
	k.lock.Lock()
	defer k.lock.Unlock()
	a := k.accounts[id]
	if a != nil {
		return a
	}
	if len(k.accounts) >= accountsMax {
		maps.DeleteFunc(k.accounts, func(_ any, a *account) bool { return a.open == Size{} })
	}
	a = &account{asking: rt.NewMutex(k.Env)}
	k.accounts[id] = a
	return a
}

// refresh returns the account of id, with an answer younger than age. One request asks, others wait for it,
// and share its answer or its error.
func (k *Keeper) refresh(ctx context.Context, id any, age time.Duration,
	ask func(context.Context) (answer, error)) (*account, error) {
	a := k.account(id)
	fresh, failures := k.isFresh(a, age)
	if fresh {
		return a, nil
	}
	if err := a.asking.Lock(ctx); err != nil {
		return nil, err
	}
	defer a.asking.Unlock()
	if fresh, now := k.isFresh(a, age); fresh {
		return a, nil
	} else if now != failures {
		return nil, a.failed
	}
	k.lock.Lock()
	at, ended := k.Env.Now(), a.ended
	k.lock.Unlock()
	now, err := ask(ctx)
	k.lock.Lock()
	defer k.lock.Unlock()
	if err != nil {
		if ctx.Err() == nil { // else the error is about this request alone
			a.failures, a.failed = a.failures+1, err
		}
		return nil, err
	}
	a.answer, a.at, a.known, a.ended = now, at, true, a.ended.minus(ended)
	return a, nil
}

// isFresh reports whether an answer is younger than age, and how often others asked in vain.
func (k *Keeper) isFresh(a *account, age time.Duration) (fresh bool, failures int) {
	k.lock.Lock()
	defer k.lock.Unlock()
	return a.known && k.Env.Now()-a.at < age, a.failures
}
