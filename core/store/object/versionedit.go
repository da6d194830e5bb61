package object

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// Terms used in this file:
//
//   - Each version has a version row. The key's object row is a copy of the newest one, the current version.
//   - An amendment changes the tags, the lock or other metadata of a version.
//   - A conditional write is a Paxos round on one row: it reads the row (Prepare), and proposes a new state
//     (Accept). It is decided once a quorum has accepted it, and starts another attempt if a competitor
//     preempts it.
//   - A restoration makes an older version current after the current one was deleted. It first preempts all
//     conditional writes of that older version's row.

// versionEdit is an amendment or deletion of one version, in three steps: decideVersionEdit changes the version row
// and marks it as pending, applyEditToObjectRow brings the object row up to date, and clearPending removes the mark.
//
// Source: DESIGN.md, "Changes of versions".
type versionEdit struct {
	bucket bucket.BucketID
	key    Key
	name   string
	// onlyCurrent makes the edit fail with ErrStateChanged unless the version is the key's current version.
	onlyCurrent bool
	// onlyNoncurrent makes it fail likewise unless the current version is newer.
	onlyNoncurrent bool
	// onlyID, if not zero, makes an amendment fail with ErrStateChanged unless the row holds this version. A null
	// version and an unversioned object can be replaced under the same name.
	onlyID VersionID
	// currentRead is a read of the object row that runs concurrently with the first round trip of decideVersionEdit.
	currentRead *rt.Future[model.Version]
	// result is the version row after the edit, or the row that caused the edit to fail.
	result versionWithContent
	// stored is set once the edit is decided, and completes when a write quorum has merged the version row.
	stored *rt.Future[struct{}]
}

// appliesTo reports whether v satisfies e.onlyID.
func (e *versionEdit) appliesTo(v *model.Version) bool {
	return e.onlyID == VersionID{} || v.ID == e.onlyID
}

// versionEditor runs the protocol that amends or deletes an existing version; see versionEdit. Changes of tags, locks
// and storage classes use it, and so do deletions by version ID.
type versionEditor struct{ s *Store }

// editor returns a versionEditor for the objects of s.
func (s *Store) editor() versionEditor { return versionEditor{s} }

// startVersionEdit creates a version edit and starts its read of the object row.
func (ed versionEditor) startVersionEdit(ctx context.Context, b bucket.BucketID, k Key, name string) *versionEdit {
	return &versionEdit{bucket: b, key: k, name: name, currentRead: ed.startCurrentRead(ctx, b, k)}
}

// startCurrentRead runs readCurrentVersion in the background.
func (ed versionEditor) startCurrentRead(ctx context.Context, b bucket.BucketID, k Key) *rt.Future[model.Version] {
	read := rt.NewFuture[model.Version](ed.s.env)
	ed.s.group.Go("read current version", func(context.Context) error {
		var v model.Version
		err := rt.Guard(ed.s.env, "read current version", func() (err error) {
			v, err = ed.s.readCurrentVersion(ctx, b, k)
			return err
		})
		read.Set(v, err)
		return nil
	})
	return read
}

// checkNoncurrent returns ErrStateChanged if e.onlyNoncurrent is set, unless a newer version still hides v. It must run
// between the Prepare and Accept phases of each attempt, so that a later restoration of v preempts the attempt.
func (ed versionEditor) checkNoncurrent(ctx context.Context, e *versionEdit, v model.Version) error {
	if !e.onlyNoncurrent {
		return nil
	}
	current, err := e.currentRead.Get(ctx)
	if err != nil {
		return err
	}
	if !current.IsListable() || !current.NewerThan(v) {
		return model.ErrStateChanged
	}

	// The object row was read earlier, and also lags behind an interrupted deletion of the version that it names.
	row, err := ed.s.readMetadata(ctx, e.bucket, e.key, current.RowVersionID())
	if err != nil {
		return err
	}
	if row.State != 0 && !row.IsListable() {
		return model.ErrStateChanged
	}
	return nil
}

