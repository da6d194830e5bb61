package object

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// VersionJob is the name of the background job that finishes version changes interrupted by a coordinator
// failure.
const VersionJob = "version-changes"

const (
	// versionJobInterval is the mean interval between passes of the version job. A row is repaired if it is
	// flagged in two consecutive passes.
	versionJobInterval = 3 * time.Second
	// versionJobTasks is the number of rows repaired concurrently.
	versionJobTasks = 16
)

// flagObjectRowIfStale flags an object row for background repair if it disagrees with the key's local version
// rows, and clears the flag otherwise. This catches unacknowledged writes that arrive after a version change
// has finished. A corrupt row must not fail the merge of another row, so a read error only sets the flag.
func (r *Tables) flagObjectRowIfStale(tx *replica.Tx, key []byte) {
	if tx.Origin() != replica.Bootstrap { // during bootstrap, version rows arrive long after the object row
		differs, err := r.isObjectRowStale(&tx.Reader, Key(key))
		r.objects.SetFlag(tx, key, differs || err != nil)
	}
}

// isObjectRowStale reports whether the local object row of a key is outdated or hides a newer version.
func (r *Tables) isObjectRowStale(reader *replica.Reader, k Key) (bool, error) {
	object, _, err := r.objects.Get(reader, []byte(k))
	now := object.Winner
	if err == nil && now.isListable() {
		var row objectRow
		if row, _, err = r.versions.Get(reader, now.sortKey(k)); now.outdatedBy(row.Winner) {
			return true, nil
		}
	}
	if err != nil {
		return false, err
	}
	null, _, nullErr := r.versions.Get(reader, nullSortKey(k))
	newest, err := r.nextLiveVersion(reader, nullSortKey(k))
	hides := now.hidesNewerVersion(null.Winner) || now.hidesNewerVersion(newest) || now.missedWriteOf(newest)
	return hides, errors.Join(nullErr, err)
}

// versionRepairJob repairs the object and version rows that remain flagged on this node.
type versionRepairJob struct {
	s           *Store
	job         *job.Job
	lastFlagged map[string]bool // rows that were flagged in the previous pass
}

func newVersionRepairJob(s *Store, jobs *job.Registry) *versionRepairJob {
	return &versionRepairJob{s: s, job: jobs.NewJob(VersionJob, "version changes finished")}
}

func (j *versionRepairJob) nextInterval() time.Duration {
	return rt.Jitter(j.s.env.Rand("object/versions"), versionJobInterval)
}

func (j *versionRepairJob) runPass(ctx context.Context) error {
	seen := map[string]bool{}
	var due []func(context.Context) error
	for _, kind := range []struct {
		table  replica.Table[objectRow]
		repair func(context.Context, replica.Address) error
	}{{j.s.rows.versions, j.s.finishPendingVersionEdit}, {j.s.rows.objects, j.s.repairObjectRow}} {
		flagged, err := kind.table.FlaggedRows(j.s.tables.Store)
		if err != nil {
			return err
		}
		for _, at := range flagged {
			name := fmt.Sprintf("%d/%x/%x", kind.table.ID(), at.PK, at.Sort)
			if seen[name] = true; j.lastFlagged[name] {
				due = append(due, func(ctx context.Context) error { return kind.repair(ctx, at) })
			}
		}
	}
	if j.lastFlagged = seen; len(due) == 0 {
		return nil
	}
	j.job.BeginPass(int64(len(due)))
	return rt.Each(ctx, j.s.env, "finish change of version", versionJobTasks, len(due),
		func(ctx context.Context, i int) error {
			ctx, cancel := j.s.env.WithTimeout(ctx, replica.WriteTimeout)
			defer cancel()
			err := due[i](ctx)
			if err == nil {
				j.job.AddDone(1)
			}
			return err
		})
}

// finishPendingVersionEdit completes an amendment or deletion of a version that its coordinator abandoned: it
// updates the object row and clears the version's Pending mark.
func (s *Store) finishPendingVersionEdit(ctx context.Context, at replica.Address) error {
	var local objectRow
	err := s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) (err error) {
		tx := rows(at.PK)
		if local, _, err = s.rows.versions.Get(&tx.Reader, at.Sort); err == nil {
			s.rows.versions.SetFlag(tx, at.Sort, local.Winner.Pending)
		}
		return err
	})
	if err != nil || !local.Winner.Pending {
		return err
	}
	e := &versionEdit{bucket: bucketOf(at.PK), key: objectKeyOf(at.Sort)}
	if e.result, err = s.readVersion(ctx, e.bucket, e.key, local.Winner.rowVersionID()); err != nil {
		return err
	}
	if e.result.State == 0 { // anti-entropy will either copy the row to the other replicas or remove it here
		return nil
	}
	if err := s.reconcileObjectRow(ctx, e.bucket, e.key, e.result.version); err != nil {
		return err
	}
	return s.clearPending(ctx, e.bucket, []*versionEdit{e})
}

// repairObjectRow resets an object row to a copy of its key's newest version. The row stays flagged until this
// replica's object and version rows agree.
func (s *Store) repairObjectRow(ctx context.Context, at replica.Address) error {
	b, k := bucketOf(at.PK), Key(at.Sort)
	differs := false
	err := s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) (err error) {
		tx := rows(at.PK)
		if differs, err = s.rows.isObjectRowStale(&tx.Reader, k); err == nil {
			s.rows.objects.SetFlag(tx, at.Sort, differs)
		}
		return err
	})
	if err != nil || !differs {
		return err
	}
	if err := s.reconcileObjectRow(ctx, b, k, version{}); err != nil {
		return err
	}
	now, err := s.readCurrentVersion(ctx, b, k)
	if err != nil {
		return err
	}
	newest, err := s.newestVersion(ctx, b, k, nullSortKey(k))
	if err == nil && now.missedWriteOf(newest.version) {
		return s.restoreMissingObjectRow(ctx, at, newest.version)
	}
	if err != nil || !now.hidesNewerVersion(newest.version) {
		return err
	}
	if err := s.replaceObjectRow(ctx, b, k, now, newest); !errors.Is(err, errStateChanged) {
		return err
	}
	return nil
}

// restoreMissingObjectRow stores locally the object row that was originally written together with version v. The row
// must keep its original head, because later conditional writes are ordered after it. Other replicas might
// refuse such an old row, so each replica does this itself or receives the row through anti-entropy.
func (s *Store) restoreMissingObjectRow(ctx context.Context, at replica.Address, v version) error {
	return s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(at.PK)
		local, _, err := s.rows.versions.Get(&tx.Reader, v.sortKey(Key(at.Sort)))
		// without the version row, its content is not on this replica
		if err != nil || local.Winner.head() != v.head() {
			return err
		}
		return s.rows.objects.Merge(tx, at.Sort, objectRow{Winner: v})
	})
}
