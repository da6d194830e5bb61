package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/tags"

	"granary/bench/content"
	"granary/core/api/admin/bucketapi"
)

// exerciseBuckets takes a new bucket through changes of its settings, a multipart upload, a conditional write of a
// tagged null version, listings, and its deletion. Consecutive requests go to different nodes, and each node begins
// once. Before the upgrade is finished, an older node or a later rollback would notice anything that was sent or stored
// too early.
func (c *populatedCluster) exerciseBuckets(ctx context.Context) error {
	clients, err := allClients(c.Cluster)
	if err != nil {
		return err
	}
	for first, n := range c.Nodes {
		bucket, turn := fmt.Sprintf("settings%d-%d", c.buckets, first), first
		next := func() *minio.Core {
			turn++
			return clients[turn%len(clients)]
		}

		if err := next().MakeBucket(ctx, bucket, minio.MakeBucketOptions{}); err != nil {
			return err
		}
		_, err := n.RunCommand(ctx, "bucket", "public", bucket, "--prefix", "web/")
		old := content.Content{ID: 3, Size: 10}
		_, putErr := next().PutObject(ctx, bucket, "unversioned", old.Reader(), old.Size, "", "",
			minio.PutObjectOptions{})
		err = errors.Join(err, putErr, next().EnableVersioning(ctx, bucket), next().SuspendVersioning(ctx, bucket))
		if err == nil {
			err = replaceNullVersion(ctx, next, bucket)
		}
		for range clients {
			err = errors.Join(err, expectListed(ctx, next(), bucket, "key", "unversioned"))
		}
		if err != nil {
			return fmt.Errorf("%s: %w", bucket, err)
		}

		err = next().RemoveBucket(ctx, bucket)
		if minio.ToErrorResponse(err).Code != "BucketNotEmpty" {
			return fmt.Errorf("deletion of %s with an object: %v, want BucketNotEmpty", bucket, err)
		}
		null := minio.RemoveObjectOptions{VersionID: "null"}
		err = errors.Join(next().RemoveObject(ctx, bucket, "key", null),
			next().RemoveObject(ctx, bucket, "unversioned", null))
		if err = errors.Join(err, next().RemoveBucket(ctx, bucket)); err != nil {
			return fmt.Errorf("deletion of %s: %w", bucket, err)
		}
	}
	return nil
}

// expectListed checks that the listings of a bucket's objects and of its versions both consist of the given keys.
func expectListed(ctx context.Context, client *minio.Core, bucket string, want ...string) error {
	for _, withVersions := range []bool{false, true} {
		var keys []string
		for o := range client.Client.ListObjects(ctx, bucket, minio.ListObjectsOptions{WithVersions: withVersions}) {
			if o.Err != nil {
				return o.Err
			}
			keys = append(keys, o.Key)
		}
		if !slices.Equal(keys, want) {
			return fmt.Errorf("the listing (with versions: %v) has %q, want %q", withVersions, keys, want)
		}
	}
	return nil
}

// replaceNullVersion stores and tags an object, replaces it conditionally, and checks that the null version is the
// replacement.
func replaceNullVersion(ctx context.Context, next func() *minio.Core, bucket string) error {
	old, replacement := content.Content{ID: 1, Size: 100}, content.Content{ID: 2, Size: 200}
	id, err := next().NewMultipartUpload(ctx, bucket, "key", minio.PutObjectOptions{})
	if err != nil {
		return err
	}
	part, err := next().PutObjectPart(ctx, bucket, "key", id, 1, old.Reader(), old.Size, minio.PutObjectPartOptions{})
	if err != nil {
		return err
	}
	parts := []minio.CompletePart{{PartNumber: 1, ETag: part.ETag}}
	stored, err := next().CompleteMultipartUpload(ctx, bucket, "key", id, parts, minio.PutObjectOptions{})
	if err != nil {
		return err
	}
	tagSet, err := tags.NewTags(map[string]string{"color": "red"}, true)
	if err != nil {
		return err
	}
	if err := next().PutObjectTagging(ctx, bucket, "key", tagSet, minio.PutObjectTaggingOptions{}); err != nil {
		return err
	}

	var ifUnchanged minio.PutObjectOptions
	ifUnchanged.SetMatchETag(stored.ETag)
	_, err = next().PutObject(ctx, bucket, "key", replacement.Reader(), replacement.Size, "", "", ifUnchanged)
	if err != nil {
		return err
	}
	null, err := next().StatObject(ctx, bucket, "key", minio.StatObjectOptions{VersionID: "null"})
	if err == nil && null.Size != replacement.Size {
		return fmt.Errorf("the null version has %d bytes, and its replacement had %d", null.Size, replacement.Size)
	}
	return err
}

// transferBucket creates a bucket, gives it to a new key, and checks that all nodes report that owner.
func (c *populatedCluster) transferBucket(ctx context.Context) error {
	const bucket, heirName = "transferred", "heir"
	if _, err := c.Nodes[0].RunCommand(ctx, "key", "create", heirName); err != nil {
		return err
	}
	clients, err := allClients(c.Cluster)
	if err != nil {
		return err
	}
	if err := clients[0].MakeBucket(ctx, bucket, minio.MakeBucketOptions{}); err != nil {
		return err
	}
	if _, err := c.Nodes[0].RunCommand(ctx, "bucket", "transfer", bucket, "--owner", heirName); err != nil {
		return err
	}

	for _, n := range c.Nodes {
		var info bucketapi.Bucket
		if err := runJSONCommand(ctx, n, &info, "bucket", "info", bucket); err != nil {
			return err
		}
		if info.OwnerName != heirName {
			return fmt.Errorf("%s reports the owner %q, want %q", n.Name, info.OwnerName, heirName)
		}
	}
	return nil
}
