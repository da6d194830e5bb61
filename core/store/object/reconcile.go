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

// errPassed means that the present state of a key is not the one any more that was looked at.
var errPassed = errors.New("another state has replaced it")

// snapshot is the row of a version, with the rows of its content that a write of it needs.
type snapshot struct {
	version
	content []replica.Row
}

// rowName is the name by which the row of a version is read. An object from before versioning is the null
// version.
func (v version) rowName() string { return cmp.Or(v.name(), NullVersion) }

// outdatedBy reports whether v, the state of an object row, is a copy of a version that has been changed or
// deleted since. row is the state of a version row.
func (v version) outdatedBy(row version) bool {
	return v.kept() && v.ID == row.ID && v.rowName() == row.rowName() && v.head() != row.head() &&
		(!row.kept() || v.Copied < row.Amended.Stamp)
}

// copied reports whether v, the state of an object row, was written by replaceObject.
func (v version) copied() bool {
	return v.Amended != (replica.Head{}) && (v.Kept != bucket.Unversioned || v.State == marker)
}

// hides reports whether v, the state of an object row, was restored without knowing of a newer version. That
// happens if the write of that version was never acknowledged, and spread later.
func (v version) hides(newest version) bool {
	written := replica.Head{Stamp: newest.Stamp, ID: newest.ID, Chain: newest.Chain}
	return v.copied() && newest.kept() && written.Compare(v.head()) < 0 && (!v.kept() || newest.newerThan(v))
}

// missed reports whether v, the state of an object row, has not received the write of a version. That lasts
// if the write was never acknowledged, and only its version row spread before the replica that had both rows
// was lost.
func (v version) missed(newest version) bool {
	return newest.kept() && newest.Kept == bucket.Versioned && newest.Amended == (replica.Head{}) &&
		v.head().Compare(newest.head()) < 0
}

func (v version) newerThan(o version) bool {
	a, b := v.order(), o.order()
	return bytes.Compare(a[:], b[:]) > 0
}

// inParallel runs steps at the same time, and returns the error of the first one that failed.
func (s *Store) inParallel(ctx context.Context, steps ...func(context.Context) error) error {
	return rt.Each(ctx, s.env, "read or write versions", len(steps), len(steps),
		func(ctx context.Context, i int) error { return steps[i](ctx) })
}

// readCurrent returns the state of an object row, once a write quorum holds it.
func (s *Store) readCurrent(ctx context.Context, b bucket.BucketID, k Key) (version, error) {
	v, f, err := s.state(table.WithConsistency(ctx, table.Monotonic), b, k, "", objectArgs{})
	if err == nil {
		f.Close()
	}
	return v, err
}

// readVersion reads the row of a version at a quorum. It returns the zero snapshot if there is none.
func (s *Store) readVersion(ctx context.Context, b bucket.BucketID, k Key, name string) (snapshot, error) {
	v, f, err := s.state(table.WithConsistency(ctx, table.ReadAfterWrite), b, k, name, objectArgs{Data: true})
	if err != nil {
		return snapshot{}, err
	}
	defer f.Close()
	content, err := s.contentIn(f, v)
	return snapshot{v, content}, err
}

// reconcile brings an object row up to date with every change of a version that was decided before the call.
// guess is the expected state of the row.
//
// It examines the current version, not the changed one. If the current version is being deleted, another node
// may be about to restore the changed version as it was before the change. That write loses against this one,
// or the next iteration corrects it.
//
// Errors: ErrConflict, *quorum.Error, bucket.ErrClosed.
// Cost: 1 round if guess is right and up to date.
// Source: DESIGN.md, "Changes of versions".
func (s *Store) reconcile(ctx context.Context, b bucket.BucketID, k Key, guess version) error {
	for {
		var now version
		var row snapshot
		err := s.inParallel(ctx, func(ctx context.Context) (err error) {
			now, err = s.readCurrent(ctx, b, k)
			return err
		}, func(ctx context.Context) (err error) {
			row, err = s.readVersion(ctx, b, k, guess.rowName())
			return err
		})
		if err == nil && now.kept() && now.rowName() != guess.rowName() {
			row, err = s.readVersion(ctx, b, k, now.rowName())
		}
		if err != nil || !now.outdatedBy(row.version) {
			return err
		}
		if err := s.advanceObject(ctx, b, k, now, row); !errors.Is(err, errPassed) {
			return err
		}
		guess = now
	}
}

