package object

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// versionEdit is a change or a deletion of one version. decideEdit changes the version's row and marks it as
// pending, applyEdit brings the object row up to date, and clearPending removes the mark.
//
// Source: DESIGN.md, "Changes of versions".
type versionEdit struct {
	bucket bucket.BucketID
	key    Key
	name   string
	// onlyCurrent refuses the edit with errPassed unless the version is the current one.
	onlyCurrent bool
	// reading is a read of the object row that runs beside the first round of the decision.
	reading *rt.Future[version]
	// result is the version's row after the edit, or the row that made the edit fail.
	result snapshot
}

// newEdit starts to read the object row for an edit.
func (s *Store) newEdit(ctx context.Context, b bucket.BucketID, k Key, name string) *versionEdit {
	e := &versionEdit{bucket: b, key: k, name: name, reading: rt.NewFuture[version](s.env)}
	s.group.Go("read current version", func(context.Context) error {
		var v version
		err := rt.Guard(s.env, "read current version", func() (err error) {
			v, err = s.readCurrent(ctx, b, k)
			return err
		})
		e.reading.Set(v, err)
		return nil
	})
	return e
}

// decideEdit changes the row of a version by a conditional write, unless change or the version's lock refuses
// it. A refusal reveals the last change of the version, so that change is finished first.
//
// Errors: as rewrite; ErrLocked; errPassed; ErrNoSuchVersion if a version was deleted before.
// Cost: 2 rounds.
func (s *Store) decideEdit(ctx context.Context, e *versionEdit, change func(*version) error) error {
	decide := func() (err error) {
		e.result, err = s.rewrite(ctx, e.bucket, e.key, e.name, func(v *version) error {
			now := *v
			v.Bypass, v.Pending = false, true
			if err := change(v); err != nil {
				return err
			}
			return s.rows.mayReplace(e.key, now, *v)
		}, func(found snapshot) error { return s.prepareObject(ctx, e, found) })
		return err
	}
	ctx = table.WithConsistency(ctx, table.ReadAfterWrite)
	err := decide()
	if errors.Is(err, ErrNoSuchVersion) && e.result.State == 0 && conditionalName(e.name) {
		if err = s.finishCreation(ctx, e.bucket, e.key); err == nil {
			err = decide()
		}
	}
	if err != nil && (e.result.Pending || e.onlyCurrent && e.result.State == removed) {
		return cmp.Or(s.reconcileForRead(ctx, e.bucket, e.key, e.result.version), err)
	}
	if r := (*replica.Refusal)(nil); errors.As(err, &r) && r.Code == refusedChange {
		err = fmt.Errorf("%w, say replicas: %s", ErrLocked, r.Msg)
	}
	return err
}

// prepareObject waits for the read of the object row, before the edit of a version is proposed. The write of
// that version may have reached too few replicas. Its object row is then completed first, or it could spread
// after the edit and undo it.
func (s *Store) prepareObject(ctx context.Context, e *versionEdit, found snapshot) error {
	now, err := e.reading.Get(ctx)
	switch {
	case err != nil:
		return err
	case e.onlyCurrent && (!now.exists() || now.rowName() != e.name):
		return errPassed
	case found.Kept != bucket.Versioned || found.Amended != (replica.Head{}) ||
		now.head().Compare(found.head()) >= 0:
		return nil
	}
	rows, err := s.rowsOf(e.key, found.version)
	if err != nil {
		return err
	}
	_, err = s.tables.WriteOne(ctx, table.Write{Subject: "object " + quote(e.key), PK: pkOf(e.bucket),
		Origin: replica.WriteBack, Items: []table.Item{{With: slices.Concat(found.content, rows)}}})
	return err
}

// applyEdit brings the object row up to date after an edit was decided.
//
// Errors: as reconcile. Cost: 1 round, and another one if the current version was deleted.
func (s *Store) applyEdit(ctx context.Context, e *versionEdit) error {
	now, err := e.reading.Get(ctx)
	for ; err == nil && now.outdatedBy(e.result.version); now, err = s.readCurrent(ctx, e.bucket, e.key) {
		if err := s.advanceObject(ctx, e.bucket, e.key, now, e.result); !errors.Is(err, errPassed) {
			return err
		}
	}
	if err != nil {
		return err
	}
	return s.reconcile(ctx, e.bucket, e.key, now)
}

// editVersion changes a version that exists, and the object row if it is the current one.
//
// Errors: as decideEdit; *DeleteMarker. Cost: 3 rounds.
func (s *Store) editVersion(ctx context.Context, e *versionEdit, change func(*version)) error {
	err := s.decideEdit(ctx, e, func(v *version) error {
		if !v.exists() {
			return v.missing(e.key, e.name)
		}
		change(v)
		return nil
	})
	if err != nil {
		return err
	}
	err = s.inParallel(ctx, func(ctx context.Context) error { return s.applyEdit(ctx, e) },
		func(ctx context.Context) error { return s.saveLock(ctx, e) })
	if err != nil {
		return quorum.Incomplete("version of object "+quote(e.key), err)
	}
	s.clearPendingLater(e.bucket, []*versionEdit{e})
	return nil
}

// saveLock writes a guarded version to a write quorum. A late write of the same row ends what is being
// decided there, so it must meet the lock in the row.
func (s *Store) saveLock(ctx context.Context, e *versionEdit) error {
	if !e.result.Guarded {
		return nil
	}
	row, err := s.rows.versions.Row(e.result.sort(e.key), objectRow{Winner: e.result.version})
	if err != nil {
		return err
	}
	rows := append(slices.Clone(e.result.content), row)
	return s.save(ctx, e.bucket, "lock of object "+quote(e.key), rows...)
}

// clearPending records in the rows of versions that their edits have been applied.
func (s *Store) clearPending(ctx context.Context, b bucket.BucketID, edits []*versionEdit) error {
	w := table.Write{Subject: "versions", PK: pkOf(b)}
	for _, e := range edits {
		v := e.result.version
		v.Pending = false
		w.Items = append(w.Items, table.Item{With: e.result.content, Unvoted: true,
			Voted: func(stamp hlc.Stamp) ([]replica.Row, error) {
				row, err := s.rows.versions.Row(v.sort(e.key), objectRow{Winner: v, Applied: stamp})
				return []replica.Row{row}, err
			}})
	}
	for _, result := range s.tables.Write(ctx, w) {
		if result.Err != nil {
			return result.Err
		}
	}
	return nil
}

// clearPendingLater is clearPending in the background. If it fails, the replicas' job does it.
func (s *Store) clearPendingLater(b bucket.BucketID, edits []*versionEdit) {
	s.group.Go("clear pending versions", func(ctx context.Context) error {
		for batch := range slices.Chunk(edits, removesMax) {
			if err := s.clearPending(ctx, b, batch); err != nil {
				s.env.Debug("changes of versions stay pending", "err", err)
				break
			}
		}
		return nil
	})
}
