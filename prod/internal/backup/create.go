package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/mail"
	"granary/core/s3/lifecycle"
	"granary/prod/internal/backup/repository"
)

const (
	// checkpointInterval bounds the work that a killed run loses.
	checkpointInterval = 5 * time.Minute
	// finalSaveTimeout limits how long a run that was interrupted or has failed still tries to save its work, by a
	// checkpoint or by the commit that it had begun.
	finalSaveTimeout = time.Minute
	// checkpointsMax is the number of interrupted attempts whose manifests a run merges.
	checkpointsMax = 6
	// passesMax limits the passes of a run, each of which saves the buckets that were created during the previous one.
	passesMax = 5
)

// ErrOtherCluster means that a repository holds the backup of a cluster that this one does not continue.
var ErrOtherCluster = errors.New("the destination holds the backup of another cluster")

// CreateOptions configures a run.
type CreateOptions struct {
	Exclude Exclusions
	// IncludeBackups selects the folders in which the files of other backups are saved like any object.
	IncludeBackups []Selector
	// AllowShrink names the buckets that may lose most of their contents without a run being kept.
	AllowShrink []string
	// AllowLocal records in the backup that the owner accepts a destination beside the cluster's data.
	AllowLocal bool
	// RereadRuns is the number of runs over which all saved packs are verified, and all saved content is compared with
	// the cluster's. 0 means never.
	RereadRuns int
	// VerifyTime limits the time that a run spends on verifying packs. 0 means no limit.
	VerifyTime time.Duration
	// LifecycleDay is the length of a day in the cluster's lifecycle rules.
	LifecycleDay lifecycle.DayLength
	// Job has the settings that a scheduled job stores in the backup. If it is nil, the retention remains unchanged.
	Job *JobSettings

	Now      func() time.Time
	Progress *Progress
	Started  func() // called once the repository is known to hold this cluster's backup
}

// creation is a run that is being written.
type creation struct {
	CreateOptions
	cluster   Cluster
	clusterID string
	repo      *repository.Repository
	writer    *repository.Writer
	report    *Report
	attempt   int          // counts from 1
	moved     *moveSources // shared by the attempts
	reread    *hashSet     // the versions that any attempt has reread successfully

	earlier     []earlierRun // newest first
	checkpoints []repository.Run
	mailBuckets map[string]bool
	keep        map[repository.RunID]bool // the earlier runs that have something which is now lost or excluded

	// hasSameShare is set for each of the checkpoints in whose attempt the same versions were due for a
	// reread.
	hasSameShare []bool
	// shares holds RereadRuns, and its values in the attempts at this run that have failed to reread something. The
	// versions of all those shares are due, because no checkpoint that is merged need record the failure.
	shares []int

	verified   *repository.Verification   // by the first attempt
	rules      map[string]lifecycle.Rules // by bucket
	backupKeys map[Selector]bool          // whether an object holds the keys of a granary backup

	unreadMail, earlierUnreadMail unreadMail
}

type earlierRun struct {
	repository.Run
	summary Summary
}

// checkpointSummary is the Run.Summary of a checkpoint.
type checkpointSummary struct {
	PreviousRun repository.RunID `json:"previous_run"` // the newest run when its attempt began; empty if none
	RereadRuns  int              `json:"reread_runs"`  // of its attempt
	// RereadFailed is set if the attempt has failed to reread something.
	RereadFailed bool `json:"reread_failed,omitempty"`
}

// Create adds a run to a repository. What it cannot read, and what the cluster has lost, is not an error: the report
// names it, and the run is incomplete. After an error, the next call resumes the work. If ctx ends, Create tries for
// another minute to save its work. It then succeeds if only the commit was left, and that ends in time.
//
// Errors: ErrOtherCluster and ErrFormat, before anything is written.
func Create(ctx context.Context, repo *repository.Repository, cluster Cluster, o CreateOptions) (repository.Run,
	*Report, error) {
	o.Started = sync.OnceFunc(o.Started)
	moved := &moveSources{}
	reread := &hashSet{}
	verified := &repository.Verification{}
	for attempt := 1; ; attempt++ {
		c := &creation{
			CreateOptions: o,
			cluster:       cluster,
			repo:          repo,
			attempt:       attempt,
			moved:         moved,
			reread:        reread,
			mailBuckets:   map[string]bool{},
			keep:          map[repository.RunID]bool{},
			unreadMail:    unreadMail{},
			verified:      verified,
			rules:         map[string]lifecycle.Rules{},
			backupKeys:    map[Selector]bool{},
		}
		if run, report, err := c.attemptRun(ctx); !errors.Is(err, errMissedMove) {
			return run, report, err
		}
	}
}

