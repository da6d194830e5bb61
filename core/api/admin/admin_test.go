package admin_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/service/nodeinfo"
	"granary/core/store/identity"
)

// TestGuardedRequiresToken checks that every TCP request needs a token, except health probes and local
// requests for metrics.
func TestGuardedRequiresToken(t *testing.T) {
	const near, far = "127.0.0.1:9", "192.0.2.1:9"
	w := newCluster(t)
	secret := w.tokens["admin"]
	for _, c := range []struct {
		path, from, header string
		want               int
	}{
		{path: "/v1/status", from: near, want: 401},
		{path: "/v1/status", from: far, want: 401},
		{path: "/v1/status", from: far, header: "Bearer wrong", want: 401},
		{path: "/v1/status", from: far, header: "Bearer ", want: 401},
		{path: "/v1/status", from: far, header: secret, want: 401},
		{path: "/v1/status", from: far, header: "Basic " + secret, want: 401},
		{path: "/v1/status", from: far, header: "Bearer " + secret, want: 200},
		{path: "/v1/status", from: far, header: "bearer " + secret, want: 200},
		{path: "/v1/keys", from: near, want: 401},
		{path: "/nowhere", from: far, want: 401},
		{path: "/metrics", from: far, want: 401},
		{path: "/metrics", from: far, header: "Bearer " + secret, want: 200},
		{path: "/metrics", from: near, want: 200},
		{path: "/metrics", from: "[::1]:9", want: 200},
		{path: "/metrics", from: "nonsense", want: 401},
		{path: "/metrics/../v1/status", from: near, want: 401},
		{path: "//v1/status", from: near, want: 401},
		{path: "/livez", from: far, want: 200},
		{path: "/readyz", from: far, want: 200},
	} {
		r := httptest.NewRequest("GET", "http://127.0.0.1:3903"+c.path, nil)
		r.RemoteAddr = c.from
		r.Header.Set("Authorization", c.header)
		rec := w.serve(w.api().WithTokenAuth(), r)
		if rec.Code != c.want {
			t.Errorf("%s from %s with %q: %d, want %d: %s", c.path, c.from, c.header, rec.Code, c.want, rec.Body)
		}
	}
	for header, value := range map[string]string{
		"Host":            "pages.example",
		"Origin":          "http://pages.example",
		"X-Forwarded-For": "192.0.2.1",
	} {
		r := httptest.NewRequest("GET", "http://localhost:3903/metrics", nil)
		r.RemoteAddr = near
		if header == "Host" {
			r.Host = value
		}
		r.Header.Set(header, value)
		if rec := w.serve(w.api().WithTokenAuth(), r); rec.Code != 401 {
			t.Errorf("metrics for others, %s %s: %d, want 401", header, value, rec.Code)
		}
	}
}

func TestReady(t *testing.T) {
	w := newCluster(t)
	w.reconfigure(func(c *admin.Config) { c.Ready = func() error { return errors.New("2 more nodes needed") } })
	if code, text := w.do("GET", "/readyz", "", nil); code != 503 || text != "2 more nodes needed\n" {
		t.Errorf("readyz: %d %q", code, text)
	}
	if code, _ := w.do("GET", "/livez", "", nil); code != 200 {
		t.Errorf("livez of a node that is not ready: %d", code)
	}
	if s := w.status(); s.Ready || s.NotReadyReason != "2 more nodes needed" {
		t.Errorf("status: ready %v, missing %q", s.Ready, s.NotReadyReason)
	}
}

