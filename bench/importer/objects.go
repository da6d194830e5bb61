package importer

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/minio/minio-go/v7"

	"granary/bench/content"
)

// object returns the key and content of object i. Keys ascend. The last object has three parts.
func (m *move) object(i int) (string, content.Content) {
	v := content.Content{ID: uint64(i), Size: int64(100 + i%1900)}
	if i == m.objects-1 {
		v.Size = 11 << 20
	}
	return fmt.Sprintf("é %05d/a+%d", i/100, 100+i%100), v
}

// each calls f for all objects, several at a time, until one call fails.
func (m *move) each(ctx context.Context, f func(context.Context, int) error) error {
	const workers = 16
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	for first := range workers {
		wg.Go(func() {
			for i := first; i < m.objects && ctx.Err() == nil; i += workers {
				if err := f(ctx, i); err != nil {
					cancel(fmt.Errorf("object %d: %w", i, err))
				}
			}
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

// fill gives the source the bucket and the objects.
func (m *move) fill(ctx context.Context) error {
	if err := m.create(ctx); err != nil {
		return err
	}
	return m.each(ctx, func(ctx context.Context, i int) error { return m.put(ctx, m.there, i) })
}

// create creates the bucket. Garage also gets the reader, and a key without grants.
func (m *move) create(ctx context.Context) error {
	if m.garage == nil {
		return m.there.MakeBucket(ctx, bucket, minio.MakeBucketOptions{})
	}
	for _, args := range [][]string{
		{"bucket", "create", bucket},
		{"key", "create", "unused"},
		{"key", "import", "--yes", "-n", "reader", reader.ID, reader.Secret},
		{"bucket", "allow", bucket, "--read", "--key", reader.ID},
		{"bucket", "allow", bucket, "--read", "--write", "--key", m.from.Key.ID},
	} {
		if _, err := m.from.Nodes[0].Run(ctx, args...); err != nil {
			return err
		}
	}
	return nil
}

func (m *move) put(ctx context.Context, c *minio.Core, i int) error {
	key, v := m.object(i)
	_, err := c.Client.PutObject(ctx, bucket, key, v.Reader(), v.Size, minio.PutObjectOptions{
		ContentType: "text/x", UserMetadata: map[string]string{"Number": fmt.Sprint(i)}, PartSize: 5 << 20,
		DisableContentSha256: true})
	return err
}

// check reads an object from granary, and compares it with what the source was given.
func (m *move) check(ctx context.Context, i int) error {
	key, v := m.object(i)
	body, info, _, err := m.here.GetObject(ctx, bucket, key, minio.GetObjectOptions{})
	if err != nil {
		return err
	}
	defer body.Close()
	var sums [][]byte
	for _, r := range []io.Reader{body, v.Reader()} {
		h := sha256.New()
		if _, err := io.Copy(h, r); err != nil {
			return err
		}
		sums = append(sums, h.Sum(nil))
	}
	if !bytes.Equal(sums[0], sums[1]) || info.ContentType != "text/x" ||
		info.UserMetadata["Number"] != fmt.Sprint(i) {
		return fmt.Errorf("SHA-256 %x, want %x; headers %v", sums[0], sums[1], info.Metadata)
	}
	return nil
}

// readThrough compares the listings of both stores, and reads the last objects, which are not imported yet.
func (m *move) readThrough(ctx context.Context) error {
	for _, o := range []minio.ListObjectsOptions{{Recursive: true}, {MaxKeys: 7}} {
		want, failed := list(ctx, m.there, o)
		got, err := list(ctx, m.here, o)
		if err = errors.Join(err, failed); err != nil || !slices.Equal(got, want) {
			return errors.Join(err, fmt.Errorf("listings differ: %d entries, want %d", len(got), len(want)))
		}
	}
	return errors.Join(m.check(ctx, m.objects-2), m.check(ctx, m.objects-1))
}

func list(ctx context.Context, c *minio.Core, o minio.ListObjectsOptions) (all []string, err error) {
	for e := range c.Client.ListObjects(ctx, bucket, o) {
		all, err = append(all, fmt.Sprint(e.Key, e.Size, e.ETag)), errors.Join(err, e.Err)
	}
	return all, err
}

// listed counts the objects, and checks that the reader may not write.
func (m *move) listed(ctx context.Context) error {
	if all, err := list(ctx, m.here, minio.ListObjectsOptions{Recursive: true}); len(all) != m.objects {
		return errors.Join(err, fmt.Errorf("%d objects are listed", len(all)))
	}
	if m.garage == nil {
		return nil
	}
	if err := m.put(ctx, m.here, 0); minio.ToErrorResponse(err).Code != "AccessDenied" {
		return errors.Join(err, errors.New("a write was not denied"))
	}
	return nil
}
