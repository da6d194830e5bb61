package s3_test

import (
	"regexp"
	"strings"
	"testing"

	"granary/core/api/s3/internal/request"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

// TestACLErrorTruncatesPermission checks that the error for an ACL grant echoes only the start of a long
// permission.
func TestACLErrorTruncatesPermission(t *testing.T) {
	said := text(newWorld(t).do(ask{
		method: "PUT",
		target: "/bucket?acl",
		body: "<AccessControlPolicy><AccessControlList><Grant><Permission>" + strings.Repeat("x", 5000) +
			"</Permission></Grant></AccessControlList></AccessControlPolicy>",
	}))
	if errorCode(said) != "AccessControlListNotSupported" || len(said) > 1024 {
		t.Errorf("%d bytes: %.200s", len(said), said)
	}
}

const (
	publicRead   = "X-Amz-Acl: public-read"
	publicACLXML = "<AccessControlPolicy><AccessControlList><Grant><Grantee><URI>" + request.AllUsersGroup +
		"</URI></Grantee><Permission>READ</Permission></Grant></AccessControlList></AccessControlPolicy>"
)

// newACLWorld returns a world whose bucket has ACLs enabled, and the objects "public" and "private".
func newACLWorld(t *testing.T) *world {
	w := newWorld(t)
	w.setOwnership("ObjectWriter")
	w.must(200, putWith("/bucket/public", publicRead))
	w.must(200, putWith("/bucket/private"))
	return w
}

func (w *world) setOwnership(value string) {
	w.t.Helper()
	w.must(200, ask{method: "PUT", target: "/bucket?ownershipControls", body: ownershipXML(value)})
}

func putWith(target string, headers ...string) ask {
	return ask{method: "PUT", target: target, headers: headers}
}

// visibility is the expected result of a read without permissions.
type visibility bool

const (
	isPublic  visibility = true
	isPrivate visibility = false
)

// expectVisibility checks whether anonymous clients, and keys without a grant, can read a target.
func (w *world) expectVisibility(target string, want visibility) {
	w.t.Helper()
	status := 403
	if want == isPublic {
		status = 200
	}
	for _, key := range []string{"-", guestKey} {
		for _, method := range []string{"GET", "HEAD"} {
			if method == "HEAD" && strings.Contains(target, "?") {
				continue
			}
			resp, _ := w.must(status, ask{method: method, target: target, key: key})
			if resp.Header.Get(object.HeaderACL) != "" {
				w.t.Errorf("%s %s returns the stored ACL as a header", method, target)
			}
		}
	}
}

// TestObjectACLOfWrites checks that every kind of write stores the ACL of its own request, and no other.
func TestObjectACLOfWrites(t *testing.T) {
	w := newACLWorld(t)
	w.expectVisibility("/bucket/public", isPublic)
	w.expectVisibility("/bucket/private", isPrivate)
	const source = "X-Amz-Copy-Source: bucket/public"
	for _, c := range []struct {
		put    ask
		public bool
	}{
		{put: putWith("/bucket/a?x-amz-acl=public-read"), public: true},
		{put: putWith("/bucket/a")},
		{put: putWith("/bucket/a?acl", publicRead), public: true},
		{put: putWith("/bucket/a", source)},
		{put: putWith("/bucket/a", "X-Amz-Copy-Source: bucket/private", publicRead), public: true},
		{put: putWith("/bucket/a", source, "X-Amz-Metadata-Directive: REPLACE")},
		{put: ask{method: "PUT", target: "/bucket/a?acl", body: publicACLXML}, public: true},
		{put: ask{method: "PUT", target: "/bucket/a?tagging", body: "<Tagging><TagSet/></Tagging>"}, public: true},
		{put: putWith("/bucket/a?acl", "X-Amz-Acl: private")},
	} {
		w.must(200, c.put)
		w.expectVisibility("/bucket/a", visibility(c.public))
		if _, acl := w.must(200, ask{method: "GET", target: "/bucket/a?acl"}); strings.Contains(acl,
			request.AllUsersGroup) != c.public {
			t.Errorf("after %s %v, the ACL is %s", c.put.target, c.put.headers, acl)
		}
	}
	w.upload("parts", 0, []int{1}, []string{"x"}, publicRead)
	w.expectVisibility("/bucket/parts", isPublic)
	if resp := w.serve(w.form(formAsk{fields: []string{"key=up/a", "acl=public-read"}})); resp.StatusCode != 204 {
		t.Fatal(text(resp))
	}
	w.expectVisibility("/bucket/up/a", isPublic)
}

// TestPublicReadAllowsOnlyReads checks that a public object gives no other access to itself or its bucket.
func TestPublicReadAllowsOnlyReads(t *testing.T) {
	w := newACLWorld(t)
	for _, target := range []string{"/bucket", "/bucket/public?acl", "/bucket/public?tagging"} {
		w.expectVisibility(target, isPrivate)
	}
	for _, a := range []ask{putWith("/bucket/public"), putWith("/bucket/private?acl", publicRead),
		{method: "DELETE", target: "/bucket/public"}} {
		a.key = "-"
		w.refused(403, "AccessDenied", a)
	}
	w.grant(bucket.Grant{Write: true})
	w.must(200, ask{
		method:  "PUT",
		target:  "/bucket/a",
		key:     guestKey,
		headers: []string{"X-Amz-Copy-Source: bucket/public"},
	})
	w.refused(403, "AccessDenied", ask{
		method:  "PUT",
		target:  "/bucket/a",
		key:     guestKey,
		headers: []string{"X-Amz-Copy-Source: bucket/private", publicRead},
	})
}

// TestPublishingRequiresReadAccess checks that a key cannot gain access to an object by changing its ACL.
func TestPublishingRequiresReadAccess(t *testing.T) {
	w := newACLWorld(t)
	canned := ask{method: "PUT", target: "/bucket/private?acl", key: guestKey, headers: []string{publicRead}}
	w.grant(bucket.Grant{Write: true})
	w.refused(403, "AccessDenied", canned)
	w.refused(403, "AccessDenied", ask{method: "PUT", target: canned.target, key: guestKey, body: publicACLXML})
	w.expectVisibility("/bucket/private", isPrivate)
	w.must(200, ask{method: "PUT", target: "/bucket/own", key: guestKey, headers: []string{publicRead}})
	w.must(200, ask{method: "PUT", target: "/bucket/own?acl", key: guestKey, headers: []string{"X-Amz-Acl: private"}})

	w.grant(bucket.Grant{Read: true, Write: true})
	w.must(200, canned)
	w.expectVisibility("/bucket/private", isPublic)
}

// TestPrivateObjectsLookMissing checks that a denied read does not reveal whether the object exists.
func TestPrivateObjectsLookMissing(t *testing.T) {
	w := newACLWorld(t)
	requestID := regexp.MustCompile("<Resource>.*")
	for _, key := range []string{"-", guestKey} {
		for _, query := range []string{"", "?versionId=null", "?versionId=unknown", "?partNumber=9"} {
			var answers [2]string
			for i, name := range []string{"private", "missing"} {
				answers[i] = requestID.ReplaceAllString(w.refused(403, "AccessDenied", ask{
					method:  "GET",
					key:     key,
					target:  "/bucket/" + name + query,
					headers: []string{"If-None-Match: *"},
				}), "")
			}
			if answers[0] != answers[1] {
				t.Errorf("private: %s\nmissing: %s", answers[0], answers[1])
			}
		}
	}
}

// TestObjectReplacedAfterACLCheck checks that a private object is not served if it replaces a public one
// between the authorization and the read.
func TestObjectReplacedAfterACLCheck(t *testing.T) {
	w := newACLWorld(t)
	w.objects.afterHead = func() { w.put("public", "private") }
	w.refused(403, "AccessDenied", ask{method: "GET", target: "/bucket/public", key: "-"})
}

// TestRevokeACLs checks that each way to revoke public ACLs stops new reads and running ones.
func TestRevokeACLs(t *testing.T) {
	for name, revoke := range map[string]ask{
		"ownership": {method: "PUT", target: "/bucket?ownershipControls", body: ownershipXML("BucketOwnerEnforced")},
		"block": {
			method: "PUT",
			target: "/bucket?publicAccessBlock",
			body: "<PublicAccessBlockConfiguration>" +
				"<IgnorePublicAcls>true</IgnorePublicAcls></PublicAccessBlockConfiguration>",
		},
		"policy": {
			method: "PUT",
			target: "/bucket?policy",
			body:   `{"Statement":[` + allowed("Deny", "*", "s3:GetObject", "/*") + `]}`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newACLWorld(t)
			w.must(200, ask{method: "GET", target: "/bucket/public", key: "-"})
			running, before := w.buckets.last, w.bucket()
			w.must(200+4*oneIf(name == "policy"), revoke)
			if after := w.bucket(); !running.Allowed(running.Caller, &before) ||
				running.Allowed(running.Caller, &after) {
				t.Error("the running request must be allowed before the change, and denied after it")
			}
			w.expectVisibility("/bucket/public", isPrivate)
		})
	}
}

