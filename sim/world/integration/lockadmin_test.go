package integration

import (
	"context"
	"fmt"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/node"
	"granary/core/rt"
	"granary/core/service/nodeinfo"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// lockDelay is the waiting period in the tests of this file.
const lockDelay = 20 * time.Second

// tokenHolder sends requests to the admin API over the network, with a token of the scope admin.
type tokenHolder struct {
	*client
	secret string
}

func (c *client) newTokenHolder(name string) tokenHolder {
	t := answerOf[accessapi.Token](c, "POST", "/v1/tokens", `{"name":"`+name+`","scope":"admin"}`)
	c.w.mustRun(c.t, time.Second)
	return tokenHolder{c, t.Secret}
}

// request checks that the response has a status and contains a text.
func (h tokenHolder) request(status int, text, method, path, body string) {
	h.t.Helper()
	rec, r := httptest.NewRecorder(), httptest.NewRequest(method, path, strings.NewReader(body))
	r.Header.Set("Authorization", "Bearer "+h.secret)
	process := func(context.Context) nodeinfo.Process { return nodeinfo.Process{Uptime: time.Hour} }
	h.ok(h.w.Do(time.Minute, func(ctx context.Context) error {
		return h.w.RunOn(ctx, h.w.Machines[h.at], func(ctx context.Context, n *node.Node) error {
			config := admin.Config{ProcessInfo: process, Ready: n.Ready, ObjectLockDelay: lockDelay}
			n.Admin(config).WithTokenAuth().ServeHTTP(rec, r.WithContext(ctx))
			return nil
		})
	}))
	if rec.Code != status || !strings.Contains(rec.Body.String(), text) {
		h.t.Errorf("%s %s %s: %d %.300s; want %d with %q", method, path, body, rec.Code, rec.Body, status, text)
	}
}

func (h tokenHolder) mustWait(method, path, body string) {
	h.t.Helper()
	h.request(409, `"waiting_period"`, method, path, body)
}

var cancelCommand = regexp.MustCompile(`granary object-lock cancel (\w+)`)

// warnedRequests returns the ids of the delayed requests that the status of the last node warns about.
func (c *client) warnedRequests() (ids []string) {
	c.w.mustRun(c.t, time.Second)
	for _, w := range answerOf[statusapi.Status](c.from(2), "GET", "/v1/status", "").Warnings {
		if m := cancelCommand.FindStringSubmatch(w.Text); m != nil {
			ids = append(ids, m[1])
		}
	}
	return ids
}

// withLockedBucket returns a world whose bucket "photos" has object lock.
func withLockedBucket(t *testing.T) (*testWorld, *client) {
	w, c := withBucket(t, threeSites(1))
	c.ok(w.SetVersioning("photos", bucket.Versioned))
	c.ok(w.EnableObjectLock("photos"))
	w.mustRun(t, 10*time.Second) // until the nodes have compared their clocks
	return w, c
}

// A token can invite one machine per waiting period, which no other token and no wall clock can shorten.
func TestInvitationWaitsWithObjectLock(t *testing.T) {
	w, c := withBucket(t, threeSites(1))
	thief, other := c.newTokenHolder("thief"), c.newTokenHolder("other")
	thief.request(200, "granary-join-", "POST", "/v1/nodes", "")
	c.ok(w.SetVersioning("photos", bucket.Versioned))
	c.ok(w.EnableObjectLock("photos"))
	w.mustRun(t, 10*time.Second)

	answerOf[clusterapi.JoinToken](c, "POST", "/v1/nodes", "") // the local socket does not wait
	thief.mustWait("POST", "/v1/nodes", "")
	ids := c.warnedRequests()
	if len(ids) != 1 {
		t.Fatalf("status warns about the requests %v, want one", ids)
	}
	w.mustRun(t, lockDelay)
	answerOf[route.EmptyResponse](c.from(1), "DELETE", "/v1/object-lock/requests/"+ids[0], "")
	if ids := c.warnedRequests(); len(ids) != 0 {
		t.Errorf("after the cancellation, status warns about %v", ids)
	}
	thief.mustWait("POST", "/v1/nodes", "")
	w.mustRun(t, lockDelay/2)
	thief.mustWait("POST", "/v1/nodes", "")
	w.mustRun(t, lockDelay/2+time.Second)
	other.mustWait("POST", "/v1/nodes", "")
	thief.mustWait("POST", "/v1/nodes", `{"at":"thief.example.org:3901"}`)
	thief.request(400, "invalid address", "POST", "/v1/nodes", `{"at":"home, which is harmless:1"}`)
	thief.request(409, "not_local", "POST", "/v1/nodes/"+rt.NodeID{1}.String()+"/connect", `{"address":"thief:1"}`)
	tokenHolder{c.from(1), thief.secret}.request(200, "granary-join-", "POST", "/v1/nodes", "")
	w.mustRun(t, time.Second)
	thief.mustWait("POST", "/v1/nodes", "")

	for _, m := range w.Machines {
		m.Env.SetWallOffset(2 * lockDelay)
	}
	thief.mustWait("POST", "/v1/nodes", "")
	w.mustRun(t, 7*lockDelay)
	if ids := c.warnedRequests(); len(ids) != 0 {
		t.Errorf("status warns about the expired requests %v", ids)
	}
	thief.mustWait("POST", "/v1/nodes", "")
}

// Concurrent requests, on any nodes, can consume a waiting period only once.
func TestWaitingPeriodIsUsedOnce(t *testing.T) {
	w, c := withLockedBucket(t)
	thief := c.newTokenHolder("thief")
	thief.mustWait("POST", "/v1/nodes", "")
	w.mustRun(t, lockDelay+time.Second)
	const requests = 6
	codes := map[int]int{}
	c.ok(w.Do(5*time.Minute, func(ctx context.Context) error {
		return rt.Each(ctx, w.Env, "invite", requests, requests, func(ctx context.Context, i int) error {
			return w.RunOn(ctx, w.Machines[i%3], func(ctx context.Context, n *node.Node) error {
				rec, r := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, "POST", "/v1/nodes", nil)
				r.Header.Set("Authorization", "Bearer "+thief.secret)
				n.Admin(admin.Config{
					ProcessInfo:     w.ProcessInfoForTest(w.Machines[i%3]),
					Ready:           n.Ready,
					ObjectLockDelay: lockDelay,
				}).WithTokenAuth().ServeHTTP(rec, r)
				codes[rec.Code]++
				return nil
			})
		})
	}))
	if codes[200] != 1 || codes[409] != requests-1 {
		t.Errorf("responses by status: %v, want one success and conflicts", codes)
	}
}

