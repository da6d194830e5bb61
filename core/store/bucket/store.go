package bucket

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/core/cluster/paxos"
	"granary/core/cluster/quorum"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/lib/limit"
	"granary/core/rt"
	"granary/core/s3/cors"
	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/s3/tagging"
	"granary/core/s3/website"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// confirmRate limits the quorum confirmations of lookup misses, per second and kind of lookup, for
// unauthenticated requests such as those with an unknown key and CORS preflights. A single client address may
// use half of the rate. All file lookups count as one address.
const confirmRate = 40

// FeatureGate reports which features all nodes of the cluster support. *membership.Cluster implements it.
type FeatureGate interface {
	// RequireFeatureLevel returns an error if the cluster's feature level is below the given level.
	RequireFeatureLevel(membership.FeatureLevel) error
}

// Config holds the dependencies of a Store. All fields are required.
type Config struct {
	Env       rt.Env // its wall clock determines the expiry of keys and tokens
	Tables    *table.Tables
	Rows      *Tables
	Registers *paxos.Registers
	Clock     *hlc.Clock
	Group     *rt.Group // the node's task group
	Cluster   FeatureGate
	// DeletionSteps run in order before a bucket is deleted. All nodes must have the same steps.
	DeletionSteps []DeletionStep
	// CheckStorageClasses fails while some nodes would drop default storage classes and lifecycle transitions.
	CheckStorageClasses func() error
}

// Store is a node's interface to buckets, access keys, grants and tokens. It is safe for concurrent use.
type Store struct {
	env        rt.Env
	tables     *table.Tables
	rows       *Tables
	registers  *paxos.Registers
	clock      *hlc.Clock
	group      *rt.Group
	limiter    *limit.Limiter
	cluster    FeatureGate
	policies   *policyCache
	limits     *policyCache // separate, because any client can fill it with session policies
	deletion   []DeletionStep
	writeLocks map[BucketID]lockedBucket // locked buckets found by the last sweep
	running    runningRequests
	buckets    *rowCache[bucketRow]
	keys       *rowCache[keyRow]
	providers  *rowCache[providerRow]

	checkStorageClasses func() error
}

// New returns the node's bucket store.
func New(c Config) *Store {
	tables, rows := c.Tables, c.Rows
	s := &Store{env: c.Env, tables: tables, rows: rows, registers: c.Registers, clock: c.Clock,
		buckets: newRowCache[bucketRow](c.Env), keys: newRowCache[keyRow](c.Env),
		running: runningRequests{lock: c.Env.NewLock()}, group: c.Group, deletion: c.DeletionSteps,
		limiter:  limit.NewLimiter(c.Env, confirmRate, time.Second),
		policies: newPolicyCache(c.Env), limits: newPolicyCache(c.Env), providers: newRowCache[providerRow](c.Env),
		cluster: c.Cluster}
	s.checkStorageClasses = c.CheckStorageClasses
	tables.RegisterFetch("bucket", func(r *replica.Reader, name []byte) ([]replica.Row, error) {
		return singleRow(rows.buckets.GetRow(r, name))
	})
	tables.RegisterFetch("key", func(r *replica.Reader, id []byte) ([]replica.Row, error) {
		return singleRow(rows.keys.GetRow(r, id))
	})
	tables.RegisterFetch("webhook", func(r *replica.Reader, name []byte) ([]replica.Row, error) {
		return singleRow(rows.webhooks.GetRow(r, name))
	})
	tables.RegisterFetch("provider", func(r *replica.Reader, issuer []byte) ([]replica.Row, error) {
		return singleRow(rows.providers.GetRow(r, issuer))
	})
	tables.RegisterFetch("file", func(r *replica.Reader, name []byte) ([]replica.Row, error) {
		return singleRow(rows.files.GetRow(r, name))
	})
	return s
}

func singleRow(row replica.Row, ok bool, err error) ([]replica.Row, error) {
	if !ok || err != nil {
		return nil, err
	}
	return []replica.Row{row}, nil
}

