package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"granary/core/cluster/quorum"
	"granary/core/s3/policy"
	"granary/core/store/identity"
)

// ErrInvalidPlace means that a place was requested without a quota or for somebody who is not a user or group, or
// that a bucket is not a place.
var ErrInvalidPlace = errors.New("invalid place")

// ErrTrashNeedsVersioning means that versioning cannot be suspended, because the place has a trash.
var ErrTrashNeedsVersioning = errors.New("the trash of a place requires versioning")

// actionsAgainstTrash lists the actions that could destroy the contents of a trash, or remove its protection. No
// grant or policy allows them in a place that has one.
var actionsAgainstTrash = []policy.Action{"s3:DeleteObjectVersion", "s3:PutBucketVersioning",
	"s3:PutLifecycleConfiguration", "s3:DeleteBucket"}

// defaultPlaceName returns the default bucket name for the place of a user or group. That is the owner's name,
// unless a bucket cannot have it.
func defaultPlaceName(owner identity.KeyID, reservations []Reservation) string {
	name := owner.Name()
	if _, reserved := findReservedName(reservations, name); CheckName(name) == nil && !reserved {
		return name
	}
	return fmt.Sprintf("%.57s-files", strings.NewReplacer("_", "-", "@", "-", ".", "-").Replace(name))
}

// CreatePlace creates a place: a bucket with a quota and a trash, in which a user or group can read and write. They do
// not get the owner permission, with which they could publish the bucket, or delete it and recreate it without the
// quota.
//
// The quota and the trash are part of the name's Paxos record, from which every node derives both the grant and these
// settings. Creation is therefore a single durable step, and no node ever sees the grant without them.
//
// If quotaBytes is 0, a new place gets the quota of its user, or else the default quota. If the owner already has
// this place, CreatePlace changes only its quota, and only if one is given. It never grants access to an existing
// bucket. If name is empty, it is derived from the owner's name. Cost of a new place: as SetVersioning.
//
// Errors: ErrInvalidPlace, ErrInvalidName, ErrBucketExists, identity.ErrNoSuchKey,
// *quorum.Error, after which the call can be repeated.
func (s *Store) CreatePlace(ctx context.Context, name string, owner identity.KeyID, quotaBytes int64) (Bucket, error) {
	if owner.Kind() != identity.KindUser && owner.Kind() != identity.KindGroup {
		return Bucket{}, fmt.Errorf("%w: the owner is %.80q; want user/NAME or group/NAME", ErrInvalidPlace, owner)
	}
	k, err := s.identities.Key(ctx, owner)
	if err != nil {
		return Bucket{}, err
	}
	fallback, err := s.cluster.DefaultQuota()
	if err != nil {
		return Bucket{}, err
	}
	size := cmp.Or(quotaBytes, k.QuotaBytes, fallback)
	if size <= 0 {
		return Bucket{}, fmt.Errorf("%w: it needs a quota greater than zero", ErrInvalidPlace)
	}

	name = cmp.Or(name, defaultPlaceName(owner, s.config.Reservations))
	place := bucketIncarnation{Owner: owner, PlaceBytes: size, Trash: true}
	b, err := s.createBucket(ctx, name, nameRecord{Incarnation: place})
	if !errors.Is(err, ErrBucketOwned) {
		return b, err
	}

	// The owner's name is not proof enough, because the bucket may be that of a deleted user with the same name. That
	// deletion has removed the grant.
	row, _, err := s.readSameBucketForChange(ctx, b)
	if err != nil {
		return Bucket{}, err
	}
	switch b, _ = s.toBucket(row, name); {
	case !b.Place:
		return Bucket{}, fmt.Errorf("bucket %q: %w, and is not a place", name, ErrBucketExists)
	case !s.isActivePlace(&b):
		return Bucket{}, fmt.Errorf("bucket %q: %w: it belonged to an earlier %s, or their access was revoked", name,
			ErrBucketExists, owner)
	case quotaBytes != 0:
		b.Quota, err = s.SetQuota(ctx, b, func(q *Quota) { q.Bytes = quotaBytes })
	}
	return b, err
}

// isActivePlace reports whether b is a place to which its owner still has access.
func (s *Store) isActivePlace(b *Bucket) bool {
	g, granted := b.Grant(b.Owner)
	return b.Place && granted && !s.IsForFormerHolder(g)
}

// Places returns the places of a user or group in this node's copy, sorted by name.
func (s *Store) Places(owner identity.KeyID) ([]Bucket, error) {
	all, err := s.Search(SearchQuery{In: OwnedBy(owner)})
	return slices.DeleteFunc(all, func(b Bucket) bool { return !s.isActivePlace(&b) }), err
}

// SetTrash enables or disables the trash of a place, and returns the updated bucket.
//
// A place with a trash is versioned, its noncurrent versions expire as lifecycle.Rules.WithTrash describes, and Decide
// refuses everything that would remove them sooner. Disabling the trash keeps versioning and all versions.
//
// Errors: ErrInvalidPlace; lifecycle.ErrInvalid if a rule expires noncurrent versions;
// those of SetVersioning, after which the call can be repeated.
func (s *Store) SetTrash(ctx context.Context, b Bucket, enabled bool) (Bucket, error) {
	if !b.Place {
		return b, fmt.Errorf("%w: bucket %q is not a place, so it cannot have a trash", ErrInvalidPlace, b.Name)
	}
	if !enabled {
		b.Trash = false
		return b, trashSetting.set(ctx, s, b, false)
	}

	if err := b.Lifecycle.CheckCompatibleWithTrash(); err != nil {
		return b, err
	}
	if _, err := s.publishVersioning(ctx, b, Versioned); err != nil {
		return b, err
	}
	b.Versioning, b.Trash = Versioned, true
	if err := trashSetting.set(ctx, s, b, true); err != nil {
		return b, err
	}

	// Versioning may have been suspended between the two steps. A suspension that the register decides after this
	// third step finds the trash.
	err := s.SetVersioning(ctx, b, Versioned)
	return b, quorum.WrapPartialFailure(fmt.Sprintf("trash of bucket %q", b.Name), err)
}

// MayEmptyTrash reports whether a person is the owner of a private place, or has the grant to empty the trash of a
// shared one. The caller must have verified that they have signed in.
func (b *Bucket) MayEmptyTrash(c *identity.Caller) bool {
	return slices.ContainsFunc(b.Grants, func(g Grant) bool {
		ownsPlace := b.Place && g.Key == b.Owner && g.Key == c.Principal.ID
		return (ownsPlace || g.EmptyTrash) && c.ActsAs(g.Key, g.keyEnd)
	})
}