// Every operation that can reduce the number of replicas has a waiting period, and the period for one layout
// does not cover another.
func TestReducingCopiesWaitsWithObjectLock(t *testing.T) {
	w, c := withLockedBucket(t)
	thief, victim := c.newTokenHolder("thief"), w.Machines[1].Name
	thief.request(200, "", "POST", "/v1/layout/params", `{"replicas":2}`)
	thief.mustWait("POST", "/v1/layout/apply", `{"yes":true}`)
	thief.mustWait("DELETE", "/v1/nodes/"+victim, "")
	thief.mustWait("POST", "/v1/nodes/"+victim+"/accept-loss", `{"yes":true}`)
	thief.mustWait("POST", "/v1/blocks/mark-lost", `{"yes":true,"blocks":["`+strings.Repeat("ab", 32)+`"]}`)
	thief.mustWait("POST", "/v1/nodes/"+victim+"/remove-now", "")
	thief.mustWait("POST", "/v1/nodes/"+victim+"/schedule-removal", "{}")
	thief.mustWait("POST", "/v1/merge", `{"yes":true}`)
	thief.mustWait("POST", "/v1/merge/confirm", "")
	thief.request(200, "", "PUT", "/v1/object-lock", `{"max_retention_days":30}`)
	thief.mustWait("PUT", "/v1/object-lock", `{"max_retention_days":31}`)
	if ids := c.warnedRequests(); len(ids) != 9 {
		t.Fatalf("status warns about the requests %v, want 9", ids)
	}
	w.mustRun(t, lockDelay)
	thief.mustWait("POST", "/v1/nodes/"+w.Machines[2].Name+"/remove-now", "")
	thief.request(200, "", "POST", "/v1/layout/params", `{"replicas":1}`)
	thief.mustWait("POST", "/v1/layout/apply", `{"yes":true}`)
	thief.request(200, "", "POST", "/v1/layout/params", `{"replicas":2}`)
	thief.request(200, "", "POST", "/v1/layout/apply", `{"yes":true}`)
}

