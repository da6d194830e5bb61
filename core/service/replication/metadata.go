package replication

import (
	"context"
	"net/http"
	"strconv"
	"time"

	s3client "granary/core/s3/client"
	"granary/core/s3/tagging"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// S3 Object Lock headers, and the time layout of the retain-until date.
const (
	headerMode     = "X-Amz-Object-Lock-Mode"
	headerUntil    = "X-Amz-Object-Lock-Retain-Until-Date"
	headerHold     = "X-Amz-Object-Lock-Legal-Hold"
	lockTimeLayout = "2006-01-02T15:04:05.000Z"
)

// setLockHeaders sets the headers that lock a new version at the destination. It omits an expired retention,
// which the destination would refuse.
func setLockHeaders(h http.Header, l object.LockState, now time.Time) {
	if l.Mode != bucket.NoRetention && l.RetainUntil().After(now) {
		h.Set(headerMode, l.Mode.String())
		h.Set(headerUntil, l.RetainUntil().Format(lockTimeLayout))
	}
	if l.LegalHold {
		h.Set(headerHold, "ON")
	}
}

// syncMetadata updates the tags and lock of a destination object to match the source. h holds the destination
// object's headers, and changed is set if the source's tags may have changed.
func (c *bucketReplicator) syncMetadata(ctx context.Context, dest *destination, info *object.Info, id string,
	h http.Header, changed bool) error {
	key := dest.target.Prefix + string(info.Key)
	tags, err := tagging.Parse(object.TaggingOf(info.Headers))
	if err != nil {
		return err
	}
	count, _ := strconv.Atoi(h.Get("X-Amz-Tagging-Count"))
	if !dest.noTags.Load() && (changed || count != len(tags)) {
		if err := dest.SetTags(ctx, key, id, tags); s3client.IsUnsupported(err) {
			dest.noTags.Store(true)
		} else if err != nil {
			return err
		}
	}
	if !dest.locks {
		return nil
	}
	return c.syncLock(ctx, dest, key, id, info.Lock, h)
}

// syncLock updates the object lock at the destination to match the source. It never shortens a retention,
// since the destination may apply its own, and it removes a legal hold only if deletions are replicated.
func (c *bucketReplicator) syncLock(ctx context.Context, dest *destination, key, id string, l object.LockState,
	h http.Header) error {
	until, _ := time.Parse(time.RFC3339, h.Get(headerUntil))
	if l.Mode != bucket.NoRetention && l.RetainUntil().After(until) && l.RetainUntil().After(c.w.Env.Wall()) {
		if err := dest.SetRetention(ctx, key, id, l.Mode.String(), l.RetainUntil().Format(lockTimeLayout)); err != nil {
			return err
		}
	}
	switch held := h.Get(headerHold) == "ON"; {
	case l.LegalHold && !held:
		return dest.SetLegalHold(ctx, key, id, true)
	case !l.LegalHold && held && dest.target.Deletions:
		return dest.SetLegalHold(ctx, key, id, false)
	}
	return nil
}