// decideVersionEdit changes a version row with a conditional write, unless change or the version's lock forbids it.
// A refusal reveals the version's latest change, so that change is finished before the error is returned.
//
// Errors: as updateRowConditionally; ErrLocked; ErrStateChanged; ErrNoSuchVersion if the version was already deleted.
// Cost: 2 round trips, or 3 with e.onlyNoncurrent.
func (ed versionEditor) decideVersionEdit(ctx context.Context, e *versionEdit,
	change func(*model.Version) error) error {
	ed = ed.s.atLevel(table.ReadAfterWrite).editor() // the outcome must not depend on the level that the client chose
	decide := func() (err error) {
		proposed := false

		// apply derives the new state from the row that an attempt has read. Checking the lock here orders
		// the edit with any concurrent change of the lock, which is a conditional write of the same row.
		apply := func(v *model.Version) error {
			now := *v
			v.Bypass = false // an earlier edit's permission to bypass the lock does not carry over
			v.Pending = true // lets others update the object row if this node crashes
			if err := change(v); err != nil {
				return err
			}
			if err := ed.s.rows.CheckLockAllowsChange(e.key, now, *v); err != nil {
				return err
			}
			if !proposed {
				return nil // prepare is about to make the check below
			}
			return ed.checkNoncurrent(ctx, e, now) // a restoration may have preempted the proposal
		}

		// prepare checks the conditions that involve the object row, before a new proposal is built.
		prepare := func(found versionWithContent) error {
			proposed = true
			if err := ed.checkNoncurrent(ctx, e, found.Version); err != nil {
				return err
			}
			return ed.prepareObjectRowForEdit(ctx, e, found)
		}

		e.result, e.stored, err = ed.updateRowConditionally(ctx, e.bucket, e.key, e.name, apply, prepare)
		return err
	}

	// Nodes of versions 0.1 and 0.2 acknowledge a conditional write while its version exists only in a
	// proposal for the object row. Completing that proposal creates the missing version row, so the edit gets
	// a second try.
	err := decide()
	if errors.Is(err, ErrNoSuchVersion) && mayBeInLastingProposal(e.name, e.result.Version) {
		if err = ed.s.resolvePendingWrites(ctx, e.bucket, e.key); err == nil {
			err = decide()
		}
	}

	// The error may tell the client about another request's edit, such as a deletion, which the object row
	// does not reflect yet. That edit is finished first, or a later read by key could contradict this
	// response.
	isCurrentRemoved := e.onlyCurrent && e.result.State == model.StateRemoved
	mayRevealUnfinishedEdit := e.result.Pending || isCurrentRemoved
	if err != nil && mayRevealUnfinishedEdit {
		return cmp.Or(ed.s.reconcileForRead(ctx, e.bucket, e.key, e.result.Version), err)
	}
	return translateVersionRefusal(err)
}

// translateVersionRefusal converts the replicas' refusal of a version edit to an error of this package.
//
// Replicas check the lock against their own clocks, and may refuse what this node's clocks allowed. They use the
// same code if they lack the version, which only the message tells, also in released versions.
func translateVersionRefusal(err error) error {
	if r := (*replica.Refusal)(nil); errors.As(err, &r) && r.Code == model.RefusedVersionChange {
		kind := ErrLocked
		if strings.HasSuffix(r.Msg, ErrNoSuchVersion.Error()) {
			kind = ErrConflict
		}
		err = fmt.Errorf("%w: refused by replicas: %s", kind, r.Msg)
	}
	return err
}

// prepareObjectRowForEdit waits for the read of the object row before a version edit is proposed. If the version's
// original write reached too few replicas, prepareObjectRowForEdit first writes it to a quorum; otherwise its object
// row could propagate after the edit and undo it.
func (ed versionEditor) prepareObjectRowForEdit(ctx context.Context, e *versionEdit, found versionWithContent) error {
	now, err := e.currentRead.Get(ctx)
	switch {
	case err != nil:
		return err
	case e.onlyCurrent && (!now.Exists() || now.RowVersionID() != e.name):
		return model.ErrStateChanged
	case !now.MissedWriteOf(found.Version):
		return nil
	}

	rows, err := ed.s.rows.BuildRows(e.key, found.Version)
	if err != nil {
		return err
	}

	_, err = ed.s.tables.WriteOne(ctx, table.Write{
		Subject: "object " + model.QuoteKey(e.key),
		PK:      model.PartitionKeyOf(e.bucket),
		Origin:  replica.WriteBack,
		Items:   []table.WriteItem{{With: slices.Concat(found.content, rows)}},
	})

	// An old null version never gets its missing object row (see CanRestoreObjectRow), but must remain deletable.
	if replica.IsTooOld(err) && now.State == 0 && found.Versioning != bucket.Versioned {
		return nil
	}
	return err
}