func (c *creation) attemptRun(ctx context.Context) (repository.Run, *Report, error) {
	c.report = &Report{Summary: Summary{Format: formatVersion, Excluded: c.Exclude}, Buckets: []*BucketReport{}}
	if err := c.beginRun(ctx); err != nil {
		return repository.Run{}, nil, err
	}
	stop := context.AfterFunc(ctx, func() { c.writer.CancelAfter(finalSaveTimeout) })
	defer stop()
	if err := c.withCheckpoints(ctx, c.saveCluster); err != nil {
		return repository.Run{}, nil, err
	}

	summary, err := json.Marshal(c.report.Summary)
	if err != nil {
		return repository.Run{}, nil, err
	}
	// The commit uploads the last packs and the index. If an interruption ended it at once, all uploads since the last
	// checkpoint would be discarded.
	run, err := c.writer.Commit(c.writer.Context(), repository.Outcome{
		End:      c.Now(),
		Summary:  summary,
		Complete: c.report.Unsaved.Count+c.report.Losses.Count == 0,
		Keep:     slices.Sorted(maps.Keys(c.keep)),
	})
	if err != nil && c.writer.Context().Err() != nil {
		err = cmp.Or(context.Cause(ctx), err)
	}
	return run, c.report, err
}

func (c *creation) beginRun(ctx context.Context) error {
	config, err := c.cluster.ReadConfig(ctx)
	if err != nil {
		return err
	}
	c.clusterID = config.Cluster

	runs, err := c.repo.Runs(ctx)
	if err != nil {
		return err
	}
	for _, run := range slices.Backward(runs) {
		summary, err := SummaryOf(run)
		if err != nil {
			return err
		}
		c.earlier = append(c.earlier, earlierRun{run, summary})
	}
	if len(runs) > 0 && !config.Continues(c.earlier[0].Cluster) {
		if config.Unconfirmed {
			return fmt.Errorf("%w: if this cluster replaces it and its restore was complete, first run granary node "+
				"confirm-recovery. After an incomplete restore, start a new backup elsewhere, with --new",
				ErrOtherCluster)
		}
		return fmt.Errorf("%w: start a new backup elsewhere, with --new", ErrOtherCluster)
	}

	c.Started()
	c.report.Job = c.Job
	if err := c.storeJobRetention(ctx, runs); err != nil {
		return err
	}

	if err := c.verifySavedPacks(ctx); err != nil {
		return err
	}
	wasAllowed := slices.ContainsFunc(c.earlier, func(run earlierRun) bool { return run.summary.AllowLocal })
	c.report.Verified, c.report.AllowLocal = *c.verified, c.AllowLocal || wasAllowed

	if c.writer, err = c.repo.Begin(ctx, c.clusterID, c.Now()); err != nil {
		return err
	}
	c.setCheckpointSummary(false)

	checkpoints, err := c.listCheckpoints(ctx)
	c.checkpoints = checkpoints[:min(len(checkpoints), checkpointsMax)]
	c.shares = []int{c.RereadRuns}
	for _, run := range checkpoints {
		var earlier checkpointSummary
		isKnown := json.Unmarshal(run.Summary, &earlier) == nil // version 0.5 has written none
		c.hasSameShare = append(c.hasSameShare, isKnown && earlier.RereadRuns == c.RereadRuns)
		if earlier.RereadFailed {
			c.shares = append(c.shares, earlier.RereadRuns)
		}
	}
	return err
}

func (c *creation) setCheckpointSummary(rereadFailed bool) {
	summary := checkpointSummary{PreviousRun: c.previousRun().ID, RereadRuns: c.RereadRuns, RereadFailed: rereadFailed}
	encoded, _ := json.Marshal(summary) // its types cannot fail
	c.writer.SetCheckpointSummary(encoded)
}