// TestPolicy sets, explains and removes a bucket policy.
func TestPolicy(t *testing.T) {
	w := newCluster(t)
	const document = `{"Statement":[{"Sid":"lan","Effect":"Allow","Principal":"*","Action":"s3:ListBucket",` +
		`"Resource":"arn:aws:s3:::photos","Condition":{"IpAddress":{"aws:SourceIp":"192.0.2.0/24"},` +
		`"StringLike":{"s3:prefix":"web/*"}}}]}`
	var b bucketapi.Bucket
	w.must("PUT", "/v1/buckets/photos/policy", `{"policy":`+document+`}`, nil)
	w.must("GET", "/v1/buckets/photos", "", &b)
	if string(b.Policy) != document || b.Public {
		t.Errorf("public %v, policy %s", b.Public, b.Policy)
	}
	for request, want := range map[string]accessapi.AccessDecision{
		`{"action":"s3:ListBucket","source_ip":"192.0.2.7","prefix":"web/"}`: {
			Allowed: true,
			Rule:    "statement 1 (lan) of the policy",
			Warning: "",
		},
		`{"action":"s3:ListBucket","source_ip":"192.0.2.7"}`: {
			Allowed: false,
			Rule:    "no grant and no statement of the policy allows it",
			Warning: "",
		},
		`{"key":"GKA","action":"s3:GetObject","object":"a"}`: {
			Allowed: true,
			Rule:    "the read permission of key a",
			Warning: "",
		},
	} {
		var got accessapi.AccessDecision
		if w.must("POST", "/v1/buckets/photos/explain", request, &got); got != want {
			t.Errorf("%s: %+v, want %+v", request, got, want)
		}
	}
	b = bucketapi.Bucket{}
	w.must("PUT", "/v1/buckets/photos/policy", `{}`, &b)
	if len(b.Policy) > 0 {
		t.Errorf("a policy that was taken away: %s", b.Policy)
	}
}

// TestExplainWarnsOfVersions: a Deny of s3:GetObject does not cover requests with a version id.
func TestExplainWarnsOfVersions(t *testing.T) {
	w := newCluster(t)
	for action, warns := range map[string]bool{"s3:GetObject": true, "s3:GetObject*": false} {
		w.must("PUT", "/v1/buckets/photos/policy", `{"policy":{"Statement":{"Effect":"Deny",`+
			`"Principal":"*","Action":"`+action+`","Resource":"arn:aws:s3:::photos/*"}}}`, nil)
		var got accessapi.AccessDecision
		w.must("POST", "/v1/buckets/photos/explain", `{"key":"GKA","action":"s3:GetObject","object":"a"}`, &got)
		if got.Allowed || strings.Contains(got.Warning, "deny s3:GetObjectVersion") != warns {
			t.Errorf("Deny of %s: %+v", action, got)
		}
	}
}

func TestMailKeyDoesNotCountAsAnOwner(t *testing.T) {
	w := newCluster(t)
	w.run(func(ctx context.Context) {
		_, err := w.Machines[0].Node.Identities().PutKey(ctx, identity.Key{ID: "granary-mail", Secret: aSecret})
		w.check(err)
	})
	var b bucketapi.Bucket
	w.must("POST", "/v1/buckets", `{"name":"docs"}`, &b)
	if b.Owner != "GKA" {
		t.Errorf("the owner is %q, want the only other key", b.Owner)
	}
}

func TestBuckets(t *testing.T) {
	w := newCluster(t)
	var b bucketapi.Bucket
	w.must("POST", "/v1/buckets", `{"name":"docs"}`, &b)
	if b.Owner != "GKA" {
		t.Errorf("the owner is %q, want the only key", b.Owner)
	}
	w.must("POST", "/v1/keys/import", `{"id":"GKNEW","name":"b","secret":"sixteencharacters"}`, nil)
	w.must("POST", "/v1/buckets/docs/allow", `{"key":"GKNEW","read":true}`, nil)
	w.must("POST", "/v1/buckets/docs/allow", `{"key":"GKNEW","write":true}`, &b)
	w.must("POST", "/v1/buckets/docs/deny", `{"key":"a","owner":true,"write":true}`, nil)
	w.must("GET", "/v1/buckets/docs", "", &b)
	want := []bucketapi.Grant{
		{Key: "GKA", KeyName: "a", Read: true, Write: false, Owner: false},
		{Key: "GKNEW", KeyName: "b", Read: true, Write: true, Owner: false}}
	if d := cmp.Diff(want, b.Grants); d != "" {
		t.Errorf("grants (-want +got):\n%s", d)
	}
	const rules = `{"CORSRules":[{"AllowedOrigins":["*"],"AllowedMethods":["GET"],"MaxAgeSeconds":0}]}`
	w.must("PUT", "/v1/buckets/docs/cors", rules, &b)
	w.must("GET", "/v1/buckets/docs", "", &b)
	if len(b.Rules) != 1 || b.Rules[0].Origins[0] != "*" || *b.Rules[0].MaxAge != 0 {
		t.Errorf("rules %+v", b.Rules)
	}
	if b.Consistency != "monotonic" || !b.IsDefaultConsistency {
		t.Errorf("a new bucket has the consistency %q, by default: %v", b.Consistency, b.IsDefaultConsistency)
	}
	for _, level := range []string{"read-after-write", "eventual", "monotonic"} {
		var chosen bucketapi.Bucket
		w.must("PUT", "/v1/buckets/docs/consistency", `{"level":"`+level+`"}`, nil)
		w.must("GET", "/v1/buckets/docs", "", &chosen)
		if chosen.Consistency != level || chosen.IsDefaultConsistency {
			t.Errorf("consistency %q, by default: %v; want %s", chosen.Consistency, chosen.IsDefaultConsistency, level)
		}
	}
	var none bucketapi.Bucket
	w.must("PUT", "/v1/buckets/docs/cors", `{}`, nil)
	if w.must("GET", "/v1/buckets/docs", "", &none); len(none.Rules) > 0 {
		t.Errorf("rules that were taken away: %+v", none.Rules)
	}
	w.must("DELETE", "/v1/buckets/docs", "", nil)
	var list []bucketapi.Bucket
	w.must("GET", "/v1/buckets", "", &list)
	if len(list) != 1 || list[0].Name != "photos" {
		t.Errorf("buckets left: %v", list)
	}
}

