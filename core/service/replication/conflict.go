package replication

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"net/http"
	"slices"
	"strings"
	"time"

	s3client "granary/core/s3/client"
	"granary/core/store/object"
	"granary/core/store/object/changefeed"
	"granary/core/store/object/model"
)

// After a failover, applications write to the destination, and the source may return with an older backlog. This file
// decides whether a destination object is newer than the source's state. See "Newer objects" in DESIGN.md.

// errNewerAtDestination is the reason why the changes of a key are postponed instead of replacing a newer object.
var errNewerAtDestination = errors.New("the destination has a newer object, which is kept: import it, delete it " +
	"there, or write the source's object again")

// A copy that was under way when its original changed arrives within arrivalDelayMax, plus the time that its content
// takes at transferRateMin. The delay is also the difference of clocks that S3 tolerates in signatures.
const (
	arrivalDelayMax = 15 * time.Minute
	transferRateMin = 4 << 10 // bytes per second
)

// sourceTimes dates the state of a key at the source.
type sourceTimes struct {
	// written is when a client wrote or deleted the key. It may replace any older object.
	written time.Time
	// changed is not before written, and also counts expiries, restores and deletions of versions. These may only
	// replace an older copy, because they say nothing about an object that the source has never had.
	changed time.Time
}

// dateState returns the times of a state that has the given date, or zero, and for which changes are pending.
func dateState(date time.Time, changes []changefeed.Change) sourceTimes {
	t := sourceTimes{written: date, changed: date}
	for _, c := range changes {
		if c.Kind != model.BackfillKey && c.Kind != model.MetadataChanged && c.At.After(t.changed) {
			t.changed = c.At
		}
	}
	return t
}

// dateAbsence returns the times of a key that has no current object. absence is the error of its lookup.
func dateAbsence(absence error, changes []changefeed.Change) sourceTimes {
	t := dateState(time.Time{}, changes)
	marker, hasMarker := errors.AsType[*object.DeleteMarkerError](absence)
	if hasMarker && marker.Modified().After(t.changed) {
		t.changed = marker.Modified()
	}
	for _, c := range changes {
		isDeletion := c.Kind == model.Deleted || c.Kind == model.MarkerCreated
		if isDeletion && c.Cause != model.CauseExpiration {
			t.written = c.At
		}
		if !hasMarker && c.At.After(t.changed) { // a key is queued only while it exists, or as it is deleted
			t.changed = c.At
		}
	}
	return t
}

// checksumLayout is RFC 3339 with all digits of the fraction, which holds the result of checksumCopy.
const checksumLayout = "2006-01-02T15:04:05.000000000Z07:00"

// checksumCopy returns a positive fraction of a second that identifies a destination object. etag is empty if the
// destination's ETag cannot be predicted. The result is odd if it covers one.
func checksumCopy(key string, size int64, etag string) time.Duration {
	sum := crc32.ChecksumIEEE(fmt.Appendf(nil, "%q %d %s", key, size, etag))>>4 + 1
	return time.Duration(2*int(sum) + min(len(etag), 1))
}

// Head is like s3client.Bucket.Head, but omits replication's metadata if an application has carried it over from
// another object.
func (d *destination) Head(ctx context.Context, key, id string) (http.Header, int64, error) {
	h, size, err := d.Bucket.Head(ctx, key, id)
	date, _ := time.Parse(time.RFC3339, h.Get(s3client.HeaderOriginalDate))
	sum := time.Duration(date.Nanosecond())
	isCheckable := sum != 0 && (sum%2 == 0 || !s3client.HasOpaqueETag(h))
	isSame := sum == checksumCopy(key, size, "") || sum == checksumCopy(key, size, strings.Trim(h.Get("Etag"), `"`))
	lacksDate := d.setsDates && !hasSourceDate(h) && hasRoomForDate(h)
	if (isCheckable && !isSame) || lacksDate {
		h.Del(s3client.HeaderOriginalDate)
		h.Del(s3client.HeaderSourceVersion)
	}
	return h, size, err
}

// hasSourceDate reports whether a destination object with headers h has the date of an original.
func hasSourceDate(h http.Header) bool {
	return h.Get(s3client.HeaderOriginalDate) != "" || h.Get(s3client.HeaderModified) != ""
}

// mayBeCopy reports whether replication may have written the destination object with headers h.
func (d *destination) mayBeCopy(h http.Header) bool {
	cannotHaveDate := !hasRoomForDate(h) || slices.Contains(d.listOmitted(), "dates")
	return hasSourceDate(h) || h.Get(s3client.HeaderSourceVersion) != "" || (cannotHaveDate && !d.setsDates)
}

// isNewer reports whether a destination object with headers h and the given size is newer than the source's state.
func (d *destination) isNewer(h http.Header, size int64, source sourceTimes) bool {
	date := time.Unix(importedDate(h), 0).UTC()
	if !d.mayBeCopy(h) {
		return date.After(source.written)
	}
	isFuture := date.After(d.Env.Wall().Add(arrivalDelayMax)) // an import can bring such a date
	copiesLaterState := hasSourceDate(h) && !isFuture && date.After(source.changed)
	return copiesLaterState || hasArrivedAfter(h, size, source.changed)
}

// isAlteredCopy reports whether a destination object with headers h is a copy of the source object whose headers have
// been changed or dropped there since.
func (d *destination) isAlteredCopy(h http.Header, size int64, info *object.Info, changes []changefeed.Change) bool {
	if !d.mayBeCopy(h) || !hasSameContent(info, h, size) {
		return false
	}
	isWrite := func(c changefeed.Change) bool { return c.Kind != model.BackfillKey && c.Kind != model.MetadataChanged }
	copiesThisWrite := hasSourceDate(h) && importedDate(h) == info.Modified().Unix() &&
		!slices.ContainsFunc(changes, isWrite)
	return copiesThisWrite || d.isNewer(h, size, dateState(info.Modified(), changes))
}

// hasArrivedAfter reports whether a destination object was stored too late to be the copy of a state that had ended by
// the given time. That finds the writes of applications which Head cannot tell from copies.
func hasArrivedAfter(h http.Header, size int64, end time.Time) bool {
	if h.Get(s3client.HeaderModified) != "" { // Last-Modified is then the date of the original
		return false
	}
	arrival, _ := http.ParseTime(h.Get("Last-Modified"))
	return arrival.After(end.Add(arrivalDelayMax + time.Duration(size/transferRateMin)*time.Second))
}

// requireUnchanged returns the headers that make a write fail unless the key still has the object with headers h, or
// none if h is nil. It returns no headers for other stores than granary, some of which refuse them.
func (d *destination) requireUnchanged(h http.Header) http.Header {
	switch {
	case !d.isGranary:
		return nil
	case h == nil:
		return http.Header{"If-None-Match": {"*"}}
	}
	return http.Header{"If-Match": {h.Get("Etag")}}
}
