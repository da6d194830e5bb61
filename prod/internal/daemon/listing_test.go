package daemon

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"granary/core/store/table"
)

// An independent client finds a folder whose only object follows several pages of deleted keys, and can then delete
// the bucket.
func TestClientGetsNoEmptyPage(t *testing.T) {
	opts := options(t.TempDir())
	opts.scan = table.ScanLimits{Rounds: 1, RunRows: 1}
	c, ctx := s3Client(t, start(t, opts)), t.Context()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(c.MakeBucket(ctx, "aged", minio.MakeBucketOptions{}))
	for i := range 10 {
		key := fmt.Sprint("old files/", i)
		_, err := c.PutObject(ctx, "aged", key, strings.NewReader("x"), 1, minio.PutObjectOptions{})
		if must(err); i < 9 {
			must(c.RemoveObject(ctx, "aged", key, minio.RemoveObjectOptions{}))
		}
	}

	first, err := minio.Core{Client: c}.ListObjects("aged", "", "", "/", 1000)
	if must(err); len(first.CommonPrefixes) != 1 {
		t.Fatalf("the first page lacks the folder: %+v", first)
	}
	for _, o := range []minio.ListObjectsOptions{{}, {UseV1: true}, {WithVersions: true}} {
		var names []string
		for entry := range c.ListObjectsIter(ctx, "aged", o) {
			must(entry.Err)
			names = append(names, entry.Key)
		}
		if !slices.Equal(names, []string{"old files/"}) {
			t.Errorf("%+v: listed %q", o, names)
		}
	}

	if err := c.RemoveBucket(ctx, "aged"); minio.ToErrorResponse(err).Code != "BucketNotEmpty" {
		t.Fatalf("deleting a bucket with an object: %v", err)
	}
	must(c.RemoveObject(ctx, "aged", "old files/9", minio.RemoveObjectOptions{}))
	must(c.RemoveBucket(ctx, "aged"))
}