// completeEdits makes the decided edits of one key ready to be acknowledged. It updates the object row, which reads by
// key use, while a write quorum stores the version rows, whose proposals a late write could erase.
func (ed versionEditor) completeEdits(ctx context.Context, edits ...*versionEdit) error {
	err := ed.applyEditToObjectRow(ctx, edits...)
	for _, e := range edits {
		if err == nil {
			_, err = e.stored.Get(ctx)
		}
	}
	return err
}

// applyEditToObjectRow brings the object row up to date after edits of one key have been decided.
//
// Errors: as reconcileObjectRow. Cost: 1 round trip, 2 if the version is current, and up to 5 if that was deleted.
func (ed versionEditor) applyEditToObjectRow(ctx context.Context, edits ...*versionEdit) error {
	e := edits[0]
	now, err := e.currentRead.Get(ctx)
	var changed []model.VersionOrder
	for _, edit := range edits {
		changed = append(changed, edit.result.OrderKey())
		if edit.name == NullVersion && now.Versioning == bucket.Suspended {
			e = edit
		}
	}

	for ; err == nil && now.OutdatedBy(e.result.Version); now, err = ed.s.readCurrentVersion(ctx, e.bucket, e.key) {
		if err := ed.s.updateOutdatedObjectRow(ctx, e.bucket, e.key, now, e.result); !errors.Is(err,
			model.ErrStateChanged) {
			return err
		}
	}
	if err != nil {
		return err
	}

	// The two requests were decided on different rows. If both succeeded, the edit could be lost without having been
	// overwritten, so the client must repeat it.
	if now.MayHaveMissedEditOf(e.result.Version) {
		ed.s.env.Sometimes("a conditional write overtook an edit of the null version", true)
		return errors.New("a conditional write has replaced the null version meanwhile")
	}
	return ed.s.reconcileObjectRow(ctx, e.bucket, e.key, now, changed...)
}

// editVersion amends an existing version, and also the object row if the version is current.
//
// Errors: as decideVersionEdit; *DeleteMarkerError. Cost: 4 round trips.
func (ed versionEditor) editVersion(ctx context.Context, e *versionEdit, change func(*model.Version)) error {
	// The version row decides the edit, and the object row follows. Every version has a row of its own, whereas
	// the object row may pass to another version at any time. The decision also marks the row as pending, so a
	// crash after it leaves a record from which readers and the background job finish the edit.
	err := ed.decideVersionEdit(ctx, e, func(v *model.Version) error {
		if !v.Exists() {
			return notFoundError(*v, e.key, e.name)
		}
		if !e.appliesTo(v) {
			return model.ErrStateChanged
		}
		change(v)
		return nil
	})
	if err != nil {
		return err
	}

	if err := ed.completeEdits(ctx, e); err != nil {
		return quorum.WrapPartialFailure("version of object "+model.QuoteKey(e.key), err)
	}

	// The mark is cleared last, because nothing finishes an edit that has lost it.
	ed.clearPendingLater(e.bucket, []*versionEdit{e})
	return nil
}

// clearPending clears the Pending mark in the version rows of edits that have been applied.
func (ed versionEditor) clearPending(ctx context.Context, b bucket.BucketID, edits []*versionEdit) error {
	w := table.Write{Subject: "versions", PK: model.PartitionKeyOf(b), Decided: true}
	for _, e := range edits {
		v := e.result.Version
		v.Pending = false
		w.Items = append(w.Items, table.WriteItem{
			With:    e.result.content,
			Unvoted: true,
			Voted: func(stamp hlc.Stamp) ([]replica.Row, error) {
				row, err := ed.s.rows.Versions.EncodeRow(v.SortKey(e.key), model.ObjectRow{Winner: v, Applied: stamp})
				return []replica.Row{row}, err
			},
		})
	}
	for _, result := range ed.s.tables.Write(ctx, w) {
		if result.Err != nil {
			return result.Err
		}
	}
	return nil
}

