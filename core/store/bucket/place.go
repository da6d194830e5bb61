package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"granary/core/cluster/membership"
	"granary/core/store/identity"
)

// ErrInvalidPlace means that a place was requested without a quota, or for somebody who is not a user or group.
var ErrInvalidPlace = errors.New("invalid place")

// defaultPlaceName returns the default bucket name for the place of a user or group. That is the owner's name,
// unless a bucket cannot have it.
func defaultPlaceName(owner identity.KeyID, reservations []Reservation) string {
	name := owner.Name()
	if _, reserved := findReservedName(reservations, name); CheckName(name) == nil && !reserved {
		return name
	}
	return fmt.Sprintf("%.57s-files", strings.NewReplacer("_", "-", "@", "-", ".", "-").Replace(name))
}

// CreatePlace creates a place: a bucket with a quota, in which a user or group can read and write. They do not get
// the owner permission, with which they could publish the bucket, or delete it and recreate it without the quota.
//
// The quota is part of the name's Paxos record, from which every node derives both the grant and the quota setting.
// Creation is therefore a single durable step, and no node ever sees the grant without the quota.
//
// If quotaBytes is 0, a new place gets the quota of its user, or else the default quota. If the owner already has
// this place, CreatePlace changes only its quota, and only if one is given. It never grants access to an existing
// bucket. If name is empty, it is derived from the owner's name. Cost: two round trips for a new place.
//
// Errors: ErrInvalidPlace, ErrInvalidName, ErrBucketExists, identity.ErrNoSuchKey,
// membership.ErrUpgradeUnfinished; *quorum.Error, after which the call can be repeated.
func (s *Store) CreatePlace(ctx context.Context, name string, owner identity.KeyID, quotaBytes int64) (Bucket, error) {
	if owner.Kind() != identity.KindUser && owner.Kind() != identity.KindGroup {
		return Bucket{}, fmt.Errorf("%w: the owner is %.80q; want user/NAME or group/NAME", ErrInvalidPlace, owner)
	}
	if err := s.requireFeature(membership.FeaturePlaces); err != nil {
		return Bucket{}, err
	}
	k, err := s.identities.Key(ctx, owner)
	if err != nil {
		return Bucket{}, err
	}
	fallback, err := s.DefaultQuota()
	if err != nil {
		return Bucket{}, err
	}
	size := cmp.Or(quotaBytes, k.QuotaBytes, fallback)
	if size <= 0 {
		return Bucket{}, fmt.Errorf("%w: it needs a quota greater than zero", ErrInvalidPlace)
	}

	name = cmp.Or(name, defaultPlaceName(owner, s.reservations))
	b, err := s.createBucket(ctx, name, bucketIncarnation{Owner: owner, PlaceBytes: size})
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
	case !b.isActivePlace():
		return Bucket{}, fmt.Errorf("bucket %q: %w: it belonged to an earlier %s, or their access was revoked", name,
			ErrBucketExists, owner)
	case quotaBytes != 0:
		b.Quota, err = s.SetQuota(ctx, b, func(q *Quota) { q.Bytes = quotaBytes })
	}
	return b, err
}

// isActivePlace reports whether b is a place to which its owner still has access.
func (b *Bucket) isActivePlace() bool {
	_, granted := b.Grant(b.Owner)
	return b.Place && granted
}

// Places returns the places of a user or group in this node's copy, sorted by name.
func (s *Store) Places(owner identity.KeyID) ([]Bucket, error) {
	all, err := s.Search(SearchQuery{In: OwnedBy(owner)})
	return slices.DeleteFunc(all, func(b Bucket) bool { return !b.isActivePlace() }), err
}