// TestSecretsAppearOnlyOnRequest checks that a secret appears only when its key is created or the secret is
// explicitly requested, and in no other response or log line.
func TestSecretsAppearOnlyOnRequest(t *testing.T) {
	w := newCluster(t)
	for _, path := range []string{"/v1/status", "/v1/keys", "/v1/keys/GKA",
		"/v1/tokens",
		"/v1/buckets/photos",
		"/v1/layout"} {
		if text := w.must("GET", path, "", nil); strings.Contains(text, aSecret) {
			t.Errorf("GET %s shows a secret: %s", path, text)
		}
	}
	if text := w.must("GET", "/v1/keys/GKA/secret", "", nil); !strings.Contains(text, aSecret) {
		t.Errorf("the secret is not shown when asked for: %s", text)
	}
	var created accessapi.Key
	if text := w.must("POST", "/v1/keys", `{"name":"b"}`, &created); created.Secret == "" {
		t.Errorf("the secret of a new key is not shown: %s", text)
	}
	text := w.must("POST", "/v1/keys/import", `{"id":"AKIA1","secret":"sixteencharacters"}`, nil)
	if strings.Contains(text, "sixteen") {
		t.Errorf("an import shows the secret: %s", text)
	}
	w.stopOthers()
	w.do("POST", "/v1/keys/import", `{"id":"AKIA2","secret":"sixteencharacters"}`, nil)
	if log := w.log.String(); !strings.Contains(log, "/v1/keys/import") || strings.Contains(log, "sixteen") {
		t.Errorf("the log is:\n%s", log)
	}
}

// TestMembership creates a cluster, joins a gateway to it, and removes that again.
func TestMembership(t *testing.T) {
	w, saved := startNodes(t, twoNodes()), 0
	w.reconfigure(func(c *admin.Config) { c.OnJoin = func() error { saved++; return nil } })
	var s statusapi.Status
	w.must("POST", "/v1/init", `{"replicas":3,"min_zones":2}`, &s)
	if c := s.Cluster; c.Replicas != 3 || c.MinZones != 2 || c.Partitions != layout.DefaultParams().Partitions {
		t.Errorf("cluster %+v", c)
	}
	var token clusterapi.JoinToken
	w.must("POST", "/v1/nodes", "", &token)
	if got, err := membership.ParseToken(token.Token); err != nil || got.Addr != token.Address {
		t.Errorf("token %+v: %v", token, err)
	}

	w.at = 1
	w.must("POST", "/v1/join", `{"token":"`+token.Token+`","zone":"Nice","gateway":true}`, &s)
	if saved != 2 || s.PortCheck.Result != "open" {
		t.Errorf("the settings were saved %d times, want 2; port check %+v", saved, s.PortCheck)
	}
	w.at = 0
	describeNodes := func() (list []string) {
		for _, n := range w.status().Nodes {
			list = append(list, fmt.Sprint(n.Name, " ", n.Zone, " ", n.Capacity, " ", n.Removed))
		}
		return slices.Sorted(slices.Values(list))
	}
	if got := describeNodes(); !slices.Equal(got, []string{"here paris 99000000000 false", "there nice 0 false"}) {
		t.Errorf("nodes %q", got)
	}
	w.must("DELETE", "/v1/nodes/"+w.Machines[1].ID.String(), "", nil)
	if got := describeNodes(); !strings.HasSuffix(got[1], "true") {
		t.Errorf("after the removal: %q", got)
	}
}

