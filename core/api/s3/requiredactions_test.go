package s3

import (
	"strings"
	"testing"

	"granary/core/store/bucket"
)

// TestRequiredActions checks that a Deny of any action that AWS requires for a request refuses it, and that no other
// action is needed.
//
// Source: "Required permissions for Amazon S3 API operations" in the S3 user guide, and the S3 API reference.
func TestRequiredActions(t *testing.T) {
	const (
		tags       = "<Tag><Key>a</Key><Value>b</Value></Tag>"
		source     = "X-Amz-Copy-Source: bucket/k"
		attributes = "X-Amz-Object-Attributes: ETag"
		everyField = "X-Amz-Acl: bucket-owner-read|X-Amz-Tagging: a=b|X-Amz-Object-Lock-Legal-Hold: ON|" +
			"X-Amz-Object-Lock-Mode: GOVERNANCE|X-Amz-Object-Lock-Retain-Until-Date: 2030-01-01T00:00:00Z"
		everyPut = "PutObject PutObjectAcl PutObjectTagging PutObjectLegalHold PutObjectRetention"
	)
	for _, c := range []struct{ request, headers, body, actions string }{
		{"GET /", "", "", "ListAllMyBuckets"},
		{"PUT /new", "X-Amz-Acl: private", "", "CreateBucket"},
		{"PUT /new", "X-Amz-Object-Ownership: BucketOwnerEnforced", "", "CreateBucket PutBucketOwnershipControls"},
		{"PUT /new", "X-Amz-Object-Ownership: ObjectWriter|X-Amz-Acl: public-read", "",
			"CreateBucket PutBucketOwnershipControls PutBucketAcl"},
		{"PUT /new", "X-Amz-Bucket-Object-Lock-Enabled: true", "",
			"CreateBucket PutBucketObjectLockConfiguration PutBucketVersioning"},
		{"PUT /new", "", "<CreateBucketConfiguration><Tags>" + tags + "</Tags></CreateBucketConfiguration>",
			"CreateBucket TagResource PutBucketTagging"}, // AWS does not require the last one
		{"HEAD /bucket", "", "", "ListBucket"},
		{"GET /bucket?list-type=2", "", "", "ListBucket"},
		{"GET /bucket?versions", "", "", "ListBucketVersions"},
		{"GET /bucket?uploads", "", "", "ListBucketMultipartUploads"},
		{"DELETE /bucket?cors", "", "", "PutBucketCORS"},
		{"DELETE /bucket?lifecycle", "", "", "PutLifecycleConfiguration"},
		{"DELETE /bucket?ownershipControls", "", "", "PutBucketOwnershipControls"},
		{"HEAD /bucket/k", "", "", "GetObject"},
		{"GET /bucket/k?versionId=null", "", "", "GetObjectVersion"},
		{"GET /bucket/k?attributes", attributes, "", "GetObject GetObjectAttributes"},
		{"GET /bucket/k?attributes&versionId=null", attributes, "", "GetObjectVersion GetObjectVersionAttributes"},
		{"GET /bucket/k?acl&versionId=null", "", "", "GetObjectVersionAcl"},
		{"GET /bucket/k?annotation", "", "", "ListObjectAnnotations"},
		{"GET /bucket/k?annotation&versionId=null", "", "", "ListObjectVersionAnnotations"},
		{"PUT /bucket/k?tagging", "", "<Tagging><TagSet>" + tags + "</TagSet></Tagging>", "PutObjectTagging"},
		{"PUT /bucket/k", "X-Amz-Acl: private", "x", "PutObject"},
		{"PUT /bucket/k", "If-Match: " + md5Of("x"), "x", "PutObject GetObject"},
		{"PUT /bucket/k", everyField, "x", everyPut},
		{"POST /bucket/k?uploads", everyField, "", everyPut},
		{"PUT /bucket/c", source + "|X-Amz-Tagging-Directive: REPLACE|" + everyField, "", "GetObject " + everyPut},
		{"PUT /bucket/c", source + "?versionId=null", "", "GetObjectVersion PutObject"},
		{"DELETE /bucket/k", "If-Match: " + md5Of("x"), "", "DeleteObject GetObject"},
		{"DELETE /bucket/k?versionId=null", "", "", "DeleteObjectVersion"},
	} {
		statusUnderDeny := func(element string, actions ...string) int {
			w := newWorld(t)
			w.put("k", "x")
			b, k := w.store.buckets["bucket"], w.store.keys[adminKey]
			b.Versioning, b.ObjectLock = bucket.Versioned, &bucket.ObjectLock{}
			k.Policy = `{"Statement":{"Effect":"Deny","Resource":"*","` + element + `":["s3:` +
				strings.Join(actions, `","s3:`) + `"]}}`
			w.store.buckets["bucket"], w.store.keys[adminKey] = b, k

			method, target, _ := strings.Cut(c.request, " ")
			return w.do(ask{method: method, target: target, body: c.body,
				headers: strings.FieldsFunc(c.headers, func(r rune) bool { return r == '|' })}).StatusCode
		}

		actions := strings.Fields(c.actions)
		if status := statusUnderDeny("NotAction", actions...); status >= 300 && status != 404 {
			t.Errorf("%s with only %s: status %d", c.request, c.actions, status)
		}
		for _, action := range actions {
			if status := statusUnderDeny("Action", action); status != 403 {
				t.Errorf("%s without %s: status %d", c.request, action, status)
			}
		}
	}
}
