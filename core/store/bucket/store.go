package bucket

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"

	"granary/core/cluster/feature"
	"granary/core/cluster/paxos"
	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/lib/limit"
	"granary/core/rt"
	"granary/core/s3/cors"
	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/s3/tagging"
	"granary/core/s3/website"
	"granary/core/store/identity"
	"granary/core/store/internal/global"
	"granary/core/store/table"
)

// Config holds the dependencies of a Store. All fields except Features and Reservations are required.
type Config struct {
	Env       rt.Env
	Tables    *table.Tables
	Rows      *Tables
	Registers *paxos.Registers
	Clock     *hlc.Clock
	Group     *rt.Group // the node's task group
	Features  feature.Gates
	// Identities holds the access keys, users and groups that grants and policies refer to.
	Identities *identity.Store
	// Reservations protect the buckets of applications. All nodes must have the same reservations.
	Reservations []Reservation
	// DeletionSteps run in order before a bucket is deleted. All nodes must have the same steps.
	DeletionSteps []DeletionStep
	// FinishConditionalWrites completes or rules out every conditional write of a bucket's objects that was validated
	// before the barrier.
	FinishConditionalWrites func(context.Context, BucketID, *table.Barrier) error
}

// Store is a node's interface to buckets and grants. It is safe for concurrent use.
type Store struct {
	*dependencies
	config     Config
	rows       *Tables
	identities *identity.Store
	cluster    *ClusterStore

	buckets    *global.RowCache[bucketRow]
	policies   *global.PolicyCache
	features   feature.Gates
	running    runningRequests
	accepted   acceptedNames
	recoveries recoveryLog
}

// dependencies holds what a Store shares with its ClusterStore.
type dependencies struct {
	env       rt.Env
	global    *global.Client
	tables    *table.Tables
	registers *paxos.Registers
	clock     *hlc.Clock
	group     *rt.Group
}

// New returns the node's bucket store.
func New(c Config) *Store {
	d := &dependencies{
		env:       c.Env,
		global:    global.NewClient(c.Env, c.Tables, c.Clock),
		tables:    c.Tables,
		registers: c.Registers,
		clock:     c.Clock,
		group:     c.Group,
	}
	s := &Store{
		dependencies: d,
		config:       c,
		rows:         c.Rows,
		identities:   c.Identities,
		buckets:      global.NewRowCache[bucketRow](c.Env),
		policies:     global.NewPolicyCache(c.Env),
		features:     c.Features,
		running:      runningRequests{lock: c.Env.NewLock()},
		accepted:     acceptedNames{lock: c.Env.NewLock(), names: map[string]bool{}},
		recoveries:   recoveryLog{lock: c.Env.NewLock(), byName: map[string]Recovery{}},
	}
	s.cluster = &ClusterStore{
		dependencies: d,
		files:        c.Rows.files,
		webhooks:     c.Rows.webhooks,
		editQueues:   limit.NewKeyedMutex[string](c.Env),
	}

	c.Registers.OnAccept(s.accepted.addRegister)
	global.RegisterFetch(s.global, c.Rows.buckets, "bucket")
	global.RegisterFetch(s.global, c.Rows.webhooks, "webhook")
	global.RegisterFetch(s.global, c.Rows.files, "file")
	return s
}

// Cluster returns the store of the settings, files and locks that belong to no bucket.
func (s *Store) Cluster() *ClusterStore { return s.cluster }

// Identities returns the store of the access keys, users and groups that grants refer to.
func (s *Store) Identities() *identity.Store { return s.identities }

// readBucketForChange is like readForChange, but for a bucket that must exist. It falls back to the name's
// register, because the row of a new bucket may not have reached a quorum yet.
func (s *Store) readBucketForChange(ctx context.Context, name string) (bucketRow, hlc.Stamp, error) {
	row, stamp, err := global.ReadForChange(ctx, s.global, s.rows.buckets, "bucket", name)
	_, exists := s.toBucket(row, name)
	if err != nil {
		return row, stamp, err
	}
	if exists {
		return row, stamp, nil
	}
	decided, err := s.readNameRecord(ctx, name)
	if err != nil {
		return row, stamp, err
	}
	row = row.Join(decided.toBucketRow())
	if _, ok := s.toBucket(row, name); !ok {
		return row, stamp, fmt.Errorf("bucket %q: %w", name, ErrNoSuchBucket)
	}
	stamp, err = s.clock.NowAfter(ctx, row.MaxStamp())
	return row, stamp, err
}

