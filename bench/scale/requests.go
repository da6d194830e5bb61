package scale

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"path"
	"strings"

	"github.com/minio/minio-go/v7"

	"granary/core/store/object"
)

// pageSize is the number of entries of a full page of a listing.
const pageSize = object.PageMax

func (b *benchmark) put(ctx context.Context, bucket, key string, data []byte) error {
	_, err := b.client.PutObject(ctx, bucket, key, bytes.NewReader(data), int64(len(data)), "", "",
		minio.PutObjectOptions{DisableContentSha256: true})
	return err
}

// putRandom writes a new object next to a random existing key, so that in a large store no two writes touch
// the same database page.
func (b *benchmark) putRandom(ctx context.Context, _ int) error {
	bucket, key := randomObject(b.objects)
	return b.put(ctx, bucket, fmt.Sprintf("%s.%x", key, rand.Uint32()), make([]byte, 4<<10))
}

func (b *benchmark) getRandom(ctx context.Context, _ int) error {
	bucket, key := randomObject(b.objects)
	body, _, _, err := b.client.GetObject(ctx, bucket, key, minio.GetObjectOptions{})
	if err != nil {
		return err
	}
	defer body.Close()
	got, err := io.ReadAll(body)
	if err == nil && string(got) != templateContent {
		err = fmt.Errorf("%s/%s has %q, want %q", bucket, key, got, templateContent)
	}
	return err
}

func (b *benchmark) listKeys(context.Context, int) error {
	return b.checkListing("wide/", wideSeries.key(rand.IntN(b.objects/wideSeries.oneIn-pageSize)), "", pageSize, 0)
}

func (b *benchmark) listFolders(context.Context, int) error {
	return b.checkListing("wide/", wideSeries.key(rand.IntN(b.objects/wideSeries.oneIn-10*pageSize)), "/", 0, pageSize)
}

func (b *benchmark) listDeepFolder(context.Context, int) error {
	return b.checkListing(path.Dir(deepSeries.key(rand.IntN(b.objects/deepSeries.oneIn)))+"/", "", "/", 10, 0)
}

// listTopLevel lists the top level of the large bucket: the template and two folders that contain half of all
// objects.
func (b *benchmark) listTopLevel(context.Context, int) error {
	return b.checkListing("", "", "/", 1, 2)
}

// checkListing lists one page of the large bucket, and checks that it has exactly the given number of folders
// and at least the given number of keys.
func (b *benchmark) checkListing(prefix, after, delimiter string, keys, folders int) error {
	got, err := b.client.ListObjectsV2(largeBucket, prefix, after, "", delimiter, pageSize)
	if err == nil && (len(got.Contents) < keys || len(got.CommonPrefixes) != folders) {
		err = fmt.Errorf("%q after %q has %d keys and %d folders, want %d and %d", prefix, after,
			len(got.Contents), len(got.CommonPrefixes), keys, folders)
	}
	return err
}

// measureMultipart measures a multipart upload with the maximum number of parts that S3 allows. The parts are
// tiny, so the upload is aborted; completing it would require 50 GB. BenchmarkTebibyte in core/store/object
// measures a completion.
func (b *benchmark) measureMultipart(ctx context.Context) error {
	const key, parts = "upload", object.PartMax
	id, err := b.client.NewMultipartUpload(ctx, largeBucket, key, minio.PutObjectOptions{})
	if err != nil {
		return err
	}
	putParts := func(first, last int) requestBatch {
		return requestBatch{fmt.Sprintf("UploadPart %d to %d", first, last), last - first + 1,
			func(ctx context.Context, i int) error {
				body := strings.NewReader(templateContent)
				_, err := b.client.PutObjectPart(ctx, largeBucket, key, id, first+i, body, body.Size(),
					minio.PutObjectPartOptions{DisableContentSha256: true})
				return err
			}}
	}
	listParts := func(last int) requestBatch {
		return requestBatch{fmt.Sprintf("ListParts %d to %d", last-pageSize+1, last), 30,
			func(ctx context.Context, _ int) error {
				got, err := b.client.ListObjectParts(ctx, largeBucket, key, id, last-pageSize, pageSize)
				if err == nil && len(got.ObjectParts) != pageSize {
					err = fmt.Errorf("%d parts, want %d", len(got.ObjectParts), pageSize)
				}
				return err
			}}
	}
	err = b.measureBatches(ctx, putParts(1, pageSize), listParts(pageSize), putParts(pageSize+1, parts-pageSize),
		putParts(parts-pageSize+1, parts), listParts(parts))
	if err != nil {
		return err
	}
	return b.client.AbortMultipartUpload(ctx, largeBucket, key, id)
}
