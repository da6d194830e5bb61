package importer

import (
	"cmp"
	"context"

	s3client "granary/core/s3/client"
)

// missingVersions returns the source versions of a key that need to be copied, oldest first.
func (i *Importer) missingVersions(ctx context.Context, m *BucketTask, p keyVersions) ([]s3client.Version, error) {
	if len(p.from) == 0 || len(p.to) == 0 {
		return p.from, nil
	}
	newer := m.mayBeClientWrite(p) || !i.Replace && p.destinationIsNewer()
	if newer && len(p.from) == 1 {
		return nil, nil
	}
	n, err := countCommonVersions(ctx, m, p)
	if err != nil || n == 0 && newer {
		return nil, err
	}
	return p.from[n:], nil
}

// destinationIsNewer reports whether the key's latest version was written no earlier in the destination than
// in the source. This is also true of every copy made by the importer.
func (p *keyVersions) destinationIsNewer() bool {
	return !p.to[len(p.to)-1].LastModified.Before(p.from[len(p.from)-1].LastModified)
}

// mayBeClientWrite reports whether a client may have written the key's latest version in the destination.
func (m *BucketTask) mayBeClientWrite(p keyVersions) bool {
	return !m.SharedSince.IsZero() && !p.to[len(p.to)-1].LastModified.Before(m.SharedSince)
}

// countCommonVersions returns the largest n such that the n oldest source versions equal the n newest destination
// versions. The destination may have older versions that the source has since deleted.
func countCommonVersions(ctx context.Context, m *BucketTask, p keyVersions) (int, error) {
	for _, same := range []func(context.Context, *BucketTask, *s3client.Version, *s3client.Version) (bool, error){
		sameETag, sameContent} {
		for n := min(len(p.from), len(p.to)); n > 0; n-- {
			equal := 0
			for ; equal < n; equal++ {
				ok, err := same(ctx, m, &p.from[equal], &p.to[len(p.to)-n+equal])
				if err != nil {
					return 0, err
				}
				if !ok {
					break
				}
			}
			if equal == n {
				return n, nil
			}
		}
	}
	return 0, nil
}

// sameETag compares two versions by size and ETag.
func sameETag(ctx context.Context, m *BucketTask, from, to *s3client.Version) (bool, error) {
	if from.Size != to.Size || from.IsDeleteMarker() != to.IsDeleteMarker() {
		return false, nil
	}
	etag, err := m.From.ETag(ctx, from)
	return etag == to.ETag, err
}

// sameContent compares two versions by reading them if their ETags differ. Equal content has different ETags
// if it was encrypted or uploaded with different part sizes.
func sameContent(ctx context.Context, m *BucketTask, from, to *s3client.Version) (bool, error) {
	if ok, err := sameETag(ctx, m, from, to); ok || err != nil || from.Size != to.Size || from.IsDeleteMarker() ||
		to.IsDeleteMarker() {
		return ok, err
	}
	sourceSum, err := md5Range(ctx, m.job, m.From, from, 0, from.Size)
	if err != nil {
		return false, err
	}
	destinationSum, err := md5Range(ctx, m.job, m.To, to, 0, to.Size)
	return destinationSum == sourceSum, err
}

// compareKey compares a key's versions in the source and the destination, and adds the result to r.
func (i *Importer) compareKey(ctx context.Context, m *BucketTask, p keyVersions, r *Report) error {
	n := 0
	err := retry(ctx, i.env, func() (err error) {
		n, err = countCommonVersions(ctx, m, p)
		return err
	})
	if err != nil && !isPermanentError(err) {
		return err
	}
	i.job.AddDone(int64(len(p.from)))
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, v := range p.from {
		r.Objects++
		r.Bytes += v.Size
	}
	var reason string
	switch {
	case len(p.from) == 0:
		r.OnlyInDestination++
		return nil
	case err != nil:
		reason = err.Error()
	case n == len(p.from):
		return nil
	case len(p.to) == 0:
		reason = "missing in the destination"
	case m.mayBeClientWrite(p) || p.destinationIsNewer():
		reason = "newer in the destination"
		r.Newer++
	default:
		reason = "changed in the source"
	}
	r.Different++
	if len(r.Listed) < listedMax {
		r.Listed = append(r.Listed, Difference{p.key, cmp.Or(i.errorsByKey[m.To.Name+"/"+p.key], reason)})
	}
	return nil
}