// ByName looks up a bucket by its own name. The requests of clients use Resolve instead.
//
// Errors: ErrInvalidName; ErrNoSuchBucket, once confirmed by the name's register; *quorum.Error.
// Cost: no round trip if the bucket is in this node's copy and the node holds its lease, and otherwise one.
func (s *Store) ByName(ctx context.Context, name string) (Bucket, error) {
	return s.Names().findBucket(ctx, name, false, nil)
}

// CORS returns the CORS rules under a name or an alias, for an unauthenticated request. The quorum read that confirms
// that a bucket does not exist is rate limited.
func (s *Store) CORS(ctx context.Context, name string) (cors.Rules, error) {
	admitMiss := func() error { return s.global.AdmitLookupMiss(ctx, "bucket", name) }
	b, err := s.Names().findBucket(ctx, name, true, admitMiss)
	return b.CORS, err
}

// ByNameLocal looks up a bucket in this node's copy only, so that anonymous requests cost no round trip. It
// may miss a bucket that was just created.
func (s *Store) ByNameLocal(ctx context.Context, name string) (Bucket, error) {
	return s.Names().findBucket(ctx, name, false, func() error { return errNoSuchBucket(name) })
}

// findBucket looks up a bucket in this node's copy and, if it is missing there, in the Paxos register of its
// name. It first calls beforeConfirm, unless that is nil, which can return an error to skip that quorum read.
func (ns NameStore) findBucket(ctx context.Context, name string, acceptsAlias bool, beforeConfirm func() error) (Bucket,
	error) {
	if err := CheckName(name); err != nil {
		return Bucket{}, err
	}
	if err := ns.s.tables.AwaitLease(ctx); err != nil {
		return Bucket{}, fmt.Errorf("bucket %q: %w", name, err)
	}

	b, ok, err := ns.resolveRow(name, acceptsAlias, ns.readLocalRow)
	if err != nil {
		return Bucket{}, err
	}
	if ok {
		return b, nil
	}

	if beforeConfirm != nil {
		if err := beforeConfirm(); err != nil {
			return Bucket{}, err
		}
	}
	b, ok, err = ns.resolveRow(name, acceptsAlias, func(name string) (bucketRow, error) {
		row, err := ns.readLocalRow(name)
		if err != nil {
			return row, err
		}
		decided, err := ns.s.readNameRecord(ctx, name)
		return row.Join(decided.toBucketRow()), err
	})
	if !ok {
		return Bucket{}, cmp.Or(err, errNoSuchBucket(name))
	}
	return b, nil
}

func (ns NameStore) readLocalRow(name string) (bucketRow, error) {
	return ns.s.buckets.ReadLocal(ns.s.global, ns.s.rows.buckets, name)
}

func errNoSuchBucket(name string) error { return fmt.Errorf("bucket %q: %w", name, ErrNoSuchBucket) }

// Create creates a bucket and grants owner all permissions. The bucket gets a new ID, so it contains nothing
// from an earlier bucket with the same name.
//
// Cost: two round trips. A name that was used before takes at least one more, or table.LeaseDuration while a member of
// the cluster is unreachable.
//
// Errors: ErrInvalidName; ErrBucketOwned, returned together with the bucket; ErrBucketExists; *quorum.Error,
// which matches quorum.ErrUnknown if the bucket may have been created.
func (s *Store) Create(ctx context.Context, name string, owner identity.KeyID) (Bucket, error) {
	return s.createBucket(ctx, name, nameRecord{Incarnation: bucketIncarnation{Owner: owner}})
}

// CreateWithObjectLock is like Create, but the bucket has versioning and object lock. They are part of the decision
// that creates it, so no interruption leaves a bucket without them. Cost: as SetVersioning, and two more round trips.
func (s *Store) CreateWithObjectLock(ctx context.Context, name string, owner identity.KeyID) (Bucket, error) {
	return s.createBucket(ctx, name, nameRecord{Incarnation: bucketIncarnation{Owner: owner}, ObjectLock: true})
}

