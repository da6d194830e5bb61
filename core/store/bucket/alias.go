package bucket

import (
	"context"
	"errors"
	"fmt"

	"granary/core/cluster/feature"
	"granary/core/lib/kv"
	"granary/core/store/internal/global"
	"granary/core/store/table/replica"
)

// An alias is a further name of a bucket. The register of that name decides it, as it would a bucket, so a name has one
// holder, and adding or removing an alias is one durable step. The record has the bucket's ID, which is never reused.
// The deletion of the bucket therefore voids its aliases at once and for good. The next claim of such a name removes
// the record.

// FeatureAliases allows buckets to have aliases.
const FeatureAliases feature.Feature = 8

// ErrNoSuchAlias means that a name is not an alias of the bucket.
var ErrNoSuchAlias = errors.New("no such alias")

// Resolve is like ByName, but also accepts an alias. The result has the bucket's own name.
func (s *Store) Resolve(ctx context.Context, name string) (Bucket, error) {
	return s.Names().findBucket(ctx, name, true, nil)
}

// ResolveLocal is like ByNameLocal, but also accepts an alias.
func (s *Store) ResolveLocal(ctx context.Context, name string) (Bucket, error) {
	return s.Names().findBucket(ctx, name, true, func() error { return errNoSuchBucket(name) })
}

// OwnName returns the name of the bucket that an alias in this node's copy stands for, and any other name unchanged.
//
// Errors: those of Resolve, but only for an alias.
func (ns NameStore) OwnName(ctx context.Context, name string) (string, error) {
	if CheckName(name) != nil {
		return name, nil
	}
	if row, _ := ns.readLocalRow(name); row.Incarnation.Value.AliasOf == "" { // the caller's lookup reports the error
		return name, nil
	}
	b, err := ns.s.Resolve(ctx, name)
	return b.Name, err
}

// resolveRow returns the bucket of a name, or of an alias, from the rows that read returns. ok is false if there is
// none.
func (ns NameStore) resolveRow(name string, acceptsAlias bool, read func(name string) (bucketRow, error)) (b Bucket,
	ok bool, err error) {
	row, err := read(name)
	if err != nil {
		return Bucket{}, false, err
	}
	if alias := row.Incarnation.Value; acceptsAlias && alias.AliasOf != "" {
		b, ok, err = ns.resolveRow(alias.AliasOf, false, read)
		return b, ok && alias.isAliasOf(b.ID), err
	}
	b, ok = ns.s.toBucket(row, name)
	return b, ok, nil
}

// Aliases returns the aliases of a bucket in this node's copy, sorted.
func (ns NameStore) Aliases(id BucketID) (names []string, err error) {
	err = ns.s.tables.Store.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) error {
		names = listAliases(r, id)
		return nil
	})
	return names, err
}

func listAliases(r *replica.Reader, id BucketID) (names []string) {
	prefix := Set{setAliasOf, id}.entryKey("")
	for _, key := range kv.Keys(r.Records(), prefix, kv.PrefixEnd(prefix)) {
		names = append(names, string(key[len(prefix):]))
	}
	return names
}

// AddAlias gives a bucket a further name. It succeeds if the bucket already has that alias. Cost: that of Create, and
// two more round trips.
//
// Errors: ErrInvalidName; ErrBucketExists if the name is taken; ErrNoSuchBucket; those of feature.Gates; *quorum.Error,
// after which the call can be repeated.
func (ns NameStore) AddAlias(ctx context.Context, b Bucket, name string) error {
	if err := ns.s.features.Require(FeatureAliases); err != nil {
		return err
	}
	if err := ns.checkNewName(name, ""); err != nil {
		return err
	}
	if b.ReservedFor != "" { // the application would take one of its buckets for another
		return fmt.Errorf("alias %q: %w: the buckets of %s have one name", name, ErrInvalidName, b.ReservedFor)
	}
	exists, err := ns.confirmBucket(ctx, b.Name, b.ID)
	if err != nil {
		return err
	}
	if !exists {
		return errNoSuchBucket(b.Name)
	}

	with := nameRecord{Incarnation: bucketIncarnation{ID: b.ID[:], AliasOf: b.Name}}
	n, err := ns.claimName(ctx, name, with, true)
	if errors.Is(err, ErrBucketExists) {
		return n.errTaken(name)
	}
	if err != nil {
		return err
	}
	// A node that catches up, as for a backup, must find the alias.
	return global.Write(ctx, ns.s.global, ns.s.rows.buckets, name, n.toBucketRow())
}

// RemoveAlias removes an alias of a bucket, and returns once no node that has a lease resolves it.
//
// Errors: ErrInvalidName; ErrNoSuchAlias; *quorum.Error, after which the alias may have been removed.
func (ns NameStore) RemoveAlias(ctx context.Context, b Bucket, name string) error {
	if err := CheckName(name); err != nil {
		return err
	}
	n, err := ns.readLatestRecord(ctx, name)
	if err != nil {
		return err
	}
	if !n.Incarnation.isAliasOf(b.ID) {
		return fmt.Errorf("bucket %q: %w: %q", b.Name, ErrNoSuchAlias, name)
	}
	if n, err = ns.endAlias(ctx, name, n); err != nil {
		return err
	}
	return ns.announceDeletion(ctx, name, n)
}

// endAlias frees a name if it still has the given record of an alias, and returns the name's latest record.
func (ns NameStore) endAlias(ctx context.Context, name string, alias nameRecord) (nameRecord, error) {
	return ns.s.changeNameRecord(ctx, name, func(now nameRecord) (nameRecord, error) {
		if now.Stamp != alias.Stamp {
			return now, nil
		}
		return nameRecord{}, nil
	})
}

// confirmBucket reports whether the register of a name still has the bucket with an ID.
func (ns NameStore) confirmBucket(ctx context.Context, name string, id BucketID) (bool, error) {
	n, err := ns.readLatestRecord(ctx, name)
	return n.isBucket(id), err
}