// TestDisabledACLs checks that ACLs are disabled by default, and that enabling them exposes only objects that
// were made public while they were enabled.
func TestDisabledACLs(t *testing.T) {
	newWorld(t).refused(400, "AccessControlListNotSupported", putWith("/bucket/a", publicRead))
	w := newACLWorld(t)
	w.must(200, putWith("/bucket/revoked", publicRead))
	w.setOwnership("BucketOwnerEnforced")
	w.must(200, putWith("/bucket/revoked?acl", "X-Amz-Acl: private"))
	w.setPolicy(allowed("Allow", "*", "s3:GetObject", "/*"))
	w.must(200, putWith("/bucket/by-policy", publicRead))
	w.must(204, ask{method: "DELETE", target: "/bucket?ownershipControls"})
	if _, acl := w.must(200, ask{method: "GET", target: "/bucket/private?acl"}); strings.Contains(acl,
		request.AllUsersGroup) {
		t.Errorf("the policy appears in the ACL: %s", acl)
	}
	w.must(204, ask{method: "DELETE", target: "/bucket?policy"})
	w.expectVisibility("/bucket/public", isPublic)
	w.expectVisibility("/bucket/revoked", isPrivate)
	w.expectVisibility("/bucket/by-policy", isPrivate)
}

// TestPreventPublicACLs checks that the public access block and policies prevent every way to set a public ACL.
func TestPreventPublicACLs(t *testing.T) {
	for name, prevent := range map[string]func(*world){
		"block": func(w *world) {
			w.must(200, ask{
				method: "PUT",
				target: "/bucket?publicAccessBlock",
				body: "<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls>" +
					"</PublicAccessBlockConfiguration>",
			})
		},
		"condition": func(w *world) {
			w.setPolicy(`{"Effect":"Deny","Principal":"*","Action":"s3:Put*Acl","Resource":"*",` +
				`"Condition":{"StringEquals":{"s3:x-amz-acl":"public-read"}}}`)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newACLWorld(t)
			prevent(w)
			for _, a := range []ask{
				putWith("/bucket/private", publicRead), putWith("/bucket/private", "X-Amz-Acl: public-read-write"),
				putWith("/bucket/private", "X-Amz-Copy-Source: bucket/public", publicRead),
				{method: "POST", target: "/bucket/private?uploads", headers: []string{publicRead}},
				putWith("/bucket/private?acl", publicRead), putWith("/bucket?acl", publicRead),
				{method: "PUT", target: "/bucket/private?acl", body: publicACLXML},
				{method: "PUT", target: "/bucket?acl", body: publicACLXML},
			} {
				w.refused(403, "AccessDenied", a)
			}
			w.refused(403, "AccessDenied", putWith("/bucket/private?x-amz-acl=+public-read"))
			w.refused(400, "InvalidArgument", putWith("/bucket/private", "X-Amz-Acl: private", publicRead))
			w.expectVisibility("/bucket/private", isPrivate)
			w.expectVisibility("/bucket/public", isPublic)
			w.must(200, putWith("/bucket/public?acl", "X-Amz-Acl: private"))
		})
	}
}