// createBucket implements Create. with holds ObjectLock, and an incarnation with the owner and, for a restored bucket,
// the creation time. If its PlaceBytes is not 0, the bucket is a place with that quota and possibly a trash.
func (s *Store) createBucket(ctx context.Context, name string, with nameRecord) (Bucket, error) {
	owner := with.Incarnation.Owner
	if err := s.Names().checkNewName(name, owner); err != nil {
		return Bucket{}, err
	}

	var err error
	if with.Incarnation.OwnerEnd, err = s.identities.BindOwner(ctx, owner); err != nil {
		return Bucket{}, err
	}

	// The ID is drawn once, outside the callback. Paxos may call that again after another node has completed
	// this call's proposal, and the ID is how it recognizes its own bucket.
	id := s.env.Secret(len(BucketID{}))
	with.Incarnation.Live, with.Incarnation.ID = true, id
	ready := true
	if with.Incarnation.Trash || with.ObjectLock {
		with.WriteLock, with.Versioning = firstWriteLock, Versioned
		if ready, err = s.enableVersioningAhead(ctx, name, with); err != nil {
			return Bucket{}, err
		}
	}

	n, err := s.Names().claimName(ctx, name, with, ready)
	if errors.Is(err, ErrBucketExists) {
		return s.Names().explainTakenName(name, n, owner)
	}
	if err == nil && with.ObjectLock {
		// Versions 0.1 and 0.2 do not derive object lock from the record, so they need the row.
		_, err = s.publishWriteRules(ctx, name, n)
	}
	b, _ := s.toBucket(n.toBucketRow(), name)
	return b, err
}

// explainTakenName returns the existing bucket of a name, and the error for an attempt of owner to create it. The
// name's record has only the creator, so it also takes the row to tell the owner.
func (ns NameStore) explainTakenName(name string, n nameRecord, owner identity.KeyID) (Bucket, error) {
	row, err := ns.s.buckets.ReadLocal(ns.s.global, ns.s.rows.buckets, name)
	if err != nil {
		return Bucket{}, err
	}
	existing := n.toBucketRow()
	if row.Incarnation.Stamp == n.Stamp {
		existing.Owner = row.Owner
	}
	b, _ := ns.s.toBucket(existing, name)
	if n.Incarnation.Live && b.Owner == owner {
		return b, fmt.Errorf("bucket %q: %w", name, ErrBucketOwned)
	}
	return b, n.errTaken(name)
}

// Delete deletes an empty bucket and aborts its multipart uploads. It locks the bucket against writes before
// checking that it is empty, and unlocks it if it is not.
//
// If the check takes too long because of tombstones, Delete fails with quorum.ErrUnavailable and ErrDeletionUnfinished,
// and leaves the bucket locked. A retry within changeTimeout, at any node, continues the check.
//
// Errors: ErrBucketNotEmpty; ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error. After a
// *quorum.Error the bucket may refuse writes for a few minutes and its uploads may have been aborted; if the
// error matches quorum.ErrUnknown, the bucket may have been deleted.
func (s *Store) Delete(ctx context.Context, b Bucket) error {
	// Lock first. Otherwise a write could be acknowledged behind the check, and vanish with the bucket.
	locked, barrier, err := s.lockWrites(ctx, b)
	count, progress := locked.WriteLock, locked.Deletion
	if errors.Is(err, ErrNoSuchBucket) {
		return err
	}
	if err == nil {
		progress, err = s.runDeletionSteps(ctx, b, barrier, progress)
	}
	if err == nil && int(progress.Step) < len(s.config.DeletionSteps) {
		return s.suspendDeletion(ctx, b, count, progress)
	}
	if err != nil {
		if count == 0 {
			return err // the bucket may have been locked; the sweep releases such locks
		}
		s.tryUnlockWrites(b, count)
		return err
	}

	// This change of the name's register is the deletion.
	_, err = s.changeNameRecord(ctx, b.Name, func(now nameRecord) (nameRecord, error) {
		switch {
		case !now.isBucket(b.ID): // deleted during this request, so a retry must not be invited to delete its successor
			return now, fmt.Errorf("bucket %q: %w", b.Name, ErrNoSuchBucket)
		case !now.Locked || now.WriteLock != count:
			// The lock may have been released since the check, so the bucket is no longer known to be empty.
			return now, fmt.Errorf("bucket %q: %w: %w", b.Name, quorum.ErrUnavailable, errLockChanged)
		}
		return nameRecord{}, nil
	})
	if err != nil {
		// Keep the lock, because the deletion may have been decided. The sweep finds out.
		return err
	}

	// The lock already refuses writes, so the client need not wait for this record.
	s.group.Go("record deleted bucket", func(ctx context.Context) error {
		if err := s.recordDeletion(ctx, b.Name, b.ID, count); err != nil {
			s.env.Debug("failed to record a bucket deletion; the sweep will retry", "bucket", b.Name, "err", err)
		}
		return nil
	})
	return nil
}

// tryUnlockWrites releases the write lock after a failed bucket deletion. If that fails too, it logs a
// warning and leaves the lock to the sweep. It does not use the request's context, because the deletion may have
// failed only because its client has disconnected.
func (s *Store) tryUnlockWrites(b Bucket, count uint64) {
	if err := s.unlockWrites(s.env.Background(), b, count); err != nil {
		s.env.Warn("failed to unlock a bucket after a failed deletion; it will refuse writes for a few minutes",
			"bucket", b.Name, "err", err)
	}
}

