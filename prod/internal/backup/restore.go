package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"slices"
	"strings"
	"sync"

	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/route"
	"granary/prod/internal/backup/contents"
	"granary/prod/internal/backup/repository"
)

// Restore restores data from one run. Its methods add to Result, and can be repeated after an interruption. They
// return an error only if they cannot go on; what they skip is in Result.Failures.
type Restore struct {
	Run    repository.Run
	Config *backupapi.Backup
	Report *Report
	// Later lists the runs after Run, the newest first. A recovery restores no access that one of them has withdrawn.
	Later []repository.Run

	// MapVersion, if not nil, receives the new ID of each restored version. Calls do not overlap.
	MapVersion func(VersionMapping) error
	Progress   Progress
	Result     RestoreResult

	repo *repository.Repository
	mu   sync.Mutex // guards Result.Versions and MapVersion

	inFlight inFlightLimit
	// unreadableBatchSize is unreadableBatchMax, except in tests.
	unreadableBatchSize int
	// checkpoints has, for each bucket of an unfinished run, the attempts that have reached it, newest first.
	checkpoints map[string][]repository.Run
}

// VersionMapping relates the ID that a version has in the backup to its new one.
type VersionMapping struct {
	Bucket string `json:"bucket,omitempty"`
	Key    string `json:"key,omitempty"`
	Old    string `json:"old_version_id"`
	New    string `json:"new_version_id"`
}

// RestoreResult describes what a restore has done.
type RestoreResult struct {
	Run       int      `json:"run"`
	Versions  Outcomes `json:"objects"` // or files
	Items     Outcomes `json:"k2v_items"`
	MailUsers Outcomes `json:"mail_users"`
	Messages  Outcomes `json:"messages"`
	Failures  Messages `json:"failures"`
	Notes     Messages `json:"notes"`
}

// Outcomes counts each contents.Outcome.
type Outcomes struct {
	Restored  int `json:"restored"`
	Replaced  int `json:"replaced"`
	Unchanged int `json:"unchanged"`
	Kept      int `json:"kept"`
	// Repaired counts the versions of a running cluster that have got their content back, and Unreadable those that
	// the run cannot repair.
	Repaired   int `json:"repaired,omitempty"`
	Unreadable int `json:"unreadable,omitempty"`
}

func (o *Outcomes) add(outcome contents.Outcome, n int) {
	switch outcome {
	case contents.Restored:
		o.Restored += n
	case contents.Replaced:
		o.Replaced += n
	case contents.Unchanged:
		o.Unchanged += n
	default:
		o.Kept += n
	}
}

// OpenRun prepares to restore from a run. Errors: ErrFormat, repository.ErrDamaged.
func OpenRun(ctx context.Context, repo *repository.Repository, run repository.Run) (r *Restore, err error) {
	r = &Restore{Run: run, repo: repo, Result: RestoreResult{Run: run.Number}, unreadableBatchSize: unreadableBatchMax}
	if r.Config, err = ReadConfig(ctx, repo, run); err != nil {
		return nil, err
	}
	r.Report, err = readValue[Report](ctx, repo, run, reportFile)
	return r, err
}

// ReadConfig returns the identities, buckets and settings of a run. Errors: as for OpenRun.
func ReadConfig(ctx context.Context, repo *repository.Repository, run repository.Run) (*backupapi.Backup, error) {
	if _, err := SummaryOf(run); err != nil {
		return nil, err
	}
	return readValue[backupapi.Backup](ctx, repo, run, configFile)
}

// SelectBuckets returns the run's buckets that s names, except those that hold nothing but mail.
func (r *Restore) SelectBuckets(s Selector) []*BucketReport {
	return slices.DeleteFunc(slices.Clone(r.Report.Buckets), func(b *BucketReport) bool {
		hasOnlyMail := b.Mail && b.Versions == 0
		return b.Deleted || hasOnlyMail || !s.matches(b.Name, s.Prefix)
	})
}

// Contains reports whether the run has a match for s. Noncurrent versions count only if withVersions is set.
func (r *Restore) Contains(ctx context.Context, s Selector, withVersions bool) (bool, error) {
	if s.Bucket == "" || r.SelectsMail(s) {
		return true, nil
	}
	if found := len(r.SelectBuckets(s)) > 0; !found || s.Prefix == "" {
		return found, nil
	}
	for v, err := range r.readRecords(ctx, s) {
		if err != nil {
			return false, err
		}
		isSelectedVersion := withVersions && !v.Marker
		if v.isCurrentObject() || isSelectedVersion {
			return true, nil
		}
	}
	return false, nil
}