// readLocal reads a row of a global table from this node's copy. It returns the zero value if the row is
// missing.
func readLocal[T any](s *Store, t *replica.Table[T], sort string) (v T, err error) {
	err = s.tables.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) error {
		v, _, err = t.Get(r, []byte(sort))
		return err
	})
	return v, err
}

// rowCache caches the decoded form of rows that every request reads. An entry is valid as long as the stored
// row has the same bytes.
type rowCache[T any] struct {
	lock  rt.Locker
	rows  map[string]cachedRow[T]
	bytes int // of all entries added since the cache was last cleared
}

type cachedRow[T any] struct {
	value []byte
	row   T // shared; must not be modified
}

const (
	// rowCacheBytesMax limits the size of a rowCache. It holds UsersMax typical users with an access key each.
	rowCacheBytesMax = 16 << 20
	// cacheEntryBytes estimates the memory of a cache entry apart from its text.
	cacheEntryBytes = 512
)

func newRowCache[T any](env rt.Env) *rowCache[T] {
	return &rowCache[T]{lock: env.NewLock(), rows: map[string]cachedRow[T]{}}
}

// readLocal reads a row of a global table from this node's copy, through the cache. The caller must not
// modify the result.
func (d *rowCache[T]) readLocal(s *Store, t *replica.Table[T], sort string) (v T, err error) {
	err = s.tables.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) error {
		row, ok, err := t.GetRow(r, []byte(sort))
		if !ok || err != nil {
			return err
		}
		d.lock.Lock()
		defer d.lock.Unlock()
		known, ok := d.rows[sort]
		if !ok || !bytes.Equal(known.value, row.Value) {
			if known.row, err = t.Decode(row.Value); err != nil {
				return err
			}
			size := len(row.Value) + cacheEntryBytes
			if d.bytes += size; d.bytes > rowCacheBytesMax {
				clear(d.rows)
				d.bytes = size
			}
			known.value = bytes.Clone(row.Value)
			d.rows[sort] = known
		}
		v = known.row
		return nil
	})
	return v, err
}

// timestampedRow is implemented by rows that can report their newest timestamp.
type timestampedRow interface{ maxStamp() hlc.Stamp }

// readQuorum reads a row of a global table from a quorum of the voters.
func readQuorum[T any](ctx context.Context, s *Store, t *replica.Table[T], fetch, sort string) (v T, err error) {
	f, err := s.tables.FetchGlobal(ctx, fetch, []byte(sort), fmt.Sprintf("%s %q", fetch, sort))
	if err != nil {
		return v, err
	}
	defer f.Close()
	v, _, err = table.DecodeRow(f, t, []byte(sort))
	return v, err
}

// readForChange reads a row of a global table from a quorum, and also returns a timestamp above all
// timestamps in the row, so that an update wins despite clock skew.
func readForChange[T timestampedRow](ctx context.Context, s *Store, t *replica.Table[T], fetch, sort string) (v T,
	stamp hlc.Stamp, err error) {
	if v, err = readQuorum(ctx, s, t, fetch, sort); err == nil {
		stamp, err = s.clock.NowAfter(ctx, v.maxStamp())
	}
	return v, stamp, err
}

// readBucketForChange is like readForChange, but for a bucket that must exist. It falls back to the name's
// register, because the row of a new bucket may not have reached a quorum yet.
func (s *Store) readBucketForChange(ctx context.Context, name string) (bucketRow, hlc.Stamp, error) {
	row, stamp, err := readForChange(ctx, s, s.rows.buckets, "bucket", name)
	if _, ok := row.toBucket(name, s.policies); ok || err != nil {
		return row, stamp, err
	}
	decided, err := s.readNameRecord(ctx, name)
	if err != nil {
		return row, stamp, err
	}
	row = row.Join(decided.toBucketRow())
	if _, ok := row.toBucket(name, s.policies); !ok {
		return row, stamp, fmt.Errorf("bucket %q: %w", name, ErrNoSuchBucket)
	}
	stamp, err = s.clock.NowAfter(ctx, row.maxStamp())
	return row, stamp, err
}