// ChangeGrant applies change to an access key's grant on a bucket, as read from a quorum, and returns the
// updated bucket. A grant without permissions is removed.
func (s *Store) ChangeGrant(ctx context.Context, name string, key identity.KeyID, change func(*Grant)) (Bucket, error) {
	row, err := s.editRow(ctx, name, func(row bucketRow, delta *bucketRow, stamp hlc.Stamp) error {
		entry, err := s.newGrantEntry(ctx, row, key)
		if err != nil {
			return err
		}
		b, _ := s.toBucket(row, name)
		g, _ := b.Grant(key)
		if g.keyEnd != 0 && g.keyEnd < entry.KeyEnd { // it was made for an earlier holder of the name
			g = Grant{Key: key}
		}

		change(&g)
		entry.Stamp, entry.Value = stamp, g.permissionBits()
		delta.Grants = delta.Grants.JoinKey(key, entry)
		return nil
	})
	if err != nil {
		return Bucket{}, err
	}
	b, _ := s.toBucket(row, name)
	return b, nil
}

// SetCORS replaces a bucket's CORS rules; an empty list removes them.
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

// SetWebsite replaces a bucket's static website hosting configuration; nil disables hosting.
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

// SetTags replaces a bucket's tags; an empty set removes them.
//
// Errors: tagging.ErrInvalid; ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error.
func (s *Store) SetTags(ctx context.Context, b Bucket, tags tagging.Set) error {
	if err := tags.Check(); err != nil {
		return err
	}
	return tagsSetting.set(ctx, s, b, tags)
}

// SetLifecycle replaces a bucket's lifecycle rules; an empty list removes them.
//
// Errors: lifecycle.ErrInvalid; ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error.
func (s *Store) SetLifecycle(ctx context.Context, b Bucket, rules lifecycle.Rules) error {
	if len(rules) > 0 {
		if err := rules.CheckAndAssignIDs(); err != nil {
			return err
		}
	}
	if b.Trash {
		if err := rules.CheckCompatibleWithTrash(); err != nil {
			return err
		}
	}
	return lifecycleSetting.set(ctx, s, b, rules)
}

// SetPublicAccessBlock replaces a bucket's Block Public Access configuration; nil removes it. It sets
// block.BlockShareLinks.
//
// Errors: ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error.
func (s *Store) SetPublicAccessBlock(ctx context.Context, b Bucket, block *policy.PublicAccessBlock) error {
	if block != nil {
		block.BlockShareLinks = block.RestrictPublicBuckets
	}
	return blockSetting.set(ctx, s, b, block)
}

// readSameBucketForChange is like readBucketForChange, but returns ErrRecreated if the name now belongs to a
// different bucket than b.
func (s *Store) readSameBucketForChange(ctx context.Context, b Bucket) (bucketRow, hlc.Stamp, error) {
	row, stamp, err := s.readBucketForChange(ctx, b.Name)
	if err == nil && !bytes.Equal(row.Incarnation.Value.ID, b.ID[:]) {
		err = fmt.Errorf("bucket %q: %w", b.Name, ErrRecreated)
	}
	return row, stamp, err
}

// changeSettings updates a bucket's settings. It calls set with an empty row and a timestamp that exceeds the
// current row's, and writes the result.
func (s *Store) changeSettings(ctx context.Context, b Bucket, set func(*bucketRow, hlc.Stamp)) error {
	return s.editSameRow(ctx, b, func(_ bucketRow, delta *bucketRow, stamp hlc.Stamp) error {
		set(delta, stamp)
		return nil
	})
}

// AwaitLease blocks until this node's copy includes every change to buckets, keys and tokens that is older
// than table.LeaseDuration.
//
// Errors: quorum.ErrUnavailable if the node is partitioned from the voters; context errors.
func (s *Store) AwaitLease(ctx context.Context) error { return s.tables.AwaitLease(ctx) }

// CatchUp blocks until this node's copy includes every change to buckets, keys and tokens that was acknowledged before
// the call.
//
// Errors: the same as AwaitLease.
func (s *Store) CatchUp(ctx context.Context) error { return s.tables.CatchUp(ctx) }

// Grant returns an access key's grant on the bucket. ok is false if the key has no grant.
func (b Bucket) Grant(id identity.KeyID) (g Grant, ok bool) {
	for _, g := range b.Grants {
		if g.Key == id {
			return g, true
		}
	}
	return Grant{Key: id}, false
}
