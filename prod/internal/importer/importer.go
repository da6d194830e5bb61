// Package importer copies buckets from other S3 stores, and local directories, to an S3 endpoint.
//
// An [Importer] keeps no local state. It lists the source and the destination and copies the missing
// objects with their dates, headers, metadata, tags and locks, including all versions if the source is
// versioned. It can therefore be killed at any point: the next run continues the import, and resumes the
// interrupted multipart uploads of large objects. Finally, it compares both sides again, imports the bucket's
// settings, and states in a [Report] what differs, what was omitted and what it could not verify.
//
// A [GarageMove] prepares the tasks for a whole Garage cluster, and adds its keys, owners, quotas and K2V items.
//
// An object that a client has written to the destination in the meantime is left unchanged. DESIGN.md lists the
// invariants.
package importer

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"sync/atomic"
	"time"

	"granary/core/api/admin/route"
	k2v "granary/core/api/k2v/client"
	"granary/core/lib/job"
	"granary/core/rt"
	s3client "granary/core/s3/client"
	"granary/core/s3/transfer"
	"granary/prod/internal/config"
)

const (
	// objectOverhead is the fixed cost of copying an object, expressed in bytes for progress estimates.
	objectOverhead = 128 << 10
	// failuresMax is the number of objects that may fail with transient errors before the import stops.
	failuresMax = 50
	// listedMax is the maximum number of differences listed in a Report.
	listedMax = 100
)

// retryBackoff is the delay before a failed request is retried. The importer gives up once it reaches Max.
var retryBackoff = rt.Backoff{Min: time.Second, Max: 2 * time.Minute}

// RateMin is the lowest supported rate limit, in bytes per second. Some stores disconnect a client
// that reads more slowly than each worker then does.
const RateMin = transfer.Workers * 64 << 10

// BucketTask describes the import of one bucket.
type BucketTask struct {
	From Source
	To   *Bucket
	// SharedSince, if set, is the time at which clients started writing to To, by the destination's clock.
	// Objects written since then are never replaced, regardless of the source's timestamps.
	SharedSince time.Time
	// NamedKeys are keys that the source may have without listing them, according to the operator. The report
	// is incomplete if it has none of them.
	NamedKeys []string
	// ExtraKeys, if not nil, returns further keys that the source may not list. It is called before the first
	// copy, and again after the comparison.
	ExtraKeys func() ([]string, error)

	garage *garageTask // nil unless a GarageMove has prepared the task
	items  *itemStores // nil if no K2V items are imported

	remote     *Bucket // From, or nil if that is a directory
	server     string  // the source's Server header
	versioning string  // the source's versioning status
	versions   bool    // copy all versions, not only the latest
	// clockLead is how far the source's clock is ahead of this machine's, to within a second.
	clockLead time.Duration
	// isFailback is set if the destination is replicated to the source, with the access key that reads the source.
	isFailback bool
	// staysUnversioned is set if the destination needs no versioning, although the source has it suspended.
	staysUnversioned bool
	dates            bool // keep modification dates
	locks            bool // keep retentions and legal holds
	syncsTags        bool // the source's tags replace those of the copies
	checksHeaders    bool // compare the headers of current copies, which can change without a new date
	extraKeys        map[string]struct{}
	job              *job.Job
	// unreadable maps the versionName of each copy that could not be read back to the error.
	unreadable *sync.Map
	// unverified has the keys that the pass which copies has neither copied nor found equal.
	unverified *sync.Map
	// versioningSent is the versioning status that this run has last given the destination, or "".
	versioningSent string
	// nulls is nil unless old versions are copied from a suspended source to a destination that can be suspended.
	nulls *nullVersionCopier

	objectWatermark, itemWatermark watermark
	copyAbsent                     bool     // also copy the keys that the watermarks cover
	coversUnlisted                 bool     // objectWatermark also applies to keys that the source does not list
	state                          string   // one of package importstate, or "" between two runs
	isFinished                     bool     // the run only compares
	isRepetition                   bool     // an earlier run has left a tag
	appliedSettings                []string // the names of the settings that have been imported, sorted

	tags       map[string]string // the destination's tags of imports, with this run's changes
	stagedTags map[string]bool   // the names of those that have yet to be saved

	// Importer.mu guards these fields during a pass over the keys.
	compared map[string]bool // for each extra key that has been compared, whether the source has it
	tally    tally
	report   Report
}

