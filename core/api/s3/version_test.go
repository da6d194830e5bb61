package s3_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"granary/core/lib/golden"
	"granary/core/s3/auth"
	"granary/core/store/object"
)

// TestVersions compares the responses about versions and attributes, byte for byte, with
// testdata/versions.txt.
func TestVersions(t *testing.T) {
	s := &transcript{w: newWorld(t)}
	s.comment("Every object has one version, named null.")
	for _, k := range []string{"a", "dir/1", "dir/2", "z z"} {
		s.w.put(k, k)
	}
	s.ask(ask{method: "GET", target: "/bucket?versions"})
	s.ask(ask{method: "GET", target: "/bucket?versions&max-keys=1"})
	s.ask(ask{
		method: "GET",
		target: "/bucket?versions&max-keys=1&delimiter=/&key-marker=a&version-id-marker=null",
	})
	s.ask(ask{method: "GET", target: "/bucket?versions&encoding-type=url&prefix=z&key-marker=dir/"})
	s.ask(ask{method: "GET", target: "/bucket/a?versionId=null"})
	s.ask(ask{method: "HEAD", target: "/bucket/a?versionId=null"})
	s.ask(ask{method: "GET", target: "/bucket/a?versionId=" + absentVersion})
	s.ask(ask{method: "GET", target: "/bucket/a?versionId=4711"})
	s.ask(ask{
		method:  "PUT",
		target:  "/bucket/b",
		headers: []string{"X-Amz-Copy-Source: bucket/a?versionId=null"},
	})
	s.ask(ask{method: "DELETE", target: "/bucket/b?versionId=null"})
	s.ask(ask{
		method: "POST",
		target: "/bucket?delete",
		body: "<Delete>" +
			"<Object><Key>a</Key><VersionId>null</VersionId></Object>" +
			"<Object><Key>dir/1</Key><VersionId>4711</VersionId></Object></Delete>",
	})
	s.comment("Attributes.")
	all := "X-Amz-Object-Attributes: ETag,Checksum,ObjectParts,StorageClass,ObjectSize"
	s.ask(ask{
		method:  "PUT",
		target:  "/bucket/plain",
		body:    "hello",
		headers: []string{"X-Amz-Checksum-Crc32c: " + checksum(auth.CRC32C, "hello")},
	})
	s.ask(ask{method: "GET", target: "/bucket/plain?attributes", headers: []string{all}})
	s.ask(ask{
		method:  "GET",
		target:  "/bucket/plain?attributes&versionId=null",
		headers: []string{"X-Amz-Object-Attributes: ObjectSize", "If-None-Match: *"},
	})
	composite(s.w)
	s.ask(ask{method: "GET", target: "/bucket/parts?attributes", headers: []string{all}})
	s.ask(ask{
		method: "GET",
		target: "/bucket/parts?attributes",
		headers: []string{
			"X-Amz-Object-Attributes: ObjectParts", "X-Amz-Max-Parts: 1", "X-Amz-Part-Number-Marker: 1"},
	})
	s.comment("The checksum of a part.")
	for _, n := range []int{2, 5} {
		s.ask(ask{
			method:  "HEAD",
			target:  fmt.Sprintf("/bucket/parts?partNumber=%d", n),
			headers: []string{"X-Amz-Checksum-Mode: ENABLED"},
		})
	}
	golden.Check(t, "testdata/versions.txt", s.String())
}

// composite makes an object of the parts 2, 5 and 6, with a checksum of their checksums.
func composite(w *world) {
	w.upload("parts", auth.SHA1, []int{2, 5, 6},
		[]string{strings.Repeat("x", object.PartSizeMin), strings.Repeat("y", object.PartSizeMin), "z"},
		"X-Amz-Checksum-Algorithm: SHA1")
}

// TestClientVersions empties a bucket by deleting its versions and queries its settings, as many tools do.
func TestClientVersions(t *testing.T) {
	c := newClient(t, minio.Options{})
	for i := range 1100 {
		c.w.put(fmt.Sprintf("%04d", i), "x")
	}
	objects := make(chan minio.ObjectInfo, 1100)
	for o := range c.ListObjects(c.ctx, "bucket",
		minio.ListObjectsOptions{WithVersions: true, Recursive: true}) {
		c.ok(o.Err)
		if o.VersionID != "null" || !o.IsLatest {
			t.Fatalf("%+v", o)
		}
		objects <- o
	}
	close(objects)
	if len(objects) != 1100 {
		t.Errorf("%d versions", len(objects))
	}
	for e := range c.RemoveObjects(c.ctx, "bucket", objects, minio.RemoveObjectsOptions{}) {
		t.Error(e)
	}
	if tags, err := c.GetBucketTagging(c.ctx, "bucket"); minio.ToErrorResponse(err).Code != "NoSuchTagSet" {
		t.Error(tags, err)
	}
	c.w.put("a", "hello")
	tags, err := c.GetObjectTagging(c.ctx, "bucket", "a", minio.GetObjectTaggingOptions{})
	c.ok(err)
	if len(tags.ToMap()) != 0 {
		t.Error(tags)
	}
	c.ok(c.RemoveObjectTagging(c.ctx, "bucket", "a", minio.RemoveObjectTaggingOptions{}))
	attributes, err := c.GetObjectAttributes(c.ctx, "bucket", "a", minio.ObjectAttributesOptions{})
	c.ok(err)
	if attributes.ObjectSize != 5 || attributes.ETag != md5Of("hello") {
		t.Errorf("%+v", attributes)
	}
	c.ok(c.RemoveObject(c.ctx, "bucket", "a", minio.RemoveObjectOptions{VersionID: "null"}))
	c.ok(c.RemoveBucket(c.ctx, "bucket"))
}
