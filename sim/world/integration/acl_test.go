package integration

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/store/identity"
	"granary/core/store/object"
	"granary/sim/testtier"
)

// checkAnonymousRead checks the status of an unsigned GET on each of the given nodes.
func (c *client) checkAnonymousRead(status int, target string, nodes ...int) {
	c.t.Helper()
	for _, i := range nodes {
		anonymous := c.from(i)
		anonymous.key = identity.Key{}
		if a := anonymous.do("GET", target, nil); a.Code != status {
			c.t.Errorf("anonymous GET %s on node %d: %d %s, want %d", target, i, a.Code, a.Body, status)
		}
	}
}

// The ACL of a version applies on every node as soon as it is acknowledged, including on a node that missed the
// change, and disabling ACLs revokes all of them.
func TestPublicReadACL(t *testing.T) {
	w, c := newBucket(t, 3)
	write := func(target, body string, header ...string) string {
		t.Helper()
		a := c.do("PUT", target, []byte(body), header...)
		if a.Code != 200 {
			t.Fatalf("PUT %s: %d %s", target, a.Code, a.Body)
		}
		return a.Header().Get("X-Amz-Version-Id")
	}
	setACLs := func(enabled bool) {
		answerOf[bucketapi.Bucket](c, "PUT", "/v1/buckets/photos/acls", fmt.Sprintf(`{"enabled":%v}`, enabled))
		w.mustRun(t, time.Second)
	}
	explain := func(key string) accessapi.AccessDecision {
		return answerOf[accessapi.AccessDecision](c, "POST", "/v1/buckets/photos/explain",
			`{"action":"s3:GetObject","object":"`+key+`"}`)
	}
	write("/photos?versioning", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
	setACLs(true)
	old := "/photos/cat?versionId=" + write("/photos/cat", "old", "X-Amz-Acl", "public-read")
	c.checkAnonymousRead(200, "/photos/cat", 0, 1, 2)
	if d := explain("cat"); !d.Allowed || !strings.Contains(d.Rule, "ACL of the object") || explain("dog").Allowed {
		t.Errorf("explain: %+v for the public object, and %+v for a missing one", d, explain("dog"))
	}

	write("/photos/cat", "new")
	c.checkAnonymousRead(403, "/photos/cat", 0, 1, 2)
	c.checkAnonymousRead(200, old, 0, 1, 2)
	write("/photos/cat?acl", "", "X-Amz-Acl", "public-read")
	c.checkAnonymousRead(200, "/photos/cat", 0, 1, 2)

	w.Crash(w.Machines[2])
	write(old+"&acl", "", "X-Amz-Acl", "private")
	w.Boot(w.Machines[2])
	w.mustRun(t, 3*time.Second)
	c.checkAnonymousRead(403, old, 2, 1, 0)
	c.checkAnonymousRead(200, "/photos/cat", 0, 1, 2)

	setACLs(false)
	c.checkAnonymousRead(403, "/photos/cat", 0, 1, 2)
	if d := explain("cat"); d.Allowed {
		t.Errorf("explain with ACLs disabled: %+v", d)
	}
}

// The admin API enables ACLs without a confirmation only if it has seen that this publishes nothing.
func TestEnablingACLsNeedsConfirmation(t *testing.T) {
	testtier.SkipSlow(t)
	w, c := newBucket(t, 1)
	expectRefusal := func(reason string) {
		t.Helper()
		code, text := sendAdminRequest(t, w, c.at, "PUT", "/v1/buckets/photos/acls", `{"enabled":true}`, nil)
		if code != 409 || !strings.Contains(text, reason) {
			t.Fatalf("got %d %s, want a refusal with %q", code, text, reason)
		}
	}
	c.change("PUT", "buckets/photos/versioning", `{"enabled":true}`)
	c.change("PUT", "buckets/photos/acls", `{"enabled":true}`)
	written := c.do("PUT", "/photos/cat", nil, "X-Amz-Acl", "public-read")
	old := "/photos/cat?versionId=" + written.Header().Get("X-Amz-Version-Id")
	c.expect(204, "DELETE", "/photos/cat", nil)
	c.change("PUT", "buckets/photos/acls", `{"enabled":false}`)
	expectRefusal("cat")
	c.checkAnonymousRead(403, old, 0)

	for n := range object.PageMax {
		c.expect(200, "PUT", fmt.Sprint("/photos/a", n), nil)
	}
	expectRefusal("too large to check")
	c.change("PUT", "buckets/photos/acls", `{"enabled":true,"confirm":true}`)
	c.checkAnonymousRead(200, old, 0)
}
