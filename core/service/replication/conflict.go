package replication

import (
	"errors"
	"net/http"
	"slices"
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

// checkNotNewer returns errNewerAtDestination unless a source object may replace the destination object with headers h.
func (d *destination) checkNotNewer(h http.Header, size int64, info *object.Info, changes []changefeed.Change) error {
	isAlteredCopy := d.mayBeCopy(h) && hasSameContent(info, h, size)
	if !isAlteredCopy && d.isNewer(h, size, dateState(info.Modified(), changes)) {
		return errNewerAtDestination
	}
	return nil
}

// hasArrivedAfter reports whether a destination object was stored too late to be the copy of a state that had ended by
// the given time. Its metadata cannot tell, because applications carry that over to the objects that they write.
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
