package s3_test

import (
	"strings"
	"testing"

	"granary/core/store/bucket"
)

// Every existing object has an empty list of annotations, for those who may read the bucket.
func TestListAnnotations(t *testing.T) {
	w := newWorld(t)
	w.put("k", "content")
	const list = "/bucket/k?annotation"
	_, body := w.must(200, ask{method: "GET", target: list + "&annotation-prefix=a%26&max-annotation-results=7"})
	const want = "<Annotations></Annotations><Bucket>bucket</Bucket><Key>k</Key><AnnotationPrefix>a&amp;" +
		"</AnnotationPrefix><MaxAnnotationResults>7</MaxAnnotationResults><AnnotationCount>0</AnnotationCount>"
	if !strings.Contains(body, want) {
		t.Errorf("got %s, want %s", body, want)
	}

	w.refused(404, "NoSuchKey", ask{method: "GET", target: "/bucket/missing?annotation"})
	w.refused(501, "NotImplemented", ask{method: "GET", target: list + "&annotationName=a"})
	w.refused(501, "NotImplemented", ask{method: "DELETE", target: "/bucket/k?annotationName=a"})
	w.refused(403, "AccessDenied", ask{method: "GET", target: list, key: guestKey})
	w.grant(bucket.Grant{Read: true})
	w.must(200, ask{method: "GET", target: list, key: guestKey})
}

// A policy that was valid while no operation had the action stays valid, because a stored one would otherwise deny
// everything.
func TestEarlierPolicyWithAnnotationAction(t *testing.T) {
	newWorld(t).must(204, ask{
		method: "PUT",
		target: "/bucket?policy",
		body: `{"Statement":{"Effect":"Deny",` +
			`"Principal":"*","Action":["s3:ListBucket","s3:ListObjectAnnotations"],"Resource":"arn:aws:s3:::bucket"}}`,
	})
}