// ByName looks up a bucket.
//
// Errors: ErrInvalidName; ErrNoSuchBucket, once confirmed by the name's register; *quorum.Error.
// Cost: no round trip if the bucket is in this node's copy and the node holds its lease, and otherwise one.
func (s *Store) ByName(ctx context.Context, name string) (Bucket, error) {
	return s.findBucket(ctx, name, func() error { return nil })
}

// CORS returns a bucket's CORS rules for an unauthenticated request. The quorum read that confirms that a
// bucket does not exist is rate limited.
func (s *Store) CORS(ctx context.Context, name string) (cors.Rules, error) {
	b, err := s.findBucket(ctx, name, func() error { return s.rateLimitLookupMiss(ctx, "bucket", name) })
	return b.CORS, err
}

// ByNameLocal looks up a bucket in this node's copy only, so that anonymous requests cost no round trip. It
// may miss a bucket that was just created.
func (s *Store) ByNameLocal(ctx context.Context, name string) (Bucket, error) {
	return s.findBucket(ctx, name, func() error { return fmt.Errorf("bucket %q: %w", name, ErrNoSuchBucket) })
}

// findBucket looks up a bucket in this node's copy and, if it is missing there, in the Paxos register of its
// name. It first calls beforeConfirm, which can return an error to skip that quorum read.
func (s *Store) findBucket(ctx context.Context, name string, beforeConfirm func() error) (Bucket, error) {
	if err := CheckName(name); err != nil {
		return Bucket{}, err
	}
	if err := s.tables.AwaitLease(ctx); err != nil {
		return Bucket{}, fmt.Errorf("bucket %q: %w", name, err)
	}
	row, err := s.buckets.readLocal(s, s.rows.buckets, name)
	if err != nil {
		return Bucket{}, err
	}
	b, ok := row.toBucket(name, s.policies)
	if !ok {
		if err := beforeConfirm(); err != nil {
			return Bucket{}, err
		}
		decided, err := s.readNameRecord(ctx, name)
		if err != nil {
			return Bucket{}, err
		}
		b, ok = row.Join(decided.toBucketRow()).toBucket(name, s.policies)
	}
	if !ok {
		return Bucket{}, fmt.Errorf("bucket %q: %w", name, ErrNoSuchBucket)
	}
	return b, nil
}

// rateLimitLookupMiss limits how often unauthenticated requests for unknown names may trigger a quorum read.
// It returns quorum.ErrUnavailable if the limit is exceeded.
func (s *Store) rateLimitLookupMiss(ctx context.Context, kind, name string) error {
	_, ok := s.limiter.Reserve(kind+" for "+limit.ClientFrom(ctx).Address, 2, 0)
	if ok {
		_, ok = s.limiter.Reserve(kind, 1, 0)
	}
	if ok {
		return nil
	}
	s.env.Count("confirmations_refused_total", 1)
	return fmt.Errorf("%s %.40q: %w: too many requests for unknown names, try again in a second", kind, name,
		quorum.ErrUnavailable)
}

// Create creates a bucket and grants owner all permissions. The bucket gets a new ID, so it contains nothing
// from an earlier bucket with the same name. Cost: two round trips.
//
// Errors: ErrInvalidName; ErrBucketOwned, returned together with the bucket; ErrBucketExists; *quorum.Error,
// which matches quorum.ErrUnknown if the bucket may have been created.
func (s *Store) Create(ctx context.Context, name string, owner KeyID) (Bucket, error) {
	if err := CheckName(name); err != nil {
		return Bucket{}, err
	}
	if name == MailDirectory && owner != MailKey {
		return Bucket{}, fmt.Errorf("bucket name %q: %w: it is reserved for the mail server", name, ErrInvalidName)
	}
	id := s.env.Secret(len(BucketID{}))
	n, err := s.changeNameRecord(ctx, name, func(n nameRecord) (bucketIncarnation, error) {
		now := n.Incarnation
		switch {
		case now.Live && bytes.Equal(now.ID, id):
			return now, nil // an interrupted attempt succeeded
		case now.Live && now.Owner == owner:
			return now, fmt.Errorf("bucket %q: %w", name, ErrBucketOwned)
		case now.Live:
			return now, fmt.Errorf("bucket %q: %w", name, ErrBucketExists)
		}
		return bucketIncarnation{Live: true, ID: id, Owner: owner}, nil
	})
	b, _ := n.toBucketRow().toBucket(name, s.policies)
	return b, err
}

