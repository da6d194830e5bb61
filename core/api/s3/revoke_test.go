package s3_test

import (
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"granary/core/api/s3/internal/backend"
	"granary/core/api/s3/internal/ingest"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

// late is a body that comes after something has happened.
type late struct {
	io.Reader
	before func()
}

func (l late) Read(p []byte) (int, error) {
	l.before()
	return l.Reader.Read(p)
}

// TestBodyIsAuthorizedAfterReading checks that a request body is authorized with the permissions in effect
// when it ends, not when the request began.
func TestBodyIsAuthorizedAfterReading(t *testing.T) {
	for _, a := range []ask{
		{method: "POST", target: "/bucket?delete", body: "<Delete><Object><Key>a</Key></Object></Delete>"},
		{method: "PUT", target: "/bucket/a?tagging", body: taggingXML("k", "v")},
	} {
		for name, revoke := range map[string]func(*world){
			"nothing": func(*world) {},
			"grant":   func(w *world) { w.grant(bucket.Grant{Read: true}) },
			"policy":  func(w *world) { w.setPolicy(allowed("Deny", guestKey, "s3:*", "/*")) },
		} {
			w := newWorld(t)
			w.put("a", "hello")
			w.grant(bucket.Grant{Read: true, Write: true})
			w.setPolicy(allowed("Allow", "*", "s3:GetObject", "/public/*"))
			a.key, a.wire = guestKey, late{strings.NewReader(a.body), func() { revoke(w) }}
			said := text(w.do(a))
			o := w.head("a")
			changed := o == nil || len(backend.TagsOf(o)) > 0
			if want := name == "nothing"; changed != want || strings.Contains(said, "AccessDenied") == want {
				t.Errorf("%s, %s revoked: changed %v: %s", a.target, name, changed, said)
			}
		}
	}
}

// TestRevokingAnyActionCancelsUpload checks that an upload loses authorization when an action that only one
// of its headers requires is denied.
func TestRevokingAnyActionCancelsUpload(t *testing.T) {
	const until = ingest.HeaderLockUntil + ": 2100-01-01T00:00:00Z"
	for action, headers := range map[string][]string{
		"s3:PutObject":          nil,
		"s3:PutObjectTagging":   {"X-Amz-Tagging: k=v", ingest.HeaderLegalHold + ": ON"},
		"s3:PutObjectLegalHold": {ingest.HeaderLegalHold + ": ON"},
		"s3:PutObjectRetention": {ingest.HeaderLockMode + ": COMPLIANCE", until},
		"s3:GetObject":          {"If-Match: *"},
	} {
		w := newWorld(t)
		w.put("a", "hello")
		w.enableObjectLock()
		if resp := w.do(ask{method: "PUT", target: "/bucket/a", headers: headers}); resp.StatusCode != 200 {
			t.Fatalf("%s: %s", action, text(resp))
		}
		for _, denied := range []string{action, "s3:DeleteObject"} {
			w.setPolicy(allowed("Deny", adminKey, denied, "/*"))
			if w.isLastRequestAllowed() != (denied != action) {
				t.Errorf("an upload that needs %s, after %s is denied: allowed %v", action, denied, denied == action)
			}
		}
	}
}

// TestCreateBucketCanBeRevoked checks that revoking a key also cancels a request that has no bucket yet.
func TestCreateBucketCanBeRevoked(t *testing.T) {
	const createXML = "<CreateBucketConfiguration></CreateBucketConfiguration>"
	w := newWorld(t)
	resp := w.do(ask{method: "PUT", target: "/another"})
	if u := w.buckets.last; resp.StatusCode != http.StatusOK || u.Caller.ID() != adminKey || !u.Writes {
		t.Errorf("%d, ran with the key %q", resp.StatusCode, u.Caller.ID())
	}
	for name, revoke := range map[string]func(*world){
		"its right": func(w *world) { w.updateKey(adminKey, func(k *identity.Key) { k.CreateBuckets = false }) },
		"the key":   func(w *world) { w.deleteKey(adminKey) },
	} {
		w := newWorld(t)
		resp = w.do(ask{
			method: "PUT",
			target: "/late",
			body:   createXML,
			wire:   late{strings.NewReader(createXML), sync.OnceFunc(func() { revoke(w) })},
		})
		if resp.StatusCode != http.StatusForbidden {
			t.Errorf("without %s: status %d: %s", name, resp.StatusCode, text(resp))
		}
		w.refused(404, "NoSuchBucket", ask{method: "GET", target: "/late", key: guestKey})
	}
}

// TestCopyKeepsItsTags checks that a copy authorized by a source tag continues as long as the policy refers
// to that tag.
func TestCopyKeepsItsTags(t *testing.T) {
	w := newWorld(t)
	w.put("a", "hello", object.Header{Name: object.HeaderTagging, Value: "public=yes"})
	allow := func(value string) {
		w.setPolicy(allowed("Allow", guestKey, "s3:Put*", "/b"), `{"Effect":"Allow","Principal":{"AWS":"`+
			guestKey+`"},"Action":"s3:Get*","Resource":"arn:aws:s3:::bucket/a",`+
			`"Condition":{"StringEquals":{"s3:ExistingObjectTag/public":"`+value+`"}}}`)
	}
	allow("yes")
	w.must(200, ask{
		method:  "PUT",
		target:  "/bucket/b",
		key:     guestKey,
		headers: []string{"X-Amz-Copy-Source: bucket/a"},
	})
	for value, want := range map[string]bool{"yes": true, "no": false} {
		allow(value)
		if w.isLastRequestAllowed() != want {
			t.Errorf("the policy wants public=%s: allowed %v", value, !want)
		}
	}
}
