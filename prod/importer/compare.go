package importer

import (
	"cmp"
	"context"

	s3client "granary/core/s3/client"
)

// missing returns the versions of a key that are to be copied, the oldest first.
func (i *Importer) missing(ctx context.Context, m *Move, p pair) ([]s3client.Version, error) {
	if len(p.from) == 0 || len(p.to) == 0 {
		return p.from, nil
	}
	newer := m.shared(p) || !i.Replace && p.newer()
	if newer && len(p.from) == 1 {
		return nil, nil
	}
	n, err := common(ctx, m, p)
	if err != nil || n == 0 && newer {
		return nil, err
	}
	return p.from[n:], nil
}

// newer reports whether the object was written on this side after it was written in the source. So was each
// copy.
func (p *pair) newer() bool {
	return !p.to[len(p.to)-1].LastModified.Before(p.from[len(p.from)-1].LastModified)
}

// shared reports whether a client may have written the object on this side.
func (m *Move) shared(p pair) bool {
	return !m.SharedSince.IsZero() && !p.to[len(p.to)-1].LastModified.Before(m.SharedSince)
}

// common returns how many of the oldest versions in the source are the newest ones on this side. There may be
// older ones here, which the source has deleted.
func common(ctx context.Context, m *Move, p pair) (int, error) {
	for _, same := range []func(context.Context, *Move, *s3client.Version, *s3client.Version) (bool, error){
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
func sameETag(ctx context.Context, m *Move, from, to *s3client.Version) (bool, error) {
	if from.Size != to.Size || from.Marker() != to.Marker() {
		return false, nil
	}
	etag, err := m.From.ETag(ctx, from)
	return etag == to.ETag, err
}

// sameContent reads two versions if their ETags differ. Those of equal content do so if it was uploaded in
// other parts, or encrypted.
func sameContent(ctx context.Context, m *Move, from, to *s3client.Version) (bool, error) {
	if ok, err := sameETag(ctx, m, from, to); ok || err != nil || from.Size != to.Size || from.Marker() ||
		to.Marker() {
		return ok, err
	}
	there, err := sum(ctx, m.job, m.From, from, 0, from.Size)
	if err != nil {
		return false, err
	}
	here, err := sum(ctx, m.job, m.To, to, 0, to.Size)
	return here == there, err
}

// compare compares a key on both sides for the receipt.
func (i *Importer) compare(ctx context.Context, m *Move, p pair, r *Receipt) error {
	n := 0
	err := retry(ctx, i.env, func() (err error) {
		n, err = common(ctx, m, p)
		return err
	})
	if err != nil && !final(err) {
		return err
	}
	i.job.Add(int64(len(p.from)))
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, v := range p.from {
		r.Objects++
		r.Bytes += v.Size
	}
	var why string
	switch {
	case len(p.from) == 0:
		r.OnlyHere++
		return nil
	case err != nil:
		why = err.Error()
	case n == len(p.from):
		return nil
	case len(p.to) == 0:
		why = "not here"
	case m.shared(p) || p.newer():
		why = "written here since"
		r.Newer++
	default:
		why = "changed in the source since"
	}
	r.Different++
	if len(r.Listed) < listedMax {
		r.Listed = append(r.Listed, Difference{p.key, cmp.Or(i.why[m.To.Name+"/"+p.key], why)})
	}
	return nil
}
