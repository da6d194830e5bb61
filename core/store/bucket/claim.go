package bucket

import (
	"context"
	"errors"
	"fmt"

	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/store/identity"
	"granary/core/store/table/replica"
)

// NameStore is the part of a Store that decides which bucket a name stands for. It is safe for concurrent use.
type NameStore struct{ s *Store }

// Names returns the part of the store that holds the aliases of buckets.
func (s *Store) Names() NameStore { return NameStore{s} }

// checkNewName checks that a name is valid, and not reserved for another owner.
func (ns NameStore) checkNewName(name string, owner identity.KeyID) error {
	if r, reserved := findReservedName(ns.s.config.Reservations, name); reserved && owner != r.Owner {
		return fmt.Errorf("bucket name %q: %w: it is reserved for %s", name, ErrInvalidName, r.Application)
	}
	return CheckName(name)
}

// claimName gives a free name to the bucket or the alias in with, and returns the name's record. If ready is false, it
// only finds out that the name is taken.
//
// Errors: ErrBucketExists, with the record of the holder; *quorum.Error.
func (ns NameStore) claimName(ctx context.Context, name string, with nameRecord, ready bool) (nameRecord, error) {
	id := BucketID(with.Incarnation.ID)
	var prepared hlc.Stamp // of the latest result of prepareReuse; a new name has none
	claim := func(now nameRecord) (nameRecord, error) {
		switch held := now.Incarnation; {
		case with.Incarnation.Live && now.isBucket(id), held.isAliasOf(id):
			return now, nil // an interrupted attempt succeeded
		case held.Live:
			return now, ErrBucketExists
		case !ready: // the name has become free in the meantime
			return now, fmt.Errorf("bucket %q: %w: %w", name, quorum.ErrUnavailable, errLockChanged)
		case now.Stamp != prepared:
			return now, fmt.Errorf("bucket %q: %w: %w", name, quorum.ErrUnavailable, errUnannouncedDeletion)
		case held.AliasOf != "":
			return now, ErrBucketExists
		}
		return with, nil
	}

	// This node usually knows the deletion already. Otherwise the register reveals it, and the claim is repeated.
	n, err := ns.s.readPublishedRecord(name)
	if err != nil {
		return nameRecord{}, err
	}
	for range 2 {
		if !n.Incarnation.Live && n.Stamp != prepared {
			if n, err = ns.prepareReuse(ctx, name, n); err != nil {
				// Whatever the outcome of those writes, the name has definitely not been claimed.
				return nameRecord{}, fmt.Errorf("bucket %q: %w: %v", name, quorum.ErrUnavailable, err)
			}
			prepared = n.Stamp
		}
		if n, err = ns.s.changeNameRecord(ctx, name, claim); !errors.Is(err, errUnannouncedDeletion) {
			break
		}
	}
	return n, err
}

// prepareReuse takes the record of a deletion or of an alias, and removes the alias if it is void. It returns either
// the record of a holder, or that of a deletion which every node knows.
func (ns NameStore) prepareReuse(ctx context.Context, name string, n nameRecord) (nameRecord, error) {
	if alias := n.Incarnation; alias.AliasOf != "" {
		isInUse, err := ns.confirmBucket(ctx, alias.AliasOf, alias.bucketID())
		if err != nil {
			return n, err
		}
		if isInUse {
			return n, nil
		}
		if n, err = ns.endAlias(ctx, name, n); err != nil {
			return n, err
		}
	}
	return n, ns.announceDeletion(ctx, name, n)
}

// errTaken returns the error for a claim of a name that has the record n.
func (n nameRecord) errTaken(name string) error {
	if holder := n.Incarnation.AliasOf; holder != "" {
		return fmt.Errorf("bucket %q: %w: the name is an alias of %q", name, ErrBucketExists, holder)
	}
	return fmt.Errorf("bucket %q: %w", name, ErrBucketExists)
}

// errUnannouncedDeletion means that a name cannot be reused yet, because some node may still resolve it to the deleted
// bucket.
var errUnannouncedDeletion = errors.New("a bucket of this name has just been deleted")

// announceDeletion returns once every node has the decided record of a deletion, or has lost its lease.
//
// findBucket confirms a miss with the name's register, but not a hit. A node that still had the deleted bucket would
// therefore serve it, empty and with its old permissions, in place of its successor.
func (ns NameStore) announceDeletion(ctx context.Context, name string, deletion nameRecord) error {
	row, err := ns.s.rows.buckets.EncodeRow([]byte(name), deletion.toBucketRow())
	if err != nil {
		return err
	}
	barrier, err := ns.s.tables.WriteToAll(ctx, fmt.Sprintf("deletion of bucket %q", name), []replica.Row{row})
	if err != nil {
		return err
	}
	return barrier.AwaitAll(ctx)
}
