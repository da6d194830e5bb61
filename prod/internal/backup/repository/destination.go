package repository

import (
	"context"
	"errors"
	"io"
	"math"
	"net/url"
	"strings"
	"time"

	"github.com/kopia/kopia/repo/blob"

	"granary/core/lib/limit"
	"granary/core/rt"
	"granary/prod/internal/system/sched"
)

// Destination is the place that holds a repository.
type Destination struct {
	Location string // a directory, or https://HOST/BUCKET[/PREFIX]
	Key      string // the access key, for S3 only
	Secret   string
	Region   string // defaults to the one that the store asks for
	Token    string // the session token of temporary credentials
}

// IsS3 reports whether the location is a URL.
func (d Destination) IsS3() bool { return strings.Contains(d.Location, "://") }

// Validate checks the form of everything but the secret.
func (d Destination) Validate() error {
	if !d.IsS3() {
		if d.Key != "" || d.Region != "" || d.Location == "" {
			return errors.New("expected a directory, or a URL with --key")
		}
		return nil
	}
	u, err := url.Parse(d.Location)
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Host == "" || hasCredentials(d.Location) ||
		u.RawQuery+u.Fragment != "" || strings.Trim(u.Path, "/") == "" {
		return errors.New("a backup on an S3 endpoint needs https://HOST/BUCKET[/PREFIX] and --key")
	}
	if d.Key == "" {
		return errors.New("a backup on an S3 endpoint needs its access key: add --key KEY, or set GRANARY_BACKUP_KEY")
	}
	return nil
}

// backend stores the blobs of a destination. It is safe for concurrent use, and returns blob.ErrBlobNotFound only on
// positive evidence that a blob is absent.
type backend interface {
	size(ctx context.Context, id blob.ID) (int64, error)
	// read fills p from a range that lies within the blob.
	read(ctx context.Context, id blob.ID, offset int64, p []byte) error
	// write atomically and durably creates or replaces a blob. It may call open more than once.
	write(ctx context.Context, id blob.ID, size int64, open func() io.Reader) error
	// remove succeeds if the blob is absent.
	remove(ctx context.Context, id blob.ID) error
	list(ctx context.Context, prefix blob.ID) ([]blob.Metadata, error)
	// isEmpty reports whether the destination has nothing but the remains of an interrupted creation.
	isEmpty(ctx context.Context) (bool, error)
	// path returns the name under which the owner finds a blob in the destination.
	path(id blob.ID) string
	close() error
}

// openBackend connects to the destination, and locks it unless it is only read.
func openBackend(o Options, create bool) (backend, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	const burst = 100 * time.Millisecond
	limiter := &rateLimiter{o.RateLimit, limit.NewLimiter(sched.New(rt.NodeID{}, sched.Options{}), o.RateLimit, burst)}
	if o.IsS3() {
		return openBucket(o, limiter)
	}
	return openDirectory(o, create, limiter)
}

// rateLimiter limits the combined rate of its readers.
type rateLimiter struct {
	bytesPerSecond int64 // 0 means no limit
	*limit.Limiter
}

func (l *rateLimiter) limitReader(ctx context.Context, r io.Reader) io.Reader {
	if l.bytesPerSecond <= 0 {
		return r
	}
	return readerFunc(func(p []byte) (int, error) {
		n, err := r.Read(p[:min(int64(len(p)), l.bytesPerSecond, 64<<10)])
		delay, _ := l.Reserve("", n, math.MaxInt64)
		if err := sleep(ctx, delay); err != nil {
			return n, err
		}
		return n, err
	})
}

type readerFunc func([]byte) (int, error)

// Read implements io.Reader.
func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}
