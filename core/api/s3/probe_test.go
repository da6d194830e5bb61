package s3_test

import (
	"context"
	"fmt"
	"io"

	"granary/core/api/s3/internal/backend"
	"granary/core/cluster/quorum"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/table"
)

// objectProbe lets tests observe the endpoint's calls to the real object store, and inject errors into them.
type objectProbe struct {
	backend.Objects

	fail       error  // returned by Put and Get
	failAll    bool   // no content can be read
	failAt     int64  // no content can be read from this offset on; 0 means no limit
	afterHead  func() // may be nil
	beforeCopy func() // may be nil
	beforeFail func() // called before a read of content fails; may be nil
	gets       []object.GetOptions
}

// WithOptions ignores the consistency level, which makes no difference on a single node.
func (p *objectProbe) WithOptions(table.ReadOptions) backend.Objects { return p }

func (p *objectProbe) Put(ctx context.Context, b *bucket.Bucket, k object.Key, h []object.Header, size int64,
	body object.Body, opts object.WriteOptions) (object.Info, error) {
	if p.fail != nil {
		return object.Info{}, p.fail
	}
	return p.Objects.Put(ctx, b, k, h, size, body, opts)
}

func (p *objectProbe) Head(ctx context.Context, b bucket.BucketID, k object.Key, version string) (object.Info, error) {
	if p.afterHead != nil {
		defer p.afterHead()
	}
	return p.Objects.Head(ctx, b, k, version)
}

func (p *objectProbe) Get(ctx context.Context, b bucket.BucketID, k object.Key, o object.GetOptions) (backend.Object,
	error) {
	if p.fail != nil {
		return nil, p.fail
	}
	p.gets = append(p.gets, o)
	found, err := p.Objects.Get(ctx, b, k, o)
	if err != nil {
		return nil, err
	}
	return probedObject{found, p}, nil
}

func (p *objectProbe) Copier() backend.Copier { return probedCopier{p.Objects.Copier(), p} }

type probedCopier struct {
	backend.Copier
	probe *objectProbe
}

func (c probedCopier) Copy(ctx context.Context, b *bucket.Bucket, k object.Key, src object.CopySource,
	h *[]object.Header, opts object.WriteOptions) (object.Info, error) {
	if c.probe.beforeCopy != nil {
		c.probe.beforeCopy()
	}
	return c.Copier.Copy(ctx, b, k, c.probe.probeSource(src), h, opts)
}

func (p *objectProbe) Uploads() backend.Uploads { return probedUploads{p.Objects.Uploads(), p} }

type probedUploads struct {
	backend.Uploads
	probe *objectProbe
}

func (p probedUploads) CopyPart(ctx context.Context, b bucket.BucketID, k object.Key, u object.UploadID, n int,
	src object.CopySource, opts object.PartOptions) (object.PartInfo, error) {
	return p.Uploads.CopyPart(ctx, b, k, u, n, p.probe.probeSource(src), opts)
}

// probeSource applies failAll to the content that a copy reads.
func (p *objectProbe) probeSource(src object.CopySource) object.CopySource {
	if newBody := src.Body; p.failAll && newBody != nil {
		src.Body = func(io.Reader) object.Body { return newBody(unavailableContent{p}) }
	}
	return src
}

type probedObject struct {
	backend.Object
	probe *objectProbe
}

func (o probedObject) Open(ctx context.Context, off, n int64) (io.ReadCloser, error) {
	rest := unavailableContent{o.probe}
	if o.probe.failAll {
		_, err := rest.Read(nil)
		return nil, err
	}
	r, err := o.Object.Open(ctx, off, n)
	if at := o.probe.failAt; err == nil && at > 0 && off+n > at {
		r = struct {
			io.Reader
			io.Closer
		}{io.MultiReader(io.LimitReader(r, at-off), rest), r}
	}
	return r, err
}

type unavailableContent struct{ probe *objectProbe }

func (c unavailableContent) Read([]byte) (int, error) {
	if c.probe.beforeFail != nil {
		c.probe.beforeFail()
	}
	return 0, fmt.Errorf("read a block: %w", quorum.ErrUnavailable)
}

// bucketProbe is the real bucket store, with a revocation check at the start of every request.
type bucketProbe struct {
	*bucket.Store
	last bucket.RequestAuthorization // of the last request that ran
}

func (p *bucketProbe) RunRevocable(ctx context.Context, u bucket.RequestAuthorization,
	f func(context.Context) error) error {
	p.last = u
	if !u.Allowed(u.Caller, &u.Bucket) {
		return bucket.ErrRevoked
	}
	return p.Store.RunRevocable(ctx, u, f)
}

// isLastRequestAllowed reports whether the last request would pass a revocation check now.
func (w *world) isLastRequestAllowed() bool {
	b := w.bucket()
	return w.buckets.last.Allowed(w.buckets.last.Caller, &b)
}
