package workload

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"

	"granary/core/s3/auth"
	"granary/sim/check"
)

// BeginUpload creates a multipart upload, and never completes or aborts it.
const BeginUpload Kind = "begin-upload"

// ExpiringPrefix is the prefix of the keys written by [DrawExpiringOps] that a lifecycle rule must expire.
const ExpiringPrefix = "tmp/"

// DrawExpiringOps draws operations for a bucket with lifecycle rules, to be run by [RunVersions]. Keys outside
// ExpiringPrefix are never deleted. The ids of the operations begin with first.
func DrawExpiringOps(r *rand.Rand, nodes int, span time.Duration, first uint64) (ops []Op) {
	const clients, count = 2, 16
	kinds := []Kind{Put, Put, Put, Put, Create, Delete, BeginUpload}
	for i := range count {
		op := Op{
			ID:     first + uint64(i),
			Client: i % clients,
			Node:   r.IntN(nodes),
			Signed: "hash",
			Kind:   kinds[r.IntN(len(kinds))],
			Key:    fmt.Sprint(ExpiringPrefix, r.IntN(6)),
			Pause:  time.Duration(r.Int64N(2 * int64(span) * clients / count)),
			Size:   16 + r.Int64N(200),
		}
		if op.Kind == Put && r.IntN(4) == 0 {
			op.Key = fmt.Sprint("keep/", r.IntN(2))
		}
		if r.IntN(8) == 0 {
			op.Size += 40_000 // stored in a block
		}
		ops = append(ops, op)
	}
	return ops
}

// BucketInspector examines a bucket of a healed cluster. Its requests are not part of any history. Its methods must
// be called from a task of Config.Env.
type BucketInspector struct{ r *runner }

// NewBucketInspector returns an inspector of c.Bucket.
func NewBucketInspector(c Config) BucketInspector { return BucketInspector{newRunner(c)} }

// doRequest sends a request and returns an error unless it succeeds.
func (in BucketInspector) doRequest(a request) (response, error) {
	ans := in.r.roundTrip(&Op{}, a)
	if ans.outcome != check.OK {
		return ans, fmt.Errorf("%s /%s/%s?%s: %s %s", a.method, in.r.c.Bucket, a.key, a.query, ans.name, ans.xmlBody)
	}
	return ans, nil
}

// Contents lists the versions and uploads of the bucket. It does not set Versioned.
func (in BucketInspector) Contents() (*check.BucketContents, error) {
	lister := &versionRunner{runner: in.r, h: &check.VersionHistory{}}
	lister.listVersions(&Op{Kind: List, Max: 1000})
	listing := lister.h.Ops[0]
	if listing.Outcome != check.OK {
		return nil, fmt.Errorf("list the versions of bucket %s: %s", in.r.c.Bucket, listing.Note)
	}
	contents, query := &check.BucketContents{Bucket: in.r.c.Bucket, Versions: listing.Listed}, "uploads="
	for range pagesMax {
		ans, err := in.doRequest(request{method: http.MethodGet, query: query})
		if err != nil {
			return nil, err
		}
		var page struct {
			IsTruncated                       bool
			NextKeyMarker, NextUploadIdMarker string
			Keys                              []string `xml:"Upload>Key"`
		}
		if !decodeXML(ans.xmlBody, &page) {
			return nil, fmt.Errorf("the uploads of bucket %s are malformed: %.200s", in.r.c.Bucket, ans.xmlBody)
		}
		if contents.Uploads = append(contents.Uploads, page.Keys...); !page.IsTruncated {
			return contents, nil
		}
		query = fmt.Sprintf("key-marker=%s&upload-id-marker=%s&uploads=", auth.EscapeQuery(page.NextKeyMarker),
			page.NextUploadIdMarker)
	}
	return nil, fmt.Errorf("the uploads of bucket %s do not end after %d pages", in.r.c.Bucket, pagesMax)
}

// ReleaseHold removes the legal hold of a version, if it has one. It returns the version's retention date,
// which is zero if it has no retention.
func (in BucketInspector) ReleaseHold(v check.ListedVersion) (retainUntil time.Time, err error) {
	id := "versionId=" + auth.EscapeQuery(v.Version)
	ans, err := in.doRequest(request{method: http.MethodHead, key: v.Key, query: id})
	if err != nil {
		return time.Time{}, err
	}
	if ans.Header.Get("X-Amz-Object-Lock-Legal-Hold") == "ON" {
		_, err = in.doRequest(request{method: http.MethodPut, key: v.Key, query: "legal-hold=&" + id}.
			withTextBody("<LegalHold><Status>OFF</Status></LegalHold>"))
	}
	if date := ans.Header.Get("X-Amz-Object-Lock-Retain-Until-Date"); date != "" && err == nil {
		return time.Parse(time.RFC3339, date)
	}
	return time.Time{}, err
}

// DeleteVersion deletes a version by its id, without bypassing a retention.
func (in BucketInspector) DeleteVersion(v check.ListedVersion) error {
	_, err := in.doRequest(request{
		method: http.MethodDelete,
		key:    v.Key,
		query:  "versionId=" + auth.EscapeQuery(v.Version),
	})
	return err
}