func fullGrant(stamp hlc.Stamp) crdt.LWW[uint8] {
	return crdt.LWW[uint8]{Stamp: stamp, Value: grantRead | grantWrite | grantOwner}
}

// Delete deletes an empty bucket and aborts its multipart uploads. It locks the bucket against writes before
// checking that it is empty, and unlocks it if it is not.
//
// If the check takes too long because of tombstones, Delete fails with quorum.ErrUnavailable and leaves the bucket
// locked. A retry within deletionTimeout, at any node, continues the check.
//
// Errors: ErrBucketNotEmpty; ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error. After a
// *quorum.Error the bucket may refuse writes for a few minutes and its uploads may have been aborted; if the
// error matches quorum.ErrUnknown, the bucket may have been deleted.
func (s *Store) Delete(ctx context.Context, b Bucket) error {
	count, progress, err := s.lockWrites(ctx, b)
	if errors.Is(err, ErrNoSuchBucket) {
		return err
	}
	if err == nil {
		progress, err = s.runDeletionSteps(ctx, b, progress)
	}
	if err == nil && int(progress.Step) < len(s.deletion) {
		return s.suspendDeletion(ctx, b, count, progress)
	}
	if err != nil {
		if count == 0 {
			return err // the bucket may have been locked; the sweep releases such locks
		}
		s.tryUnlockWrites(ctx, b, count)
		return err
	}
	_, err = s.changeNameRecord(ctx, b.Name, func(now nameRecord) (bucketIncarnation, error) {
		switch {
		case !now.Incarnation.Live || !bytes.Equal(now.Incarnation.ID, b.ID[:]):
			return now.Incarnation, fmt.Errorf("bucket %q: %w", b.Name, ErrNoSuchBucket)
		case !now.Locked || now.WriteLock != count:
			return now.Incarnation, fmt.Errorf("bucket %q: %w: %w", b.Name, quorum.ErrUnavailable, errLockChanged)
		}
		return bucketIncarnation{}, nil
	})
	if err != nil {
		return err
	}
	s.group.Go("record deleted bucket", func(ctx context.Context) error {
		if err := s.setWriteLock(ctx, b.ID, writeLockRow{Count: count, State: bucketDeleted,
			Name: b.Name}); err != nil {
			s.env.Debug("failed to record a bucket deletion; the sweep will retry", "bucket", b.Name, "err", err)
		}
		return nil
	})
	return nil
}

// tryUnlockWrites releases the write lock after a failed bucket deletion. If that fails too, it logs a
// warning and leaves the lock to the sweep.
func (s *Store) tryUnlockWrites(ctx context.Context, b Bucket, count uint64) {
	if err := s.unlockWrites(ctx, b.Name, b.ID, count); err != nil {
		s.env.Warn("failed to unlock a bucket after a failed deletion; it will refuse writes for a few minutes",
			"bucket", b.Name, "err", err)
	}
}

// ChangeGrant applies change to an access key's grant on a bucket, as read from a quorum, and returns the
// updated bucket. A grant without permissions is removed. Concurrent updates for the same key are resolved by
// last writer wins. Cost: two round trips.
func (s *Store) ChangeGrant(ctx context.Context, name string, key KeyID, change func(*Grant)) (Bucket, error) {
	row, stamp, err := s.readBucketForChange(ctx, name)
	if err != nil {
		return Bucket{}, err
	}
	b, _ := row.toBucket(name, s.policies)
	g, _ := b.Grant(key)
	change(&g)
	delta := bucketRow{Incarnation: row.Incarnation, Grants: crdt.Map[KeyID, crdt.LWW[uint8]]{}.JoinKey(key,
		crdt.LWW[uint8]{Stamp: stamp, Value: g.permissionBits()})}
	if err := writeRow(ctx, s, s.rows.buckets, name, delta); err != nil {
		return Bucket{}, err
	}
	b, _ = row.Join(delta).toBucket(name, s.policies)
	return b, nil
}

