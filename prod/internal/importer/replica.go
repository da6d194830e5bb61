package importer

import (
	"context"
	"fmt"
	"net/http"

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

// askAboutReplica returns the destination's answer to whether it is replicated to a bucket of the source's name. The
// header is nil if the source is a directory. A refusal is an error, since it does not rule out pending deletions.
func (t *BucketTask) askAboutReplica(ctx context.Context) (h http.Header, err error) {
	if t.remote == nil {
		return nil, nil
	}
	err = retry(ctx, t.To.Env, func() (err error) {
		h, err = t.To.HeadBucket(ctx, http.Header{s3client.HeaderReplicatesTo: {t.remote.Name}})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("ask whether the source is its replica: %w", err)
	}
	return h, nil
}

func (t *BucketTask) detectFailback(ctx context.Context) error {
	h, err := t.askAboutReplica(ctx)
	key := h.Get(s3client.HeaderReplicatesTo)
	t.isFailback = key != "" && key == t.remote.Key
	return err
}

// isReplacedAtReplica reports whether the source is a replica at which an application has written a key after the
// destination's clients did. The replica has received their writes, or has refused them by the same comparison.
func (t *BucketTask) isReplacedAtReplica(here, there *s3client.Version) bool {
	return t.isFailback && keptDate(here).Add(t.clockLead).Before(keptDate(there))
}

// checkDeletionsAreReplicated refuses to copy from a replica that still has what clients have deleted here.
func (t *BucketTask) checkDeletionsAreReplicated(ctx context.Context) error {
	h, err := t.askAboutReplica(ctx)
	if h.Get(s3client.HeaderPendingDeletions) == "" || t.copyAbsent {
		return err
	}
	return refuse("its replica has not received all deletions yet, and this import would undo them: run it again " +
		"once granary bucket replicate " + t.To.Name + " shows that the backlog has drained")
}
