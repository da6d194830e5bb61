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

// objectAt returns the key and content of object i. Keys ascend. The last object has three parts.
func (ir *importRun) objectAt(i int) (string, content.Content) {
	v := content.Content{ID: uint64(i), Size: int64(100 + i%1900)}
	if i == ir.objects-1 {
		v.Size = 11 << 20
	}
	return fmt.Sprintf("é %05d/a+%d", i/100, 100+i%100), v
}

// forEachObject calls f for all objects, several at a time, until one call fails.
func (ir *importRun) forEachObject(ctx context.Context, f func(context.Context, int) error) error {
	const workers = 16
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	for first := range workers {
		wg.Go(func() {
			for i := first; i < ir.objects && ctx.Err() == nil; i += workers {
				if err := f(ctx, i); err != nil {
					cancel(fmt.Errorf("object %d: %w", i, err))
				}
			}
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

// fillSource creates the bucket and its objects in the source.
func (ir *importRun) fillSource(ctx context.Context) error {
	if err := ir.createBucket(ctx); err != nil {
		return err
	}
	return ir.forEachObject(ctx, func(ctx context.Context, i int) error { return ir.putObject(ctx, ir.source, i) })
}

// createBucket creates the source bucket. On Garage it also adds readOnlyKey and a key without permissions.
func (ir *importRun) createBucket(ctx context.Context) error {
	if ir.garage == nil {
		return ir.source.MakeBucket(ctx, bucket, minio.MakeBucketOptions{})
	}
	for _, args := range [][]string{
		{"bucket", "create", bucket},
		{"key", "create", "unused"},
		{"key", "import", "--yes", "-n", "reader", readOnlyKey.ID, readOnlyKey.Secret},
		{"bucket", "allow", bucket, "--read", "--key", readOnlyKey.ID},
		{"bucket", "allow", bucket, "--read", "--write", "--owner", "--key", ir.sourceCluster.Key.ID},
	} {
		if _, err := ir.sourceCluster.Nodes[0].RunCommand(ctx, args...); err != nil {
			return err
		}
	}
	return nil
}

func (ir *importRun) putObject(ctx context.Context, c *minio.Core, i int) error {
	key, v := ir.objectAt(i)
	_, err := c.Client.PutObject(ctx, bucket, key, v.Reader(), v.Size, minio.PutObjectOptions{
		ContentType:          "text/x",
		UserMetadata:         map[string]string{"Number": fmt.Sprint(i)},
		PartSize:             5 << 20,
		DisableContentSha256: true,
	})
	return err
}

// verifyObject reads object i from the destination and compares its content, type and metadata with the
// original.
func (ir *importRun) verifyObject(ctx context.Context, i int) error {
	key, v := ir.objectAt(i)
	body, info, _, err := ir.destination.GetObject(ctx, bucket, key, minio.GetObjectOptions{})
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

// checkReadThrough compares the listings of both stores, and reads the last objects, which are not imported yet.
func (ir *importRun) checkReadThrough(ctx context.Context) error {
	for _, o := range []minio.ListObjectsOptions{{Recursive: true}, {MaxKeys: 7}} {
		want, failed := listEntries(ctx, ir.source, o)
		got, err := listEntries(ctx, ir.destination, o)
		if err = errors.Join(err, failed); err != nil || !slices.Equal(got, want) {
			return errors.Join(err, fmt.Errorf("listings differ: %d entries, want %d", len(got), len(want)))
		}
	}
	return errors.Join(ir.verifyObject(ctx, ir.objects-2), ir.verifyObject(ctx, ir.objects-1))
}

func listEntries(ctx context.Context, c *minio.Core, o minio.ListObjectsOptions) (all []string, err error) {
	for e := range c.Client.ListObjects(ctx, bucket, o) {
		all, err = append(all, fmt.Sprint(e.Key, e.Size, e.ETag)), errors.Join(err, e.Err)
	}
	return all, err
}

// checkListing checks the number of objects in the destination and, with Garage as the source, that
// readOnlyKey cannot write.
func (ir *importRun) checkListing(ctx context.Context) error {
	if all, err := listEntries(ctx, ir.destination, minio.ListObjectsOptions{Recursive: true}); len(all) != ir.objects {
		return errors.Join(err, fmt.Errorf("%d objects are listed", len(all)))
	}
	if ir.garage == nil {
		return nil
	}
	if err := ir.putObject(ctx, ir.destination, 0); minio.ToErrorResponse(err).Code != "AccessDenied" {
		return errors.Join(err, errors.New("a write was not denied"))
	}
	return nil
}
