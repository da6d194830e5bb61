// Package importer copies buckets of other S3 stores, and folders, to an S3 endpoint.
//
// An [Importer] keeps no state of its own. It lists both sides in the order of their keys, and copies what is
// missing: content, headers, metadata, tags, and all versions if the source keeps them. So it may be killed
// at any moment, and another run goes on where it was. Large objects go on in their unfinished uploads. At
// the end it compares both sides again, and says in a [Receipt] what differs.
//
// What is newer on this side stays as it is, since it was written there meanwhile.
package importer

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"sync/atomic"
	"time"

	"granary/core/lib/job"
	"granary/core/rt"
	s3client "granary/core/s3/client"
	"granary/prod/config"
)

const (
	// workers is how many keys are worked on at a time.
	workers = 16
	// perObject is what an object costs beside its content, in bytes of content.
	perObject = 128 << 10
	// failuresMax is how many objects may fail for other reasons than a refusal.
	failuresMax = 50
	// listedMax is how many differences a receipt lists.
	listedMax = 100
)

// retryBackoff is the delay before a failed request is retried. The importer gives up once it reaches Max.
var retryBackoff = rt.Backoff{Min: time.Second, Max: 2 * time.Minute}

// RateMin is the lowest rate, in bytes per second. Requests that are slower fail.
const RateMin = workers * 64 << 10

// Move is one bucket to import.
type Move struct {
	From Source
	To   *Bucket
	// SharedSince, if set, is when clients began to write to To, by its clock. What was written since is
	// never replaced, whatever the clock of the source says.
	SharedSince time.Time

	versions bool // all of them, not only the objects
	job      *job.Job
}

// ErrVersions means that a source keeps versions, and the importer is Shared.
var ErrVersions = errors.New("clients would read old versions while they are copied")

// prepare creates a missing bucket, and has it keep versions if the source does.
func (i *Importer) prepare(ctx context.Context, m *Move) (err error) {
	if !i.Latest {
		m.versions, err = m.From.KeepsVersions(ctx)
	}
	if err != nil {
		return err
	}
	if m.versions && i.Shared {
		return fmt.Errorf("bucket %s: %w", m.To.Name, ErrVersions)
	}
	kept, err := m.To.Versioning(ctx)
	if s3client.Absent(err) {
		err = m.To.CreateBucket(ctx)
	}
	if err == nil && m.versions && kept != s3client.Enabled {
		err = m.To.KeepVersions(ctx)
	}
	return err
}

// Receipt is the comparison of a bucket with its source.
type Receipt struct {
	Bucket string `json:"bucket"`
	// Objects and Bytes are what the source has. Each version counts, and each delete marker.
	Objects int64 `json:"objects"`
	Bytes   int64 `json:"bytes"`
	// Different counts the keys that are not as in the source. Some are listed.
	Different int64        `json:"different"`
	Listed    []Difference `json:"listed,omitempty"`
	// Newer counts those of them that were written on this side since.
	Newer int64 `json:"newer,omitempty"`
	// OnlyHere counts keys that the source does not have.
	OnlyHere int64 `json:"only_here"`
	// NoTags says that the source does not tell the tags of its objects.
	NoTags bool `json:"no_tags,omitempty"`
}

// Difference is a key that is not as in the source.
type Difference struct {
	Key string `json:"key"`
	Why string `json:"why"`
}

// Importer copies buckets.
type Importer struct {
	Latest  bool // leave out old versions
	Replace bool // objects that are newer on this side, too
	// Shared says that clients write to this side meanwhile. Each copy is a conditional write then, so that
	// it replaces none of theirs. Old versions cannot be copied: clients would read them. Only uploads of
	// this run are resumed: others may be theirs.
	Shared bool
	// Prepared, if not nil, runs when all buckets exist, before the first copy.
	Prepared func() error

	env   rt.Env
	job   *job.Job
	phase atomic.Pointer[string]
	// uploads has the upload that this run began for each object in progress, by bucket and key.
	uploads sync.Map

	mu       sync.Mutex
	failures int
	why      map[string]string // errors of objects, by bucket and key
}

