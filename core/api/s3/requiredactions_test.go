package s3_test

import (
	"strings"
	"testing"

	"granary/core/store/identity"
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
		{request: "GET /", actions: "ListAllMyBuckets"},
		{request: "PUT /new", headers: "X-Amz-Acl: private", actions: "CreateBucket"},
		{
			request: "PUT /new",
			headers: "X-Amz-Object-Ownership: BucketOwnerEnforced",
			actions: "CreateBucket PutBucketOwnershipControls",
		},
		{
			request: "PUT /new",
			headers: "X-Amz-Object-Ownership: ObjectWriter|X-Amz-Acl: public-read",
			actions: "CreateBucket PutBucketOwnershipControls PutBucketAcl",
		},
		{
			request: "PUT /new",
			headers: "X-Amz-Bucket-Object-Lock-Enabled: true",
			actions: "CreateBucket PutBucketObjectLockConfiguration PutBucketVersioning",
		},
		{
			request: "PUT /new",
			body:    "<CreateBucketConfiguration><Tags>" + tags + "</Tags></CreateBucketConfiguration>",
			actions: "CreateBucket TagResource PutBucketTagging", // AWS does not require the last one
		},
		{request: "HEAD /bucket", actions: "ListBucket"},
		{request: "GET /bucket?list-type=2", actions: "ListBucket"},
		{request: "GET /bucket?versions", actions: "ListBucketVersions"},
		{request: "GET /bucket?uploads", actions: "ListBucketMultipartUploads"},
		{request: "DELETE /bucket?cors", actions: "PutBucketCORS"},
		{request: "DELETE /bucket?lifecycle", actions: "PutLifecycleConfiguration"},
		{request: "DELETE /bucket?ownershipControls", actions: "PutBucketOwnershipControls"},
		{request: "HEAD /bucket/k", actions: "GetObject"},
		{request: "GET /bucket/k?versionId=null", actions: "GetObjectVersion"},
		{request: "GET /bucket/k?attributes", headers: attributes, actions: "GetObject GetObjectAttributes"},
		{
			request: "GET /bucket/k?attributes&versionId=null",
			headers: attributes,
			actions: "GetObjectVersion GetObjectVersionAttributes",
		},
		{request: "GET /bucket/k?acl&versionId=null", actions: "GetObjectVersionAcl"},
		{request: "GET /bucket/k?annotation", actions: "ListObjectAnnotations"},
		{request: "GET /bucket/k?annotation&versionId=null", actions: "ListObjectVersionAnnotations"},
		{
			request: "PUT /bucket/k?tagging",
			body:    "<Tagging><TagSet>" + tags + "</TagSet></Tagging>",
			actions: "PutObjectTagging",
		},
		{request: "PUT /bucket/k", headers: "X-Amz-Acl: private", body: "x", actions: "PutObject"},
		{request: "PUT /bucket/k", headers: "If-Match: " + md5Of("x"), body: "x", actions: "PutObject GetObject"},
		{request: "PUT /bucket/k", headers: everyField, body: "x", actions: everyPut},
		{request: "POST /bucket/k?uploads", headers: everyField, actions: everyPut},
		{
			request: "PUT /bucket/c",
			headers: source + "|X-Amz-Tagging-Directive: REPLACE|" + everyField,
			actions: "GetObject " + everyPut,
		},
		{request: "PUT /bucket/c", headers: source + "?versionId=null", actions: "GetObjectVersion PutObject"},
		{request: "DELETE /bucket/k", headers: "If-Match: " + md5Of("x"), actions: "DeleteObject GetObject"},
		{request: "DELETE /bucket/k?versionId=null", actions: "DeleteObjectVersion"},
	} {
		statusUnderDeny := func(element string, actions ...string) int {
			w := newWorld(t)
			w.put("k", "x")
			w.enableObjectLock()
			w.updateKey(adminKey, func(k *identity.Key) {
				k.Policy = `{"Statement":{"Effect":"Deny","Resource":"*","` + element + `":["s3:` +
					strings.Join(actions, `","s3:`) + `"]}}`
			})

			method, target, _ := strings.Cut(c.request, " ")
			return w.do(ask{
				method:  method,
				target:  target,
				body:    c.body,
				headers: strings.FieldsFunc(c.headers, func(r rune) bool { return r == '|' }),
			}).StatusCode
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
