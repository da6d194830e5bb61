package importer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	s3client "granary/core/s3/client"
)

// A comparison cannot notice what its own listing omits. The listing of versions has the more intricate paging, and
// stores get it wrong, so this file checks it against the plain listing of current objects.

const (
	// plainElement is the XML name of the entries in a plain listing.
	plainElement = "Contents"
	// pageEntriesMax is the size of a full page of a listing.
	pageEntriesMax = 1000
)

// listSource lists the source in any order. If old versions are imported, the plain listing follows that of the
// versions, and splitListings separates their entries again.
func (t *BucketTask) listSource(ctx context.Context) listing {
	if !t.versions {
		return t.From.ListObjects(ctx, false)
	}
	return func(yield func(s3client.Version, error) bool) {
		for v, err := range t.From.ListObjects(ctx, true) {
			if !yield(v, err) || err != nil {
				return
			}
		}
		for v, err := range t.From.ListObjects(ctx, false) {
			if err != nil {
				err = fmt.Errorf("list the source's current objects, to check its listing of versions: %w", err)
			}
			v.XMLName.Local = plainElement
			if !yield(v, err) {
				return
			}
		}
	}
}

func splitListings(listed []s3client.Version) (versions, plain []s3client.Version) {
	for _, v := range listed {
		if v.XMLName.Local == plainElement {
			plain = append(plain, v)
		} else {
			versions = append(versions, v)
		}
	}
	return versions, plain
}

// resolveHistory sets p.from to the history of a key, given its entries in both listings of the source.
//
// Cost: no further request if the listings agree, and otherwise a HEAD request and perhaps a listing of the key.
func (t *BucketTask) resolveHistory(ctx context.Context, p *keyVersions, listed []s3client.Version) error {
	versions, plain := splitListings(listed)
	history, err := t.orderVersions(ctx, versions)
	p.from = history
	if len(history) == 0 {
		p.from = plain // so that the key is counted even if the following requests fail
	}
	if err != nil && !errors.Is(err, errNoCurrentVersion) {
		return err
	}
	if err == nil && matchesPlainListing(history, plain) {
		return nil
	}

	// Either one of the listings is wrong, or the key has changed between them. The object itself decides.
	current, err := t.From.Current(ctx, p.key)
	if err != nil {
		return err
	}
	if endsWithCurrent(history, current) {
		p.from = history
		p.mislisted = len(history) == 0 // only the plain listing has the key, which cannot be read
		return nil
	}

	history, err = t.lookUpHistory(ctx, p.key)
	switch {
	case err != nil:
		return err
	case endsWithCurrent(history, current):
		p.from = history
		p.mislisted = true
	case len(history) == 0 && len(versions) == 0:
		p.from = []s3client.Version{*current}
		p.unlisted = true
	default:
		return errNoCurrentVersion
	}
	return nil
}

// tallyMislistedKey counts a key that a listing has got wrong. If its current version is older than this run, no
// concurrent upload explains that. The caller holds Importer.mu.
func (t *BucketTask) tallyMislistedKey(p keyVersions) {
	if len(p.from) > 0 && p.from[len(p.from)-1].LastModified.Unix() < t.objectWatermark.began.Unix() {
		t.tally.omittedKeys++
	} else {
		t.tally.unstableKeys++
	}
}

// matchesPlainListing reports whether the end of a history is the state that the plain listing shows for its key.
func matchesPlainListing(history, plain []s3client.Version) bool {
	if len(history) == 0 || !history[len(history)-1].IsLatest {
		return false
	}
	last := &history[len(history)-1]
	if last.IsDeleteMarker() {
		return len(plain) == 0
	}
	return len(plain) == 1 && isSameObject(last, &plain[0])
}

// endsWithCurrent reports whether the end of a history is the result of Source.Current, which may be nil.
func endsWithCurrent(history []s3client.Version, current *s3client.Version) bool {
	if len(history) == 0 || history[len(history)-1].IsDeleteMarker() {
		return current == nil
	}
	return current != nil && history[len(history)-1].VersionId == cmp.Or(current.VersionId, nullVersion)
}

// lookUpHistory lists the versions of a single key in the source, and returns them oldest first.
func (t *BucketTask) lookUpHistory(ctx context.Context, key string) ([]s3client.Version, error) {
	var listed []s3client.Version
	others := 0
	for v, err := range t.remote.list(ctx, key, true) {
		if err != nil {
			return nil, err
		}
		if v.Key == key {
			listed = append(listed, v)
			continue
		}

		// The key may be the prefix of millions of others. It precedes them, but not necessarily within a page.
		others++
		if others == pageEntriesMax {
			break
		}
	}
	slices.Reverse(listed)
	return t.orderVersions(ctx, listed)
}
