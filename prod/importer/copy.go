package importer

import (
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"

	"granary/core/lib/job"
	s3client "granary/core/s3/client"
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
		_, err := m.To.Put(ctx, v.Key, h, paced{ctx, i.job, body}, v.Size)
		return err
	})
	if err == nil {
		i.job.Add(v.Size + perObject)
	}
	return err
}

// errParts means that the parts of an earlier run are of something else.
var errParts = errors.New("the object has changed since its first parts were copied: all are copied again")

// copyParts copies an object in parts of a size. It goes on in an unfinished upload.
func (i *Importer) copyParts(ctx context.Context, m *Move, v *s3client.Version, h, condition http.Header,
	size int64) error {
	upload, sent, err := i.resume(ctx, m, v, size)
	if err == nil && upload == "" {
		upload, err = m.To.Create(ctx, v.Key, h)
		i.uploads.Store(m.To.Name+"/"+v.Key, upload)
	}
	if err != nil {
		return err
	}
	var parts []s3client.Part
	stored := false
	for off := int64(0); off < v.Size || off == 0; off += size {
		n, want := len(parts)+1, min(size, v.Size-off)
		part, ok := sent[n]
		if !ok || part.Size != want {
			err := m.From.Get(ctx, v, off, want, func(body io.Reader) (err error) {
				part, err = m.To.PutPart(ctx, v.Key, upload, n, nil, paced{ctx, i.job, body}, want)
				return err
			})
			if err != nil && stored {
				return advanced{err}
			} else if err != nil {
				return err
			}
			stored = true
		}
		parts = append(parts, part)
		i.job.Add(want)
	}
	i.job.Add(perObject)
	if len(sent) > 0 {
		if etag, err := m.From.ETag(ctx, v); err != nil {
			return err
		} else if etag != s3client.ETagOf(parts) {
			return errors.Join(errParts, m.To.Abort(ctx, v.Key, upload))
		}
	}
	if err = m.To.Complete(ctx, v.Key, upload, condition, parts); changed(err) {
		return m.To.Abort(ctx, v.Key, upload)
	}
	return err
}

// resume finds the unfinished upload of an earlier run, and its parts. Its first part is that of the object.
func (i *Importer) resume(ctx context.Context, m *Move, v *s3client.Version, size int64) (string,
	map[int]s3client.Part, error) {
	uploads, err := m.To.Uploads(ctx, v.Key)
	if i.Shared {
		own, _ := i.uploads.Load(m.To.Name + "/" + v.Key)
		uploads = slices.DeleteFunc(uploads, func(id string) bool { return id != own })
	}
	if err != nil || len(uploads) == 0 {
		return "", nil, err
	}
	size = min(size, v.Size)
	first, err := sum(ctx, m.job, m.From, v, 0, size)
	if err != nil {
		return "", nil, err
	}
	for _, id := range uploads {
		sent := map[int]s3client.Part{}
		for last := 0; ; {
			page, err := m.To.Parts(ctx, v.Key, id, last)
			if err != nil && !s3client.Absent(err) {
				return "", nil, err
			}
			for _, p := range page {
				sent[p.PartNumber], last = p, p.PartNumber
			}
			if len(page) == 0 || sent[1].ETag != first || sent[1].Size != size {
				break
			}
		}
		if sent[1].ETag == first && sent[1].Size == size {
			return id, sent, nil
		}
	}
	return "", nil, nil
}

// paced reads as fast as the import may.
type paced struct {
	ctx context.Context
	job *job.Job
	io.Reader
}

// Read implements io.Reader.
func (p paced) Read(b []byte) (int, error) {
	n, err := p.Reader.Read(b)
	if wait := p.job.Pace(p.ctx, int64(n)); wait != nil {
		return n, wait
	}
	return n, err
}