// TestErrorCodes checks the code of every error response.
func TestErrorCodes(t *testing.T) {
	w := newCluster(t)
	keyless := newCluster(t)
	twins := newCluster(t)
	drained := newCluster(t)
	w.must("PUT", s3Path("/photos/a"), "data", nil)
	keyless.must("DELETE", "/v1/keys/GKA", "", nil)
	twins.must("POST", "/v1/keys/import", `{"id":"GKB","name":"a","secret":"sixteencharacters"}`, nil)
	drained.must("POST", "/v1/layout/remove", `{"node":"there"}`, nil)
	staged := newCluster(t).stageCapacity(5e9)
	cutOff := newClusterOfThree(t).stopOthers()
	early := forming(t)

	// The first node of alone is in no cluster, and has no valid token for that of the second.
	alone := startNodes(t, twoNodes())
	alone.at = 1
	alone.must("POST", "/v1/init", "{}", nil)
	alone.at = 0
	joinAt := func(addr string) string {
		token := membership.JoinToken{Addr: addr, Node: alone.Machines[1].ID, Secret: make([]byte, 32)}
		return `{"token":"` + token.String() + `"}`
	}
	join := joinAt(alone.Net.Addr("there"))
	dev := func(p *nodeinfo.Process) { p.Dev = true }

	for _, c := range []struct {
		method, path, body string
		on                 *cluster // nil means w
		process            func(*nodeinfo.Process)
		status             int
		code               string
	}{
		{method: "GET", path: "/v1/nothing", status: 404, code: "no_such_path"},
		{method: "PUT", path: "/v1/status", status: 404, code: "no_such_path"},
		{method: "POST", path: "/v1/buckets", status: 400, code: "bad_request"},
		{method: "POST", path: "/v1/buckets", body: `{"name":"docs"`, status: 400, code: "bad_request"},
		{method: "POST", path: "/v1/buckets", body: `{"name":"docs"} x`, status: 400, code: "bad_request"},
		{method: "POST", path: "/v1/buckets", body: `{"name":"docs","colour":1}`, status: 400, code: "bad_request"},
		{method: "GET", path: "/v1/status", body: `{"x":1}`, status: 400, code: "bad_request"},
		{
			method: "POST",
			path:   "/v1/buckets",
			body:   `"` + strings.Repeat("x", route.BodyMax) + `"`,
			status: 413,
			code:   "body_too_large",
		},
		{method: "POST", path: "/v1/buckets", body: `{"name":"Docs"}`, status: 400, code: "invalid_bucket_name"},
		{method: "POST", path: "/v1/buckets", body: `{"name":"photos"}`, status: 409, code: "bucket_exists"},
		{method: "POST", path: "/v1/buckets", body: `{"name":"docs","owner":"GKX"}`, status: 404, code: "no_such_key"},
		{method: "POST", path: "/v1/buckets", body: `{"name":"docs"}`, on: keyless, status: 400, code: "bad_request"},
		{method: "GET", path: "/v1/buckets/docs", status: 404, code: "no_such_bucket"},
		{method: "DELETE", path: "/v1/buckets/photos", status: 409, code: "bucket_not_empty"},
		{
			method: "POST",
			path:   "/v1/buckets/photos/allow",
			body:   `{"key":"GKX","read":true}`,
			status: 404,
			code:   "no_such_key",
		},
		{method: "POST", path: "/v1/buckets/photos/allow", body: `{"key":"GKA"}`, status: 400, code: "bad_request"},
		{method: "POST", path: "/v1/buckets/photos/deny", body: `{"read":true}`, status: 400, code: "bad_request"},
		{method: "PUT", path: "/v1/buckets/docs/cors", body: `{}`, status: 404, code: "no_such_bucket"},
		{
			method: "PUT",
			path:   "/v1/buckets/docs/consistency",
			body:   `{"level":"monotonic"}`,
			status: 404,
			code:   "no_such_bucket",
		},
		{method: "PUT", path: "/v1/buckets/docs/quota", body: `{"quota_bytes":1}`, status: 404, code: "no_such_bucket"},
		{method: "PUT", path: "/v1/buckets/photos/quota", body: `{}`, status: 400, code: "bad_request"},
		{
			method: "PUT",
			path:   "/v1/buckets/docs/notifications",
			body:   `{"url":"http://a"}`,
			status: 404,
			code:   "no_such_bucket",
		},
		{method: "DELETE", path: "/v1/buckets/docs/notifications", status: 404, code: "no_such_bucket"},
		{method: "PUT", path: "/v1/keys/GKX/quota", body: `{"quota_bytes":1}`, status: 404, code: "no_such_key"},
		{
			method: "PUT",
			path:   "/v1/buckets/photos/consistency",
			body:   `{"level":"strong"}`,
			status: 400,
			code:   "invalid_consistency",
		},
		{
			method: "PUT",
			path:   "/v1/buckets/photos/cors",
			body:   `{"CORSRules":[{"AllowedOrigins":["*"]}]}`,
			status: 400,
			code:   "invalid_cors_rules",
		},
		{
			method: "PUT",
			path:   "/v1/buckets/photos/policy",
			body:   `{"policy":{"Statement":[]}}`,
			status: 400,
			code:   "malformed_policy",
		},
		{method: "PUT", path: "/v1/buckets/docs/policy", body: `{}`, status: 404, code: "no_such_bucket"},
		{
			method: "POST",
			path:   "/v1/buckets/docs/explain",
			body:   `{"action":"s3:GetObject"}`,
			status: 404,
			code:   "no_such_bucket",
		},
		{
			method: "POST",
			path:   "/v1/buckets/photos/explain",
			body:   `{"key":"GKX","action":"s3:ListBucket"}`,
			status: 404,
			code:   "no_such_key",
		},
		{
			method: "POST",
			path:   "/v1/buckets/photos/explain",
			body:   `{"action":"GetObject","object":"a"}`,
			status: 400,
			code:   "bad_request",
		},
		{
			method: "POST",
			path:   "/v1/buckets/photos/explain",
			body:   `{"action":"s3:GetObject"}`,
			status: 400,
			code:   "bad_request",
		},
		{
			method: "POST",
			path:   "/v1/buckets/photos/explain",
			body:   `{"action":"s3:ListBucket","object":"a"}`,
			status: 400,
			code:   "bad_request",
		},
		{
			method: "POST",
			path:   "/v1/buckets/photos/explain",
			body:   `{"action":"s3:ListBucket","source_ip":"home"}`,
			status: 400,
			code:   "bad_request",
		},
		{method: "GET", path: "/v1/keys/GKX", status: 404, code: "no_such_key"},
		{method: "DELETE", path: "/v1/keys/GKX", status: 404, code: "no_such_key"},
		{method: "POST", path: "/v1/keys", body: `{"secret":"sixteencharacters"}`, status: 400, code: "bad_request"},
		{
			method: "POST",
			path:   "/v1/keys",
			body:   `{"name":"` + strings.Repeat("x", 129) + `"}`,
			status: 400,
			code:   "bad_request",
		},
		{method: "POST", path: "/v1/keys/import", body: `{"id":"GKB"}`, status: 400, code: "bad_request"},
		{
			method: "POST",
			path:   "/v1/keys/import",
			body:   `{"id":"GKB","secret":"short"}`,
			status: 400,
			code:   "bad_request",
		},
		{
			method: "POST",
			path:   "/v1/keys/import",
			body:   `{"id":"G/B","secret":"sixteencharacters"}`,
			status: 400,
			code:   "bad_request",
		},
		{
			method: "POST",
			path:   "/v1/keys/import",
			body:   `{"id":"GKA","secret":"sixteencharacters"}`,
			status: 409,
			code:   "key_exists",
		},
		{method: "GET", path: "/v1/buckets/photos", on: cutOff, status: 503, code: "unavailable"},
		{method: "GET", path: "/v1/layout", on: alone, status: 409, code: "no_cluster"},
		{
			method: "POST",
			path:   "/v1/layout/assign",
			body:   `{"node":"here"}`,
			on:     alone,
			status: 409,
			code:   "no_cluster",
		},
		{method: "POST", path: "/v1/layout/assign", body: `{"node":"nowhere"}`, status: 404, code: "no_such_node"},
		{method: "POST", path: "/v1/layout/assign", body: `{"node":"aea"}`, status: 404, code: "no_such_node"},
		{method: "GET", path: "/v1/keys/a", on: twins, status: 409, code: "ambiguous_key"},
		{
			method: "POST",
			path:   "/v1/layout/assign",
			body:   `{"node":"here","gateway":true,"capacity_bytes":1}`,
			status: 400,
			code:   "bad_request",
		},
		{
			method:  "POST",
			path:    "/v1/layout/assign",
			body:    `{"node":"here"}`,
			process: dev,
			status:  409,
			code:    "dev_store",
		},
		{method: "POST", path: "/v1/layout/apply", on: alone, status: 409, code: "no_cluster"},
		{method: "POST", path: "/v1/layout/apply", on: early, status: 503, code: "not_ready"},
		{
			method: "POST",
			path:   "/v1/layout/apply",
			body:   `{"version":9}`,
			on:     staged,
			status: 409,
			code:   "layout_changed",
		},
		{method: "POST", path: "/v1/layout/apply", on: staged, status: 409, code: "confirmation_required"},
		{
			method: "POST",
			path:   "/v1/layout/apply",
			body:   `{"confirm":"x"}`,
			on:     staged,
			status: 400,
			code:   "bad_request",
		},
		{method: "GET", path: "/v1/layout/plan", on: alone, status: 409, code: "no_cluster"},
		{method: "GET", path: "/v1/layout/plan?bandwidth=fast", on: staged, status: 400, code: "bad_request"},
		{method: "GET", path: "/v1/layout/explain", on: alone, status: 409, code: "no_cluster"},
		{method: "GET", path: "/v1/layout/explain", on: early, status: 400, code: "unsuitable_layout"},
		{method: "GET", path: "/v1/layout/explain/nowhere", on: staged, status: 404, code: "no_such_node"},
		{method: "POST", path: "/v1/layout/simulate", body: `{}`, on: alone, status: 409, code: "no_cluster"},
		{method: "POST", path: "/v1/layout/simulate", on: staged, status: 400, code: "bad_request"},
		{
			method: "POST",
			path:   "/v1/layout/capacity-plan",
			body:   `{"target_bytes":9,"prices":{"lyon":1}}`,
			on:     alone,
			status: 409,
			code:   "no_cluster",
		},
		{method: "POST", path: "/v1/layout/capacity-plan", on: staged, status: 400, code: "bad_request"},
		{
			method: "POST",
			path:   "/v1/layout/capacity-plan",
			body:   `{"prices":{"lyon":1}}`,
			on:     staged,
			status: 400,
			code:   "bad_request",
		},
		{
			method: "POST",
			path:   "/v1/layout/capacity-plan",
			body:   `{"target_bytes":9,"prices":{"nowhere":1}}`,
			on:     staged,
			status: 400,
			code:   "bad_request",
		},
		{
			method: "POST",
			path:   "/v1/layout/capacity-plan",
			body:   `{"target_bytes":9,"prices":{"lyon":-1}}`,
			on:     staged,
			status: 400,
			code:   "bad_request",
		},
		{
			method: "POST",
			path:   "/v1/layout/capacity-plan",
			body:   `{"target_bytes":9,"new_nodes":{"lyon":-1}}`,
			on:     staged,
			status: 400,
			code:   "bad_request",
		},
		{
			method: "POST",
			path:   "/v1/layout/capacity-plan",
			body:   `{"target_bytes":200000000000,"prices":{"lyon":1}}`,
			on:     staged,
			status: 409,
			code:   "unreachable_target",
		},
		{
			method: "POST",
			path:   "/v1/layout/simulate",
			body:   `{"remove":["nowhere"]}`,
			on:     staged,
			status: 404,
			code:   "no_such_node",
		},
		{
			method: "POST",
			path:   "/v1/layout/simulate",
			body:   `{"remove":["there","there"]}`,
			on:     staged,
			status: 404,
			code:   "no_such_node",
		},
		{
			method: "POST",
			path:   "/v1/layout/simulate",
			body:   `{"remove":["there"]}`,
			on:     staged,
			status: 400,
			code:   "unsuitable_layout",
		},
		{
			method: "POST",
			path:   "/v1/layout/simulate",
			body:   `{"replicas":99}`,
			on:     staged,
			status: 400,
			code:   "unsuitable_layout",
		},
		{
			method: "POST",
			path:   "/v1/layout/simulate",
			body:   `{"add":[{"name":"there","zone":"x"}]}`,
			on:     staged,
			status: 400,
			code:   "bad_request",
		},
		{
			method: "POST",
			path:   "/v1/layout/simulate",
			body:   `{"add":[{"zone":"x"}]}`,
			on:     staged,
			status: 400,
			code:   "bad_request",
		},
		{
			method: "POST",
			path:   "/v1/layout/simulate",
			body:   `{"add":[{"name":"new","zone":" x"}]}`,
			on:     staged,
			status: 400,
			code:   "bad_request",
		},
		{method: "POST", path: "/v1/layout/apply", on: drained, status: 400, code: "unsuitable_layout"},
		{method: "POST", path: "/v1/layout/remove", body: `{"node":"nowhere"}`, status: 404, code: "no_such_node"},
		{
			method: "POST",
			path:   "/v1/layout/remove",
			body:   `{"node":"there"}`,
			on:     drained,
			status: 404,
			code:   "no_such_node",
		},
		{
			method:  "POST",
			path:    "/v1/layout/remove",
			body:    `{"node":"there"}`,
			process: dev,
			status:  409,
			code:    "dev_store",
		},
		{method: "POST", path: "/v1/layout/remove", status: 400, code: "bad_request"},
		{method: "POST", path: "/v1/layout/params", body: `{}`, status: 400, code: "bad_request"},
		{method: "POST", path: "/v1/layout/params", body: `{"replicas":"three"}`, status: 400, code: "bad_request"},
		{method: "POST", path: "/v1/layout/params", body: `{"replicas":99}`, status: 400, code: "unsuitable_layout"},
		{
			method: "POST",
			path:   "/v1/layout/params",
			body:   `{"replicas":3}`,
			on:     alone,
			status: 409,
			code:   "no_cluster",
		},
		{method: "POST", path: "/v1/layout/revert", body: `{"to":3}`, status: 404, code: "no_such_version"},
		{method: "POST", path: "/v1/layout/revert", on: early, status: 503, code: "not_ready"},
		{method: "POST", path: "/v1/layout/revert", process: dev, status: 409, code: "dev_store"},
		{method: "GET", path: "/v1/layout/history", on: alone, status: 409, code: "no_cluster"},
		{method: "POST", path: "/v1/layout/apply", on: cutOff, status: 503, code: "not_ready"},
		{method: "DELETE", path: "/v1/nodes/nowhere", status: 404, code: "no_such_node"},
		{method: "DELETE", path: "/v1/nodes/there", status: 409, code: "node_has_data"},
		{method: "POST", path: "/v1/nodes", process: dev, status: 409, code: "dev_store"},
		{method: "POST", path: "/v1/nodes", on: alone, status: 409, code: "no_cluster"},
		{method: "POST", path: "/v1/init", body: `{"replicas":3}`, process: dev, status: 409, code: "dev_store"},
		{method: "POST", path: "/v1/init", body: `{"replicas":3}`, status: 409, code: "already_in_cluster"},
		{method: "POST", path: "/v1/init", body: `{"replicas":99}`, on: alone, status: 400, code: "unsuitable_layout"},
		{
			method:  "POST",
			path:    "/v1/init",
			body:    `{}`,
			status:  400,
			code:    "bad_request",
			process: func(p *nodeinfo.Process) { p.Zone = "" },
		},
		{
			method:  "POST",
			path:    "/v1/init",
			body:    `{}`,
			status:  400,
			code:    "bad_request",
			process: func(p *nodeinfo.Process) { p.Capacity = 0 },
		},
		{method: "POST", path: "/v1/join", body: join, process: dev, status: 409, code: "dev_store"},
		{method: "POST", path: "/v1/join", body: `{"token":"granary-join-x"}`, status: 400, code: "invalid_join_token"},
		{method: "POST", path: "/v1/join", body: join, on: alone, status: 403, code: "refused_by_peer"},
		{method: "POST", path: "/v1/join", body: joinAt("nowhere:1"), on: alone, status: 502, code: "peer_unreachable"},
	} {
		if c.on == nil {
			c.on = w
		}
		usual := c.on.process
		if c.process != nil {
			c.process(&c.on.process)
		}
		var e route.Error
		status, text := c.on.do(c.method, c.path, c.body, &e)
		c.on.process = usual
		if status != c.status || e.Code != c.code || e.Message == "" {
			t.Errorf("%s %s %.60s: %d %s, want %d %s", c.method, c.path, c.body, status, text, c.status, c.code)
		}
	}
}

