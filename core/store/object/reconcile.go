package object

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"

	"granary/core/cluster/quorum"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// errStateChanged means that a key's state has changed since it was read.
var errStateChanged = errors.New("the object changed concurrently")

// versionWithContent is a version together with the content rows that must accompany any write of it.
type versionWithContent struct {
	version
	content []replica.Row
}

// rowVersionID returns the version ID under which the version's row is read. An object that predates versioning is
// the null version.
func (v version) rowVersionID() string { return cmp.Or(v.s3VersionID(), NullVersion) }

// outdatedBy reports whether object row state v is a stale copy of a version that has since been amended or
// deleted. row is the state of the version row.
func (v version) outdatedBy(row version) bool {
	return v.isListable() && v.ID == row.ID && v.rowVersionID() == row.rowVersionID() && v.head() != row.head() &&
		(!row.isListable() || v.SourceAmended < row.Amended.Stamp)
}

// isRestored reports whether object row state v was copied from a version row by replaceObjectRow, after a
// version was amended or deleted, instead of being written by a client.
func (v version) isRestored() bool {
	return v.Amended != (replica.Head{}) && (v.Versioning != bucket.Unversioned || v.State == stateMarker)
}

// hidesNewerVersion reports whether object row state v was restored from an older version although the more
// recent version newest exists. This happens if the write of newest was never acknowledged and propagated
// only later.
func (v version) hidesNewerVersion(newest version) bool {
	written := replica.Head{Stamp: newest.Stamp, ID: newest.ID, Chain: newest.Chain}
	return v.isRestored() && newest.isListable() && written.Compare(v.head()) < 0 &&
		(!v.isListable() || newest.newerThan(v))
}

// missedWriteOf reports whether object row state v has not received the write of version newest. This persists
// if the write was never acknowledged and only its version row propagated before the replica holding both
// rows was lost.
func (v version) missedWriteOf(newest version) bool {
	return newest.isListable() && newest.Versioning == bucket.Versioned && newest.Amended == (replica.Head{}) &&
		v.head().Compare(newest.head()) < 0
}

func (v version) newerThan(o version) bool {
	a, b := v.orderKey(), o.orderKey()
	return bytes.Compare(a[:], b[:]) > 0
}

// inParallel runs steps concurrently and returns the first error.
func (s *Store) inParallel(ctx context.Context, steps ...func(context.Context) error) error {
	return rt.Each(ctx, s.env, "read or write versions", len(steps), len(steps),
		func(ctx context.Context, i int) error { return steps[i](ctx) })
}

// readCurrentVersion reads an object row monotonically, so that a write quorum holds the returned state.
func (s *Store) readCurrentVersion(ctx context.Context, b bucket.BucketID, k Key) (version, error) {
	v, f, err := s.atLevel(table.Monotonic).readRowState(ctx, b, k, "", fetchObjectArgs{})
	if err == nil {
		f.Close()
	}
	return v, err
}

// readVersion reads a version row at a quorum. It returns the zero versionWithContent if the row does not exist.
func (s *Store) readVersion(ctx context.Context, b bucket.BucketID, k Key, name string) (versionWithContent, error) {
	v, f, err := s.atLevel(table.ReadAfterWrite).readRowState(ctx, b, k, name,
		fetchObjectArgs{WithContent: true})
	if err != nil {
		return versionWithContent{}, err
	}
	defer f.Close()
	content, err := s.fetchedContent(f, v)
	return versionWithContent{v, content}, err
}

