package repository

import (
	"cmp"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/kopia/kopia/repo/blob"

	"granary/core/rt"
	s3client "granary/core/s3/client"
	"granary/prod/internal/outbound"
	"granary/prod/internal/sched"
)

const (
	stallTimeout = 3 * time.Minute // of a request that transfers nothing
	attemptsMax  = 7               // of a request; the delays between them add up to half a minute
)

var errStalled = fmt.Errorf("the request made no progress for %v", stallTimeout)

// bucket is the backend for an S3 endpoint.
type bucket struct {
	client  s3client.Bucket
	http    *http.Client
	prefix  string // empty, or ends with a slash
	limiter *rateLimiter
	locks   []io.Closer
	reached atomic.Bool // a request has succeeded; until then, a mistyped address fails without retries
}

// untimedEnv disables the S3 client's deadline for a whole request, which a slow line or a rate limit would exceed.
type untimedEnv struct{ rt.Env }

// WithTimeout ignores the timeout.
func (untimedEnv) WithTimeout(ctx context.Context, _ time.Duration) (context.Context, context.CancelFunc) {
	return context.WithCancel(ctx)
}

func openBucket(d Destination, limiter *rateLimiter) (backend, error) {
	u, err := url.Parse(d.Location)
	if err != nil {
		return nil, err
	}
	name, prefix, _ := strings.Cut(strings.Trim(u.Path, "/")+"/", "/")
	b := &bucket{http: outbound.NewHTTPClient(), prefix: prefix, limiter: limiter}
	b.client = s3client.Bucket{Env: untimedEnv{sched.New(rt.NodeID{}, sched.Options{})}, HTTP: b.http,
		Endpoint: u.Scheme + "://" + u.Host, Name: name, Region: d.Region, Key: d.Key, Secret: d.Secret}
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
	b.http.CloseIdleConnections()
	for _, lock := range b.locks {
		err = errors.Join(err, lock.Close())
	}
	return err
}

func (b *bucket) path(id blob.ID) string { return b.prefix + string(id) }

// meter wraps the body of a request or response, to limit its rate and to notice its progress.
type meter func(io.Reader) io.Reader

// retryRequest calls request until it succeeds, fails permanently, or has failed attemptsMax times.
func (b *bucket) retryRequest(ctx context.Context, request func(context.Context, meter) error) error {
	for attempt := 1; ; attempt++ {
		err := b.watchRequest(ctx, request)
		switch {
		case err == nil:
			b.reached.Store(true)
			return nil
		case s3client.IsAbsent(err), errors.Is(err, blob.ErrBlobNotFound):
			return blob.ErrBlobNotFound
		case !isTransient(err), !b.reached.Load(), attempt == attemptsMax:
			return err
		}
		if err := sleep(ctx, time.Second/4<<attempt); err != nil {
			return err
		}
	}
}

func isTransient(err error) bool {
	if e, ok := errors.AsType[*s3client.Error](err); ok {
		return e.Code == "RequestTimeout" ||
			!s3client.IsPermanentError(err) && e.Status != http.StatusInsufficientStorage
	}
	return true
}

// watchRequest calls request, and cancels it if it stalls.
func (b *bucket) watchRequest(ctx context.Context, request func(context.Context, meter) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watchdog := time.AfterFunc(stallTimeout, func() { cancel(errStalled) })
	defer watchdog.Stop()
	err := request(ctx, func(body io.Reader) io.Reader {
		return b.limiter.limitReader(ctx, readerFunc(func(p []byte) (int, error) {
			watchdog.Reset(stallTimeout)
			return body.Read(p)
		}))
	})
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

func (b *bucket) size(ctx context.Context, id blob.ID) (size int64, err error) {
	err = b.retryRequest(ctx, func(ctx context.Context, _ meter) (err error) {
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

func (b *bucket) read(ctx context.Context, id blob.ID, offset int64, p []byte) error {
	object := &s3client.Version{Key: b.path(id)}
	return b.retryRequest(ctx, func(ctx context.Context, meter meter) error {
		return b.client.GetRange(ctx, object, offset, int64(len(p)), func(body io.Reader) error {
			_, err := io.ReadFull(meter(body), p)
			return err
		})
	})
}

// write sends Content-MD5, which buckets with object lock require.
func (b *bucket) write(ctx context.Context, id blob.ID, size int64, open func() io.Reader) error {
	sum := md5.New()
	if _, err := io.Copy(sum, open()); err != nil {
		return err
	}
	return b.retryRequest(ctx, func(ctx context.Context, meter meter) error {
		h := http.Header{"Content-Md5": {base64.StdEncoding.EncodeToString(sum.Sum(nil))}}
		_, err := b.client.Put(ctx, b.path(id), h, meter(open()), size)
		return err
	})
}

func (b *bucket) remove(ctx context.Context, id blob.ID) error {
	return ignoreNotFound(b.retryRequest(ctx, func(ctx context.Context, _ meter) error {
		return b.client.Delete(ctx, b.path(id), "")
	}))
}

func (b *bucket) listPage(ctx context.Context, prefix blob.ID, marker string) (page s3client.ListPage, err error) {
	err = b.retryRequest(ctx, func(ctx context.Context, _ meter) (err error) {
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
