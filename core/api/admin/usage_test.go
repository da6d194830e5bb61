package admin_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/statusapi"
	"granary/core/service/quota"
	"granary/core/store/object"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
	"granary/sim/testtier"
)

// TestUsage checks that bucket details and the status include usage. If the replicas do not respond, they
// report that error along with the other fields.
func TestUsage(t *testing.T) {
	o := twoNodes()
	o.Replicas, o.Gateways = 1, []string{"here"}
	w := startNodes(t, o).form()
	w.must("POST", "/v1/buckets", `{"name":"docs"}`, nil)
	w.must("PUT", s3Path("/photos/a"), "1234", nil)
	w.must("PUT", s3Path("/docs/a"), "12", nil)
	var b bucketapi.Bucket
	text := w.must("GET", "/v1/buckets/photos", "", &b)
	if b.Usage == nil || b.Usage.Objects != 1 || b.Usage.Bytes != 4 || b.Quota != (bucketapi.Quota{}) {
		t.Errorf("got %s", text)
	}
	if s := w.status().Stored; s.Buckets != 2 || s.Usage == nil || s.Bytes != 6 {
		t.Errorf("%+v", s)
	}

	w.wait(time.Minute) // the usage is cached
	w.intercept = func(method string) error {
		if strings.HasSuffix(method, "usage") {
			return errors.New("no answer")
		}
		return nil
	}
	b = bucketapi.Bucket{}
	w.must("GET", "/v1/buckets/photos", "", &b)
	if s := w.status().Stored; b.Usage != nil || b.UsageError == "" || s.Usage != nil || s.Error == "" {
		t.Errorf("%+v, %+v", b, s)
	}
}

// The report tells current objects, old versions and garbage apart. Even a gateway counts the garbage exactly once.
func TestUsageReportDividesStoredData(t *testing.T) {
	o := options(2, "here@paris", "there@lyon", "yonder@lille")
	o.Gateways = []string{"here"}
	w := startNodes(t, o).form()
	w.must("PUT", s3Path("/photos/a"), strings.Repeat("x", 400_000), nil)
	w.write("-a")
	w.must("PUT", versioningPath, `{"enabled":true}`, nil)
	w.must("PUT", s3Path("/photos/b"), strings.Repeat("x", 200_000), nil)
	w.must("PUT", s3Path("/photos/b"), strings.Repeat("x", 100_000), nil)
	w.wait(time.Minute)

	var report statusapi.UsageReport
	text := w.must("GET", "/v1/usage", "", &report)
	for _, e := range []statusapi.UsageEntry{report.Buckets[0], report.Keys[0]} {
		if e.CurrentBytes()/10_000 != 10 || e.OldVersionBytes/10_000 != 20 || report.GarbageBytes != 400_000 {
			t.Errorf("got %s", text)
		}
	}
}

// TestUsageOfManyBuckets checks that the status does not add up more than 1000 buckets.
func TestUsageOfManyBuckets(t *testing.T) {
	testtier.SkipSlow(t)
	w := startNodes(t, options(1, "here@paris")).form()
	for i := range 1000 {
		w.must("POST", "/v1/buckets", fmt.Sprintf(`{"name":"bucket-%d"}`, i), nil)
	}
	if s := w.status().Stored; s.Usage != nil || s.Buckets != 1001 {
		t.Errorf("%+v", s)
	}
}

func TestStatusWithUnreadableBucket(t *testing.T) {
	w := startNodes(t, options(1, "here@paris")).form()
	w.corruptRow(replica.Bucket)
	if s := w.status().Stored; s.Error == "" {
		t.Errorf("%+v, want the error", s)
	}
}

func TestUsageOf(t *testing.T) {
	objects := object.Usage{Objects: 2, Versions: 3, Bytes: 30, Uploads: 1, UploadBytes: 4, Metadata: 500}
	got := bucketapi.UsageOf(quota.Usage{Usage: objects, Items: merkle.Usage{Count: 6, Bytes: 70, Metadata: 8000}})
	if *got != (bucketapi.Usage{
		Objects:       2,
		Versions:      3,
		Bytes:         30,
		Uploads:       1,
		UploadBytes:   4,
		Items:         6,
		ItemBytes:     70,
		MetadataBytes: 8500,
		ChargedBytes:  8604,
	}) {
		t.Errorf("%+v", got)
	}
}

func TestQuotas(t *testing.T) {
	w := newCluster(t)
	var b bucketapi.Bucket
	for _, c := range []struct {
		in   string
		want bucketapi.Quota
	}{
		{in: `{"quota_bytes":100,"quota_objects":5}`, want: bucketapi.Quota{Bytes: 100, Objects: 5}},
		{in: `{"quota_bytes":200}`, want: bucketapi.Quota{Bytes: 200, Objects: 5}},
		{in: `{"quota_objects":0}`, want: bucketapi.Quota{Bytes: 200, Objects: 0}},
	} {
		if w.must("PUT", "/v1/buckets/photos/quota", c.in, &b); b.Quota != c.want {
			t.Errorf("%s: %+v, want %+v", c.in, b.Quota, c.want)
		}
		b = bucketapi.Bucket{}
	}
	var k accessapi.Key
	if w.must("PUT", "/v1/keys/GKA/quota", `{"quota_bytes":7}`, &k); k.QuotaBytes != 7 {
		t.Errorf("%+v", k)
	}
}