// reconcileObjectRow brings an object row up to date with every version change that was decided before the call.
// guess is the expected state of the row.
//
// It examines the current version, not the changed one. If the current version is being deleted, another node
// may be about to restore the changed version in its old state. Either that write loses to this one, or the
// next iteration corrects it.
//
// Errors: ErrConflict, *quorum.Error, bucket.ErrWriteLocked.
// Cost: 1 round trip if guess is correct and up to date.
// Source: DESIGN.md, "Changes of versions".
func (s *Store) reconcileObjectRow(ctx context.Context, b bucket.BucketID, k Key, guess version) error {
	for {
		var current version
		var row versionWithContent
		err := s.inParallel(ctx, func(ctx context.Context) (err error) {
			current, err = s.readCurrentVersion(ctx, b, k)
			return err
		}, func(ctx context.Context) (err error) {
			row, err = s.readVersion(ctx, b, k, guess.rowVersionID())
			return err
		})
		if err == nil && current.isListable() && current.rowVersionID() != guess.rowVersionID() {
			row, err = s.readVersion(ctx, b, k, current.rowVersionID())
		}
		if err != nil || !current.outdatedBy(row.version) {
			return err
		}
		if err := s.updateOutdatedObjectRow(ctx, b, k, current, row); !errors.Is(err, errStateChanged) {
			return err
		}
		guess = current
	}
}

// reconcileForRead brings a key's object row up to date with its version rows, for a reader that has seen an
// unfinished amendment or deletion of a version. Eventually consistent reads skip this step.
func (s *Store) reconcileForRead(ctx context.Context, b bucket.BucketID, k Key, seen version) error {
	if s.options.Consistency == table.Eventual {
		return nil
	}
	if err := s.reconcileObjectRow(ctx, b, k, seen); err != nil {
		return &quorum.Error{Op: "read", Subject: "version of object " + quoteKey(k),
			Causes: []quorum.ReplicaCause{{Node: "finishing a pending version change", Err: err}}}
	}
	return nil
}

// updateOutdatedObjectRow replaces an outdated object row with the amended version, or with the next older version if
// the version was deleted. A write quorum must have held current before the call.
//
// Errors: as replaceObjectRow. Cost: 1 round trip, and one more after a deletion.
func (s *Store) updateOutdatedObjectRow(ctx context.Context, b bucket.BucketID, k Key, current version,
	row versionWithContent) (err error) {
	if !row.isListable() {
		if row, err = s.newestVersion(ctx, b, k, row.sortKey(k)); err != nil {
			return err
		}
	}
	return s.replaceObjectRow(ctx, b, k, current, row)
}

// replaceObjectRow sets an object row to a copy of version next, provided that the row's state is still
// expected. A zero next means that no version remains.
//
// Errors: errStateChanged, ErrConflict, *quorum.Error, bucket.ErrWriteLocked.
func (s *Store) replaceObjectRow(ctx context.Context, b bucket.BucketID, k Key, expected version,
	next versionWithContent) error {
	row, err := rowQuery(b, k, "", fetchObjectArgs{WithContent: true})
	if err != nil {
		return err
	}
	id := s.newID()
	_, err = s.tables.WriteIf(ctx, table.ConditionalWrite{Subject: "object " + quoteKey(k), Row: row, ID: id,
		Check: func(f *table.FetchResult) error {
			now, _, err := table.DecodeRow(f, s.rows.objects, row.Sort)
			if err == nil && now.Winner.head() != expected.head() {
				err = errStateChanged
			}
			return err
		},
		Build: func(h replica.Head) ([]replica.Row, error) {
			v := next.version
			if v.State == 0 {
				v = version{ID: id, Stamp: h.Stamp, State: stateMarker}
			}
			v.SourceAmended, v.Amended, v.Pending = next.Amended.Stamp, h, false
			row, err := s.rows.objects.EncodeRow([]byte(k), objectRow{Winner: v})
			return append(slices.Clone(next.content), row), err
		}})
	// it does not matter whether the copy took effect before it was overwritten
	if errors.Is(err, table.ErrOverwritten) {
		return errStateChanged
	}
	return err
}