// SourceName returns the name by which another run selects the task's source bucket.
func (t *BucketTask) SourceName() string {
	if t.garage != nil {
		return t.garage.shortID()
	}
	return t.From.(*Bucket).Name
}

// Importer copies buckets and verifies the result. Create it with New.
type Importer struct {
	Latest  bool // copy only the latest version of each object
	Replace bool // also replace objects that are newer in the destination, and settings that differ
	// CopyAbsent also copies the keys that the destination seems to have deleted since an earlier import. Replace
	// implies it.
	CopyAbsent bool
	// Reopen continues an import that has finished. CopyAbsent does so for one run.
	Reopen bool
	// Prune, if not nil, removes the unchanged copies of what has left the source. It is called with a line for each,
	// and nothing is removed unless it returns true.
	Prune func(plan []string) bool
	// SyncTags also compares and updates the tags of existing copies, which costs requests for each object.
	SyncTags bool
	// ApplyRules confirms that lifecycle rules, public policies and website configurations may take effect. If all
	// objects match, the import has then finished.
	ApplyRules bool
	// Skip lists the Properties that are not imported, and whose absence is no failure.
	Skip []string
	// Shared indicates that clients write to the destination during the import. Old versions cannot be copied,
	// because clients would read them, and only this run's multipart uploads are resumed, because others may
	// belong to clients.
	Shared bool
	// Prepared, if not nil, is called after all destination buckets exist and before the first copy.
	Prepared func() error

	env   rt.Env
	job   *job.Job
	phase atomic.Pointer[string]
	// uploads maps "bucket/key" to the ID of the multipart upload that this run has in progress.
	uploads sync.Map

	mu          sync.Mutex
	failures    int
	errorsByKey map[string]string // copy errors, by "bucket/key"
}

// New returns an Importer limited to rate bytes per second. Zero means unlimited.
func New(env rt.Env, rate int64) *Importer {
	spec := job.Spec{Name: "import", Unit: "objects", CanThrottle: true, Speed: rate}
	return &Importer{env: env, job: job.NewRegistry(env).NewJob(spec), errorsByKey: map[string]string{}}
}

// Run copies all missing objects and then compares both sides. After an error, calling Run again continues
// the import.
func (i *Importer) Run(ctx context.Context, tasks []BucketTask) ([]Report, error) {
	for n := range tasks {
		m := &tasks[n]
		m.job = i.job
		m.compared = map[string]bool{}
		m.tally = tally{}
		m.report = Report{Bucket: m.To.Name}
		m.unreadable, m.unverified = new(sync.Map), new(sync.Map)
		m.versioningSent = ""
		m.nulls, m.staysUnversioned = nil, false
		m.copyAbsent = i.CopyAbsent || i.Replace
		if m.garage != nil {
			m.report = m.garage.report
		}
		if err := i.prepareBucket(ctx, m); err != nil {
			return nil, fmt.Errorf("bucket %s: %w", m.To.Name, err)
		}
	}

	// Read-through does not serve K2V items, so they must be complete before clients arrive.
	if err := forEachTask(ctx, tasks, i.importItems); err != nil {
		return nil, err
	}

	for n := range tasks {
		err := i.checkNoKeyWasDeleted(ctx, tasks[n:n+1])
		if err == nil && i.Shared {
			err = i.beginCopies(ctx, &tasks[n])
		}
		if err != nil {
			return nil, err
		}
	}
	if i.Prepared != nil {
		if err := i.Prepared(); err != nil {
			return nil, err
		}
	}

	objects, cost, err := i.measureWork(ctx, tasks)
	if err != nil {
		return nil, err
	}
	if err := forEachTask(ctx, tasks, i.prepareCopies); err != nil {
		return nil, err
	}

	i.beginPhase("copying", cost)
	if err := i.forEachKey(ctx, tasks, i.syncKey); err != nil {
		return nil, err
	}
	for n := range tasks {
		if err := i.copyDeferredNullVersions(ctx, tasks[n:n+1]); err != nil {
			return nil, err
		}
	}

	i.beginPhase("comparing", objects)
	if err := i.forEachKey(ctx, tasks, i.compareKey); err != nil {
		return nil, err
	}

	return i.finishBuckets(ctx, tasks)
}

