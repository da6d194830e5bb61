package importer

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	s3client "granary/core/s3/client"
	"granary/core/s3/lifecycle"
	"granary/core/s3/tagging"
)

const (
	headerClass    = "X-Amz-Storage-Class"
	headerTagCount = "X-Amz-Tagging-Count"
	classStandard  = "STANDARD"
	modeCompliance = "COMPLIANCE"
	// retentionMargin is the remaining time below which a retention counts as expired, since the destination
	// rejects one that has ended by the time the copy arrives.
	retentionMargin = time.Minute
)

// storageClasses lists the classes that granary accepts. Other stores also report names of their own.
var storageClasses = lifecycle.StorageClasses()

// addDate adds a version's modification date to the headers of its copy, if dates are kept.
func (t *BucketTask) addDate(h http.Header, v *s3client.Version) http.Header {
	if t.dates {
		h.Set(s3client.HeaderModified, keptDate(v).Format(http.TimeFormat))
	}
	return h
}

// addAttributes adds a version's date, tags and lock to the headers of its copy, so that the copy never
// exists without them. It removes a storage class that cannot be kept.
func (i *Importer) addAttributes(ctx context.Context, m *BucketTask, v *s3client.Version, h http.Header) error {
	dated := *v
	if date, ok := s3client.OriginalDate(h); ok && m.dates {
		dated.LastModified = date
		h.Del(s3client.HeaderOriginalDate)
	}
	m.addDate(h, &dated)

	class := h.Get(headerClass)
	if i.skips(propertyClass) {
		h.Del(headerClass)
	} else if class != "" && !slices.Contains(storageClasses, class) {
		h.Del(headerClass)
		i.updateTally(m, func(t *tally) { t.addLostClass(class) })
	}

	if err := i.addTags(ctx, m, v, h); err != nil {
		return err
	}
	if !m.locks {
		return nil
	}

	lock, err := i.readSourceLock(ctx, m, v)
	if lock.Mode != "" {
		h.Set("X-Amz-Object-Lock-Mode", lock.Mode)
		h.Set("X-Amz-Object-Lock-Retain-Until-Date", lock.RetainUntilDate.Format(time.RFC3339Nano))
	}
	if lock.LegalHold {
		h.Set("X-Amz-Object-Lock-Legal-Hold", "ON")
	}
	return err
}

// addTags replaces the count of a version's tags in h with the tags. Only MinIO is known to omit the count for no other
// reason than that it is zero. granary states that number.
func (i *Importer) addTags(ctx context.Context, m *BucketTask, v *s3client.Version, h http.Header) error {
	count := h.Get(headerTagCount)
	h.Del(headerTagCount)
	if count == "0" || (count == "" && m.isMinIO()) {
		return nil
	}
	tags, _, err := i.readSourceTags(ctx, m, v)
	if len(tags) > 0 {
		h.Set("X-Amz-Tagging", tags.String())
	}
	return err
}

// keepTagsOfLostCopy replaces the tags in h with those of v's lost copy, which a client may have changed.
func (t *BucketTask) keepTagsOfLostCopy(ctx context.Context, p *keyVersions, v *s3client.Version, h http.Header) error {
	for _, lost := range slices.Backward(p.to) {
		_, isUnreadable := t.unreadable.Load(versionName{lost.Key, lost.VersionId})
		if !isUnreadable || (t.versions && !keptDate(&lost).Equal(keptDate(v))) {
			continue
		}
		tags, err := t.To.Tags(ctx, lost.Key, lost.VersionId)
		h.Del("X-Amz-Tagging")
		if len(tags) > 0 {
			h.Set("X-Amz-Tagging", tags.String())
		}
		return err
	}
	return nil
}

func (i *Importer) updateTally(m *BucketTask, update func(*tally)) {
	i.mu.Lock()
	defer i.mu.Unlock()
	update(&m.tally)
}

// readSourceTags returns a version's tags. known is false if tags are skipped, unsupported or denied.
func (i *Importer) readSourceTags(ctx context.Context, m *BucketTask, v *s3client.Version) (tags tagging.Set,
	known bool, err error) {
	if m.remote == nil || i.skips(propertyTags) {
		return nil, false, nil
	}
	tags, err = m.remote.Tags(ctx, v.Key, v.VersionId)
	switch e := new(s3client.Error); {
	case s3client.IsUnsupported(err):
		return nil, false, nil
	case errors.As(err, &e) && e.Status == http.StatusForbidden:
		i.updateTally(m, func(t *tally) { t.tagsDenied = true })
		return nil, false, nil
	case errors.Is(err, s3client.ErrUnexpectedDocument): // Ceph 16, for the tags with which an upload was created
		i.updateTally(m, func(t *tally) { t.tagsUnreadable = v.Key })
		return nil, false, nil
	}
	return tags, err == nil, err
}

