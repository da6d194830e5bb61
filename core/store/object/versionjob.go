package object

import (
	"context"
	"errors"
	"time"

	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// VersionJob is the name of the background job that finishes version changes interrupted by a coordinator
// failure. It also runs the scans that follow an upgrade, or a change to an even number of replicas.
const VersionJob = "version-changes"

var versionJobSpec = job.Declare(job.Spec{
	Name: VersionJob,
	Unit: "version changes finished",
})

const (
	// versionJobInterval is the mean interval between passes of the version job. A row is repaired if it is
	// flagged in two consecutive passes.
	versionJobInterval = 3 * time.Second
	// versionJobTasks is the number of rows repaired concurrently.
	versionJobTasks = 16
	// flaggedPageMin and flaggedPageMax bound the flagged rows of a table that one pass tries to repair. In between, it
	// tries flaggedPageGrowth times as many as the previous pass has finished.
	flaggedPageMin    = 32
	flaggedPageMax    = 4096
	flaggedPageGrowth = 4
	// breakdownBatches is the number of transactions in which each pass extends the breakdown of the usage.
	breakdownBatches = 32
)

// versionRepairJob repairs the object and version rows that remain flagged on this node.
type versionRepairJob struct {
	s      *Store
	job    *job.Job
	queues []*flaggedRowQueue
	scan   nullVersionScan
	marks  table.MarkScan[model.ObjectRow]
	// hasFailed is set while the job's progress shows rows that the latest pass could not repair.
	hasFailed bool
}

func newVersionRepairJob(s *Store, jobs *job.Registry) *versionRepairJob {
	j := &versionRepairJob{s: s, job: jobs.NewJob(versionJobSpec), scan: nullVersionScan{s: s}}
	j.marks.Tables, j.marks.Rows = s.tables, []replica.Table[model.ObjectRow]{s.rows.Objects, s.rows.Versions}
	j.queues = []*flaggedRowQueue{
		{store: s.tables.Store, table: s.rows.Versions, repair: j.finishPendingVersionEdit},
		{store: s.tables.Store, table: s.rows.Objects, repair: j.repairObjectRow},
	}
	return j
}

// flaggedRowQueue cycles through the flagged rows of a table, one page in each pass. Pages grow only while flags get
// cleared, so a queue that cannot be repaired costs the same at any length.
type flaggedRowQueue struct {
	store  *replica.Store
	table  replica.Table[model.ObjectRow]
	repair func(context.Context, replica.Address) error
	page   []replica.Address // read at the end of the previous pass
	next   []byte            // the start of the following page
}

// listRemaining returns the rows of the current page that are still flagged.
func (q *flaggedRowQueue) listRemaining() (remaining []replica.Address, err error) {
	for _, at := range q.page {
		err := q.store.ViewLocal(at.PK, func(r *replica.Reader) error {
			if q.table.IsFlagged(r, at.Sort) {
				remaining = append(remaining, at)
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return remaining, nil
}

// loadNextPage replaces the current page. The first page follows the last one.
func (q *flaggedRowQueue) loadNextPage() error {
	remaining, err := q.listRemaining()
	if err != nil {
		return err
	}
	finished := len(q.page) - len(remaining)
	limit := min(max(flaggedPageGrowth*finished, flaggedPageMin), flaggedPageMax)
	q.page, q.next, err = q.table.FlaggedPage(q.store, q.next, limit)
	return err
}

func (j *versionRepairJob) nextInterval() time.Duration {
	return rt.JitterOnTick(j.s.env, "object/versions", versionJobInterval)
}

func (j *versionRepairJob) runPass(ctx context.Context) error {
	scanErr := j.scan.advance(ctx)
	err := j.repairFlaggedRows(ctx)
	for _, q := range j.queues {
		err = errors.Join(err, q.loadNextPage())
	}
	return errors.Join(err, scanErr, j.marks.Advance(ctx), j.s.tables.Store.ExtendBreakdown(ctx, breakdownBatches))
}

// repairFlaggedRows repairs the rows of the current pages that their coordinators have not finished in the meantime.
func (j *versionRepairJob) repairFlaggedRows(ctx context.Context) error {
	var due []func(context.Context) error
	for _, q := range j.queues {
		remaining, err := q.listRemaining()
		if err != nil {
			return err
		}
		for _, at := range remaining {
			due = append(due, func(ctx context.Context) error { return q.repair(ctx, at) })
		}
	}

	if len(due) == 0 {
		if j.hasFailed { // another replica or a reader has repaired those rows
			j.job.EndPass()
			j.hasFailed = false
		}
		return nil
	}
	j.job.BeginPass(int64(len(due)))
	err := rt.Each(ctx, j.s.env, "finish change of version", versionJobTasks, len(due),
		func(ctx context.Context, i int) error {
			ctx, cancel := j.s.env.WithTimeout(ctx, replica.WriteTimeout)
			defer cancel()
			err := due[i](ctx)
			if err == nil {
				j.job.AddDone(1)
			}
			return err
		})
	j.hasFailed = err != nil
	return err
}

// finishPendingVersionEdit completes an amendment or deletion of a version that its coordinator abandoned: it
// updates the object row and clears the version's Pending mark.
func (j *versionRepairJob) finishPendingVersionEdit(ctx context.Context, at replica.Address) error {
	var local model.ObjectRow
	err := j.s.tables.Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) (err error) {
		tx := rows(at.PK)
		if local, _, err = j.s.rows.Versions.Get(&tx.Reader, at.Sort); err == nil {
			j.s.rows.Versions.SetFlag(tx, at.Sort, local.Winner.Pending)
		}
		return err
	})
	if err != nil {
		return err
	}
	if !local.Winner.Pending {
		return nil
	}

	// The local row only shows that there is work to do. It may be outdated, so the state to apply comes from a
	// quorum.
	e := &versionEdit{bucket: model.BucketOf(at.PK), key: model.ObjectKeyOf(at.Sort)}
	if e.result, err = j.s.readVersion(ctx, e.bucket, e.key, local.Winner.RowVersionID()); err != nil {
		return err
	}
	if e.result.State == 0 { // anti-entropy will either copy the row to the other replicas or remove it here
		return nil
	}

	// Once a key has no version left, a read of its null version returns the tombstone in the object row. Replicas
	// would refuse that as a second deletion. A deletion is final, so the local one cannot be outdated.
	if local.Winner.State == model.StateRemoved && e.result.State == model.StateRemoved {
		e.result.Version = local.Winner
	}

	// The object row is updated before the mark is cleared. In the opposite order, a crash between the two would
	// leave readers by version ID seeing an edit that readers by key do not, with no mark to make them finish it.
	if err := j.s.reconcileObjectRow(ctx, e.bucket, e.key, e.result.Version, e.result.OrderKey()); err != nil {
		return err
	}
	return j.s.editor().clearPending(ctx, e.bucket, []*versionEdit{e})
}

// repairObjectRow makes an object row and its key's newest version row agree, by copying the newer of the two. The row
// stays flagged until they do so on this replica.
func (j *versionRepairJob) repairObjectRow(ctx context.Context, at replica.Address) error {
	b, k := model.BucketOf(at.PK), Key(at.Sort)
	differs := false
	err := j.s.tables.Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) (err error) {
		tx := rows(at.PK)
		if differs, err = j.s.rows.IsObjectRowStale(&tx.Reader, k); err == nil {
			j.s.rows.Objects.SetFlag(tx, at.Sort, differs)
		}
		return err
	})
	if err != nil {
		return err
	}
	if !differs {
		return nil
	}

	// An unfinished edit of the current version also makes the rows differ. It is finished first, so that the
	// steps below have to deal only with late writes.
	if err := j.s.FinishVersionChanges(ctx, b, k); err != nil {
		return err
	}
	now, err := j.s.readCurrentVersion(ctx, b, k)
	if err != nil {
		return err
	}

	if now.Versioning == bucket.Suspended {
		err := j.s.tables.Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
			return j.s.rows.RestoreNullVersion(rows(at.PK), k, now)
		})
		if err != nil {
			return err
		}
	}

	// The versions are read after the object row, on whose state the replacement is conditional. In the opposite
	// order, the newest version could be deleted and an older one restored between the two reads. The condition
	// would then hold, and the deleted version would return. An edit of the newest version after these reads makes
	// the replacement fail too, because reconcileObjectRow then writes the object row again.
	newest, err := j.s.newestVersion(ctx, b, k, model.NullSortKey(k))
	if err == nil && now.MissedWriteOf(newest.Version) {
		return j.restoreMissingObjectRow(ctx, at, now, newest.Version)
	}
	if err != nil {
		return err
	}
	if !now.HidesNewerVersion(newest.Version) {
		return nil
	}
	if err := j.s.replaceObjectRow(ctx, b, k, now, newest); !errors.Is(err, model.ErrStateChanged) {
		return err
	}
	return nil
}

// restoreMissingObjectRow stores locally the object row that was originally written together with version v. The row
// must keep its original head, because later conditional writes are ordered after it. Other replicas might
// refuse such an old row, so each replica does this itself or receives the row through anti-entropy.
func (j *versionRepairJob) restoreMissingObjectRow(ctx context.Context, at replica.Address,
	now, v model.Version) error {
	return j.s.tables.Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(at.PK)
		local, _, err := j.s.rows.Versions.Get(&tx.Reader, v.SortKey(Key(at.Sort)))
		if err != nil {
			return err
		}
		if local.Winner.Head() != v.Head() {
			return nil // without the version row, its content is not on this replica
		}
		allowed, err := j.s.rows.CanRestoreObjectRow(&tx.Reader, now, v)
		if !allowed {
			return err
		}
		return j.s.rows.Objects.Merge(tx, at.Sort, model.ObjectRow{Winner: v})
	})
}
