package importer

import (
	"context"

	s3client "granary/core/s3/client"
)

// restoreOriginalDates replaces the listed dates of a key's source versions with those that bucket replication has
// recorded in their metadata, which their copies have. That costs a request for each version, so it does nothing if
// the destination already has all listed dates.
func (t *BucketTask) restoreOriginalDates(ctx context.Context, p keyVersions) error {
	if !t.dates || t.remote == nil || hasListedDates(p) {
		return nil
	}
	for n := range p.from {
		v := &p.from[n]
		if v.IsDeleteMarker() {
			continue
		}
		h, _, err := t.remote.headVersion(ctx, v)
		if err != nil && !IsPermanentError(err) { // the copy or the comparison reports a permanent error
			return err
		}
		if date, ok := s3client.OriginalDate(h); ok {
			v.LastModified = date
		}
	}
	return nil
}

// hasListedDates reports whether the dates of the source's versions are a subsequence of the destination's.
func hasListedDates(p keyVersions) bool {
	found := 0
	for n := range p.to {
		if found < len(p.from) && keptDate(&p.from[found]).Equal(keptDate(&p.to[n])) {
			found++
		}
	}
	return found == len(p.from)
}