// readSourceLock returns a version's lock, without a retention that has expired.
func (i *Importer) readSourceLock(ctx context.Context, m *BucketTask, v *s3client.Version) (s3client.VersionLock,
	error) {
	lock, err := m.remote.ReadLock(ctx, v.Key, v.VersionId)
	if lock.EventHold {
		i.updateTally(m, func(t *tally) { t.eventHolds = true })
	}
	lock.RetainUntilDate = lock.RetainUntilDate.UTC().Truncate(time.Millisecond)
	if lock.RetainUntilDate.Before(i.env.Wall().Add(retentionMargin)) {
		lock.Mode, lock.RetainUntilDate = "", time.Time{}
	}
	return lock, err
}

// syncAttributes compares the locks and tags of a key's existing copies with the source, in which they can
// change without a new version. It updates the copies if repair is set, and otherwise describes the first
// difference.
func (i *Importer) syncAttributes(ctx context.Context, m *BucketTask, p keyVersions, plan keyPlan,
	repair bool) (difference string, err error) {
	for s, d := range plan.copies {
		if d < 0 || p.from[s].IsDeleteMarker() {
			continue
		}
		if m.locks {
			difference, err = i.syncLock(ctx, m, &p.from[s], &p.to[d], repair)
		}
		if difference == "" && err == nil {
			difference, err = i.syncTags(ctx, m, &p.from[s], &p.to[d], repair)
		}
		if difference != "" || err != nil {
			break
		}
	}
	return difference, err
}

// syncLock is syncAttributes for the lock of one version. The copy must be protected at least as well as the
// original: an import never shortens a retention or releases a legal hold.
func (i *Importer) syncLock(ctx context.Context, m *BucketTask, from, to *s3client.Version, repair bool) (string,
	error) {
	want, err := i.readSourceLock(ctx, m, from)
	if err != nil {
		return "", err
	}
	if want.Mode == "" && !want.LegalHold {
		return "", nil
	}

	have, err := m.To.ReadLock(ctx, to.Key, to.VersionId)
	if err != nil {
		return "", err
	}

	if want.LegalHold && !have.LegalHold {
		if !repair {
			return "no legal hold in the destination", nil
		} else if err := m.To.SetLegalHold(ctx, to.Key, to.VersionId, true); err != nil {
			return "", err
		}
	}

	shorter := have.RetainUntilDate.Before(want.RetainUntilDate)
	switch weaker := want.Mode == modeCompliance && have.Mode != modeCompliance; {
	case !shorter && !weaker:
		return "", nil
	case !repair:
		return "weaker retention in the destination", nil
	case !shorter:
		want.RetainUntilDate = have.RetainUntilDate
	case have.Mode == modeCompliance && have.RetainUntilDate.After(i.env.Wall()):
		want.Mode = modeCompliance
	}
	until := want.RetainUntilDate.Format(time.RFC3339Nano)
	return "", m.To.OverrideRetention(ctx, to.Key, to.VersionId, want.Mode, until)
}

// verifiesTags reports whether rules that may act on tags are about to take effect. In the first run with read-through,
// other tags can only be those of clients.
func (i *Importer) verifiesTags(m *BucketTask) bool {
	return i.ApplyRules && !m.isFinished && (m.isRepetition || !i.Shared)
}

// syncTags is syncAttributes for the tags of one version. Without SyncTags, it changes none, and compares them only
// if rules are about to act on them. It always reads the tags of one version per bucket, so that every report states
// whether the source denies reading them.
func (i *Importer) syncTags(ctx context.Context, m *BucketTask, from, to *s3client.Version, repair bool) (string,
	error) {
	probed := false
	i.updateTally(m, func(t *tally) { probed, t.tagsProbed = t.tagsProbed, true })
	compares := i.SyncTags || (i.verifiesTags(m) && !repair)
	if probed && !compares {
		return "", nil
	}

	want, known, err := i.readSourceTags(ctx, m, from)
	if !known || !compares {
		return "", err
	}

	have, err := m.To.Tags(ctx, to.Key, to.VersionId)
	for _, tags := range []tagging.Set{want, have} {
		slices.SortFunc(tags, func(a, b tagging.Tag) int { return strings.Compare(a.Key, b.Key) })
	}

	switch {
	case err != nil:
		return "", err
	case slices.Equal(want, have):
		return "", nil
	case !repair:
		return "other tags in the destination (--sync-tags replaces them, and --skip tags keeps them)", nil
	}
	return "", m.To.SetTags(ctx, to.Key, to.VersionId, want)
}
