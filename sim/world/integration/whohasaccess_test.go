package integration

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/peopleapi"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/sim/testtier"
)

// change sends an admin request that must succeed.
func (c *client) change(method, path, body string) {
	c.t.Helper()
	answerOf[json.RawMessage](c, method, "/v1/"+path, body)
}

// withNewKey creates an access key with further JSON fields, and returns a client that signs with it.
func (c *client) withNewKey(fields string) *client {
	c.t.Helper()
	k := answerOf[accessapi.Key](c, "POST", "/v1/keys", "{"+fields+"}")
	holder := c.from(c.at)
	holder.key = identity.Key{ID: identity.KeyID(k.ID), Secret: k.Secret}
	return holder
}

// drawPolicy returns a policy for the bucket photos. With principals, it is a bucket policy. A plain one has neither
// conditions nor patterns other than prefixes, so that its effect can be described exactly.
func drawPolicy(r *rand.Rand, principals []string, isPlain bool) string {
	pick := func(choices ...string) string { return choices[r.IntN(len(choices))] }
	var statements []string
	for range 1 + r.IntN(4) {
		pattern, condition := pick("*", "a/*", "a/b/*", "a*", "c/*"), ""
		if !isPlain {
			pattern = pick(pattern, pattern, "*.jpg", "a/*.jpg", "a/x", "?/x", "a/${aws:username}/*")
			condition = pick("", "", `,"Condition":{"Bool":{"aws:SecureTransport":"`+pick("true", "false")+`"}}`)
		}
		action := pick(`"s3:GetObject*"`, `["s3:GetObject*","s3:PutObject"]`, `["s3:PutObject","s3:DeleteObject"]`)
		target := fmt.Sprintf(`"Action":%s,%q:"arn:aws:s3:::photos/%s"%s`, action,
			pick("Resource", "Resource", "NotResource"), pattern, condition)
		if r.IntN(3) == 0 {
			target = `"Action":"s3:ListBucket*","Resource":"arn:aws:s3:::photos"` +
				pick(condition, `,"Condition":{"StringLike":{"s3:prefix":"`+pattern+`"}}`)
		}
		if principals != nil {
			target += `,"Principal":` + pick(principals...)
		}
		statements = append(statements, fmt.Sprintf(`{"Effect":%q,%s}`, pick("Allow", "Allow", "Deny"), target))
	}
	return `{"Version":"2012-10-17","Statement":[` + strings.Join(statements, ",") + `]}`
}

// TestDescribedAccessMatchesRequests compares the admin API's description of access with the outcome of requests, for
// anybody and for a person's key, under random policies, grants, ACLs and public access blocks.
func TestDescribedAccessMatchesRequests(t *testing.T) {
	testtier.SkipSlow(t)
	w, owner := newBucket(t, 1)
	owner.change("POST", "identities", `{"id":"user/anna"}`)
	anna, anybody := owner.withNewKey(`"user":"anna"`), owner.from(0)
	anybody.key = identity.Key{}
	keys := []string{"x", "x.jpg", "ab", "a/x", "a/xy", "a/x.jpg", "a/b/x", "a/b/x.jpg", "a/anna/x", "c/x"}
	seen := map[string]int{}

	for seed := range testtier.Repetitions(20, 200) {
		r := rand.New(rand.NewPCG(uint64(seed), 0))
		flip := func() bool { return r.IntN(2) == 0 }
		isPlain := flip()
		owner.change("PUT", "buckets/photos/public-access-block", "{}")
		owner.change("PUT", "buckets/photos/policy", "{}")
		owner.change("PUT", "buckets/photos/acls",
			fmt.Sprintf(`{"enabled":true,"confirm":true,"public_list":%t}`, flip()))
		for _, key := range keys {
			acl := []string{"private", "public-read"}[r.IntN(2)]
			if a := owner.do("PUT", "/photos/"+key, nil, "X-Amz-Acl", acl); a.Code != 200 {
				t.Fatalf("seed %d: PUT %s: %d %s", seed, key, a.Code, a.Body)
			}
		}
		onBucket := drawPolicy(r, []string{`"*"`, `"*"`, `{"AWS":"user/anna"}`}, isPlain)
		onUser, grant := drawPolicy(r, nil, isPlain), []string{"allow", "deny", "deny"}[r.IntN(3)]
		owner.change("PUT", "buckets/photos/acls", fmt.Sprintf(`{"enabled":%t}`, !isPlain && flip()))
		owner.change("PUT", "buckets/photos/policy", `{"policy":`+onBucket+`}`)
		owner.change("POST", "identities/user%2Fanna", fmt.Sprintf(`{"policy":%q}`, onUser))
		owner.change("POST", "buckets/photos/"+grant, `{"key":"user/anna","read":true}`)
		owner.change("PUT", "buckets/photos/public-access-block",
			fmt.Sprintf(`{"IgnorePublicAcls":%t,"RestrictPublicBuckets":%t}`, r.IntN(4) == 0, r.IntN(4) == 0))
		w.mustRun(t, time.Second)

		public := answerOf[bucketapi.Bucket](owner, "GET", "/v1/buckets/photos", "").PublicAccess
		var personal []bucket.FolderAccess
		hers := answerOf[bucketapi.BucketPage](owner, "GET", "/v1/bucket-search?caller="+string(anna.key.ID), "")
		for _, b := range hers.Buckets {
			personal = b.CallerAccess
		}
		senders := []*client{anybody, anna}[:1+len(hers.Buckets)] // a bucket that names her nowhere is not among hers

		// The reads come first, because the writes change the objects and their ACLs.
		for _, probe := range [][3]string{{"read", "GET", "/photos/"}, {"list", "GET", "/photos?list-type=2&prefix="},
			{"write", "PUT", "/photos/"}, {"delete", "DELETE", "/photos/"}} {
			for i, sender := range senders {
				for _, key := range keys {
					described := bucket.FindAccess([][]bucket.FolderAccess{public, personal}[i], key)
					always := slices.Contains(described.Allowed, probe[0])
					sometimes := slices.Contains(described.Conditional, probe[0])
					succeeds := sender.do(probe[1], probe[2]+key, nil).Code < 300
					seen[fmt.Sprint(always, sometimes, succeeds)]++
					if (!sometimes && always != succeeds) || (sometimes && isPlain) {
						t.Fatalf("seed %d: %s of %s by %q succeeds: %t, but is described as %+v\nbucket: %s\nuser: %s",
							seed, probe[0], key, sender.key.ID, succeeds, described, onBucket, onUser)
					}
				}
			}
		}
	}
	if len(seen) != 4 {
		t.Errorf("the cases (always, sometimes, succeeds) were %v; want four kinds", seen)
	}
}

