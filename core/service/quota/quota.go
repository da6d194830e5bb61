package quota

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/table/merkle"
)

// Objects is what quotas need of objects; *object.Store implements it.
type Objects interface {
	// Usage returns how full a bucket is.
	Usage(context.Context, bucket.BucketID) (object.Usage, error)
	// Head describes an object.
	Head(ctx context.Context, b bucket.BucketID, k object.Key, version string) (object.Info, error)
}

// Items is what quotas need of K2V items; *k2v.Store implements it.
type Items interface {
	// Usage returns the usage of the items of a bucket.
	Usage(context.Context, bucket.BucketID) (merkle.Usage, error)
}

// Buckets is what quotas need of buckets; *bucket.Store implements it.
type Buckets interface {
	// QuotaOf returns the quota of an access key, and if it has one, the buckets that the key owns.
	QuotaOf(bucket.KeyID) (bucket.Quota, []bucket.BucketID, error)
}

// Config has the parts of a Keeper. All fields are needed.
type Config struct {
	Env     rt.Env
	Objects Objects
	Items   Items
	Buckets Buckets
}

// Keeper watches over the quotas for the requests of one node. Safe for concurrent use.
type Keeper struct {
	Config
	lock     rt.Locker
	accounts map[any]*account // by bucket.BucketID or bucket.KeyID
}

// New returns a Keeper.
func New(c Config) *Keeper {
	return &Keeper{Config: c, lock: c.Env.NewLock(), accounts: map[any]*account{}}
}

// Usage returns how full a bucket is. The answer may be a second old, since people wait for it.
//
// Errors: *quorum.Error.
func (k *Keeper) Usage(ctx context.Context, b bucket.BucketID) (Usage, error) {
	a, err := k.ofBucket(ctx, b, recheckAfter)
	if err != nil {
		return Usage{}, err
	}
	k.lock.Lock()
	defer k.lock.Unlock()
	return a.usage, nil
}

func (k *Keeper) ofBucket(ctx context.Context, b bucket.BucketID, age time.Duration) (*account, error) {
	return k.refresh(ctx, b, age, func(ctx context.Context) (now answer, err error) {
		now.usage, err = k.fetchUsage(ctx, b)
		return now, err
	})
}

// sumTasks is how many buckets are asked for at a time.
const sumTasks = 16

// Sum adds up the usage of buckets. usage returns that of one.
func Sum[U interface{ Add(U) U }](ctx context.Context, env rt.Env, list []bucket.BucketID,
	usage func(context.Context, bucket.BucketID) (U, error)) (sum U, err error) {
	all := make([]U, len(list))
	err = rt.Each(ctx, env, "usage of bucket", sumTasks, len(list),
		func(ctx context.Context, i int) (err error) {
			all[i], err = usage(ctx, list[i])
			return err
		})
	for _, u := range all {
		sum = sum.Add(u)
	}
	return sum, err
}

// ofOwner adds up the buckets of an access key, if it has a quota.
func (k *Keeper) ofOwner(ctx context.Context, id bucket.KeyID, age time.Duration) (*account, error) {
	return k.refresh(ctx, id, age, func(ctx context.Context) (now answer, err error) {
		quota, owned, err := k.Buckets.QuotaOf(id)
		if err != nil {
			return now, err
		}
		now.quota = quota
		now.usage, err = Sum(ctx, k.Env, owned, k.fetchUsage)
		return now, err
	})
}

// Write is a request that adds content or rows to a bucket.
type Write struct {
	Bucket *bucket.Bucket
	// Replaces is the key whose object it replaces, if there is one; empty: it replaces nothing.
	Replaces object.Key
	Size     Size
}