// Changing a node's capacity has no waiting period. Changing its zone does, because that can put all replicas
// into one zone.
func TestResizingDoesNotWaitWithObjectLock(t *testing.T) {
	w, c := withLockedBucket(t)
	h, m := c.newTokenHolder("operator"), w.Machines[1]
	h.request(200, "", "POST", "/v1/layout/assign", `{"node":"`+m.Name+`","zone":"elsewhere"}`)
	h.mustWait("POST", "/v1/layout/apply", `{"yes":true}`)
	h.request(200, "", "POST", "/v1/layout/assign",
		`{"node":"`+m.Name+`","zone":"`+m.Zone+`","capacity_bytes":2000000000000}`)
	h.request(200, "", "POST", "/v1/layout/apply", `{"yes":true}`)
}

// A token cannot end the protection by deleting the bucket, even if its locked version is not current.
func TestLockedBucketCannotBeDeletedByToken(t *testing.T) {
	_, c := withLockedBucket(t)
	c.expectCode("legal hold", "", c.do("PUT", "/photos/k", nil, "X-Amz-Object-Lock-Legal-Hold", "ON"))
	c.expect(204, "DELETE", "/photos/k", nil)
	c.newTokenHolder("thief").request(409, "bucket_not_empty", "DELETE", "/v1/buckets/photos", "")
}

func lockConfiguration(days int) string {
	return fmt.Sprintf("<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>"+
		"<DefaultRetention><Mode>COMPLIANCE</Mode><Days>%d</Days></DefaultRetention></Rule>"+
		"</ObjectLockConfiguration>", days)
}

// expectCode checks the S3 error code of a response; an empty code stands for success.
func (c *client) expectCode(what, code string, a *answer) {
	c.t.Helper()
	if elementText(a, "Code") != code {
		c.t.Errorf("%s: status %d, want the code %q: %s", what, a.Code, code, a.Body)
	}
}

// Enabling object lock requires a permission on the access key. Changing the default retention afterwards
// does not.
func TestEnablingObjectLockNeedsPermission(t *testing.T) {
	w, c := withBucket(t, threeSites(1))
	withKey := func(request string) *client {
		k := answerOf[accessapi.Key](c, "POST", "/v1/keys", request)
		answerOf[bucketapi.Bucket](c, "POST", "/v1/buckets/photos/allow", `{"key":"`+k.ID+`","owner":true}`)
		return &client{t: t, w: w, key: identity.Key{ID: identity.KeyID(k.ID), Secret: k.Secret}}
	}
	c.ok(w.SetVersioning("photos", bucket.Versioned))
	plain := withKey(`{"create_buckets":true}`)
	configure := func(c *client) *answer {
		return c.sendWithMD5("PUT", "/photos?object-lock", lockConfiguration(1))
	}
	c.expectCode("creation", "AccessDenied",
		plain.do("PUT", "/vault", nil, "X-Amz-Bucket-Object-Lock-Enabled", "true"))
	plain.expect(404, "HEAD", "/vault", nil)
	c.expectCode("enabling", "AccessDenied", configure(plain))
	c.expectCode("enabling with the right", "", configure(withKey(`{"enable_object_lock":true}`)))
	c.expectCode("changing the default", "", configure(plain))
}

// expectRetention tries to retain a version for some days, by every request that can name a date.
func (c *client) expectRetention(days int, code string) {
	c.t.Helper()
	until := c.w.Env.Wall().AddDate(0, 0, days).Add(-time.Minute).UTC().Format(time.RFC3339)
	lock := []string{"X-Amz-Object-Lock-Mode", "COMPLIANCE", "X-Amz-Object-Lock-Retain-Until-Date", until}
	what := fmt.Sprint(" for ", days, " days")
	c.expect(200, "PUT", "/photos/k", nil)
	c.expectCode("PutObjectRetention"+what, code, c.sendWithMD5("PUT", "/photos/k?retention",
		"<Retention><Mode>COMPLIANCE</Mode><RetainUntilDate>"+until+"</RetainUntilDate></Retention>"))
	c.expectCode("PutObject"+what, code, c.do("PUT", "/photos/k", nil, lock...))
	c.expectCode("CreateMultipartUpload"+what, code, c.do("POST", "/photos/k?uploads", nil, lock...))
	c.expectCode("CopyObject"+what, code,
		c.do("PUT", "/photos/copy", nil, append(lock, "X-Amz-Copy-Source", "photos/k")...))
}