// New returns an importer that moves at most rate bytes per second; 0: no limit.
func New(env rt.Env, rate int64) *Importer {
	i := &Importer{env: env, job: job.NewRegistry(env).New("import", "objects"), why: map[string]string{}}
	i.job.SetSpeed(rate)
	return i
}

// Run copies all that is missing, and compares both sides. After an error another Run goes on.
func (i *Importer) Run(ctx context.Context, moves []Move) ([]Receipt, error) {
	for n := range moves {
		moves[n].job = i.job
		if err := i.prepare(ctx, &moves[n]); err != nil {
			return nil, err
		}
	}
	if i.Prepared != nil {
		if err := i.Prepared(); err != nil {
			return nil, err
		}
	}
	var objects, cost atomic.Int64
	i.begin("looking for what is missing", 0)
	err := walk(ctx, moves, func(ctx context.Context, m *Move, p pair) error {
		missing, _ := i.missing(ctx, m, p) // an error comes again when the key is copied or compared
		for _, v := range missing {
			cost.Add(v.Size + perObject)
		}
		objects.Add(int64(len(p.from)))
		i.job.Add(int64(len(p.from)))
		return nil
	})
	if err != nil {
		return nil, err
	}
	i.begin("copying", cost.Load())
	if err := walk(ctx, moves, i.bring); err != nil {
		return nil, err
	}
	i.begin("comparing", objects.Load())
	receipts := make([]Receipt, len(moves))
	for n := range moves {
		r := &receipts[n]
		r.Bucket = moves[n].To.Name
		if err := walk(ctx, moves[n:n+1], func(ctx context.Context, m *Move, p pair) error {
			return i.compare(ctx, m, p, r)
		}); err != nil {
			return nil, err
		}
		r.NoTags = moves[n].From.NoTags()
	}
	return receipts, nil
}

func (i *Importer) begin(phase string, total int64) {
	i.phase.Store(&phase)
	i.job.Begin(total)
}

// Progress says in one line what is done, and how long the rest takes.
func (i *Importer) Progress() string {
	phase, s := i.phase.Load(), i.job.State()
	if phase == nil {
		return ""
	}
	text := *phase
	if s.Done < s.Total {
		text += fmt.Sprintf(": %d %%", s.Done*100/s.Total)
	}
	if s.Bytes > 0 {
		text += fmt.Sprintf(", %s at %s/s", config.Size(s.Bytes).Approx(), config.Size(s.BytesRate).Approx())
	}
	if s.ETA > 0 {
		text += fmt.Sprintf(", %v left", s.ETA)
	}
	return text
}

// errStopped means that the import does not go on, since too much fails.
var errStopped = errors.New("too many objects fail")

// failed notes why the copy of a key failed. The others go on, unless there are too many.
func (i *Importer) failed(m *Move, key string, cause error) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if len(i.why) < listedMax {
		i.why[m.To.Name+"/"+key] = cause.Error()
	}
	if final(cause) {
		return nil
	}
	if i.failures++; i.failures > failuresMax {
		return fmt.Errorf("%w, the last one: %w", errStopped, cause)
	}
	return nil
}

// final reports whether an error stays if the same is tried again.
func final(err error) bool {
	return s3client.Refused(err) || s3client.Unsupported(err) || errors.As(err, new(*fs.PathError))
}

// advanced is an error after a part of the work was done.
type advanced struct{ error }

func (a advanced) Unwrap() error { return a.error }

// retry calls f until it succeeds, its error is final, or it has failed for minutes without any advance.
func retry(ctx context.Context, env rt.Env, f func() error) error {
	for delay := retryBackoff.Min; ; delay = retryBackoff.Next(delay) {
		err := f()
		if errors.As(err, new(advanced)) {
			delay = retryBackoff.Min
		}
		if err == nil || final(err) || delay == retryBackoff.Max || env.Sleep(ctx, delay) != nil {
			return err
		}
	}
}
