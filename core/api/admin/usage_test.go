package admin

import (
	"context"
	"errors"
	"slices"
	"testing"

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/statusapi"
	"granary/core/internal/service/quota"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/table/merkle"
)

// fakeUsages gives every bucket the same usage.
type fakeUsages struct{ err error }

func (f *fakeUsages) Usage(context.Context, bucket.BucketID) (quota.Usage, error) {
	objects := object.Usage{Objects: 2, Versions: 3, Bytes: 30, Uploads: 1, UploadBytes: 4, Metadata: 500}
	return quota.Usage{Usage: objects, Items: merkle.Usage{Count: 6, Bytes: 70, Metadata: 8000}}, f.err
}

// TestUsage checks that bucket details and the status include usage. If the replicas do not respond, they
// report that error along with the other fields.
func TestUsage(t *testing.T) {
	w, usages := newWorld(), &fakeUsages{}
	w.reconfigure(func(c *Config) { c.Usage = usages })
	w.must(t, "POST", "/v1/buckets", `{"name":"docs","owner":"GKA"}`, nil)
	var b bucketapi.Bucket
	w.must(t, "GET", "/v1/buckets/photos", "", &b)
	if b.Usage == nil || *b.Usage != (bucketapi.Usage{Objects: 2, Versions: 3, Bytes: 30, Uploads: 1, UploadBytes: 4,
		Items: 6, ItemBytes: 70, MetadataBytes: 8500, ChargedBytes: 8604}) || b.Quota != (bucketapi.Quota{}) {
		t.Errorf("%+v", b)
	}
	var s statusapi.Status
	w.must(t, "GET", "/v1/status", "", &s)
	if s.Stored == nil || s.Stored.Buckets < 2 || s.Stored.Bytes != 30*int64(s.Stored.Buckets) {
		t.Errorf("%+v", s.Stored)
	}
	usages.err = errors.New("no quorum")
	b, s = bucketapi.Bucket{}, statusapi.Status{}
	w.must(t, "GET", "/v1/buckets/photos", "", &b)
	w.must(t, "GET", "/v1/status", "", &s)
	if b.Usage != nil || b.UsageError != "no quorum" ||
		s.Stored.Usage != nil || s.Stored.Error != "no quorum" {
		t.Errorf("%+v, %+v", b, s.Stored)
	}
	usages.err, s = nil, statusapi.Status{}
	w.buckets.buckets = slices.Repeat(w.buckets.buckets[:1], 1001)
	if w.must(t, "GET", "/v1/status", "", &s); s.Stored.Usage != nil || s.Stored.Buckets != 1001 {
		t.Errorf("with many buckets: %+v", s.Stored)
	}
	w.buckets.err = errors.New("an unreadable row")
	if w.must(t, "GET", "/v1/status", "", &s); s.Stored.Error != "an unreadable row" {
		t.Errorf("%+v", s.Stored)
	}
}

func TestQuotas(t *testing.T) {
	w := newWorld()
	var b bucketapi.Bucket
	for _, c := range []struct {
		in   string
		want bucketapi.Quota
	}{
		{in: `{"quota_bytes":100,"quota_objects":5}`, want: bucketapi.Quota{Bytes: 100, Objects: 5}},
		{in: `{"quota_bytes":200}`, want: bucketapi.Quota{Bytes: 200, Objects: 5}},
		{in: `{"quota_objects":0}`, want: bucketapi.Quota{Bytes: 200, Objects: 0}},
	} {
		if w.must(t, "PUT", "/v1/buckets/photos/quota", c.in, &b); b.Quota != c.want {
			t.Errorf("%s: %+v, want %+v", c.in, b.Quota, c.want)
		}
		b = bucketapi.Bucket{}
	}
	var k accessapi.Key
	if w.must(t, "PUT", "/v1/keys/GKA/quota", `{"quota_bytes":7}`, &k); k.QuotaBytes != 7 {
		t.Errorf("%+v", k)
	}
}