// readRecords streams the records that s selects in its bucket.
func (r *Restore) readRecords(ctx context.Context, s Selector) iter.Seq2[*record, error] {
	return func(yield func(*record, error) bool) {
		for v, err := range r.readManifest(ctx, s.Bucket) {
			switch {
			case ctx.Err() != nil:
				yield(nil, context.Cause(ctx))
				return
			case err == nil && v.Key < s.Prefix:
			case err == nil && !strings.HasPrefix(v.Key, s.Prefix):
				return
			case err == nil && !s.matches(s.Bucket, v.Key): // "a.txt" sorts between "a" and "a/b"
			case !yield(v, err):
				return
			}
		}
	}
}

// tolerateDamage reports damage in the backup as a failure, and returns any other error.
func (r *Restore) tolerateDamage(subject string, err error) error {
	if !isDamaged(err) {
		return err
	}
	r.Result.Failures.Addf("%s: %v", subject, err)
	return nil
}

// skipFailure reports err, unless it is nil, so that one object cannot prevent the restore of the others. It returns an
// error if the cluster is down or full, or if the destination is unavailable.
func (r *Restore) skipFailure(ctx context.Context, cluster Cluster, err error) error {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*route.Error](err); ok && e.Status == http.StatusInsufficientStorage {
		return err
	}
	if errors.Is(err, repository.ErrOutage) {
		return err
	}
	r.Result.Failures.Addf("%v", err)
	return checkCanContinue(ctx, cluster)
}

// reportUnsaved reports a selected version whose content the run lacks, unless that was intended.
func (r *Restore) reportUnsaved(bucket string, v *record) {
	if v.Unsaved != unsavedSSEC || !r.Report.Excluded.SSEC {
		r.Result.Failures.Addf("%s is not in this run: %s", describeVersion(bucket, v.Entry), v.Unsaved)
	}
}

func (r *Restore) reportIfPartial(bucket string) {
	if slices.Contains(r.Report.Partial, bucket) || slices.Contains(r.Report.PartialItems, bucket) {
		r.Result.Failures.Addf("this run has only a part of %s", bucket)
	}
}

func (r *Restore) openContent(ctx context.Context, id repository.ContentID) (io.ReadCloser, error) {
	f, err := r.repo.OpenContent(ctx, id)
	if err != nil {
		return nil, err
	}
	return countingReader{f, &r.Progress}, nil
}

// RestoreCurrent restores the current objects under a prefix into the bucket with the given ID of a running cluster,
// and without a prefix the K2V items too. It also repairs the unreadable versions that the bucket lists under that
// prefix. The mode is contents.Missing or contents.Replace.
func (r *Restore) RestoreCurrent(ctx context.Context, cluster Cluster, b *BucketReport, id, prefix string,
	mode contents.Mode) error {
	r.reportIfPartial(b.Name)
	target := cluster.OpenBucket(b.Name, id)
	objects := &bucketRestore{
		Restore:  r,
		cluster:  cluster,
		target:   target,
		bucket:   b,
		selector: Selector{b.Name, prefix},
		mode:     mode,
	}
	if err := objects.restoreObjects(ctx); err != nil {
		return err
	}
	if prefix != "" {
		return nil // a prefix selects no K2V items
	}
	return r.skipFailure(ctx, cluster, r.restoreItems(ctx, target, b, mode))
}

func (r *Restore) restoreVersion(ctx context.Context, target Bucket, v *record, mode contents.Mode) (contents.Result,
	error) {
	defer r.inFlight.acquire(v.Size)()
	result, err := target.Restore(ctx, v.Version, mode,
		func() (io.ReadCloser, error) { return r.openContent(ctx, v.Content) })
	r.Progress.Entries.Add(1)
	if err == nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.Result.Versions.add(result.Outcome, 1)
	}
	return result, err
}

func (r *Restore) mapVersion(m VersionMapping) error {
	if r.MapVersion == nil || m.New == "" || m.New == m.Old {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.MapVersion(m)
}

func (r *Restore) restoreItems(ctx context.Context, target Bucket, b *BucketReport, mode contents.Mode) error {
	if b.Items.Total == 0 {
		return nil
	}
	outcomes, err := target.RestoreItems(ctx, func(yield func(contents.Item, error) bool) {
		for item, err := range readFile[contents.Item](ctx, r.repo, r.Run, itemsFile(b.Name)) {
			if err != nil {
				item = &contents.Item{}
			}
			r.Progress.Entries.Add(1)
			if !yield(*item, err) {
				return
			}
		}
	}, mode)
	for outcome, n := range outcomes {
		r.Result.Items.add(outcome, n)
	}
	if err != nil {
		return fmt.Errorf("the K2V items of %s: %w", b.Name, err)
	}
	return nil
}