// clearPendingLater runs clearPending in the background. If it fails, the replicas' versionRepairJob clears the
// marks instead.
func (ed versionEditor) clearPendingLater(b bucket.BucketID, edits []*versionEdit) {
	ed.s.group.Go("clear pending versions", func(ctx context.Context) error {
		batchSize := ed.s.env.BatchLimit("object: pending marks per write", versionDeletesMax)
		for batch := range slices.Chunk(edits, batchSize) {
			if err := ed.clearPending(rpc.WithPriority(ctx, rpc.Background), b, batch); err != nil {
				ed.s.env.Debug("failed to clear pending version changes", "err", err)
				break
			}
		}
		return nil
	})
}

// amendUnversioned changes the metadata of an unversioned object. It returns ErrStateChanged if the object
// has been deleted or replaced by a version.
func (ed versionEditor) amendUnversioned(ctx context.Context, e *versionEdit, change func(*model.Version)) error {
	if _, err := e.currentRead.Get(ctx); err != nil {
		return err
	}
	_, stored, err := ed.updateRowConditionally(ctx, e.bucket, e.key, "", func(v *model.Version) error {
		if v.Versioning != bucket.Unversioned || !v.Exists() || !e.appliesTo(v) {
			return model.ErrStateChanged
		}
		change(v)
		return nil
	}, func(versionWithContent) error { return nil })
	if err != nil {
		return err
	}
	_, err = stored.Get(ctx)
	return quorum.WrapPartialFailure("object "+model.QuoteKey(e.key), err)
}

// updateRowConditionally applies change to the object row, or to the version row if name is not empty, as a conditional
// write. An error from change aborts the write. prepare runs before each proposal with the state being
// replaced. updateRowConditionally returns the new state, or the state that change rejected. For stored, see
// table.Tables.DecideIf.
//
// Errors: ErrBadVersion, ErrConflict, *quorum.Error, and any error from change or prepare.
// Cost: as table.Tables.DecideIf.
func (ed versionEditor) updateRowConditionally(ctx context.Context, b bucket.BucketID, k Key, name string,
	change func(*model.Version) error, prepare func(versionWithContent) error) (_ versionWithContent,
	stored *rt.Future[struct{}], _ error) {
	row, err := model.RowQuery(b, k, name, model.FetchObjectArgs{WithContent: true})
	if err != nil {
		return versionWithContent{}, nil, err
	}

	rowTable, subject := ed.s.rows.Objects, "object "+model.QuoteKey(k)
	if name != "" {
		rowTable, subject = ed.s.rows.Versions, "version of object "+model.QuoteKey(k)
	}

	var found, next, proposed versionWithContent
	var changeErr error
	stored, err = ed.s.tables.DecideIf(ctx, table.ConditionalWrite{
		Subject: subject,
		Row:     row,
		ID:      model.NewID(ed.s.env),
		Check: func(f *table.FetchResult) error {
			now, _, err := table.DecodeRow(f, rowTable, row.Sort)
			found = (versionWithContent{Version: now.Winner})
			if err == nil {
				found.content, err = ed.s.fetchedContent(f, found.Version)
			}
			if err != nil {
				return err
			}
			next = found
			next.Cause = 0
			changeErr = change(&next.Version)
			if !next.Exists() {
				next.content = nil
			}
			return changeErr
		},
		Build: func(h replica.Head) ([]replica.Row, error) {
			if err := prepare(found); err != nil {
				return nil, err
			}
			proposed = next
			proposed.Amended = h
			row, err := rowTable.EncodeRow(row.Sort, model.ObjectRow{Winner: proposed.Version})
			return append(slices.Clone(proposed.content), row), err
		},
	})
	switch {
	case err == nil:
		return proposed, stored, nil
	// after ErrUnavailable the write may still be running
	case !errors.Is(err, quorum.ErrUnavailable) && errors.Is(err, changeErr):
		return found, nil, err
	}
	return versionWithContent{}, nil, err
}