// TestBucketACL checks that a public-read bucket can be listed, and that its objects stay private.
func TestBucketACL(t *testing.T) {
	w := newACLWorld(t)
	w.must(200, putWith("/bucket?acl", publicRead))
	w.expectVisibility("/bucket", isPublic)
	w.expectVisibility("/bucket?versions", isPublic)
	w.expectVisibility("/bucket/private", isPrivate)
	w.refused(400, "InvalidBucketAclWithObjectOwnership", ask{
		method: "PUT",
		target: "/bucket?ownershipControls",
		body:   ownershipXML("BucketOwnerEnforced"),
	})
	w.refused(400, "AccessControlListNotSupported", putWith("/bucket?acl", "X-Amz-Acl: public-read-write"))
	w.refused(400, "AccessControlListNotSupported", putWith("/bucket?acl", "X-Amz-Acl: authenticated-read"))
	w.refused(400, "MissingSecurityHeader", putWith("/bucket?acl"))
	w.refused(400, "MalformedACLError", ask{method: "PUT", target: "/bucket?acl", body: "<Other/>"})
	w.must(200, putWith("/bucket?acl", "X-Amz-Acl: private"))
	w.expectVisibility("/bucket", isPrivate)

	w.refused(400, "InvalidBucketAclWithObjectOwnership", putWith("/fresh", publicRead))
	w.refused(400, "InvalidArgument", putWith("/fresh", "X-Amz-Object-Ownership: Somebody"))
	w.must(200, putWith("/fresh", publicRead, "X-Amz-Object-Ownership: BucketOwnerPreferred"))
	w.expectVisibility("/fresh", isPublic)
	w.checkConfiguration("/fresh?ownershipControls", ownershipXML("BucketOwnerPreferred"))
}