// forEachTask takes the steps for one task after the other. It stops at the first error, which names the bucket.
func forEachTask(ctx context.Context, tasks []BucketTask, steps ...func(context.Context, *BucketTask) error) error {
	for n := range tasks {
		for _, step := range steps {
			if err := step(ctx, &tasks[n]); err != nil {
				return fmt.Errorf("bucket %s: %w", tasks[n].To.Name, err)
			}
		}
	}
	return nil
}

// measureWork makes the first pass, which copies nothing. It counts the source's versions and the bytes to transfer.
func (i *Importer) measureWork(ctx context.Context, tasks []BucketTask) (objects, cost int64, err error) {
	var objectsSeen, costSeen atomic.Int64
	i.beginPhase("scanning for missing objects", 0)
	err = i.forEachKey(ctx, tasks, func(ctx context.Context, m *BucketTask, p keyVersions) error {
		p.trustsDates = m.remote == nil
		plan, planErr := planKey(ctx, m, p, i.Replace) // an error recurs when the key is copied or compared
		m.nulls.observePlan(p, plan)
		i.updateTally(m, func(t *tally) {
			t.hasWork = t.hasWork || len(plan.missing) > 0 || planErr != nil || (plan.kept != "" && m.hasNewAddress())
			t.hasOtherObjects = t.hasOtherObjects || len(p.from) == 0 || plan.kept != ""
			if m.remote == nil && len(p.from) > 0 && p.err == nil {
				t.sampleFile(fileID(p.from[0]))
			}
		})
		for _, v := range plan.missing {
			costSeen.Add(v.Size + objectOverhead)
		}
		for s, d := range plan.copies {
			if d < 0 || p.from[s].IsDeleteMarker() {
				continue
			}
			if keptDate(&p.from[s]).Equal(keptDate(&p.to[d])) {
				i.updateTally(m, func(t *tally) { t.hasDatedCopy = true })
			}
			if !i.skips(propertyReadback) {
				costSeen.Add(p.from[s].Size + objectOverhead)
			}
		}
		objectsSeen.Add(int64(len(p.from)))
		i.job.AddDone(int64(len(p.from)))
		return nil
	})
	return objectsSeen.Load(), costSeen.Load(), err
}

// finishBuckets takes the steps that follow the comparison of the listings, and returns the receipts.
func (i *Importer) finishBuckets(ctx context.Context, tasks []BucketTask) ([]Report, error) {
	if err := forEachTask(ctx, tasks, i.importExtraKeys, i.endCopies, i.dropDeparturesOfNamesakes); err != nil {
		return nil, err
	}

	if len(tasks) > 0 && tasks[0].garage != nil && !i.skips(propertyKeys) {
		if err := tasks[0].garage.move.findDepartedAccess(ctx, tasks); err != nil {
			return nil, err
		}
	}
	if err := i.pruneDepartures(ctx, tasks); err != nil {
		return nil, err
	}

	receipts := make([]Report, len(tasks))
	for n := range tasks {
		if err := i.finishBucket(ctx, &tasks[n]); err != nil {
			return nil, fmt.Errorf("bucket %s: %w", tasks[n].To.Name, err)
		}
		receipts[n] = tasks[n].report
	}
	return receipts, nil
}