// fetchNextVersion runs at a replica. It returns the listing projection of the first existing version of a key
// after a sort key.
func (s *Store) fetchNextVersion(r *replica.Reader, after []byte) ([]replica.Row, error) {
	v, err := s.rows.nextLiveVersion(r, after)
	if err != nil || !v.isListable() {
		return nil, err
	}
	row, err := s.rows.versions.EncodeRow(v.sortKey(objectKeyOf(after)), objectRow{Winner: v}.projectForListing())
	return []replica.Row{row}, err
}

// findNextVersion returns the projection of the first version after a sort key that exists on any replica that
// answers, or the zero version. Another replica may know that it was deleted.
func (s *Store) findNextVersion(ctx context.Context, b bucket.BucketID, k Key, after []byte) (version, error) {
	f, err := s.tables.Fetch(ctx, fetchNextVersion, pkOf(b), after, "versions of "+quoteKey(k), s.options)
	if err != nil {
		return version{}, err
	}
	defer f.Close()
	_, rows, err := table.DecodeRows(f, s.rows.versions)
	if len(rows) == 0 {
		return version{}, err
	}
	return rows[0].Winner, err
}

// deletedCandidatesMax is the number of deleted versions that newestVersion rules out one by one.
const deletedCandidatesMax = 2

// newestVersion returns the newest remaining version of a key, among the null version and the versions that
// sort after the sort key after. It returns the zero versionWithContent if there is none.
//
// A single replica may lack versions, so each replica of a quorum names its first one, and the newest of these is
// read at a quorum. That read starts early for the nearest replica's candidate. A replica that has missed many
// deletions would name one deleted version after another, so the search then falls back to a listing, which
// reads the tombstones.
//
// Cost: 1 round trip if the nearest replica is up to date.
func (s *Store) newestVersion(ctx context.Context, b bucket.BucketID, k Key, after []byte) (versionWithContent, error) {
	deleted := 0
	list := func(ctx context.Context, level table.Consistency) (first version, err error) {
		if deleted < deletedCandidatesMax {
			return s.atLevel(level).findNextVersion(ctx, b, k, after)
		}
		page, err := table.ListRows(ctx, s.tables, s.rows.versions,
			table.ListRequest{Subject: "versions of " + quoteKey(k), PK: pkOf(b), Prefix: escapeKey(k),
				From: table.AfterKey(after), Max: 1}, s.atLevel(level).options)
		if len(page.Items) > 0 {
			first = page.Items[0].Value.Winner
		}
		return first, err
	}
	guess, _ := list(ctx, table.Eventual) // on error, the missing guess costs one more round trip
	for {
		var first version
		var null, guessed versionWithContent
		err := s.inParallel(ctx, func(ctx context.Context) (err error) {
			first, err = list(ctx, table.ReadAfterWrite)
			return err
		}, func(ctx context.Context) (err error) {
			null, err = s.readVersion(ctx, b, k, NullVersion)
			return err
		}, func(ctx context.Context) (err error) {
			if guess.isListable() {
				guessed, err = s.readVersion(ctx, b, k, guess.s3VersionID())
			}
			return err
		})
		switch {
		case err != nil:
			return versionWithContent{}, err
		case null.isListable() && (!first.isListable() || null.newerThan(first)):
			return null, nil
		case !first.isListable():
			return versionWithContent{}, nil
		case first.s3VersionID() != guess.s3VersionID():
			guess = first
		case guessed.isListable():
			return guessed, nil
		default: // the version was deleted
			after = first.sortKey(k)
			deleted++
		}
	}
}

// resolvePendingWrites completes an object's undecided conditional writes by listing its key. Such a write may be
// acknowledged before any replica has stored its version row.
func (s *Store) resolvePendingWrites(ctx context.Context, b bucket.BucketID, k Key) error {
	_, err := table.ListRows(ctx, s.tables, s.rows.objects, table.ListRequest{Subject: "object " + quoteKey(k),
		PK: pkOf(b), Prefix: []byte(k), End: append([]byte(k), 0), Max: 1}, s.options)
	return err
}
