package replication

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"granary/core/rt"
	"granary/core/rt/outbound"
	s3client "granary/core/s3/client"
	"granary/core/store/bucket"
)

// destination is the remote bucket that objects are replicated to, with the result of probing it.
type destination struct {
	s3client.Bucket
	*observations
	target   bucket.ReplicationTarget
	probedAt time.Duration  // when its capabilities were probed
	source   sourceFeatures // the source bucket's features at that time
	// versions is set if both the source and the destination are versioned, and locks if object locks are
	// replicated too. requiresMD5 is set if the destination may have Object Lock enabled, which requires a
	// Content-MD5 header.
	versions, locks, requiresMD5 bool
	// plain is set if the destination identifies itself as MinIO, which has crashed while it was a destination.
	// As a precaution it receives only the most ordinary requests: an interrupted upload is never inspected or
	// resumed, and no request has a version ID that it did not issue or a key with an empty segment.
	plain bool
	// isGranary is set if the destination identifies itself as granary, and setsDates if it also lets the access key
	// set the modification dates of objects.
	isGranary, setsDates bool
}

// observations holds the properties of a destination that only show when objects are written. They outlast a
// probe, and are safe for concurrent use.
type observations struct {
	// confirmed is set once an object has been read back from the destination.
	confirmed atomic.Bool
	// heedsCase is set once the destination has had an object, but none with the same key in another case.
	heedsCase atomic.Bool

	lock    rt.Locker
	omitted []string // the features and headers that the destination has failed to store, sorted

	keyProbes *rt.Semaphore   // allows one probe of key names at a time, and guards literal
	literal   map[string]bool // the probe keys that the destination has stored literally
}

// noteOmitted records that the destination did not store a feature or header of an object.
func (o *observations) noteOmitted(what string) {
	o.lock.Lock()
	defer o.lock.Unlock()
	if i, found := slices.BinarySearch(o.omitted, what); !found {
		o.omitted = slices.Insert(o.omitted, i, what)
	}
}

// listOmitted returns everything that noteOmitted has recorded.
func (o *observations) listOmitted() []string {
	o.lock.Lock()
	defer o.lock.Unlock()
	return slices.Clone(o.omitted)
}

// listUnexpectedOmissions is like listOmitted, but leaves out tags. Many stores have none, as the guide says.
func (o *observations) listUnexpectedOmissions() []string {
	return slices.DeleteFunc(o.listOmitted(), func(what string) bool { return what == "tags" })
}

// sourceFeatures records whether the source bucket has versioning and object lock. The destination is probed
// again when either changes.
type sourceFeatures struct{ versions, locks bool }

func featuresOf(b *bucket.Bucket) sourceFeatures {
	return sourceFeatures{versions: b.Versioning != bucket.Unversioned, locks: b.ObjectLock != nil}
}

const (
	// probeInterval is how often the destination's capabilities are probed again.
	probeInterval = time.Hour
	// checkTimeout bounds the check of a new destination, for which an operator is waiting.
	checkTimeout = 20 * time.Second
)

// probe checks that a destination bucket exists, and determines whether it supports versioning, object lock and
// explicit dates.
func (w *Worker) probe(ctx context.Context, client outbound.Client, to bucket.ReplicationTarget,
	source sourceFeatures) (*destination, error) {
	dest := &destination{
		target:   to,
		source:   source,
		probedAt: w.Env.Now(),
		Bucket: s3client.Bucket{
			Env:               w.Env,
			HTTP:              client,
			Endpoint:          to.Endpoint,
			Name:              to.Bucket,
			Region:            to.Region,
			Key:               to.Key,
			Secret:            to.Secret,
			Traits:            new(s3client.Traits),
			RefuseDotSegments: !to.AllowDotSegments,
		},
		observations: &observations{
			lock:      w.Env.NewLock(),
			keyProbes: rt.NewSemaphore(w.Env, 1),
			literal:   map[string]bool{},
		},
	}
	server, err := dest.Probe(ctx, to.Prefix)
	dest.plain = strings.Contains(strings.ToLower(server), "minio")
	dest.isGranary = server == "granary"
	if err == nil && source.versions {
		var versioning string
		versioning, err = dest.VersioningStatus(ctx)
		dest.versions = versioning == s3client.VersioningEnabled
	}
	if err == nil {
		dest.requiresMD5, err = dest.ObjectLockEnabled(ctx)
		dest.locks = dest.requiresMD5 && dest.versions && source.locks
		if e, ok := errors.AsType[*s3client.Error](err); ok && e.Status == http.StatusForbidden && !source.locks {
			dest.requiresMD5, err = true, nil // a key that is confined to objects may not ask
		}
	}
	if err == nil && dest.isGranary {
		dest.setsDates, err = dest.acceptsDates(ctx)
	}
	return dest, err
}