// TestPanicFailsOnlyItsRequest checks that a panic fails one request, while a broken invariant propagates.
func TestPanicFailsOnlyItsRequest(t *testing.T) {
	w := newCluster(t)
	w.reconfigure(func(c *admin.Config) { c.Ready = func() error { panic(rt.InjectedPanic("boom")) } })
	var e route.Error
	if code, text := w.do("GET", "/v1/status", "", &e); code != 500 || e.Code != "internal" {
		t.Errorf("after a panic: %d %s", code, text)
	}
	w.reconfigure(func(c *admin.Config) { c.Ready = func() error { panic(rt.Broken{What: "x"}) } })
	w.run(func(ctx context.Context) {
		r := httptest.NewRequestWithContext(ctx, "GET", "/v1/status", nil)
		if _, ok := recovered(func() { w.api().WithoutAuth().ServeHTTP(httptest.NewRecorder(), r) }).(rt.Broken); !ok {
			t.Error("a broken invariant was swallowed")
		}
	})
}

// FuzzBodies sends bodies to every operation that takes one; all answers must be JSON.
//
//fuzz:others
func FuzzBodies(f *testing.F) {
	var routes []string
	for _, d := range admin.Operations() {
		if strings.HasPrefix(d.Method, "P") {
			routes = append(routes, d.Pattern())
		}
	}
	slices.Sort(routes)
	seeds := map[string]string{
		"POST /v1/buckets":            `{"name":"docs"}`,
		"POST /v1/keys/import":        `{"id":"GKB","secret":"sixteencharacters"}`,
		"POST /v1/join":               `{"token":"granary-join-owFu","zone":"z"}`,
		"POST /v1/tokens":             `{"name":"a","scope":"read","valid_seconds":1}`,
		"PUT /v1/buckets/{name}/cors": `{"CORSRules":[{"AllowedOrigins":["*"],"AllowedMethods":["GET"]}]}`,
	}
	for i, route := range routes {
		f.Add(uint8(i), "{}")
		if seed, ok := seeds[route]; ok {
			f.Add(uint8(i), seed)
		}
	}
	names := strings.NewReplacer("{name}", "photos", "{id}", "GKA", "{node}", "there")
	f.Fuzz(func(t *testing.T, at uint8, body string) {
		var out json.RawMessage
		method, path, _ := strings.Cut(names.Replace(routes[int(at)%len(routes)]), " ")
		newCluster(t).do(method, path, body, &out)
	})
}

// TestMissingComponents checks that a component that was not connected is noticed when the node starts, and not by
// the first request that needs it.
func TestMissingComponents(t *testing.T) {
	n := startNodes(t, twoNodes()).Machines[0].Node
	for want, create := range map[string]func(){
		"Components lacks Clock, Cluster,": func() { admin.New(admin.Components{Env: n.Env()}, admin.Config{}) },
		"Config lacks ProcessInfo, Ready":  func() { n.Admin(admin.Config{}) },
	} {
		if broken, _ := recovered(create).(rt.Broken); !strings.Contains(broken.What, want) {
			t.Errorf("got %q, want a panic with %q", broken.What, want)
		}
	}
}

// recovered calls f, and returns the value of its panic, or nil.
func recovered(f func()) (value any) {
	defer func() { value = recover() }()
	f()
	return nil
}
