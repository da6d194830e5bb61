package s3lat

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// Endpoint holds the address, credentials and bucket of an S3 server.
type Endpoint struct {
	URL         string // http://host:port or https://host:port
	Region      string
	Key, Secret string
	Bucket      string
	// Dial opens connections. If nil, a net.Dialer is used.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
}

// S3Store is a Store for a real endpoint, using minio-go over persistent connections. It never retries a request,
// and keeps minio-go's default for signing bodies over plain HTTP.
type S3Store struct {
	client *minio.Core
	bucket string
	body   []byte
	buf    []byte
}

// NewS3Store returns a Store for an endpoint without sending a request.
func NewS3Store(e Endpoint) (*S3Store, error) {
	scheme, host, found := strings.Cut(e.URL, "://")
	if !found || (scheme != "http" && scheme != "https") {
		return nil, fmt.Errorf("endpoint %q: want http://host:port or https://host:port", e.URL)
	}
	client, err := minio.NewCore(strings.TrimSuffix(host, "/"), &minio.Options{
		Creds:           credentials.NewStaticV4(e.Key, e.Secret, ""),
		Secure:          scheme == "https",
		Region:          e.Region,
		BucketLookup:    minio.BucketLookupPath,
		MaxRetries:      1,
		TrailingHeaders: true,
		Transport: &http.Transport{
			MaxIdleConnsPerHost:   4,
			ResponseHeaderTimeout: time.Minute,
			DisableCompression:    true,
			DialContext:           e.Dial,
		},
	})
	if err != nil {
		return nil, fmt.Errorf("client of %s: %w", e.URL, err)
	}
	return &S3Store{client: client, bucket: e.Bucket, buf: make([]byte, 256<<10)}, nil
}

// MakeBucket creates the bucket unless the access key already owns it, and reports whether it was created.
func (s *S3Store) MakeBucket(ctx context.Context) (made bool, err error) {
	err = s.client.MakeBucket(ctx, s.bucket, minio.MakeBucketOptions{})
	if code := minio.ToErrorResponse(err).Code; code == "BucketAlreadyOwnedByYou" {
		return false, nil
	}
	return err == nil, err
}

// RemoveBucket removes the bucket, which must be empty.
func (s *S3Store) RemoveBucket(ctx context.Context) error {
	return s.client.RemoveBucket(ctx, s.bucket)
}

// Do sends one S3 request and times it. It generates the random body of a PUT before starting the timer.
func (s *S3Store) Do(ctx context.Context, op Operation, key string, size int64) (Timing, error) {
	if op == PutObject || op == ReplaceObject {
		s.body = randomBody(s.body, size) // generated before the timer starts
	}
	start := time.Now()
	var part time.Time
	err := errors.ErrUnsupported
	switch op {
	case ListBuckets:
		_, err = s.client.ListBuckets(ctx)
	case ListObjects:
		_, err = s.client.ListObjectsV2(s.bucket, ListPrefix(key), "", "", "", 1000)
	case GetObject:
		part, err = s.get(ctx, key, size)
	case PutObject:
		part, err = s.put(ctx, key, minio.PutObjectOptions{})
	case ReplaceObject:
		var o minio.PutObjectOptions
		o.SetMatchETag("*")
		_, err = s.put(ctx, key, o)
	case RemoveObject:
		err = s.client.RemoveObject(ctx, s.bucket, key, minio.RemoveObjectOptions{})
	}
	end := time.Now()
	took := Timing{Total: end.Sub(start)}
	switch op {
	case GetObject:
		took.Part = part.Sub(start)
	case PutObject:
		took.Part = end.Sub(part)
	}
	return took, err
}

// get reads an object and returns the time at which its first byte arrived.
func (s *S3Store) get(ctx context.Context, key string, size int64) (first time.Time, err error) {
	r, _, _, err := s.client.GetObject(ctx, s.bucket, key, minio.GetObjectOptions{})
	if err != nil {
		return first, err
	}
	defer r.Close()
	if _, err := io.ReadFull(r, s.buf[:1]); err != nil {
		return first, err
	}
	first = time.Now()
	n, err := io.CopyBuffer(onlyWriter{io.Discard}, r, s.buf)
	if err == nil && n+1 != size {
		err = fmt.Errorf("object %s has %d bytes, want %d", key, n+1, size)
	}
	return first, err
}

// onlyWriter hides other methods of a writer, so that CopyBuffer uses its buffer.
type onlyWriter struct{ io.Writer }

// put writes an object and returns the time at which the client consumed the last byte of the body.
func (s *S3Store) put(ctx context.Context, key string, o minio.PutObjectOptions) (last time.Time, err error) {
	body := &lastByteTimer{remaining: s.body}
	_, err = s.client.PutObject(ctx, s.bucket, key, body, int64(len(s.body)), "", "", o)
	return body.last, err
}

// lastByteTimer records when its last byte was read.
type lastByteTimer struct {
	remaining []byte
	last      time.Time
}

// Read copies the next bytes of the body and records the time when it returns the last one.
func (t *lastByteTimer) Read(p []byte) (int, error) {
	if len(t.remaining) == 0 {
		return 0, io.EOF
	}
	n := copy(p, t.remaining)
	if t.remaining = t.remaining[n:]; len(t.remaining) == 0 {
		t.last = time.Now()
	}
	return n, nil
}

// randomBody returns size incompressible bytes, reusing old if it has enough capacity.
func randomBody(old []byte, size int64) []byte {
	b := slices.Grow(old[:0], int(size))[:size]
	var seed [32]byte
	binary.LittleEndian.PutUint64(seed[:], rand.Uint64())
	binary.LittleEndian.PutUint64(seed[8:], rand.Uint64())
	rand.NewChaCha8(seed).Read(b)
	return b
}
