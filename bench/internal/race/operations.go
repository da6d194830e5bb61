package race

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/content"
	"granary/core/api/k2v/client"
)

// requestTarget is the node, bucket and key of one operation.
type requestTarget struct {
	s3          *minio.Core
	k2v         *client.Client
	bucket, key string
}

// operations are the kinds of requests in the load. All are equally frequent.
var operations = []struct {
	name string
	run  func(context.Context, requestTarget) error
}{
	{"put inline", putInlineObject},
	{"put blocks", putBlockObject},
	{"put conditionally", putConditionally},
	{"multipart upload", uploadParts},
	{"copy", copyObject},
	{"get", getObject},
	{"delete", deleteObject},
	{"list", listObjects},
	{"delete a version", deleteVersion},
	{"k2v update", updateItem},
	{"k2v insert conditionally", insertItemConditionally},
	{"k2v batch", insertBatch},
	{"k2v poll", pollItem},
}

// partitionKey is the K2V partition used by the single-item operations.
const partitionKey = "items"

// randomContent returns one of a few contents, so that uploads share blocks.
func randomContent(size int64) content.Content {
	return content.Content{ID: rand.Uint64N(4), Size: size}
}

func (t requestTarget) put(ctx context.Context, size int64, o minio.PutObjectOptions) (minio.UploadInfo, error) {
	return t.s3.PutObject(ctx, t.bucket, t.key, randomContent(size).Reader(), size, "", "", o)
}

func putInlineObject(ctx context.Context, t requestTarget) error {
	_, err := t.put(ctx, 1000, minio.PutObjectOptions{})
	return err
}

func putBlockObject(ctx context.Context, t requestTarget) error {
	_, err := t.put(ctx, 40_000+rand.Int64N(4)*400_000, minio.PutObjectOptions{})
	return err
}

// putConditionally replaces or creates an object with a conditional PUT, and reads it back immediately, while
// the replicas may still be applying the outcome of the consensus round.
func putConditionally(ctx context.Context, t requestTarget) error {
	var options minio.PutObjectOptions
	if info, err := t.s3.StatObject(ctx, t.bucket, t.key, minio.StatObjectOptions{}); err == nil {
		options.SetMatchETag(info.ETag)
	} else {
		options.SetMatchETagExcept("*")
	}
	if _, err := t.put(ctx, 1000, options); err != nil {
		return err
	}
	return getObject(ctx, t)
}

func uploadParts(ctx context.Context, t requestTarget) error {
	id, err := t.s3.NewMultipartUpload(ctx, t.bucket, t.key, minio.PutObjectOptions{})
	if err != nil {
		return err
	}
	body := randomContent(100_000)
	part, err := t.s3.PutObjectPart(ctx, t.bucket, t.key, id, 1, body.Reader(), body.Size, minio.PutObjectPartOptions{})
	if err != nil {
		return err
	}
	if rand.IntN(4) == 0 {
		return t.s3.AbortMultipartUpload(ctx, t.bucket, t.key, id)
	}
	_, err = t.s3.CompleteMultipartUpload(ctx, t.bucket, t.key, id,
		[]minio.CompletePart{{PartNumber: 1, ETag: part.ETag}}, minio.PutObjectOptions{})
	return err
}

func copyObject(ctx context.Context, t requestTarget) error {
	_, err := t.s3.Client.CopyObject(ctx, minio.CopyDestOptions{Bucket: t.bucket, Object: t.key + "-copy"},
		minio.CopySrcOptions{Bucket: t.bucket, Object: t.key})
	return err
}

func getObject(ctx context.Context, t requestTarget) error {
	body, _, _, err := t.s3.GetObject(ctx, t.bucket, t.key, minio.GetObjectOptions{})
	if err != nil {
		return err
	}
	defer body.Close()
	_, err = io.Copy(io.Discard, body)
	return err
}

func deleteObject(ctx context.Context, t requestTarget) error {
	return t.s3.RemoveObject(ctx, t.bucket, t.key, minio.RemoveObjectOptions{})
}

func listObjects(ctx context.Context, t requestTarget) error {
	options := minio.ListObjectsOptions{Prefix: t.key, WithVersions: t.bucket == versionedBucket}
	for entry := range t.s3.ListObjectsIter(ctx, t.bucket, options) {
		if entry.Err != nil {
			return entry.Err
		}
	}
	return ctx.Err()
}

func deleteVersion(ctx context.Context, t requestTarget) error {
	t.bucket = versionedBucket
	info, err := t.put(ctx, 1000, minio.PutObjectOptions{})
	if err != nil {
		return err
	}
	return t.s3.RemoveObject(ctx, t.bucket, t.key, minio.RemoveObjectOptions{VersionID: info.VersionID})
}

func updateItem(ctx context.Context, t requestTarget) error {
	_, err := t.k2v.Update(ctx, partitionKey, t.key, func([]client.Value) client.Value {
		return client.Value("updated")
	})
	return err
}

func insertItemConditionally(ctx context.Context, t requestTarget) error {
	item, err := t.k2v.Read(ctx, partitionKey, t.key)
	if err != nil {
		return err
	}
	_, err = t.k2v.InsertIf(ctx, partitionKey, t.key, client.Condition{Token: item.Token},
		client.Value("conditional"))
	return err
}

// insertBatch writes items of several partitions, and reads the index that counts them.
func insertBatch(ctx context.Context, t requestTarget) error {
	var batch []client.BatchWrite
	for _, pk := range []string{"a", "b", "c"} {
		batch = append(batch, client.BatchWrite{PK: pk, SK: time.Now().String(), Value: client.Value("batch")})
	}
	if err := t.k2v.InsertBatch(ctx, batch); err != nil {
		return err
	}
	_, err := t.k2v.ReadIndex(ctx, client.Search{})
	return err
}

func pollItem(ctx context.Context, t requestTarget) error {
	item, err := t.k2v.Read(ctx, partitionKey, t.key)
	if err != nil {
		return err
	}
	_, err = t.k2v.Poll(ctx, partitionKey, t.key, item.Token, time.Second)
	if errors.Is(err, client.ErrNotModified) {
		return nil
	}
	return err
}
