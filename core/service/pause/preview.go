package pause

import (
	"context"
	"slices"
	"time"

	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object/changefeed"
	"granary/core/store/object/model"
)

const (
	// previewTimeout bounds a preview, for which a request for the status waits.
	previewTimeout = 2 * time.Second
	// previewConcurrency is the number of buckets that are examined at a time.
	previewConcurrency = 8
	// previewReuseFactor is how many times its own duration a preview is reused for. The preview of a small cluster is
	// thus always current, and that of a large one takes a small share of the time, however often the status is polled.
	previewReuseFactor = 10
)

// Effect describes what the jobs would destroy in one bucket, or at its replication destination, once they resume.
type Effect struct {
	Bucket string
	// Objects, Versions and Uploads count what lifecycle rules and the trash would delete today.
	Objects, Versions, Uploads int64
	// Changes is the backlog of replication. Each change may overwrite a newer object at the destination, which is not
	// contacted for a preview.
	Changes int64
	// AllKeys is set if replication may compare all keys with the destination, and not only those of the changes.
	AllKeys bool
	// Deletions is set if replication also deletes objects.
	Deletions bool
	// Items is set if replication would make the destination's K2V items equal to those of the bucket.
	Items bool
	// Incomplete is set if the bucket could not be examined to its end, so that the counts are lower bounds.
	Incomplete bool
}

// cachedPreview is the result of the latest preview.
type cachedPreview struct {
	effects []Effect
	until   time.Duration
}

// Preview returns the effects of a confirmation, sorted by bucket. It omits the buckets in which nothing would happen.
// The caller must not modify the result.
//
// Errors: store errors. Cost: a scan of each bucket that has lifecycle rules or a trash, for at most previewTimeout.
func (g *Gate) Preview(ctx context.Context, causes Causes) ([]Effect, error) {
	buckets, err := g.config.Buckets.LocalBuckets()
	buckets = slices.DeleteFunc(buckets, func(b bucket.Bucket) bool { return !hasExpiry(b) && b.Replication == nil })
	if err != nil || len(buckets) == 0 {
		return nil, err
	}

	env := g.config.Env
	began := env.Now()
	g.lock.Lock()
	cached := g.cached
	g.lock.Unlock()
	if began < cached.until {
		return cached.effects, nil
	}

	limited, cancel := env.WithTimeout(ctx, previewTimeout)
	defer cancel()
	effects := make([]Effect, len(buckets))
	err = rt.Each(ctx, env, "preview", previewConcurrency, len(buckets), func(_ context.Context, i int) error {
		effects[i] = g.previewBucket(limited, buckets[i], causes)
		return nil
	})
	if err != nil {
		return nil, err
	}
	effects = slices.DeleteFunc(effects, func(e Effect) bool { return e == Effect{Bucket: e.Bucket} })

	ended := env.Now()
	g.lock.Lock()
	defer g.lock.Unlock()
	g.cached = cachedPreview{effects, ended + previewReuseFactor*(ended-began)}
	return effects, nil
}

func hasExpiry(b bucket.Bucket) bool { return len(b.Lifecycle) > 0 || b.Trash }

func (g *Gate) previewBucket(ctx context.Context, b bucket.Bucket, causes Causes) Effect {
	e := Effect{Bucket: b.Name}
	if b.Replication != nil && causes.forTarget(*b.Replication).Any() {
		e.Items = b.Replication.K2VEndpoint != "" && !b.Replication.Restored
		e.Incomplete = ctx.Err() != nil || g.addReplication(ctx, b, &e) != nil
	}
	if hasExpiry(b) && (ctx.Err() != nil || g.addExpiry(ctx, b, &e) != nil) {
		e.Incomplete = true
	}
	return e
}

// addReplication adds the backlog of a replicated bucket to e.
func (g *Gate) addReplication(ctx context.Context, b bucket.Bucket, e *Effect) error {
	consumers, err := g.config.Buckets.ConsumersOf(b.ID)
	if err != nil {
		return err
	}
	if e.Changes, err = g.config.Changes.ChangeBacklog(ctx, b.ID, bucket.Replicator); err != nil {
		return err
	}
	page, next, err := g.config.Changes.ListChanges(ctx, b.ID, bucket.Replicator, nil)
	if err != nil {
		return err
	}

	// A backfill is about to start, is running, or may be in the part of the backlog that was not read.
	isBackfill := func(c changefeed.Change) bool { return c.Kind == model.BackfillCursor }
	e.AllKeys = consumers&bucket.Replicator == 0 || slices.ContainsFunc(page, isBackfill) || next != nil
	e.Deletions = b.Replication.SendsDeletions() && (e.Changes > 0 || e.AllKeys)
	return nil
}

// addExpiry adds to e what is due under the lifecycle rules and the trash of a bucket.
func (g *Gate) addExpiry(ctx context.Context, b bucket.Bucket, e *Effect) error {
	for from := []byte(nil); ; {
		due, err := g.config.Lifecycle.PreviewExpiration(ctx, &b, g.config.Env.Wall(), from)
		e.Objects = e.Objects + due.Objects
		e.Versions = e.Versions + due.Versions
		e.Uploads = e.Uploads + due.Uploads
		if err != nil || due.Next == nil {
			return err
		}
		from = due.Next
	}
}
