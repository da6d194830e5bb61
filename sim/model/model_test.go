package model

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// describeVersions returns the ID and the ETag of each version of a key, the newest first. A delete marker has no ETag.
func describeVersions(b Bucket, key string) string {
	var all []string
	for _, v := range b.VersionsOf(key) {
		all = append(all, v.ID+":"+v.ETag)
	}
	return strings.Join(all, " ")
}

func put(etag string) Request {
	return Request{Kind: PutObject, Key: "k", Content: Content{ETag: etag}}
}

func remove(id string) Request { return Request{Kind: DeleteObject, Key: "k", VersionID: id} }

func setVersioning(v Versioning) Request {
	return Request{Kind: PutVersioning, Settings: Settings{Versioning: v}}
}

// run applies requests to a new bucket, and returns the error code of the last. Request n creates the version "vn".
func run(requests ...Request) (b Bucket, code string) {
	b.Exists = true
	for n, r := range requests {
		var response *Response
		b, response = b.Apply(&r, Env{NewID: fmt.Sprint("v", n), Created: time.Duration(n) * time.Second})
		code = response.Error
	}
	return b, code
}

// The examples follow the pages on versioning and object lock in the user guide of Amazon S3.
func TestExamples(t *testing.T) {
	enable, suspend := setVersioning(Enabled), setVersioning(Suspended)
	lock := Request{Kind: PutObjectLock, Settings: Settings{ObjectLock: ObjectLock{true, Governance, 1}}}
	bypass := Request{Kind: DeleteObject, Key: "k", VersionID: "v2", Bypass: true}
	for _, c := range []struct {
		name           string
		requests       []Request
		versions, code string
	}{
		{"overwrite", []Request{put("a"), put("b")}, "null:b", ""},
		{"first version", []Request{put("a"), enable, put("b")}, "v2:b null:a", ""},
		{"delete marker", []Request{enable, put("a"), remove("")}, "v2: v1:a", ""},
		{"undelete", []Request{enable, put("a"), remove(""), remove("v2")}, "v1:a", ""},
		{"suspended write", []Request{put("a"), enable, put("b"), suspend, put("c")}, "null:c v2:b", ""},
		{"suspended deletion", []Request{enable, put("a"), suspend, put("b"), remove("")}, "null: v1:a", ""},
		{"marker in a bucket", []Request{enable, remove(""), {Kind: DeleteBucket}}, "v1:", BucketNotEmpty},
		{"default retention", []Request{enable, lock, put("a"), remove("v2")}, "v2:a", AccessDenied},
		{"bypass", []Request{enable, lock, put("a"), bypass}, "", ""},
		{"suspension under lock", []Request{enable, lock, suspend}, "", InvalidBucketState},
		{"create once", []Request{put("a"), {Kind: PutObject, Key: "k", IfNoneMatch: true}}, "null:a",
			PreconditionFailed},
	} {
		b, code := run(c.requests...)
		if got := describeVersions(b, "k"); got != c.versions || code != c.code {
			t.Errorf("%s: versions %q and error %q, want %q and %q", c.name, got, code, c.versions, c.code)
		}
	}
}

// A step must leave its argument alone, because a search returns to earlier states.
func TestStatesAreValues(t *testing.T) {
	before, _ := run(setVersioning(Enabled), put("a"), put("b"))
	for _, r := range []Request{put("c"), remove("v1"), {Kind: PutTagging, Key: "k", Tags: "a=b"}} {
		before.Apply(&r, Env{NewID: "new"})
		if want, _ := run(setVersioning(Enabled), put("a"), put("b")); !before.Equal(want) {
			t.Errorf("%s has modified the previous state", r.Kind)
		}
	}
}

func TestExpirations(t *testing.T) {
	b, _ := run(setVersioning(Enabled), put("a"), put("b"), put("c"))
	b.Lifecycle = []Rule{{Days: 2, NoncurrentDays: 1, KeepNoncurrent: 1}, {Prefix: "other", NoncurrentDays: 1}}
	var got []string
	for _, e := range b.Expirations("k", time.Minute) {
		got = append(got, fmt.Sprint(e.Version.ID, " ", e.Hides, " ", e.Due))
	}
	if want := "v3 true 2m3s, v1 false 1m2s"; strings.Join(got, ", ") != want {
		t.Errorf("expirations %q, want %q", got, want)
	}
}
