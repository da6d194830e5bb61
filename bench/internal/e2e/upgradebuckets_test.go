package e2e

import (
	"fmt"
	"slices"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/tags"

	"granary/bench/content"
	"granary/bench/internal/proctest"
	"granary/core/api/admin/bucketapi"
)

// exerciseBuckets takes a new bucket through changes of its settings, a multipart upload, a conditional write of a
// tagged null version, listings, and its deletion. Consecutive requests go to different nodes, and each node begins
// once. Before the upgrade is finished, an older node or a later rollback would notice anything that was sent or stored
// too early.
func (c *populatedCluster) exerciseBuckets() {
	t := c.t
	ctx, clients := t.Context(), t.Clients(c.Cluster)
	for first, n := range c.Nodes {
		bucket, turn := fmt.Sprintf("settings%d-%d", c.buckets, first), first
		next := func() *minio.Core {
			turn++
			return clients[turn%len(clients)]
		}

		makeBucket(t, next(), bucket)
		t.Command(n, "bucket", "public", bucket, "--prefix", "web/")
		putObject(t, next(), bucket, "unversioned", content.Content{ID: 3, Size: 10})
		t.Must(next().EnableVersioning(ctx, bucket))
		t.Must(next().SuspendVersioning(ctx, bucket))
		replaceNullVersion(t, next, bucket)
		for range clients {
			expectListed(t, next(), bucket, "key", "unversioned")
		}

		if !failedWith(t, next().RemoveBucket(ctx, bucket), "BucketNotEmpty") {
			t.Fatalf("%s was deleted with its objects", bucket)
		}
		null := minio.RemoveObjectOptions{VersionID: "null"}
		t.Must(next().RemoveObject(ctx, bucket, "key", null))
		t.Must(next().RemoveObject(ctx, bucket, "unversioned", null))
		t.Must(next().RemoveBucket(ctx, bucket))
	}
}

// expectListed checks that the listings of a bucket's objects and of its versions both consist of the given keys.
func expectListed(t *proctest.T, client *minio.Core, bucket string, want ...string) {
	for _, withVersions := range []bool{false, true} {
		var keys []string
		options := minio.ListObjectsOptions{WithVersions: withVersions}
		for o := range client.Client.ListObjects(t.Context(), bucket, options) {
			t.Must(o.Err)
			keys = append(keys, o.Key)
		}
		if !slices.Equal(keys, want) {
			t.Errorf("the listing of %s (with versions: %v) has %q, want %q", bucket, withVersions, keys, want)
		}
	}
}

// replaceNullVersion stores and tags an object, replaces it conditionally, and checks that the null version is the
// replacement.
func replaceNullVersion(t *proctest.T, next func() *minio.Core, bucket string) {
	ctx := t.Context()
	old, replacement := content.Content{ID: 1, Size: 100}, content.Content{ID: 2, Size: 200}
	id := t.Get(next().NewMultipartUpload(ctx, bucket, "key", minio.PutObjectOptions{}))
	part := t.Get(next().PutObjectPart(ctx, bucket, "key", id, 1, old.Reader(), old.Size, minio.PutObjectPartOptions{}))
	parts := []minio.CompletePart{{PartNumber: 1, ETag: part.ETag}}
	stored := t.Get(next().CompleteMultipartUpload(ctx, bucket, "key", id, parts, minio.PutObjectOptions{}))
	tagSet := t.Get(tags.NewTags(map[string]string{"color": "red"}, true))
	t.Must(next().PutObjectTagging(ctx, bucket, "key", tagSet, minio.PutObjectTaggingOptions{}))

	var ifUnchanged minio.PutObjectOptions
	ifUnchanged.SetMatchETag(stored.ETag)
	t.Get(next().PutObject(ctx, bucket, "key", replacement.Reader(), replacement.Size, "", "", ifUnchanged))
	null := t.Get(next().StatObject(ctx, bucket, "key", minio.StatObjectOptions{VersionID: "null"}))
	if null.Size != replacement.Size {
		t.Errorf("the null version has %d bytes, and its replacement had %d", null.Size, replacement.Size)
	}
}

// transferBucket creates a bucket, gives it to a new key, and checks that all nodes report that owner.
func (c *populatedCluster) transferBucket() {
	const bucket, heirName = "transferred", "heir"
	t := c.t
	t.Command(c.Nodes[0], "key", "create", heirName)
	makeBucket(t, t.Get(c.S3Client(0)), bucket)
	t.Command(c.Nodes[0], "bucket", "transfer", bucket, "--owner", heirName)
	for _, n := range c.Nodes {
		if info := t.Get(t.Query[bucketapi.Bucket](n, "bucket", "info", bucket)); info.OwnerName != heirName {
			t.Errorf("%s reports the owner %q, want %q", n.Name, info.OwnerName, heirName)
		}
	}
}