// TestCreateBucketObeysIdentityPolicy checks that CreateBucket makes no setting that the caller is denied.
func TestCreateBucketObeysIdentityPolicy(t *testing.T) {
	const ownership = "X-Amz-Object-Ownership: BucketOwnerPreferred"
	locked := putWith("/fresh", "X-Amz-Bucket-Object-Lock-Enabled: true")
	for action, create := range map[string]ask{
		"s3:PutBucketAcl":                     putWith("/fresh", publicRead, ownership),
		"s3:PutBucketOwnershipControls":       putWith("/fresh", ownership),
		"s3:PutBucketObjectLockConfiguration": locked,
		"s3:PutBucketVersioning":              locked,
		"s3:PutBucketTagging": {
			method: "PUT",
			target: "/fresh",
			body: "<CreateBucketConfiguration><Tags><Tag>" +
				"<Key>a</Key><Value>b</Value></Tag></Tags></CreateBucketConfiguration>",
		},
	} {
		w := newWorld(t)
		w.updateKey(adminKey, func(k *identity.Key) {
			k.Policy = `{"Version":"2012-10-17","Statement":{"Effect":"Deny","Action":"` + action + `","Resource":"*"}}`
		})
		if body := w.refused(403, "AccessDenied", create); !strings.Contains(body, action) {
			t.Errorf("the refusal does not name %s: %s", action, body)
		}
		w.must(200, putWith("/fresh"))
	}
}