// listCheckpoints returns the checkpoints of this cluster's attempts at this run, newest first. The
// repository may also have some that follow a lost run. Their records may be older than those of a run that
// has taken its number, and would hide the losses that it has found.
func (c *creation) listCheckpoints(ctx context.Context) ([]repository.Run, error) {
	checkpoints, err := c.repo.Checkpoints(ctx)
	return slices.DeleteFunc(checkpoints, func(r repository.Run) bool {
		return r.Cluster != c.clusterID || !followsRun(r, c.previousRun().ID)
	}), err
}

// followsRun reports whether previous is known to have been the newest run when a checkpoint's attempt began.
func followsRun(checkpoint repository.Run, previous repository.RunID) bool {
	var summary checkpointSummary
	if json.Unmarshal(checkpoint.Summary, &summary) != nil { // version 0.5 has written none
		return checkpoint.Number == 1 && previous == ""
	}
	return summary.PreviousRun == previous
}

// verifySavedPacks continues the verification where the last run that verified anything has stopped.
func (c *creation) verifySavedPacks(ctx context.Context) (err error) {
	if c.attempt > 1 || c.RereadRuns <= 0 {
		return nil
	}
	share := repository.Share{Parts: c.RereadRuns, TimeLimit: c.VerifyTime}
	for _, run := range c.earlier {
		share.PreviousRun = cmp.Or(share.PreviousRun, run.ID)
		share.After = cmp.Or(share.After, run.summary.Verified.Last)
	}
	*c.verified, err = c.repo.VerifyShare(ctx, share)
	return err
}

// withCheckpoints calls save, and writes checkpoints while it runs and if it fails.
func (c *creation) withCheckpoints(parent context.Context, save func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(parent)
	defer cancel(nil)
	var background sync.WaitGroup
	done := make(chan struct{})
	background.Go(func() {
		for tick := time.Tick(checkpointInterval); ; {
			select {
			case <-done:
				return
			case <-tick:
				if err := c.writer.Checkpoint(ctx); err != nil {
					cancel(err)
				}
			}
		}
	})
	err := save(ctx)
	close(done)
	background.Wait()

	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		c.writer.CancelAfter(finalSaveTimeout)
		_ = c.writer.Checkpoint(c.writer.Context()) // it only saves time, and fails if the destination has caused err
	}
	return err
}

func (c *creation) saveCluster(ctx context.Context) error {
	buckets, err := c.cluster.ListBuckets(ctx)
	if err != nil {
		return err
	}
	if err := c.saveMail(ctx, buckets); err != nil {
		return fmt.Errorf("mail: %w", err)
	}

	for _, b := range buckets {
		c.rules[b.Name] = b.Lifecycle
	}
	ids := bucketIDs(buckets)
	names, err := c.listEarlierBuckets(ctx)
	if err != nil {
		return err
	}
	if err := c.reviewExclusions(ctx, ids, names); err != nil {
		return err
	}
	names = slices.AppendSeq(names, maps.Keys(ids))
	slices.Sort(names)
	names = slices.Compact(names)

	var config *backupapi.Backup
	for pass, pending := 1, names; pass == 1 || len(pending) > 0; pass++ {
		if config, buckets, err = c.saveBuckets(ctx, pending, ids); err != nil {
			return err
		}
		pending = nil
		for _, b := range buckets {
			if pass < passesMax && c.isMissed(b, ids) && !slices.Contains(names, b.Name) {
				ids[b.Name] = b.ID
				names, pending = append(names, b.Name), append(pending, b.Name)
			}
		}
	}
	for _, b := range buckets {
		if c.isMissed(b, ids) {
			c.report.Unsaved.Addf("the bucket %s, which was created during the run: repeat the command", b.Name)
		}
	}

	finalIDs := bucketIDs(buckets)
	for _, b := range c.report.Buckets {
		b.Deleted = ids[b.Name] == "" || ids[b.Name] != finalIDs[b.Name]
		c.report.Versions += b.Versions
		c.report.Items += b.Items.Total
		c.report.Bytes += b.Bytes
	}
	if err := c.checkMoves(ctx, ids); err != nil {
		return err
	}
	return errors.Join(c.writeUnreadMail(), writeValue(c.writer, configFile, config),
		writeValue(c.writer, reportFile, c.report))
}