// Admit refuses a write that a quota of the bucket, or of its owner, does not allow. Else the write counts
// until the caller calls done, and then until the replicas are asked again.
//
// Errors: *Exceeded; rpc.ErrOverloaded if it fits once other writes have ended; *quorum.Error if the usage is
// not known.
// Cost: nothing without a quota. With one, a round trip every ten seconds, and another one or two before a
// refusal.
func (k *Keeper) Admit(ctx context.Context, w Write) (done func(), err error) {
	done, err = k.admit(ctx, &w, w.Size, keepFor)
	if !errors.Is(err, ErrExceeded) && !errors.Is(err, errReplacing) {
		return done, err
	}
	growth := w.Size
	if w.Replaces != "" {
		was, err := k.Objects.Head(ctx, w.Bucket.ID, w.Replaces, "")
		if err == nil {
			growth = growth.minus(Size{1, freed(w.Bucket, w.Replaces, was)})
		} else if !errors.Is(err, object.ErrNoSuchKey) {
			return nil, err
		}
	}
	return k.admit(ctx, &w, growth, recheckAfter)
}

// freed returns how many bytes go when an object is replaced: only the row of its key if it stays as a
// version.
func freed(b *bucket.Bucket, k object.Key, was object.Info) int64 {
	hasID := was.VersionName != "" && was.VersionName != object.NullVersion
	if hasID || b.Versioning == bucket.Versioned {
		return object.EstimateCharge(k, was.Headers)
	}
	return was.Size + ObjectCharge(b, k, was.Headers)
}

// errReplacing is a refusal that clients answer by trying again.
var errReplacing = fmt.Errorf("%w: the quota has room once other writes have replaced their objects",
	rpc.ErrOverloaded)

// admit is Admit by answers of at most some age. It checks the growth, and counts the whole write: nothing
// is replaced before it ends.
func (k *Keeper) admit(ctx context.Context, w *Write, growth Size, age time.Duration) (done func(),
	err error) {
	b := w.Bucket
	counted := make([]*account, 0, 2)
	if b.Quota != (bucket.Quota{}) {
		a, err := k.ofBucket(ctx, b.ID, age)
		if err != nil {
			return nil, err
		}
		counted = append(counted, a)
	}
	owner, err := k.ofOwner(ctx, b.Owner, age)
	if err != nil {
		return nil, err
	}
	k.lock.Lock()
	defer k.lock.Unlock()
	if owner.quota != (bucket.Quota{}) {
		counted = append(counted, owner)
	}
	for _, a := range counted {
		quota, whose := b.Quota, "bucket "+b.Name
		if a == owner {
			quota, whose = a.quota, "access key "+string(b.Owner)+", for all buckets that it owns,"
		}
		if err := check(quota, whose, a.used(), growth); err != nil {
			if check(quota, whose, a.used().minus(a.replaced), growth) == nil {
				err = errReplacing
			}
			return nil, err
		}
	}
	if len(counted) == 0 {
		return func() {}, nil
	}
	growth.Objects, growth.Bytes = max(growth.Objects, 0), max(growth.Bytes, 0) // the write may fail
	return k.count(counted, w.Size, growth), nil
}

// count adds a write to accounts, and returns what is to be called at its end. From then on it counts
// by its growth. The caller holds the lock.
func (k *Keeper) count(in []*account, size, growth Size) (done func()) {
	replaced := size.minus(growth)
	for _, a := range in {
		a.open, a.replaced = a.open.plus(size), a.replaced.plus(replaced)
	}
	return func() {
		k.lock.Lock()
		defer k.lock.Unlock()
		for _, a := range in {
			a.open, a.ended = a.open.minus(size), a.ended.plus(growth)
			a.replaced = a.replaced.minus(replaced)
		}
	}
}

// check refuses growth beyond a quota.
func check(q bucket.Quota, whose string, used, more Size) error {
	switch {
	case q.Bytes > 0 && more.Bytes > 0 && used.Bytes+more.Bytes > q.Bytes:
		return &Exceeded{whose, "bytes", q.Bytes, used.Bytes, more.Bytes}
	case q.Objects > 0 && more.Objects > 0 && used.Objects+more.Objects > q.Objects:
		return &Exceeded{whose, "objects", q.Objects, used.Objects, more.Objects}
	}
	return nil
}
