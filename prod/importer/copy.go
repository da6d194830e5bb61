package importer

import (
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"

	s3client "granary/core/s3/client"
	"granary/core/s3/transfer"
)

// bring copies the versions of a key that are missing.
func (i *Importer) bring(ctx context.Context, m *Move, p pair) error {
	defer i.uploads.Delete(m.To.Name + "/" + p.key)
	again := false
	err := retry(ctx, i.env, func() error {
		if again { // what failed may have been stored nevertheless
			p.to = nil
			for group, err := range byKey(m.To.list(ctx, p.key, m.versions)) {
				if err != nil {
					return err
				}
				if group[0].Key == p.key {
					p.to = group
				}
				break // the key itself comes first
			}
		}
		again = true
		missing, err := i.missing(ctx, m, p)
		for n := 0; n < len(missing) && err == nil; n++ {
			err = i.copy(ctx, m, &missing[n], i.condition(p))
		}
		return err
	})
	if changed(err) {
		return nil // the comparison tells on which side
	}
	if err == nil || ctx.Err() != nil {
		return err
	}
	return i.failed(m, p.key, err)
}

// condition returns the headers by which a copy replaces only what was listed.
func (i *Importer) condition(p pair) http.Header {
	switch {
	case !i.Shared:
		return nil
	case len(p.to) == 0:
		return http.Header{"If-None-Match": {"*"}}
	}
	return http.Header{"If-Match": {`"` + p.to[0].ETag + `"`}}
}

// changed reports whether an error says that an object is not as it was listed.
func changed(err error) bool {
	var e *s3client.Error
	return errors.As(err, &e) && e.Status == http.StatusPreconditionFailed
}

// copy copies a version, or a delete marker.
func (i *Importer) copy(ctx context.Context, m *Move, v *s3client.Version, condition http.Header) error {
	if v.Marker() {
		i.job.Add(perObject)
		return m.To.Delete(ctx, v.Key, "")
	}
	h, part, err := m.From.Describe(ctx, v)
	if err != nil {
		return err
	}
	if part > 0 {
		return i.copyParts(ctx, m, v, h, condition, part)
	}
	maps.Copy(h, condition)
	err = m.From.Get(ctx, v, 0, v.Size, func(body io.Reader) error {
		_, err := m.To.Put(ctx, v.Key, h, transfer.Throttle(ctx, i.job, body), v.Size)
		return err
	})
	if err == nil {
		i.job.Add(v.Size + perObject)
	}
	return err
}

// copyParts copies an object in parts of a size. It goes on in an unfinished upload.
func (i *Importer) copyParts(ctx context.Context, m *Move, v *s3client.Version, h, condition http.Header,
	size int64) error {
	up, err := i.resume(ctx, m, v, size)
	if err == nil && up == nil {
		up = &transfer.Upload{}
		up.ID, err = m.To.Create(ctx, v.Key, h)
		i.uploads.Store(m.To.Name+"/"+v.Key, up.ID)
	}
	if err != nil {
		return err
	}
	stored := false
	for n, off := 1, int64(0); off < v.Size || off == 0; n, off = n+1, off+size {
		want := min(size, v.Size-off)
		err := up.AddPart(n, want, func() (part s3client.Part, err error) {
			err = m.From.Get(ctx, v, off, want, func(body io.Reader) (err error) {
				part, err = m.To.PutPart(ctx, v.Key, up.ID, n, nil, transfer.Throttle(ctx, i.job, body), want)
				return err
			})
			stored = stored || err == nil
			return part, err
		})
		if err != nil && stored {
			return advanced{err}
		} else if err != nil {
			return err
		}
		i.job.Add(want)
	}
	i.job.Add(perObject)
	err = up.Verify(func() (string, error) { return m.From.ETag(ctx, v) })
	if errors.Is(err, transfer.ErrStaleParts) {
		return errors.Join(err, m.To.Abort(ctx, v.Key, up.ID))
	} else if err != nil {
		return err
	}
	if err = m.To.Complete(ctx, v.Key, up.ID, condition, up.Parts); changed(err) {
		return m.To.Abort(ctx, v.Key, up.ID)
	}
	return err
}

// resume returns an interrupted upload whose first part matches the source object, or nil if there is none.
func (i *Importer) resume(ctx context.Context, m *Move, v *s3client.Version, size int64) (*transfer.Upload, error) {
	uploads, err := m.To.Uploads(ctx, v.Key)
	if i.Shared {
		own, _ := i.uploads.Load(m.To.Name + "/" + v.Key)
		uploads = slices.DeleteFunc(uploads, func(id string) bool { return id != own })
	}
	if err != nil || len(uploads) == 0 {
		return nil, err
	}
	size = min(size, v.Size)
	first, err := sum(ctx, m.job, m.From, v, 0, size)
	if err != nil {
		return nil, err
	}
	for _, id := range uploads {
		up, err := transfer.Resume(ctx, &m.To.Bucket, v.Key, id)
		if err != nil || up != nil && up.Stored[1].ETag == first && up.Stored[1].Size == size {
			return up, err
		}
	}
	return nil, nil
}
