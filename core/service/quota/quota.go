package quota

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
	"granary/core/store/table/merkle"
)

// Objects is the part of *object.Store that quota enforcement needs.
type Objects interface {
	// Usage returns the storage used by a bucket's objects and uploads.
	Usage(context.Context, bucket.BucketID) (object.Usage, error)
	// Head returns an object's metadata.
	Head(ctx context.Context, b bucket.BucketID, k object.Key, version string) (object.Info, error)
}

// Items is the part of *k2v.Store that quota enforcement needs.
type Items interface {
	// Usage returns the storage used by a bucket's K2V items.
	Usage(context.Context, bucket.BucketID) (merkle.Usage, error)
}

// Buckets is the part of *bucket.Store that quota enforcement needs.
type Buckets interface {
	// KeyQuota returns the quota of an access key, and if it has one, the buckets that the key owns.
	KeyQuota(identity.KeyID) (bucket.Quota, []bucket.BucketID, error)
}

// Config holds the dependencies of an Enforcer. All fields are required.
type Config struct {
	Env     rt.Env
	Objects Objects
	Items   Items
	Buckets Buckets
	// Group runs the fetches for which no request waits.
	Group *rt.Group
}

// Enforcer enforces quotas on the writes that one node coordinates. It is safe for concurrent use.
type Enforcer struct {
	Config
	lock  rt.Locker
	cache map[any]*cachedUsage // keyed by bucket.BucketID or identity.KeyID
}

// New returns an Enforcer with an empty usage cache.
func New(c Config) *Enforcer {
	return &Enforcer{Config: c, lock: c.Env.NewLock(), cache: map[any]*cachedUsage{}}
}

// Usage returns the storage used by a bucket. It is meant for display, so the result is at most one second
// old.
//
// Errors: *quorum.Error.
func (e *Enforcer) Usage(ctx context.Context, b bucket.BucketID) (Usage, error) {
	a, err := e.bucketUsage(ctx, b, recheckAfter)
	if err != nil {
		return Usage{}, err
	}
	e.lock.Lock()
	defer e.lock.Unlock()
	return a.usage, nil
}

func (e *Enforcer) bucketUsage(ctx context.Context, b bucket.BucketID, age time.Duration) (*cachedUsage, error) {
	return e.refreshUsage(ctx, b, age, func(ctx context.Context) (now usageSnapshot, err error) {
		now.usage, err = e.FetchUsage(ctx, b)
		return now, err
	})
}

// sumTasks is the number of buckets whose usage SumUsage fetches concurrently.
const sumTasks = 16