// SetCORS replaces a bucket's CORS rules; an empty list removes them. Concurrent updates are resolved by last
// writer wins. Cost: two round trips.
//
// Errors: cors.ErrInvalid; ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error.
func (s *Store) SetCORS(ctx context.Context, b Bucket, rules cors.Rules) error {
	if len(rules) > 0 {
		if err := rules.Check(); err != nil {
			return err
		}
	}
	return corsSetting.set(ctx, s, b, rules)
}

// SetWebsite replaces a bucket's static website hosting configuration; nil disables hosting. Concurrent
// updates are resolved by last writer wins. Cost: two round trips.
//
// Errors: website.ErrInvalid; ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error.
func (s *Store) SetWebsite(ctx context.Context, b Bucket, site *website.Config) error {
	if site != nil {
		if err := site.Check(); err != nil {
			return err
		}
	}
	return websiteSetting.set(ctx, s, b, site)
}

// SetTags replaces a bucket's tags; an empty set removes them. Concurrent updates are resolved by last writer
// wins. Cost: two round trips.
//
// Errors: tagging.ErrInvalid; ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error.
func (s *Store) SetTags(ctx context.Context, b Bucket, tags tagging.Set) error {
	if err := tags.Check(); err != nil {
		return err
	}
	return tagsSetting.set(ctx, s, b, tags)
}

// SetLifecycle replaces a bucket's lifecycle rules; an empty list removes them. Concurrent updates are
// resolved by last writer wins. Cost: two round trips.
//
// Errors: lifecycle.ErrInvalid; ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error.
func (s *Store) SetLifecycle(ctx context.Context, b Bucket, rules lifecycle.Rules) error {
	if len(rules) > 0 {
		if err := rules.CheckAndAssignIDs(); err != nil {
			return err
		}
	}
	if rules.HasTransitions() {
		if err := s.checkStorageClasses(); err != nil {
			return fmt.Errorf("%w: transitions: %w", lifecycle.ErrInvalid, err)
		}
	}
	return lifecycleSetting.set(ctx, s, b, rules)
}

// SetConsistency sets the default consistency level of requests for a bucket's objects. Concurrent updates
// are resolved by last writer wins. Cost: two round trips.
//
// Errors: ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error.
func (s *Store) SetConsistency(ctx context.Context, b Bucket, level table.Consistency) error {
	return consistencySetting.set(ctx, s, b, level)
}

// SetPolicy replaces a bucket's policy; nil removes it. Concurrent updates are resolved by last writer wins.
// Cost: two round trips.
//
// Errors: ErrPublicBlocked; policy.ErrMalformed if the policy adds a principal that does not
// exist; ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error.
func (s *Store) SetPolicy(ctx context.Context, b Bucket, p *policy.Policy) error {
	if b.PublicAccessBlock != nil && b.PublicAccessBlock.BlockPublicPolicy && p.IsPublic() {
		return fmt.Errorf("bucket %q: %w", b.Name, ErrPublicBlocked)
	}
	known := b.Policy.AccessKeys()
	for _, id := range p.AccessKeys() {
		if slices.Contains(known, id) {
			continue
		}
		_, err := s.Key(ctx, KeyID(id))
		if errors.Is(err, ErrNoSuchKey) && CheckIdentityName(id) == nil {
			if _, asUser := s.Key(ctx, UserID(id)); !errors.Is(asUser, ErrNoSuchKey) {
				err = asUser
			}
		}
		if errors.Is(err, ErrNoSuchKey) || errors.Is(err, ErrKeyExpired) {
			return fmt.Errorf("%w: Principal: %w", policy.ErrMalformed, err)
		} else if err != nil {
			return err
		}
	}
	return policySetting.set(ctx, s, b, p.Document())
}