// TestPreviewOfRevocation checks that a public folder inside another is reported as staying public.
func TestPreviewOfRevocation(t *testing.T) {
	_, c := newBucket(t, 1)
	c.change("POST", "buckets/photos/public", `{"prefix":"web/"}`)
	c.change("POST", "buckets/photos/public", `{"prefix":"web/sub/"}`)
	for query, want := range map[string]string{"prefix=web/sub/": "web/", "prefix=web/": "web/sub/", "all=true": ""} {
		left := answerOf[[]bucket.FolderAccess](c, "GET", "/v1/buckets/photos/private/preview?"+query, "")
		if got := bucket.FindAccess(left, "web/sub/page").Prefix; got != want {
			t.Errorf("%s: web/sub/page stays public through %q, want %q", query, got, want)
		}
	}
	c.checkAnonymousRead(404, "/photos/web/sub/page", 0)
}

// TestInactiveKeysAndLinks checks that the lists give a reason exactly while a key or a link is refused.
func TestInactiveKeysAndLinks(t *testing.T) {
	_, c := newBucket(t, 1)
	c.change("POST", "identities", `{"id":"user/anna"}`)
	c.change("POST", "buckets/photos/allow", `{"key":"user/anna","read":true}`)
	anna, guest := c.withNewKey(`"user":"anna"`), newLinkGuest(c, `,"owner":"user/anna"`)
	expect := func(keyReason, linkReason string) {
		t.Helper()
		key := answerOf[accessapi.Key](c, "GET", "/v1/keys/"+string(anna.key.ID), "")
		link := answerOf[[]peopleapi.ShareLink](c, "GET", "/v1/share-links", "")[0]
		if key.InactiveReason != keyReason || link.InactiveReason != linkReason {
			t.Errorf("got %+v and %+v, want the reasons %q and %q", key, link, keyReason, linkReason)
		}
		if status := anna.do("GET", "/", nil).Code; (status == 200) != (keyReason == "") {
			t.Errorf("with the reason %q, the key gets status %d", keyReason, status)
		}
	}
	expect("", "")
	c.change("POST", "identities/user%2Fanna", `{"disabled":true}`)
	expect("user/anna is disabled", "user/anna is disabled")
	guest.sign(403, "list", "")
	c.change("POST", "identities/user%2Fanna", `{"disabled":false}`)
	expect("", "")
	guest.expectStatus(200, guest.signGet("list", ""))
	c.change("POST", "buckets/photos/deny", `{"key":"user/anna","read":true}`)
	expect("", "its owner has lost access to the files")
	guest.expectStatus(403, guest.signGet("list", ""))

	c.change("DELETE", "keys/"+string(c.key.ID), "")
	b := answerOf[bucketapi.Bucket](c, "GET", "/v1/buckets/photos", "")
	if !strings.HasSuffix(b.OwnerInactiveReason, "was deleted") {
		t.Errorf("the deleted owner has the reason %q", b.OwnerInactiveReason)
	}
}