// acceptsDates reports whether the access key may set modification dates. It sends an invalid date, because a valid
// one would also pass if the header were ignored. A key without the permission is denied before the date is parsed.
func (d *destination) acceptsDates(ctx context.Context) (bool, error) {
	_, err := d.HeadBucket(ctx, http.Header{s3client.HeaderModified: {"probe"}})
	refusal, ok := errors.AsType[*s3client.Error](err)
	if ok && s3client.IsPermanentError(err) && !s3client.IsNotFound(err) {
		return refusal.Status == http.StatusBadRequest, nil
	}
	return false, err
}

// probeDestination probes the bucket's destination, unless a recent result for the same target and source features
// is cached. It starts a backfill if the destination has been replaced.
func (br *bucketReplicator) probeDestination(ctx context.Context, b *bucket.Bucket) error {
	br.lock.Lock()
	old := br.dest
	br.b = *b
	br.lock.Unlock()

	sameTarget := old != nil && old.target == *b.Replication
	if sameTarget && old.source == featuresOf(b) && br.w.Env.Now()-old.probedAt < probeInterval && !br.mustProbe {
		return nil
	}

	dest, err := br.w.probe(ctx, suspendableClient{br, *b.Replication}, *b.Replication, featuresOf(b))
	if err != nil {
		return err
	}
	if sameTarget && !br.mustProbe {
		dest.observations, dest.Traits = old.observations, old.Traits
		dest.Traits.NoTags.Store(false) // a provider may add them
	} else if old != nil {
		br.w.Jobs.StopCountdown(br.lossCountdown(old))
	}
	if _, hasLost := br.w.Jobs.ReadCountdown(br.lossCountdown(dest)); hasLost {
		dest.noteOmitted(omittedObjects)
	}

	// SetDestination starts a backfill too, but it may have failed to, and this node's settings can lag behind the
	// feed. That backfill and the first changes have then gone to the old destination.
	if old != nil && old.target.String() != dest.target.String() {
		if err := br.w.Changes.StartBackfill(ctx, b.ID, bucket.Replicator); err != nil {
			return err
		}
	}

	br.lock.Lock()
	br.dest, br.mustProbe = dest, false
	br.lock.Unlock()
	return nil
}

var errSameBucket = errors.New("it is the source bucket itself")

// checkDestination checks that a bucket can be replicated to a destination: it exists, the access key may read and
// write it, and it is not the source. The write is a multipart upload that is aborted, so no object is created.
func (w *Worker) checkDestination(ctx context.Context, b *bucket.Bucket, to bucket.ReplicationTarget) error {
	ctx, cancel := w.Env.WithTimeout(ctx, checkTimeout)
	defer cancel()
	// The test destroys nothing, so it also works during a pause, when an operator may want to change the destination.
	dest, err := w.probe(ctx, w.HTTP, to, featuresOf(b))
	if err != nil {
		return err
	}

	key := to.Prefix + probeName(b.ID)
	id, err := dest.CreateUpload(ctx, key, http.Header{})
	if s3client.IsUnsupported(err) {
		return nil
	} else if err != nil {
		return err
	}

	local, err := w.Objects.Uploads().ListUploads(ctx, b.ID, key, "", "", "", 1000)
	for page := local; err == nil && page.Truncated; {
		page, err = w.Objects.Uploads().ListUploads(ctx, b.ID, key, "", page.NextKey, page.NextUpload, 1000)
		local.Uploads = append(local.Uploads, page.Uploads...)
	}

	if abortErr := dest.AbortUpload(ctx, key, id); abortErr != nil {
		w.Env.Warn("failed to abort the test upload at the replication destination", "bucket", b.Name, "err", abortErr)
	}
	if err != nil {
		return fmt.Errorf("list the uploads of the source bucket: %w", err)
	}

	for _, up := range local.Uploads {
		if up.ID.String() == id {
			return errSameBucket
		}
	}
	return nil
}

// probeName returns a key segment for test writes to the destination that no object of the bucket has.
func probeName(b bucket.BucketID) string { return "granary-probe-" + b.String() }