// SetPublicAccessBlock replaces a bucket's Block Public Access configuration; nil removes it. Concurrent
// updates are resolved by last writer wins. Cost: two round trips.
//
// Errors: ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error.
func (s *Store) SetPublicAccessBlock(ctx context.Context, b Bucket, block *policy.PublicAccessBlock) error {
	return blockSetting.set(ctx, s, b, block)
}

// readSameBucketForChange is like readBucketForChange, but returns ErrNoSuchBucket if the name now belongs to a
// different bucket than b.
func (s *Store) readSameBucketForChange(ctx context.Context, b Bucket) (bucketRow, hlc.Stamp, error) {
	row, stamp, err := s.readBucketForChange(ctx, b.Name)
	if err == nil && !bytes.Equal(row.Incarnation.Value.ID, b.ID[:]) {
		err = fmt.Errorf("bucket %q: %w", b.Name, ErrNoSuchBucket)
	}
	return row, stamp, err
}

// changeSettings updates a bucket's settings. It calls set with an empty row and a timestamp that exceeds the
// current row's, and writes the result.
func (s *Store) changeSettings(ctx context.Context, b Bucket, set func(*bucketRow, hlc.Stamp)) error {
	row, stamp, err := s.readSameBucketForChange(ctx, b)
	if err != nil {
		return err
	}
	delta := bucketRow{Incarnation: row.Incarnation}
	set(&delta, stamp)
	return writeRow(ctx, s, s.rows.buckets, b.Name, delta)
}

// LocalBuckets returns the buckets in this node's copy, sorted by name.
func (s *Store) LocalBuckets() (buckets []Bucket, err error) {
	err = s.tables.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) error {
		return s.rows.buckets.Scan(r, nil, nil, func(name []byte, row bucketRow) bool {
			if b, ok := row.toBucket(string(name), s.policies); ok {
				buckets = append(buckets, b)
			}
			return true
		})
	})
	return buckets, err
}

// BucketsVisibleTo returns the buckets that a caller can see, sorted by name; see Caller.CanSee.
//
// Errors: *quorum.Error. Cost: no round trip while this node holds its lease.
func (s *Store) BucketsVisibleTo(ctx context.Context, c *Caller) ([]Bucket, error) {
	if err := s.tables.AwaitLease(ctx); err != nil {
		return nil, fmt.Errorf("list of buckets: %w", err)
	}
	all, err := s.LocalBuckets()
	if err != nil {
		return nil, err
	}
	var visible []Bucket
	for _, b := range all {
		if c.CanSee(&b) {
			visible = append(visible, b)
		}
	}
	return visible, nil
}

// AwaitLease blocks until this node's copy includes every change to buckets, keys and tokens that is older
// than table.LeaseDuration.
//
// Errors: quorum.ErrUnavailable if the node is partitioned from the voters; context errors.
func (s *Store) AwaitLease(ctx context.Context) error { return s.tables.AwaitLease(ctx) }

// Grant returns an access key's grant on the bucket. ok is false if the key has no grant.
func (b Bucket) Grant(id KeyID) (g Grant, ok bool) {
	for _, g := range b.Grants {
		if g.Key == id {
			return g, true
		}
	}
	return Grant{Key: id}, false
}

func writeRow[T any](ctx context.Context, s *Store, t *replica.Table[T], sort string, v T) error {
	row, err := t.EncodeRow([]byte(sort), v)
	if err != nil {
		return err
	}
	if err := s.writeGlobal(ctx, sort, row); err != nil {
		return err
	}
	// Apply the row locally too, so that later requests to this node see the change even if it was not part
	// of the quorum.
	return s.tables.Apply(ctx, replica.GlobalPK(), []replica.Row{row})
}

// writeGlobal sends a row of a global table to all nodes, and waits for a write quorum of the voters.
func (s *Store) writeGlobal(ctx context.Context, subject string, row replica.Row) error {
	_, err := s.tables.WriteOne(ctx, table.Write{Subject: fmt.Sprintf("%q", subject), PK: replica.GlobalPK(),
		Global: true, Items: []table.WriteItem{{With: []replica.Row{row}}}})
	return err
}
