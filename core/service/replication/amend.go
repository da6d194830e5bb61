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

// The headers of a lock, and the form of its date.
const (
	headerMode  = "X-Amz-Object-Lock-Mode"
	headerUntil = "X-Amz-Object-Lock-Retain-Until-Date"
	headerHold  = "X-Amz-Object-Lock-Legal-Hold"
	lockTime    = "2006-01-02T15:04:05.000Z"
)

// lockHeaders sets the headers that lock a new version. A retention that is over would be refused.
func lockHeaders(h http.Header, l object.Lock, now time.Time) {
	if l.Mode != bucket.NoRetention && l.Date().After(now) {
		h.Set(headerMode, l.Mode.String())
		h.Set(headerUntil, l.Date().Format(lockTime))
	}
	if l.Hold {
		h.Set(headerHold, "ON")
	}
}

// amend gives a copy the tags and the lock that its original has. h are the headers of the copy, and changed
// says that the tags may be others than they were.
func (c *copying) amend(ctx context.Context, to *there, info *object.Info, id string, h http.Header,
	changed bool) error {
	key := to.to.Prefix + string(info.Key)
	tags, err := tagging.Parse(object.TaggingOf(info.Headers))
	if err != nil {
		return err
	}
	count, _ := strconv.Atoi(h.Get("X-Amz-Tagging-Count"))
	if !to.noTags.Load() && (changed || count != len(tags)) {
		if err := to.SetTags(ctx, key, id, tags); s3client.Unsupported(err) {
			to.noTags.Store(true)
		} else if err != nil {
			return err
		}
	}
	if !to.locks {
		return nil
	}
	return c.amendLock(ctx, to, key, id, info.Lock, h)
}

// amendLock locks a copy as its original. It never makes a retention shorter: the other store may have one of
// its own. Nor does it end a legal hold there, unless deletions are repeated.
func (c *copying) amendLock(ctx context.Context, to *there, key, id string, l object.Lock,
	h http.Header) error {
	until, _ := time.Parse(time.RFC3339, h.Get(headerUntil))
	if l.Mode != bucket.NoRetention && l.Date().After(until) && l.Date().After(c.w.Env.Wall()) {
		if err := to.SetRetention(ctx, key, id, l.Mode.String(), l.Date().Format(lockTime)); err != nil {
			return err
		}
	}
	switch held := h.Get(headerHold) == "ON"; {
	case l.Hold && !held:
		return to.SetHold(ctx, key, id, true)
	case !l.Hold && held && to.to.Deletions:
		return to.SetHold(ctx, key, id, false)
	}
	return nil
}
