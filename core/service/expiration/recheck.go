package expiration

import (
	"context"
	"errors"
	"reflect"

	"granary/core/store/bucket"
)

// errRulesChanged ends a page that was evaluated with settings which the bucket no longer has.
var errRulesChanged = errors.New("the lifecycle rules have changed during the scan")

// CheckRules implements expiry.Config.CheckRules. It fails if the bucket's rules have changed since scanned was read,
// if this node cannot know that because it has no lease, or if a recovery has paused the job. It is safe for concurrent
// use, and usually costs no round trip.
func (w *Worker) CheckRules(ctx context.Context, scanned *bucket.Bucket) error {
	current, err := w.Buckets.ByName(ctx, scanned.Name) // waits for the lease
	if err == nil && !haveSameRules(scanned, &current) {
		// A requested scan reads its rules from a quorum, so this node's copy may be the older one.
		current, err = w.Buckets.ByNameFromQuorum(ctx, scanned.Name)
	}

	switch {
	case errors.Is(err, bucket.ErrNoSuchBucket):
		return errRulesChanged
	case err != nil:
		return err
	case !haveSameRules(scanned, &current):
		return errRulesChanged
	}
	return w.CheckResumed()
}

// haveSameRules reports whether two copies of a bucket agree in all the settings that decide what expires.
func haveSameRules(a, b *bucket.Bucket) bool {
	return a.ID == b.ID && a.Trash == b.Trash && a.Versioning == b.Versioning &&
		reflect.DeepEqual(a.Lifecycle, b.Lifecycle)
}
