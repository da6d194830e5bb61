package object

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// VersionJob is the name of the job that finishes changes of versions whose coordinators stopped.
const VersionJob = "version-changes"

const (
	// versionJobInterval is the mean time between two passes. A row that is flagged in two consecutive passes
	// is repaired.
	versionJobInterval = 3 * time.Second
	// versionJobTasks is the number of rows that are repaired at a time.
	versionJobTasks = 16
)

// flagObject flags an object row while it disagrees with this replica's versions of the key. That finds the
// rows of unacknowledged writes that arrive after a change was finished. An unreadable row must not fail the
// merge of another one, so it only sets the flag.
func (r *Rows) flagObject(tx *replica.Tx, key []byte) {
	if tx.Origin() != replica.Bootstrap { // where the versions of a key arrive long after its object row
		differs, err := r.objectDisagrees(&tx.Reader, Key(key))
		r.objects.SetFlag(tx, key, differs || err != nil)
	}
}

// objectDisagrees reports whether the local object row of a key is outdated, or hides a newer version.
func (r *Rows) objectDisagrees(reader *replica.Reader, k Key) (bool, error) {
	object, _, err := r.objects.Get(reader, []byte(k))
	now := object.Winner
	if err == nil && now.kept() {
		var row objectRow
		if row, _, err = r.versions.Get(reader, now.sort(k)); now.outdatedBy(row.Winner) {
			return true, nil
		}
	}
	if err != nil {
		return false, err
	}
	hides, prefix := false, escapeKey(k)
	var row objectRow
	failed := r.versions.ScanRows(reader, prefix, after(prefix), func(raw replica.Row) bool {
		if s := state(replica.PickUint(raw.Value, 1, 3)); s != complete && s != marker {
			return true
		}
		row, err = r.versions.Decode(raw.Value)
		hides = now.hides(row.Winner) || now.missed(row.Winner)
		return err == nil && !hides && row.Winner.Kept != bucket.Versioned // the null version comes first
	})
	return hides, errors.Join(failed, err)
}

// versionJob repairs the rows that stay flagged at this node.
type versionJob struct {
	s    *Store
	job  *job.Job
	seen map[string]bool // the flags of the last pass
}

func newVersionJob(s *Store, jobs *job.Registry) *versionJob {
	return &versionJob{s: s, job: jobs.New(VersionJob, "changes of versions that were finished")}
}

func (j *versionJob) pause() time.Duration {
	return rt.Jitter(j.s.env.Rand("object/versions"), versionJobInterval)
}

func (j *versionJob) pass(ctx context.Context) error {
	seen := map[string]bool{}
	var due []func(context.Context) error
	for _, kind := range []struct {
		table  *replica.Table[objectRow]
		repair func(context.Context, replica.Address) error
	}{{j.s.rows.versions, j.s.repairVersion}, {j.s.rows.objects, j.s.repairObject}} {
		flagged, err := kind.table.Flagged(j.s.tables.Store)
		if err != nil {
			return err
		}
		for _, at := range flagged {
			name := fmt.Sprintf("%d/%x/%x", kind.table.ID(), at.PK, at.Sort)
			if seen[name] = true; j.seen[name] {
				due = append(due, func(ctx context.Context) error { return kind.repair(ctx, at) })
			}
		}
	}
	if j.seen = seen; len(due) == 0 {
		return nil
	}
	j.job.Begin(int64(len(due)))
	return rt.Each(ctx, j.s.env, "finish change of version", versionJobTasks, len(due),
		func(ctx context.Context, i int) error {
			ctx, cancel := j.s.env.WithTimeout(ctx, replica.WriteTimeout)
			defer cancel()
			err := due[i](ctx)
			if err == nil {
				j.job.Add(1)
			}
			return err
		})
}

// repairVersion finishes the pending change of a version.
func (s *Store) repairVersion(ctx context.Context, at replica.Address) error {
	var local objectRow
	err := s.tables.Change(ctx, func(rows func([]byte) *replica.Tx) (err error) {
		tx := rows(at.PK)
		if local, _, err = s.rows.versions.Get(&tx.Reader, at.Sort); err == nil {
			s.rows.versions.SetFlag(tx, at.Sort, local.Winner.Pending)
		}
		return err
	})
	if err != nil || !local.Winner.Pending {
		return err
	}
	e := &versionEdit{bucket: bucketOf(at.PK), key: keyOf(at.Sort)}
	if e.result, err = s.readVersion(ctx, e.bucket, e.key, local.Winner.rowName()); err != nil {
		return err
	}
	if e.result.State == 0 { // anti-entropy brings the row to the others, or removes it here
		return nil
	}
	if err := s.reconcile(ctx, e.bucket, e.key, e.result.version); err != nil {
		return err
	}
	return s.clearPending(ctx, e.bucket, []*versionEdit{e})
}

// repairObject makes an object row a copy of the newest version of its key. The flag stays until this
// replica's rows agree.
func (s *Store) repairObject(ctx context.Context, at replica.Address) error {
	b, k := bucketOf(at.PK), Key(at.Sort)
	differs := false
	err := s.tables.Change(ctx, func(rows func([]byte) *replica.Tx) (err error) {
		tx := rows(at.PK)
		if differs, err = s.rows.objectDisagrees(&tx.Reader, k); err == nil {
			s.rows.objects.SetFlag(tx, at.Sort, differs)
		}
		return err
	})
	if err != nil || !differs {
		return err
	}
	if err := s.reconcile(ctx, b, k, version{}); err != nil {
		return err
	}
	now, err := s.readCurrent(ctx, b, k)
	if err != nil {
		return err
	}
	newest, err := s.newestVersion(ctx, b, k, version{}.sort(k))
	if err == nil && now.missed(newest.version) {
		return s.completeWrite(ctx, at, newest.version)
	}
	if err != nil || !now.hides(newest.version) {
		return err
	}
	if err := s.replaceObject(ctx, b, k, now, newest); !errors.Is(err, errPassed) {
		return err
	}
	return nil
}

// completeWrite stores at this replica the object row that was written together with a version. It must have
// the original head: later conditional writes are ordered behind it. Other replicas might refuse a row of
// that age, so each one does this for itself, or receives the row by anti-entropy.
func (s *Store) completeWrite(ctx context.Context, at replica.Address, v version) error {
	return s.tables.Change(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(at.PK)
		local, _, err := s.rows.versions.Get(&tx.Reader, v.sort(Key(at.Sort)))
		if err != nil || local.Winner.head() != v.head() { // without the version, its content is not here
			return err
		}
		return s.rows.objects.Merge(tx, at.Sort, objectRow{Winner: v})
	})
}
