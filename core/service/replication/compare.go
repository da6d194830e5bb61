package replication

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	s3client "granary/core/s3/client"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
	"granary/core/store/object/model"
)

// compareInterval is how often the listings of both buckets are compared. A failed comparison is repeated after
// compareRetryInterval.
const (
	compareInterval      = 30 * 24 * time.Hour
	compareRetryInterval = 6 * time.Hour
)

// compareRegularly finds the objects that the destination has lost, until ctx ends. A node that has never compared the
// bucket starts within minutes, which also repairs what the late requests of its predecessor have overwritten.
func (br *bucketReplicator) compareRegularly(ctx context.Context) error {
	interval := compareInterval
	br.w.Jobs.RunEvery(ctx, "replica comparison/"+br.id.String(), func() time.Duration { return interval },
		func(ctx context.Context) error {
			err := br.compareListings(ctx)
			interval = compareInterval
			if err != nil {
				interval = compareRetryInterval
			}
			return err
		})
	return nil
}

// compareListings queues the keys whose current objects are absent from the destination's listing, or differ there.
// Unlike a backfill, it delays no changes, and leaves the tags and holds of the other objects alone.
//
// Cost: one request to each side per 1,000 keys, and one per key that differs only in its ETag, until the
// destination is known to have opaque ETags.
func (br *bucketReplicator) compareListings(ctx context.Context) error {
	br.lock.Lock()
	dest, isBackfilling := br.dest, br.backfilling
	name, err := br.b.Name, br.err
	var deliveredUntil time.Time // zero if there is a backlog
	if br.oldest.IsZero() {
		deliveredUntil = br.w.Env.Wall().Add(-time.Minute)
	}
	br.lock.Unlock()
	if err != nil {
		return err
	}
	if dest == nil || isBackfilling || dest.target.Restored {
		return nil // a backfill is running, or will follow
	}
	if dest.isGranary {
		aliases, err := br.w.Buckets.Names().Aliases(br.id)
		if err != nil {
			return err
		}
		h, err := dest.HeadBucket(ctx, http.Header{s3client.HeaderReplicatesTo: append([]string{name}, aliases...)})
		if err != nil {
			return err
		}
		if key, _ := br.w.Keys.LocalKey(identity.KeyID(h.Get(s3client.HeaderReplicatesTo))); key.ID != "" {
			return nil // the destination is replicated back, so it is in use, and has deleted what it lacks
		}
	}

	headSource := func(k object.Key) (object.Info, error) { return br.w.Objects.Head(ctx, br.id, k, "") }
	remote := remoteListing{dest: dest, headSource: headSource}
	query := object.ListQuery{Max: br.w.Env.BatchLimit("replication: keys per comparison", object.PageMax)}
	for {
		page, err := br.w.Objects.Lister().List(ctx, br.id, query)
		if err != nil {
			return err
		}
		for _, e := range page.Entries {
			found, err := remote.hasObject(ctx, e)
			if err == nil && !found && !br.isRetrying(e.Key) {
				if remote.hasLost(e, deliveredUntil) {
					dest.noteOmitted(omittedObjects)
					br.w.Jobs.StartCountdown(br.lossCountdown(dest), compareInterval)
				}
				err = br.w.Changes.QueueKey(ctx, br.id, bucket.Replicator, e.Key, "")
			}
			if err != nil {
				return err
			}
		}
		if !page.Truncated {
			return nil
		}
		query.Token = page.NextToken
	}
}

// isRetrying reports whether a key has failed, and so is still in the change feed.
func (br *bucketReplicator) isRetrying(k object.Key) bool {
	br.lock.Lock()
	defer br.lock.Unlock()
	return br.failed[k] != nil
}

// remoteListing is a position in the listing of a destination.
type remoteListing struct {
	dest       *destination
	headSource func(object.Key) (object.Info, error)
	page       s3client.ListPage // its objects from the position on
	isLastPage bool
}

// hasObject advances to the key of a source object, and reports whether the destination seems to have its content. The
// keys of successive calls must ascend.
func (l *remoteListing) hasObject(ctx context.Context, e object.ListEntry) (found bool, err error) {
	key := l.dest.target.Prefix + string(e.Key)
	for {
		for ; len(l.page.Versions) > 0; l.page.Versions = l.page.Versions[1:] {
			if v := l.page.Versions[0]; v.Key >= key {
				return v.Key == key && v.Size == e.Size && (v.ETag == e.ETag || l.hasOpaqueETags(ctx, e.Key)), nil
			}
		}
		if l.isLastPage {
			return false, nil
		}
		if l.page, err = l.dest.List(ctx, l.dest.target.Prefix, l.page.NextKey); err != nil {
			return false, err
		}
		l.isLastPage = l.page.NextKey == ""
	}
}

// omittedObjects is the omission of a destination that has lost objects. It is no safe copy, even if they are sent
// again.
const omittedObjects = "objects, which a monthly comparison sends again"

// lossCountdown returns the name of the countdown that carries a destination's omittedObjects across a restart.
func (br *bucketReplicator) lossCountdown(dest *destination) string {
	sum := sha256.Sum256([]byte(dest.target.String()))
	return fmt.Sprintf("replica loss/%s/%x", br.id, sum[:8])
}

// hasLost reports whether the listing lacks the key at its position, although that was written early enough to have
// been delivered.
func (l *remoteListing) hasLost(e object.ListEntry, deliveredUntil time.Time) bool {
	if len(l.page.Versions) > 0 && l.page.Versions[0].Key == l.dest.target.Prefix+string(e.Key) {
		return false
	}
	info, err := l.headSource(e.Key)
	if err != nil { // the listed date is that of the write, unless an import has chosen it
		return !errors.Is(err, object.ErrNoSuchKey) && e.Modified.Before(deliveredUntil)
	}
	return model.ModifiedTime(0, info.Stamp).Before(deliveredUntil)
}

// hasOpaqueETags reports whether the destination's ETags are known to differ for the same content. A restart forgets
// that, so it examines k, whose ETags differ. After an error the key is queued, and its replication reports the cause.
func (l *remoteListing) hasOpaqueETags(ctx context.Context, k object.Key) bool {
	if l.dest.Traits.OpaqueETags.Load() {
		return true
	}
	h, size, err := l.dest.Head(ctx, l.dest.target.Prefix+string(k), "")
	if err != nil {
		return false
	}
	if !s3client.HasOpaqueETag(h) {
		// The ETags can be equal by now, if the key has been replicated since it was listed.
		info, err := l.headSource(k)
		if err != nil || strings.Trim(h.Get("Etag"), `"`) == info.ETag || !hasSameContent(&info, h, size) {
			return false
		}
	}
	l.dest.Traits.OpaqueETags.Store(true)
	return true
}