// reconcileForRead is reconcile for a reader that has seen a pending change of a version. An eventual read
// does not wait for it.
func (s *Store) reconcileForRead(ctx context.Context, b bucket.BucketID, k Key, seen version) error {
	if table.ConsistencyOf(ctx) == table.Eventual {
		return nil
	}
	if err := s.reconcile(ctx, b, k, seen); err != nil {
		return &quorum.Error{Op: "read", Subject: "version of object " + quote(k),
			Causes: []quorum.Cause{{Node: "finishing its last change", Err: err}}}
	}
	return nil
}

// advanceObject replaces an outdated object row: by the changed version, or by the next older one if that was
// deleted. A write quorum must have held now before the call.
//
// Errors: as replaceObject. Cost: 1 round, and another one after a deletion.
func (s *Store) advanceObject(ctx context.Context, b bucket.BucketID, k Key, now version,
	row snapshot) (err error) {
	if !row.kept() {
		if row, err = s.newestVersion(ctx, b, k, row.sort(k)); err != nil {
			return err
		}
	}
	return s.replaceObject(ctx, b, k, now, row)
}

// replaceObject makes a copy of a version the state of an object row, if that is still was. A zero snapshot
// stands for no version.
//
// Errors: errPassed, ErrConflict, *quorum.Error, bucket.ErrClosed.
func (s *Store) replaceObject(ctx context.Context, b bucket.BucketID, k Key, was version,
	next snapshot) error {
	row, err := rowOf(b, k, "", objectArgs{Data: true})
	if err != nil {
		return err
	}
	id := s.newID()
	_, err = s.tables.WriteIf(ctx, table.Conditional{Subject: "object " + quote(k), Row: row, ID: id,
		Judge: func(f *table.Fetched) error {
			now, _, err := table.Joined(f, s.rows.objects, row.Sort)
			if err == nil && now.Winner.head() != was.head() {
				err = errPassed
			}
			return err
		},
		Make: func(h replica.Head) ([]replica.Row, error) {
			v := next.version
			if v.State == 0 {
				v = version{ID: id, Stamp: h.Stamp, State: marker}
			}
			v.Copied, v.Amended, v.Pending = next.Amended.Stamp, h, false
			row, err := s.rows.objects.Row([]byte(k), objectRow{Winner: v})
			return append(slices.Clone(next.content), row), err
		}})
	if errors.Is(err, table.ErrOverwritten) { // whether the copy was the state in between does not matter
		return errPassed
	}
	return err
}

// newestVersion returns the newest version of a key that is left, among the null version and those whose sort
// keys follow after. It returns the zero snapshot if there is none.
//
// One replica may lack versions, so only a listing at a quorum can name it. A listing has only a part of each
// row. So the version that the nearest replica suggests is read at the same time.
//
// Cost: 1 round if the nearest replica is right.
func (s *Store) newestVersion(ctx context.Context, b bucket.BucketID, k Key, after []byte) (snapshot, error) {
	list := func(ctx context.Context, level table.Consistency) (first version, err error) {
		page, err := table.ListRows(table.WithConsistency(ctx, level), s.tables, s.rows.versions,
			table.ListRequest{Subject: "versions of " + quote(k), PK: pkOf(b), Prefix: escapeKey(k),
				From: table.AfterKey(after), Max: 1})
		if len(page.Items) > 0 {
			first = page.Items[0].Value.Winner
		}
		return first, err
	}
	guess, _ := list(ctx, table.Eventual) // without a guess it takes one more round
	for {
		var first version
		var null, guessed snapshot
		err := s.inParallel(ctx, func(ctx context.Context) (err error) {
			first, err = list(ctx, table.ReadAfterWrite)
			return err
		}, func(ctx context.Context) (err error) {
			null, err = s.readVersion(ctx, b, k, NullVersion)
			return err
		}, func(ctx context.Context) (err error) {
			if guess.kept() {
				guessed, err = s.readVersion(ctx, b, k, guess.name())
			}
			return err
		})
		switch {
		case err != nil:
			return snapshot{}, err
		case null.kept() && (!first.kept() || null.newerThan(first)):
			return null, nil
		case !first.kept():
			return snapshot{}, nil
		case first.name() != guess.name():
			guess = first
		case guessed.kept():
			return guessed, nil
		default: // it was deleted meanwhile
			after = first.sort(k)
		}
	}
}

// finishCreation finishes the open conditional writes of an object, as every listing does. Such a write may
// be acknowledged before any replica has stored the row of its version.
func (s *Store) finishCreation(ctx context.Context, b bucket.BucketID, k Key) error {
	_, err := table.ListRows(ctx, s.tables, s.rows.objects, table.ListRequest{Subject: "object " + quote(k),
		PK: pkOf(b), Prefix: []byte(k), End: append([]byte(k), 0), Max: 1})
	return err
}
