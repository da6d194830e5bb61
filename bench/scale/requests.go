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

// page is the number of entries of a full page of a listing.
const page = object.PageMax

func (b *bench) put(ctx context.Context, bucket, key string, data []byte) error {
	_, err := b.client.PutObject(ctx, bucket, key, bytes.NewReader(data), int64(len(data)), "", "",
		minio.PutObjectOptions{DisableContentSha256: true})
	return err
}

// putRandom puts a new object beside a random one. So in a large store no two share a page.
func (b *bench) putRandom(ctx context.Context, _ int) error {
	bucket, key := randomObject(b.objects)
	return b.put(ctx, bucket, fmt.Sprintf("%s.%x", key, rand.Uint32()), make([]byte, 4<<10))
}

func (b *bench) getRandom(ctx context.Context, _ int) error {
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

func (b *bench) listKeys(context.Context, int) error {
	return b.list("wide/", wide.key(rand.IntN(b.objects/wide.oneIn-page)), "", page, 0)
}

func (b *bench) listFolders(context.Context, int) error {
	return b.list("wide/", wide.key(rand.IntN(b.objects/wide.oneIn-10*page)), "/", 0, page)
}

func (b *bench) listDeep(context.Context, int) error {
	return b.list(path.Dir(deep.key(rand.IntN(b.objects/deep.oneIn)))+"/", "", "/", 10, 0)
}

// listTop lists the template, and two folders that have half of all objects.
func (b *bench) listTop(context.Context, int) error { return b.list("", "", "/", 1, 2) }

// list asks for a page of the large bucket. It must have so many folders, and at least so many keys.
func (b *bench) list(prefix, after, delimiter string, keys, folders int) error {
	got, err := b.client.ListObjectsV2(largeBucket, prefix, after, "", delimiter, page)
	if err == nil && (len(got.Contents) < keys || len(got.CommonPrefixes) != folders) {
		err = fmt.Errorf("%q after %q has %d keys and %d folders, want %d and %d", prefix, after,
			len(got.Contents), len(got.CommonPrefixes), keys, folders)
	}
	return err
}

// upload measures a multipart upload with as many parts as S3 allows. They are tiny, so it ends by an abort:
// a completion needs 50 GB. BenchmarkTebibyte of core/store/object has one.
func (b *bench) upload(ctx context.Context) error {
	const key, parts = "upload", object.PartMax
	id, err := b.client.NewMultipartUpload(ctx, largeBucket, key, minio.PutObjectOptions{})
	if err != nil {
		return err
	}
	putParts := func(first, last int) load {
		return load{fmt.Sprintf("UploadPart %d to %d", first, last), last - first + 1,
			func(ctx context.Context, i int) error {
				body := strings.NewReader(templateContent)
				_, err := b.client.PutObjectPart(ctx, largeBucket, key, id, first+i, body, body.Size(),
					minio.PutObjectPartOptions{DisableContentSha256: true})
				return err
			}}
	}
	listParts := func(last int) load {
		return load{fmt.Sprintf("ListParts %d to %d", last-page+1, last), 30,
			func(ctx context.Context, _ int) error {
				got, err := b.client.ListObjectParts(ctx, largeBucket, key, id, last-page, page)
				if err == nil && len(got.ObjectParts) != page {
					err = fmt.Errorf("%d parts, want %d", len(got.ObjectParts), page)
				}
				return err
			}}
	}
	err = b.send(ctx, putParts(1, page), listParts(page), putParts(page+1, parts-page),
		putParts(parts-page+1, parts), listParts(parts))
	if err != nil {
		return err
	}
	return b.client.AbortMultipartUpload(ctx, largeBucket, key, id)
}