// saveBuckets saves the named buckets, and returns the configuration and the buckets that the cluster has afterwards.
func (c *creation) saveBuckets(ctx context.Context, names []string, ids map[string]string) (*backupapi.Backup,
	[]bucketapi.Bucket, error) {
	for _, name := range names {
		if c.Exclude.matches(name, "") {
			continue
		}
		if err := c.saveBucket(ctx, name, ids[name]); err != nil {
			return nil, nil, fmt.Errorf("bucket %s: %w", name, err)
		}
	}

	// The settings are read last, because a version can be restored only if versioning and object lock are on.
	config, err := c.cluster.ReadConfig(ctx)
	if err != nil {
		return nil, nil, err
	}
	if config.Cluster != c.clusterID {
		return nil, nil, ErrOtherCluster
	}
	buckets, err := c.cluster.ListBuckets(ctx)
	return config, buckets, err
}

// isMissed reports whether a bucket belongs in the run, but is not among the saved IDs. A new mail user does not belong
// there, because the saved directory lacks it.
func (c *creation) isMissed(b bucketapi.Bucket, ids map[string]string) bool {
	return b.ID != ids[b.Name] && b.Owner != mail.AccessKeyID && !c.Exclude.matches(b.Name, "")
}

// reviewExclusions notes each exclusion that names no bucket, and keeps the earlier runs that have newly excluded data.
func (c *creation) reviewExclusions(ctx context.Context, ids map[string]string, earlierBuckets []string) error {
	for _, s := range c.Exclude.Paths {
		if ids[s.Bucket] == "" {
			c.report.Notes.Addf("--exclude %s has no effect: there is no bucket %s", s, s.Bucket)
		}
		if !slices.Contains(earlierBuckets, s.Bucket) || c.earlier[0].summary.Excluded.matches(s.Bucket, s.Prefix) {
			continue
		}
		for _, run := range c.findBases(s.Bucket) {
			if found, err := c.hasSaved(ctx, run, s); err != nil {
				return err
			} else if found {
				c.keepRuns(run)
				c.report.Notes.Addf("%s is newly excluded, so run %d, which has it, is kept", s, run.Number)
			}
		}
	}
	return nil
}

// hasSaved reports whether an earlier run, which has the bucket of s, has any content that s selects.
func (c *creation) hasSaved(ctx context.Context, run repository.Run, s Selector) (bool, error) {
	if s.Prefix == "" {
		return true, nil
	}
	for v, err := range readEarlier[record](ctx, c, run, versionsFile(s.Bucket)) {
		if err != nil {
			return false, err
		}
		if v.Content != "" && s.matches(s.Bucket, v.Key) {
			return true, nil
		}
	}
	return false, nil
}

func bucketIDs(buckets []bucketapi.Bucket) map[string]string {
	ids := map[string]string{}
	for _, b := range buckets {
		ids[b.Name] = b.ID
	}
	return ids
}

// listEarlierBuckets returns the buckets of the previous run, so that one which has vanished is noticed.
func (c *creation) listEarlierBuckets(ctx context.Context) (names []string, err error) {
	if len(c.earlier) == 0 {
		return nil, nil
	}
	files, err := c.repo.ListFiles(ctx, c.earlier[0].Run)
	for _, file := range files {
		if name, ok := strings.CutPrefix(file, versionsFolder); ok {
			names = append(names, strings.TrimSuffix(name, fileSuffix))
		}
	}
	return names, c.tolerateDamage(err)
}

// readEarlier is like readFile, but a missing run or file is empty, and a damaged file ends early.
func readEarlier[T any](ctx context.Context, c *creation, run repository.Run, name string) iter.Seq2[*T, error] {
	return func(yield func(*T, error) bool) {
		if run.ID == "" {
			return
		}
		for value, err := range readFile[T](ctx, c.repo, run, name) {
			endsEarly := err != nil && c.tolerateDamage(err) == nil
			if endsEarly || !yield(value, err) {
				return
			}
		}
	}
}

// tolerateDamage filters the errors of reading an earlier run, whose damage must not prevent a new one.
func (c *creation) tolerateDamage(err error) error {
	switch {
	case isDamaged(err):
		c.report.Notes.Addf("a part of an earlier run was not compared with the cluster; run granary backup check: %v",
			err)
	case !errors.Is(err, fs.ErrNotExist):
		return err
	}
	return nil
}

// checkCanContinue follows a failed read. It returns an error if all other reads would fail too.
func checkCanContinue(ctx context.Context, cluster Cluster) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return cluster.CheckReady(ctx)
}