// SumUsage returns the total usage of the listed buckets, calling usage concurrently for each.
func SumUsage[U interface{ Add(U) U }](ctx context.Context, env rt.Env, list []bucket.BucketID,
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

// ownerUsage returns the cached quota of an access key and, if it has one, the total usage of all buckets
// that it owns.
func (e *Enforcer) ownerUsage(ctx context.Context, id identity.KeyID, age time.Duration) (*cachedUsage, error) {
	return e.refreshUsage(ctx, id, age, func(ctx context.Context) (now usageSnapshot, err error) {
		quota, owned, err := e.Buckets.KeyQuota(id)
		if err != nil {
			return now, err
		}
		now.quota, now.hasManyBuckets = quota, len(owned) > sumTasks
		now.usage, err = SumUsage(ctx, e.Env, owned, e.FetchUsage)
		return now, err
	})
}

// WriteRequest is a request that adds content or rows to a bucket.
type WriteRequest struct {
	Bucket *bucket.Bucket
	// Replaces is the key whose current object the write would overwrite, or empty if it cannot overwrite an
	// object.
	Replaces object.Key
	// Move means that Replaces is deleted after the write, instead of being overwritten by it; see checkMove.
	Move bool
	// Marker means that the write adds only a delete marker.
	Marker bool
	// DryRun only checks that the write would be admitted, and reserves nothing.
	DryRun bool
	Size   Size
}

// Admit refuses a write that would exceed a quota of the bucket or of its owner. An admitted write counts in
// full until the caller calls done, and then by its net growth until the usage is next fetched.
//
// Errors: ErrExceeded; rpc.ErrOverloaded if the write will fit once concurrent overwrites have finished;
// *quorum.Error if the usage cannot be fetched.
// Cost: none without a quota. With a quota, one round trip every ten seconds, and one or two more before a
// refusal, or for a move that is larger than the free quota. The quota of an access key takes that round trip for
// every 16 buckets that the key owns.
func (e *Enforcer) Admit(ctx context.Context, w WriteRequest) (done func(), err error) {
	done, err = e.tryAdmit(ctx, &w, nil, usageTTL)
	if !errors.Is(err, ErrExceeded) && !errors.Is(err, errOverwritesPending) {
		return done, err
	}
	var replaced *object.Info
	if w.Replaces != "" {
		old, err := e.Objects.Head(ctx, w.Bucket.ID, w.Replaces, "")
		if err == nil {
			replaced = &old
		} else if !errors.Is(err, object.ErrNoSuchKey) {
			return nil, err
		}
	}

	// Only the replicas know whether earlier moves have freed their sources, and what has gone to a trash. Delete
	// markers share a fetch, because one request may add a thousand.
	if w.Move || (w.Bucket.Trash && !w.Marker) {
		return e.tryAdmit(ctx, &w, replaced, 0)
	}
	return e.tryAdmit(ctx, &w, replaced, recheckAfter)
}

// netGrowth returns the amount that a write adds to the quota's usage if it replaces object old, which may be nil.
//
// If old is kept as a noncurrent version, only its object row is freed, unless the version counts toward the allowance
// of a trash. A move in a place with a trash does not keep it.
func (w *WriteRequest) netGrowth(old *object.Info, hasAllowance bool) Size {
	if old == nil {
		return w.Size
	}
	b, k := w.Bucket, w.Replaces
	hasID := old.VersionName != "" && old.VersionName != object.NullVersion
	if (hasID || b.Versioning == bucket.Versioned) && !hasAllowance && !(w.Move && b.Trash) {
		return w.Size.minus(Size{1, object.EstimateQuotaBytes(k, old.Headers)})
	}
	return w.Size.minus(Size{1, old.Size + ObjectMetadataBytes(b, k, old.Headers)})
}

// errOverwritesPending is a retryable refusal: the write will fit once concurrent overwrites have freed their
// space.
var errOverwritesPending = fmt.Errorf("%w: the write will fit within the quota once concurrent overwrites have "+
	"finished", rpc.ErrOverloaded)

// tryAdmit implements Admit with usage snapshots no older than maxAge. old is the object that the write replaces, if
// known. It checks the net growth against the quotas but reserves the write's full size, since the old object is not
// freed until the write ends.
func (e *Enforcer) tryAdmit(ctx context.Context, w *WriteRequest, old *object.Info, maxAge time.Duration) (done func(),
	err error) {
	b := w.Bucket
	counted := make([]*cachedUsage, 0, 2)
	if b.Quota != (bucket.Quota{}) {
		a, err := e.bucketUsage(ctx, b.ID, maxAge)
		if err != nil {
			return nil, err
		}
		counted = append(counted, a)
	}

	var owner *cachedUsage
	if !b.Place {
		if owner, err = e.ownerUsage(ctx, b.Owner, maxAge); err != nil {
			return nil, err
		}
	}

	// The check and the reservation share one critical section. Otherwise concurrent writes could each fit
	// into the same remaining space.
	e.lock.Lock()
	defer e.lock.Unlock()
	if owner != nil && owner.quota != (bucket.Quota{}) {
		counted = append(counted, owner)
	}
	if len(counted) == 0 {
		return func() {}, nil
	}

	hasAllowance := counted[0].usage.ChargesOf(b).HasAllowance
	growth := w.netGrowth(old, hasAllowance)
	for _, a := range counted {
		switch {
		case hasAllowance:
			err = a.checkWriteWithAllowance(w, growth)
		case a == owner:
			err = a.checkWrite(a.quota, "access key "+string(b.Owner)+", for all buckets that it owns,", w, growth)
		default:
			err = a.checkWrite(b.Quota, "bucket "+b.Name, w, growth)
			if errors.Is(err, ErrExceeded) && b.Trash {
				err = fmt.Errorf("%w; deleted files count until they leave the trash", err)
			}
		}
		if err != nil {
			return nil, err
		}
	}
	if w.DryRun {
		return func() {}, nil
	}

	// the write may fail, so do not count the space that it would free
	growth.Objects, growth.Bytes = max(growth.Objects, 0), max(growth.Bytes, 0)
	return e.reserveWrite(counted, w, growth), nil
}

// checkWrite refuses a write that does not fit into quota q. The caller must hold Enforcer.lock.
func (u *cachedUsage) checkWrite(q bucket.Quota, subject string, w *WriteRequest, growth Size) error {
	if w.Move {
		if err := u.checkMove(q, subject, w); err != nil {
			return err
		}
	}
	used := u.chargedSize(w.Bucket)
	if err := checkQuota(q, subject, used, growth); err != nil {
		if checkQuota(q, subject, used.minus(u.replaced), growth) == nil {
			return errOverwritesPending
		}
		return err
	}
	return u.checkOverwriteCredit(q, w.Size.Bytes-max(growth.Bytes, 0))
}

// checkWriteWithAllowance applies the three rules of the package comment to a write to a place. The caller must hold
// Enforcer.lock.
func (u *cachedUsage) checkWriteWithAllowance(w *WriteRequest, growth Size) error {
	b := w.Bucket
	limit := b.Quota.Bytes
	subject := "bucket " + b.Name
	charges := u.usage.ChargesOf(b)
	addsBytes := limit > 0 && w.Size.Bytes > 0 // the completion of an upload adds none
	trashFull := &TrashFullError{Place: b.Name, Allowance: limit, Used: charges.Trash}
	if addsBytes && charges.Trash >= limit && !w.Move {
		return trashFull
	}

	if !w.Marker {
		err := u.checkWrite(b.Quota, subject, w, growth)

		// Apps change the dates of many files at once. Those that fitted without a credit do not count as overwrites,
		// although they will free as much as they have reserved.
		settled := u.chargedSize(b).minus(u.inFlight)
		if errors.Is(err, ErrExceeded) && growth != w.Size && !w.Move &&
			checkQuota(b.Quota, subject, settled, growth) == nil {
			return errOverwritesPending
		} else if err != nil {
			return err
		}
	}

	total := u.chargedSize(b).Bytes + charges.Trash
	if !w.Move { // the usage includes its source
		total += w.Size.Bytes
	}
	switch {
	case !addsBytes || total-limit <= limit:
		return nil
	case charges.Quota > limit:
		return &ExceededError{subject, "bytes", limit, charges.Quota, w.Size.Bytes}
	}
	return trashFull
}

// checkOverwriteCredit postpones a write that expects to free credit bytes, if the overwrites in progress would then
// expect to free more than can be stored. Otherwise a client could stall an overwrite, delete its object, store
// another through a second node, and repeat that without limit. The caller must hold Enforcer.lock.
func (u *cachedUsage) checkOverwriteCredit(q bucket.Quota, credit int64) error {
	pending := u.replaced.Bytes
	if q.Bytes > 0 && credit > 0 && pending > 0 && pending+credit > max(q.Bytes, u.usage.ChargedBytes()) {
		return errOverwritesPending
	}
	return nil
}

// checkMove refuses a move while the usage, with all admitted writes in full, is above quota q.
//
// Unlike an overwrite, a move may free nothing: it can be interrupted, its source can change, and concurrent moves
// can share one source. A node therefore lets only one move at a time exceed the quota, which limits the lasting
// excess to one object. The caller must hold Enforcer.lock.
func (u *cachedUsage) checkMove(q bucket.Quota, subject string, w *WriteRequest) error {
	err := checkQuota(q, subject, u.chargedSize(w.Bucket).minus(w.Size), w.Size) // the usage includes the source
	if err != nil && u.replaced != (Size{}) {
		return errOverwritesPending
	}
	return err
}

// reserveWrite adds a write's size to the cached usage of its bucket and owner. It returns the function to
// call when the write ends, after which only its net growth is counted, unless it is a move or the object
// that it replaces goes to a trash. The caller must hold e.lock.
func (e *Enforcer) reserveWrite(accounts []*cachedUsage, w *WriteRequest, growth Size) (done func()) {
	size, replaced := w.Size, w.Size.minus(growth)
	if w.Move || w.Bucket.Trash {
		growth = size
	}
	for _, a := range accounts {
		a.inFlight, a.replaced = a.inFlight.plus(size), a.replaced.plus(replaced)
	}
	return func() {
		e.lock.Lock()
		defer e.lock.Unlock()
		for _, a := range accounts {
			a.inFlight, a.completed = a.inFlight.minus(size), a.completed.plus(growth)
			a.replaced = a.replaced.minus(replaced)
		}
	}
}

// checkQuota returns an *ExceededError if used plus growth exceeds quota q.
func checkQuota(q bucket.Quota, subject string, used, growth Size) error {
	switch {
	case q.Bytes > 0 && growth.Bytes > 0 && used.Bytes+growth.Bytes > q.Bytes:
		return &ExceededError{subject, "bytes", q.Bytes, used.Bytes, growth.Bytes}
	case q.Objects > 0 && growth.Objects > 0 && used.Objects+growth.Objects > q.Objects:
		return &ExceededError{subject, "objects", q.Objects, used.Objects, growth.Objects}
	}
	return nil
}
