package object

import (
	"context"
	"errors"
	"slices"

	"granary/core/cluster/quorum"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// Each version of a key has a version row, and the key's object row is a copy of the newest one, the current
// version. A deletion or an amendment (a change of metadata) is decided on the version row. This file then
// brings the object row up to date, which any node may do at any time. Further terms:
//
//   - A head identifies a state of a row. Each write of the object row here requires the head that was read.
//   - To restore a version is to make it current after a newer one was deleted.
//   - A late version comes from an unacknowledged write, and has spread only after an older version was
//     restored. The object row hides it until some node repairs that row.
//   - The null version was written without versioning. Its row sorts first whatever its age, and the other
//     version rows follow, newest first.
//   - A version is listable if it is an object or a delete marker that has not been deleted by its ID.

// versionWithContent is a version together with the content rows that must accompany any write of it.
type versionWithContent struct {
	model.Version
	content []replica.Row
}

// inParallel runs steps concurrently and returns the first error.
func (s *Store) inParallel(ctx context.Context, steps ...func(context.Context) error) error {
	return rt.Each(ctx, s.env, "read or write versions", len(steps), len(steps),
		func(ctx context.Context, i int) error { return steps[i](ctx) })
}

// readCurrentVersion reads an object row monotonically, so that a write quorum holds the returned state.
func (s *Store) readCurrentVersion(ctx context.Context, b bucket.BucketID, k Key) (model.Version, error) {
	return s.atLevel(table.Monotonic).readMetadata(ctx, b, k, "")
}

// readVersion reads a version row at a quorum. It returns the zero versionWithContent if the row does not exist.
func (s *Store) readVersion(ctx context.Context, b bucket.BucketID, k Key, name string) (versionWithContent, error) {
	v, f, err := s.atLevel(table.ReadAfterWrite).readRowState(ctx, b, k, name,
		model.FetchObjectArgs{WithContent: true})
	if err != nil {
		return versionWithContent{}, err
	}
	defer f.Close()
	content, err := s.fetchedContent(f, v)
	return versionWithContent{v, content}, err
}

// reconcileObjectRow brings an object row up to date with every version change that was decided before the call.
// guess is the expected state of the row, and changed has the positions of the changed versions that the caller
// knows of.
//
// It examines the current version first. If that is being deleted, another node may be about to restore a changed
// version in its old state. Either that write loses to this one, or the next iteration corrects it. The same holds for
// a node that is about to make a late version current, so a row that may hide a changed version is written again.
//
// Errors: ErrConflict, *quorum.Error, bucket.ErrWriteLocked.
// Cost: 1 round trip if guess is correct and up to date.
// Source: DESIGN.md, "Changes of versions".
func (s *Store) reconcileObjectRow(ctx context.Context, b bucket.BucketID, k Key, guess model.Version,
	changed ...model.VersionOrder) error {
	for {
		// Which version row matters depends on the object row. Reading the guessed one at the same time saves
		// a round trip, and a wrong guess only costs another read.
		var current model.Version
		var row versionWithContent
		err := s.inParallel(ctx, func(ctx context.Context) (err error) {
			current, err = s.readCurrentVersion(ctx, b, k)
			return err
		}, func(ctx context.Context) (err error) {
			row, err = s.readVersion(ctx, b, k, guess.RowVersionID())
			return err
		})
		if err == nil && current.IsListable() && current.RowVersionID() != guess.RowVersionID() {
			row, err = s.readVersion(ctx, b, k, current.RowVersionID())
		}
		if err != nil {
			return err
		}

		switch {
		case current.OutdatedBy(row.Version):
			// The current version has been amended or deleted since it was copied.
			err = s.updateOutdatedObjectRow(ctx, b, k, current, row)
		case slices.ContainsFunc(changed, current.MayHideVersionAt):
			// A repair may have read a late version before its change, and be about to copy that old state. A
			// new head makes its write fail.
			err = s.rewriteObjectRow(ctx, b, k, current, row)
		}
		if !errors.Is(err, model.ErrStateChanged) {
			return err
		}

		// Another node has written the object row first, perhaps with an outdated copy, so it is examined
		// again. It needs no rewrite any more: any node that reads its new state reads the versions after
		// that, and so finds their changes.
		guess = current
		changed = nil
	}
}

// FinishVersionChanges makes reads of a key reflect every deletion and amendment of its versions that was decided
// before the call. A consumer of the change feed can learn of such a change earlier than readers do.
//
// Errors: ErrConflict, *quorum.Error, bucket.ErrWriteLocked. Cost: 2 round trips if no change is unfinished.
func (s *Store) FinishVersionChanges(ctx context.Context, b bucket.BucketID, k Key) error {
	return s.reconcileObjectRow(ctx, b, k, model.Version{})
}

// reconcileForRead brings a key's object row up to date with its version rows, for a reader that has seen an
// unfinished amendment or deletion of a version. Eventually consistent reads skip this step.
func (s *Store) reconcileForRead(ctx context.Context, b bucket.BucketID, k Key, seen model.Version) error {
	return s.reconcileChangesForRead(ctx, b, k, seen, seen.OrderKey())
}

// reconcileChangesForRead is like reconcileForRead, but takes the arguments of reconcileObjectRow.
func (s *Store) reconcileChangesForRead(ctx context.Context, b bucket.BucketID, k Key, guess model.Version,
	changed ...model.VersionOrder) error {
	if s.options.Consistency == table.Eventual {
		return nil
	}
	if err := s.reconcileObjectRow(ctx, b, k, guess, changed...); err != nil {
		return &quorum.Error{
			Op:      "read",
			Subject: "version of object " + model.QuoteKey(k),
			Causes:  []quorum.ReplicaCause{{Node: "finishing a pending version change", Err: err}},
		}
	}
	return nil
}

// updateOutdatedObjectRow replaces an outdated object row with the amended version, or with the next older version if
// the version was deleted. A write quorum must have held current before the call.
//
// Errors: as replaceObjectRow. Cost: 2 round trips, and up to 3 more after a deletion.
func (s *Store) updateOutdatedObjectRow(ctx context.Context, b bucket.BucketID, k Key, current model.Version,
	row versionWithContent) (err error) {
	if !row.IsListable() {
		if row, err = s.chooseSuccessor(ctx, b, k, row.SortKey(k)); err != nil {
			return err
		}
	}
	return s.replaceObjectRow(ctx, b, k, current, row)
}

// chooseSuccessor is newestVersion for a caller that is about to make the result current. It preempts any deletion that
// has found that version noncurrent, and would otherwise take effect after the restoration.
//
// Cost: 1 round trip, and 2 more if a version remains.
func (s *Store) chooseSuccessor(ctx context.Context, b bucket.BucketID, k Key, after []byte) (versionWithContent,
	error) {
	for {
		next, err := s.newestVersion(ctx, b, k, after)
		if err != nil {
			return next, err
		}
		if !next.IsListable() {
			return next, nil
		}
		row, err := model.RowQuery(b, k, next.RowVersionID(), model.FetchObjectArgs{WithContent: true})
		if err != nil {
			return next, err
		}
		head, err := s.tables.PreemptWrites(ctx, row, "version of object "+model.QuoteKey(k))
		hasChanged := err == nil && head != next.Head()
		if hasChanged {
			continue // the version has been amended or deleted since it was read
		}
		next.SourceHasBallot = true
		return next, err
	}
}

// rewriteObjectRow gives an object row a new head, so that any write that is conditional on its state current fails.
// row is the row of the current version, if there is one.
//
// Errors: as replaceObjectRow, except bucket.ErrWriteLocked.
func (s *Store) rewriteObjectRow(ctx context.Context, b bucket.BucketID, k Key, current model.Version,
	row versionWithContent) error {
	switch {
	case !current.IsListable():
		row = versionWithContent{}
	case row.ID != current.ID: // a newer null version is about to replace the object row
		return nil
	}

	// A deleted bucket refuses the other writes too, and its pending deletions must still be finished.
	if err := s.replaceObjectRow(ctx, b, k, current, row); !errors.Is(err, bucket.ErrWriteLocked) {
		return err
	}
	return nil
}

// replaceObjectRow sets an object row to a copy of version next, provided that the row's state is still
// expected. A zero next means that no version remains.
//
// Errors: ErrStateChanged, ErrConflict, *quorum.Error, bucket.ErrWriteLocked.
func (s *Store) replaceObjectRow(ctx context.Context, b bucket.BucketID, k Key, expected model.Version,
	next versionWithContent) error {
	row, err := model.RowQuery(b, k, "", model.FetchObjectArgs{WithContent: true})
	if err != nil {
		return err
	}

	// The change of the version has taken effect, and readers of the key depend on this write.
	ctx = table.WithoutThrottle(ctx)
	id := model.NewID(s.env)
	_, err = s.tables.WriteIf(ctx, table.ConditionalWrite{
		Subject: "object " + model.QuoteKey(k),
		Row:     row,
		ID:      id,
		Check: func(f *table.FetchResult) error {
			now, _, err := table.DecodeRow(f, s.rows.Objects, row.Sort)
			if err == nil && now.Winner.Head() != expected.Head() {
				err = model.ErrStateChanged
			}
			return err
		},
		Build: func(h replica.Head) ([]replica.Row, error) {
			v := next.Version
			if v.State == 0 {
				v = model.Version{ID: id, Stamp: h.Stamp, State: model.StateMarker}
			}
			v.SourceAmended = next.Amended.Stamp
			v.Amended = h
			v.Pending = false
			row, err := s.rows.Objects.EncodeRow([]byte(k), model.ObjectRow{Winner: v})
			return append(slices.Clone(next.content), row), err
		},
	})
	// it does not matter whether the copy took effect before it was overwritten
	if errors.Is(err, table.ErrOverwritten) {
		return model.ErrStateChanged
	}
	return err
}

// findNextVersion returns the projection of the first version after a sort key that exists on any replica that
// answers, or the zero version. Another replica may know that it was deleted.
func (s *Store) findNextVersion(ctx context.Context, b bucket.BucketID, k Key, after []byte) (model.Version, error) {
	f, err := s.tables.Fetch(ctx, model.QueryNextVersion, model.PartitionKeyOf(b), after,
		"versions of "+model.QuoteKey(k), s.options)
	if err != nil {
		return model.Version{}, err
	}
	defer f.Close()
	_, rows, err := table.DecodeRows(f, s.rows.Versions)
	if len(rows) == 0 {
		return model.Version{}, err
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
	// list returns a candidate: the first version after the sort key that appears to exist.
	deleted := 0
	list := func(ctx context.Context, level table.Consistency) (first model.Version, err error) {
		if deleted < deletedCandidatesMax {
			return s.atLevel(level).findNextVersion(ctx, b, k, after)
		}
		page, err := table.ListRows(ctx, s.tables, s.rows.Versions,
			table.ListRequest{
				Subject: "versions of " + model.QuoteKey(k),
				PK:      model.PartitionKeyOf(b),
				Prefix:  model.EscapeKey(k),
				From:    table.AfterKey(after),
				Max:     1,
			}, s.atLevel(level).options)
		if len(page.Items) > 0 {
			first = page.Items[0].Value.Winner
		}
		return first, err
	}

	guess, _ := list(ctx, table.Eventual) // on error, the missing guess costs one more round trip
	for {
		// The null version is read separately, because the position of its row says nothing about its age.
		var first model.Version
		var null, guessed versionWithContent
		err := s.inParallel(ctx, func(ctx context.Context) (err error) {
			first, err = list(ctx, table.ReadAfterWrite)
			return err
		}, func(ctx context.Context) (err error) {
			null, err = s.readVersion(ctx, b, k, NullVersion)
			return err
		}, func(ctx context.Context) (err error) {
			if guess.IsListable() {
				guessed, err = s.readVersion(ctx, b, k, guess.S3VersionID())
			}
			return err
		})

		switch {
		case err != nil:
			return versionWithContent{}, err
		case null.IsListable() && (!first.IsListable() || null.NewerThan(first)):
			// It does not matter whether the candidate still exists, since all further ones are older.
			return null, nil
		case !first.IsListable():
			return versionWithContent{}, nil
		case first.S3VersionID() != guess.S3VersionID():
			// The wrong row was read. The candidate needs a quorum read of its own, because it lacks its
			// content, and may come from a replica that has missed its deletion.
			guess = first
		case guessed.IsListable():
			return guessed, nil
		default:
			// The quorum knows that the candidate was deleted, so the search continues behind it.
			after = first.SortKey(k)
			deleted++
		}
	}
}
