package client

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"time"
)

// HeadBucket checks that the bucket is accessible with the request headers h, which may be nil, and returns
// the response headers.
func (b *Bucket) HeadBucket(ctx context.Context, h http.Header) (http.Header, error) {
	return b.requestHeader(ctx, request{method: http.MethodHead, header: h})
}

// PutDeleteMarker deletes the current version of an object in a versioned bucket, with the request headers h.
func (b *Bucket) PutDeleteMarker(ctx context.Context, key string, h http.Header) error {
	return b.doRequest(ctx, request{method: http.MethodDelete, key: key, header: h}, nil)
}

// GetHeader starts a GET of a version, and discards the content. It is for stores that answer Head wrongly.
func (b *Bucket) GetHeader(ctx context.Context, key, id string) (http.Header, error) {
	return b.requestHeader(ctx, request{method: http.MethodGet, key: key, query: versionQuery(id)})
}

// FirstPartSize returns the size of part 1 of an object, or of one version if id is not empty. It starts a GET
// and discards the content, for stores such as SeaweedFS that ignore the part number in HeadFirstPart.
func (b *Bucket) FirstPartSize(ctx context.Context, key, id string) (size int64, err error) {
	query := versionQuery(id)
	query.Set("partNumber", "1")
	err = b.doRequest(ctx, request{method: http.MethodGet, key: key, query: query}, func(answer *http.Response) error {
		size = answer.ContentLength
		return nil
	})
	return size, err
}

// MinIOKeyCount returns the number of keys that MinIO's background scanner last counted in the bucket, and the
// time of its last report. The time is zero if the bucket has not been scanned yet. The count includes keys
// that listings omit and keys whose current version is a delete marker. The access key needs the permission
// admin:DataUsageInfo.
func (b *Bucket) MinIOKeyCount(ctx context.Context) (keys int64, at time.Time, err error) {
	const responseMax = 64 << 20 // about 1 KB for each bucket
	var usage struct {
		LastUpdate       time.Time
		BucketsUsageInfo map[string]struct{ ObjectsCount int64 }
	}
	api := *b
	api.Name = "minio"
	err = api.doRequest(ctx, request{method: http.MethodGet, key: "admin/v3/datausageinfo"},
		func(answer *http.Response) error {
			return json.NewDecoder(io.LimitReader(answer.Body, responseMax)).Decode(&usage)
		})
	if counted, ok := usage.BucketsUsageInfo[b.Name]; ok && err == nil {
		return counted.ObjectsCount, usage.LastUpdate, nil
	}
	return 0, time.Time{}, err
}
