package bucket

import (
	"context"
	"errors"
	"slices"

	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/identity"
	"granary/core/store/table/replica"
)

// keyCleanupConcurrency is the number of buckets from which a deleted key's permissions are removed in
// parallel.
const keyCleanupConcurrency = 8

// RemovePrincipal implements identity.Config.RemoveFromBuckets.
func (s *Store) RemovePrincipal(ctx context.Context, id identity.KeyID, names []string) error {
	// The index is local, and must include the access that was granted a moment ago through another node.
	if err := s.tables.CatchUp(ctx); err != nil {
		return err
	}

	ranges := []nameRange{{set: withPrincipal(string(id))}}
	for _, name := range names {
		ranges = append(ranges, nameRange{set: withPrincipal(name)})
	}
	buckets, err := s.readRanges(ranges, SearchQuery{}, func(b *Bucket) bool {
		_, ok := b.Grant(id)
		return ok || slices.ContainsFunc(names, b.Policy.NamesAccessKey)
	})
	if err != nil {
		return err
	}
	return rt.Each(ctx, s.env, "forget key", keyCleanupConcurrency, len(buckets),
		func(ctx context.Context, i int) error { return s.removeKeyAccess(ctx, buckets[i].Name, id, names) })
}

// removeKeyAccess removes from a bucket the grant of id and the policy statements for the principals in names,
// based on a quorum read of the bucket's row.
func (s *Store) removeKeyAccess(ctx context.Context, name string, id identity.KeyID, names []string) error {
	_, err := s.editRow(ctx, name, func(row bucketRow, delta *bucketRow, stamp hlc.Stamp) (err error) {
		b, _ := s.toBucket(row, name)
		p := b.Policy
		for _, principal := range names {
			if p, err = p.WithoutAccessKey(name, principal); err != nil {
				return err
			}
		}

		if g, _ := row.Grants.Get(id); g.Value != 0 {
			delta.Grants = delta.Grants.JoinKey(id, grantEntry{Stamp: stamp, KeyBorn: g.KeyBorn})
		}
		if p != b.Policy {
			delta.assignPolicy(stamp, p, bindingsUsedBy(p, b.PolicyBindings))
		}
		return nil
	})
	if errors.Is(err, ErrNoSuchBucket) {
		return nil // the bucket was deleted concurrently
	}
	return err
}

// StaleStatement is a bucket whose policy allows access to a principal that was deleted.
type StaleStatement struct {
	Bucket    string
	Principal identity.KeyID
	// Inherited is set if the name has been taken again since. The new principal has the access, unless the policy
	// has bindings.
	Inherited bool
}

// StaleStatements returns the stale statements in this node's copy. It recognizes an inherited statement only while
// the policy is older than the new principal. Cost: a scan of the access keys, and no round trip.
func (s *Store) StaleStatements() (stale []StaleStatement, err error) {
	deleted, err := s.identities.DeletedNames()
	if err != nil {
		return nil, err
	}
	for _, d := range deleted {
		buckets, err := s.readRanges([]nameRange{{set: withPrincipal(string(d.ID))}}, SearchQuery{},
			func(b *Bucket) bool { return slices.ContainsFunc(d.Principals, b.Policy.NamesAccessKey) })
		if err != nil {
			return nil, err
		}
		for _, b := range buckets {
			row, err := s.buckets.ReadLocal(s.global, s.rows.buckets, b.Name)
			if err != nil {
				return nil, err
			}
			inherited := !d.Recreated.IsZero()
			if !inherited || row.Policy.Stamp.Time().Before(d.Recreated) {
				stale = append(stale, StaleStatement{Bucket: b.Name, Principal: d.ID, Inherited: inherited})
			}
		}
	}
	return stale, nil
}

// grantBirthHooks returns the hooks that drop the grants of collected keys. Without them, a bucket's row would grow
// with every key that ever had access to it.
func grantBirthHooks() replica.BirthHooks[bucketRow] {
	return replica.BirthHooks[bucketRow]{
		Births: func(b bucketRow) (all []replica.Birth) {
			for _, g := range b.Grants.All() {
				all = append(all, replica.Birth{At: g.KeyBorn, Role: replica.BirthOfReferent})
			}
			return all
		},
		DropReferences: func(b bucketRow, isCollected func(hlc.Stamp) bool) bucketRow {
			b.Grants = b.Grants.FilterMap(func(_ identity.KeyID, g grantEntry) (grantEntry, bool) {
				return g, !isCollected(g.KeyBorn)
			})
			return b
		},
	}
}

// newGrantEntry returns an entry for a bucket's row that is bound to the latest incarnation of a key. It has neither a
// timestamp nor permissions yet.
func (s *Store) newGrantEntry(ctx context.Context, row bucketRow, key identity.KeyID) (grantEntry, error) {
	lifetime, err := s.identities.LifetimeOf(ctx, key)

	// An entry without a birth, such as the owner's, must not get one, because no range tombstone would cover its older
	// copies.
	if old, exists := row.Grants.Get(key); exists && old.KeyBorn == 0 {
		lifetime.Born = 0
	}
	return grantEntry{KeyBorn: lifetime.Born, KeyEnd: lifetime.End}, err
}

// IsForFormerHolder reports whether this node's copy shows that a grant's key has been deleted and created again since.
// Such a grant allows nothing.
func (s *Store) IsForFormerHolder(g Grant) bool {
	if !s.identities.HasEnded(g.Key, g.keyEnd) {
		return false
	}
	k, _ := s.identities.LocalKey(g.Key)
	return k.ID != ""
}