func (i *Importer) beginPhase(phase string, total int64) {
	i.phase.Store(&phase)
	i.job.BeginPass(total)
}

// ProgressLine returns a one-line summary of the current phase, its progress and the estimated time remaining.
func (i *Importer) ProgressLine() string {
	phase, s := i.phase.Load(), i.job.State()
	if phase == nil {
		return ""
	}
	text := *phase
	if s.Done < s.Total {
		text += fmt.Sprintf(": %d %%", s.Done*100/s.Total)
	}
	if s.Bytes > 0 {
		text += fmt.Sprintf(", %s at %s/s", config.Size(s.Bytes).FormatRounded(),
			config.Size(s.BytesRate).FormatRounded())
	}
	if s.ETA > 0 {
		text += fmt.Sprintf(", %v left", s.ETA)
	}
	return text
}

// errTooManyFailures stops an import after more than failuresMax objects have failed.
var errTooManyFailures = errors.New("too many objects failed to copy")

// recordFailure records why a key could not be copied. It returns an error only if too many keys have failed.
func (i *Importer) recordFailure(m *BucketTask, key string, cause error) error {
	i.recordError(m, key, cause)
	if IsPermanentError(cause) {
		return nil
	}

	i.mu.Lock()
	defer i.mu.Unlock()
	i.failures++
	if i.failures > failuresMax {
		return fmt.Errorf("%w; last error: %w", errTooManyFailures, cause)
	}
	return nil
}

// recordError keeps the reason why a version of a key was not copied, for the report.
func (i *Importer) recordError(m *BucketTask, key string, cause error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if len(i.errorsByKey) < listedMax {
		i.errorsByKey[m.To.Name+"/"+key] = cause.Error()
	}
}

// permanentError marks an error that a retry would not resolve.
type permanentError struct{ error }

func (p permanentError) Unwrap() error { return p.error }

// classifyError extends s3client.Classify to the errors of the admin API, of K2V, and of the importer itself.
func classifyError(err error) s3client.ErrorClass {
	// An unreadable file or a malformed response belongs in the receipt, and must not hold up the other keys.
	isMalformed := errors.Is(err, s3client.ErrNoMarker) || errors.Is(err, s3client.ErrUnexpectedDocument) ||
		errors.Is(err, s3client.ErrLength)
	if isMalformed || errors.As(err, new(permanentError)) || errors.As(err, new(*fs.PathError)) {
		return s3client.Refused
	}
	if e, ok := errors.AsType[*route.Error](err); ok {
		return s3client.ClassifyResponse(e.Status, e.Code)
	}
	if e, ok := errors.AsType[*k2v.Error](err); ok {
		return s3client.ClassifyResponse(e.Status, e.Code)
	}
	return s3client.Classify(err)
}

// IsPermanentError reports whether repeating an import, or one of its requests, would produce the same error. A full
// destination and a redirect do not count: they concern the whole store, so they are no reason to pass over a version.
func IsPermanentError(err error) bool {
	class := classifyError(err)
	return class == s3client.Refused || class == s3client.Unsupported || class == s3client.Lost
}

// partialProgressError wraps an error that occurred after some progress, which resets the retry backoff.
type partialProgressError struct{ error }

func (e partialProgressError) Unwrap() error { return e.error }

// retry calls f with backoff until it succeeds, returns an error that is not transient, or has made no progress for
// minutes. It does not wait for a full destination, because the operator must first be told to make room.
func retry(ctx context.Context, env rt.Env, f func() error) error {
	for delay := retryBackoff.Min; ; delay = retryBackoff.Next(delay) {
		err := f()
		if errors.As(err, new(partialProgressError)) {
			delay = retryBackoff.Min
		}
		isFinal := err == nil || classifyError(err) != s3client.Transient
		if isFinal || delay == retryBackoff.Max || env.Sleep(ctx, delay) != nil {
			return err
		}
	}
}
