package replication

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	s3client "granary/core/s3/client"
	"granary/core/s3/tagging"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/object/changefeed"
	"granary/core/store/object/model"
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

// syncMetadata updates the tags and lock of a destination object to match the source. id is its version ID at the
// destination, or empty, and h holds its headers. changes are those of the source's version that are pending.
func (br *bucketReplicator) syncMetadata(ctx context.Context, dest *destination, info *object.Info, id string,
	h http.Header, changes []changefeed.Change) error {
	return errors.Join(dest.syncTags(ctx, info, id, changes), br.syncLock(ctx, dest, info, id, h))
}

// lacksFeature reports whether a request for tags or a lock failed because the destination does not support them.
func lacksFeature(err error) bool {
	return s3client.IsUnsupported(err) || errors.Is(err, s3client.ErrUnexpectedDocument)
}

// syncTags replaces the tags of a destination object if they differ from the source's. Tags have no date, and an
// application may have set them after a failover, so existing ones are kept unless one of the changes supersedes them.
func (d *destination) syncTags(ctx context.Context, info *object.Info, id string, changes []changefeed.Change) error {
	key := d.target.Prefix + string(info.Key)
	want, err := tagging.Parse(object.TaggingOf(info.Headers))
	if err == nil {
		var got tagging.Set
		got, err = d.Tags(ctx, key, id)
		differs := func(t tagging.Tag) bool { return !slices.Contains(got, t) }
		if err == nil && (len(got) != len(want) || slices.ContainsFunc(want, differs)) {
			if len(got) > 0 && !supersedesTags(changes, got) {
				d.noteOmitted("tags of objects that have other tags there")
				return nil
			}
			err = d.SetTags(ctx, key, id, want)
		}
	}

	// An unexpected document concerns only this object. Its tags are not set blindly, because a store that ignores the
	// sub-resource would take the request for an upload.
	if lacksFeature(err) && len(want) > 0 {
		d.noteOmitted("tags")
	}
	if lacksFeature(err) {
		return nil
	}
	return err
}

// supersedesTags reports whether one of the changes has written the whole object, or has replaced exactly these tags.
// A retagging below feature level 8 does not record what it has replaced.
func supersedesTags(changes []changefeed.Change, tags tagging.Set) bool {
	return slices.ContainsFunc(changes, func(c changefeed.Change) bool {
		if c.Kind != model.MetadataChanged {
			return c.Kind != model.BackfillKey
		}
		isRetagging := c.Cause == model.CauseTagging || c.Cause == model.CauseUntagging
		return isRetagging && (c.FormerTags == 0 || c.FormerTags == model.ChecksumTags(tags.String()))
	})
}

// syncLock updates the object lock at the destination to match the source. It removes a legal hold only if
// deletions are replicated.
func (br *bucketReplicator) syncLock(ctx context.Context, dest *destination, info *object.Info, id string,
	h http.Header) error {
	if !dest.locks {
		return nil
	}
	key, l := dest.target.Prefix+string(info.Key), info.Lock
	var err error
	if held := h.Get(headerHold) == "ON"; l.LegalHold != held && (l.LegalHold || dest.target.SendsDeletions()) {
		err = dest.SetLegalHold(ctx, key, id, l.LegalHold)
	}
	if lacksFeature(err) {
		dest.noteOmitted("legal holds")
	}
	retentionErr := dest.syncRetention(ctx, key, id, l, h, br.w.Env.Wall())
	if lacksFeature(retentionErr) {
		dest.noteOmitted("retention")
	}
	return errors.Join(err, retentionErr)
}

// syncRetention makes the retention of a destination version at least as long and as strict as the source's. It
// never shortens or weakens one: the destination may apply its own, and must not depend on the source's keys.
func (d *destination) syncRetention(ctx context.Context, key, id string, l object.LockState, h http.Header,
	now time.Time) error {
	until, _ := time.Parse(time.RFC3339, h.Get(headerUntil))
	stricter := l.Mode == bucket.Compliance && h.Get(headerMode) == bucket.Governance.String() && until.After(now)
	if l.Mode == bucket.NoRetention || !l.RetainUntil().After(now) {
		return nil
	}
	if !stricter && !l.RetainUntil().After(until) {
		return nil // the destination's retention suffices
	}
	if l.RetainUntil().After(until) {
		until = l.RetainUntil()
	}
	date := until.UTC().Format(lockTimeLayout)
	err := d.SetRetention(ctx, key, id, l.Mode.String(), date)
	if stricter && s3client.IsPermanentError(err) { // S3 treats every change of the mode as a bypass
		err = d.OverrideRetention(ctx, key, id, l.Mode.String(), date)
	}
	return err
}