// The lower of the cluster's and the bucket's maximum applies, at every node, also to default retentions.
func TestMaximumRetention(t *testing.T) {
	w, c := withLockedBucket(t)
	const denied = "InvalidRetentionPeriod"
	setMax := func(path string, days, status int) {
		t.Helper()
		body := fmt.Sprintf(`{"max_retention_days":%d}`, days)
		if code, text := sendAdminRequest(t, w, 1, "PUT", path, body, nil); code != status {
			t.Errorf("PUT %s %s: %d %s, want %d", path, body, code, text, status)
		}
		w.mustRun(t, time.Second)
	}
	const cluster, photos = "/v1/object-lock", "/v1/buckets/photos/max-retention"
	c.expectRetention(36_525, "")
	c.expectRetention(36_526, denied)
	c.expectRetention(7000*365, denied)
	setMax(cluster, 90, 200)
	setMax(photos, 365, 200)
	c.expectRetention(90, "")
	c.expectRetention(91, denied)
	setMax(photos, 30, 200)
	c.expectRetention(31, denied)
	c.expectCode("long default", denied, c.sendWithMD5("PUT", "/photos?object-lock", lockConfiguration(31)))
	c.expectCode("default", "", c.sendWithMD5("PUT", "/photos?object-lock", lockConfiguration(30)))
	w.mustRun(t, time.Second)
	setMax(photos, 29, 409)
	setMax(cluster, 29, 409)
	setMax(cluster, -1, 400)
	setMax(photos, 0, 200)
	c.expectRetention(90, "")
}

func TestRemainingRetentionDaysCondition(t *testing.T) {
	_, c := withLockedBucket(t)
	answerOf[bucketapi.Bucket](c, "PUT", "/v1/buckets/photos/policy", `{"policy":{"Version":"2012-10-17",
		"Statement":[{"Effect":"Deny","Principal":"*","Action":"s3:PutObjectRetention",
		"Resource":"arn:aws:s3:::photos/*",
		"Condition":{"NumericGreaterThan":{"s3:object-lock-remaining-retention-days":"10"}}}]}}`)
	c.expectRetention(10, "")
	c.expectRetention(11, "AccessDenied")

	// With a policy, only the body decides. That must not let in a key without any permission.
	k := answerOf[accessapi.Key](c, "POST", "/v1/keys", `{}`)
	stranger := &client{t: t, w: c.w, key: identity.Key{ID: identity.KeyID(k.ID), Secret: k.Secret}}
	c.expectCode("stranger", "AccessDenied",
		stranger.sendWithMD5("PUT", "/photos/k?retention", "<Retention/>"))
}

// A maximum retention also applies to uploads that were begun before it was set.
func TestMaximumRetentionOfOpenUpload(t *testing.T) {
	w, c := withLockedBucket(t)
	until := w.Env.Wall().AddDate(50, 0, 0).UTC().Format(time.RFC3339)
	begun := c.do("POST", "/photos/k?uploads", nil, "X-Amz-Object-Lock-Mode", "COMPLIANCE",
		"X-Amz-Object-Lock-Retain-Until-Date", until)
	upload := "/photos/k?uploadId=" + regexp.MustCompile(`<UploadId>([^<]+)`).FindStringSubmatch(
		begun.Body.String())[1]
	etag := c.expect(200, "PUT", upload+"&partNumber=1", []byte("x")).Header().Get("ETag")
	answerOf[lockapi.ObjectLockStatus](c, "PUT", "/v1/object-lock", `{"max_retention_days":90}`)
	w.mustRun(t, time.Second)
	c.expectCode("CompleteMultipartUpload", "InvalidRetentionPeriod", c.do("POST", upload,
		[]byte("<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>"+etag+
			"</ETag></Part></CompleteMultipartUpload>")))
	c.expect(404, "HEAD", "/photos/k", nil)
}
