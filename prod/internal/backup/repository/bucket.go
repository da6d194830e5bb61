package repository

import (
	"cmp"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/kopia/kopia/repo/blob"

	"granary/core/rt"
	s3client "granary/core/s3/client"
	"granary/prod/internal/network/outbound"
	"granary/prod/internal/system/sched"
)

// bucket is the backend for an S3 endpoint.
type bucket struct {
	env     *sched.Env
	client  s3client.Bucket
	http    *http.Client
	prefix  string // empty, or ends with a slash
	limiter *rateLimiter
	locks   []io.Closer
	warnf   func(format string, args ...any)

	reached    atomic.Bool // a request has succeeded; until then, a mistyped address fails without retries
	isWaiting  atomic.Bool // the current outage has been reported
	hasGivenUp atomic.Bool // an outage has exceeded outageMax
}

func openBucket(o Options, limiter *rateLimiter) (backend, error) {
	u, err := url.Parse(o.Location)
	if err != nil {
		return nil, err
	}
	name, prefix, _ := strings.Cut(strings.Trim(u.Path, "/")+"/", "/")
	b := &bucket{http: outbound.NewHTTPClient(), prefix: prefix, limiter: limiter, warnf: func(string, ...any) {}}
	b.env = sched.New(rt.NodeID{}, sched.Options{})
	b.client = s3client.Bucket{
		Env:      b.env,
		HTTP:     b.http,
		Endpoint: u.Scheme + "://" + u.Host,
		Name:     name,
		Region:   o.Region,
		Key:      o.Key,
		Secret:   o.Secret,
		Token:    o.Token,
		Traits:   new(s3client.Traits),
	}
	if o.ReadOnly {
		return b, nil
	}
	return b, b.addLock(u.Host)
}

// addLock locks the bucket and prefix within a scope, until close.
func (b *bucket) addLock(scope string) error {
	lock, err := lockName(scope + "/" + b.client.Name + "/" + b.prefix)
	if err == nil {
		b.locks = append(b.locks, lock)
	}
	return err
}

func (b *bucket) close() (err error) {
	b.env.Stop(time.Second)
	b.http.CloseIdleConnections()
	for _, lock := range b.locks {
		err = errors.Join(err, lock.Close())
	}
	return err
}

func (b *bucket) path(id blob.ID) string { return b.prefix + string(id) }

func (b *bucket) size(ctx context.Context, id blob.ID) (size int64, err error) {
	err = b.retryRead(ctx, func() (err error) {
		if _, size, err = b.client.Head(ctx, b.path(id), ""); err != nil {
			return cmp.Or(b.client.ConfirmAbsence(ctx, b.path(id), err), blob.ErrBlobNotFound)
		}
		if size < 0 {
			return s3client.ErrLength
		}
		return nil
	})
	return size, err
}

// read continues a broken response at the first byte that it lacks.
func (b *bucket) read(ctx context.Context, id blob.ID, offset int64, p []byte) error {
	version := &s3client.Version{Key: b.path(id)}
	for {
		received := 0
		err := b.retryRead(ctx, func() error {
			err := b.client.GetRange(ctx, version, offset, int64(len(p)), func(body io.Reader) (err error) {
				received, err = io.ReadFull(b.limiter.limitReader(ctx, body), p)
				return err
			})
			if received > 0 {
				return nil
			}
			return err
		})
		if err != nil {
			return err
		}
		if received == len(p) {
			return nil
		}
		offset, p = offset+int64(received), p[received:]
	}
}

// write sends Content-MD5, which buckets with object lock require.
func (b *bucket) write(ctx context.Context, id blob.ID, size int64, open func() io.Reader) error {
	sum := md5.New()
	if _, err := io.Copy(sum, open()); err != nil {
		return err
	}
	return b.retryRequest(ctx, func() error {
		h := http.Header{"Content-Md5": {base64.StdEncoding.EncodeToString(sum.Sum(nil))}}
		_, err := b.client.Put(ctx, b.path(id), h, b.limiter.limitReader(ctx, open()), size)
		return err
	})
}

func (b *bucket) remove(ctx context.Context, id blob.ID) error {
	return ignoreNotFound(b.retryRequest(ctx, func() error {
		return b.client.Delete(ctx, b.path(id), "")
	}))
}

func (b *bucket) listPage(ctx context.Context, prefix blob.ID, marker string) (page s3client.ListPage, err error) {
	err = b.retryRequest(ctx, func() (err error) {
		page, err = b.client.List(ctx, b.path(prefix), marker)
		return err
	})
	return page, err
}

func (b *bucket) list(ctx context.Context, prefix blob.ID) (blobs []blob.Metadata, err error) {
	for marker, more := "", true; more; more = marker != "" {
		page, err := b.listPage(ctx, prefix, marker)
		if err != nil {
			return nil, err
		}
		for _, v := range page.Versions {
			id := blob.ID(strings.TrimPrefix(v.Key, b.prefix))
			blobs = append(blobs, blob.Metadata{BlobID: id, Length: v.Size, Timestamp: v.LastModified})
		}
		marker = page.NextKey
	}
	return blobs, nil
}

func (b *bucket) isEmpty(ctx context.Context) (bool, error) {
	page, err := b.listPage(ctx, "", "")
	onlyFolder := len(page.Versions) == 1 && page.Versions[0].Key == b.prefix
	return page.NextKey == "" && (len(page.Versions) == 0 || onlyFolder), err
}
