package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// TestGuardedRequiresToken checks that every TCP request needs a token, except health probes and local
// requests for metrics.
func TestGuardedRequiresToken(t *testing.T) {
	const near, far = "127.0.0.1:9", "192.0.2.1:9"
	for _, c := range []struct {
		path, from, header string
		want               int
	}{
		{path: "/v1/status", from: near, want: 401},
		{path: "/v1/status", from: far, want: 401},
		{path: "/v1/status", from: far, header: "Bearer wrong", want: 401},
		{path: "/v1/status", from: far, header: "Bearer ", want: 401},
		{path: "/v1/status", from: far, header: "for admin", want: 401},
		{path: "/v1/status", from: far, header: "Basic for admin", want: 401},
		{path: "/v1/status", from: far, header: "Bearer for admin", want: 200},
		{path: "/v1/status", from: far, header: "bearer for admin", want: 200},
		{path: "/v1/keys", from: near, want: 401},
		{path: "/nowhere", from: far, want: 401},
		{path: "/metrics", from: far, want: 401},
		{path: "/metrics", from: far, header: "Bearer for admin", want: 200},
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
		rec := httptest.NewRecorder()
		newWorld().api.WithTokenAuth().ServeHTTP(rec, r)
		if rec.Code != c.want {
			t.Errorf("%s from %s with %q: %d, want %d: %s", c.path, c.from, c.header, rec.Code, c.want, rec.Body)
		}
	}
	for header, value := range map[string]string{"Host": "pages.example", "Origin": "http://pages.example",
		"X-Forwarded-For": "192.0.2.1"} {
		r := httptest.NewRequest("GET", "http://localhost:3903/metrics", nil)
		r.RemoteAddr = near
		if header == "Host" {
			r.Host = value
		}
		r.Header.Set(header, value)
		rec := httptest.NewRecorder()
		if newWorld().api.WithTokenAuth().ServeHTTP(rec, r); rec.Code != 401 {
			t.Errorf("metrics for others, %s %s: %d, want 401", header, value, rec.Code)
		}
	}
}

func TestReady(t *testing.T) {
	w := newWorld()
	w.ready = errors.New("2 more nodes needed")
	if code, text := w.do(t, "GET", "/readyz", "", nil); code != 503 || text != "2 more nodes needed\n" {
		t.Errorf("readyz: %d %q", code, text)
	}
	if code, _ := w.do(t, "GET", "/livez", "", nil); code != 200 {
		t.Errorf("livez of a node that is not ready: %d", code)
	}
	var s statusapi.Status
	w.must(t, "GET", "/v1/status", "", &s)
	if s.Ready || s.NotReadyReason != "2 more nodes needed" {
		t.Errorf("status: ready %v, missing %q", s.Ready, s.NotReadyReason)
	}
}

// TestWarnings checks the warning for each risky setting or state.
func TestWarnings(t *testing.T) {
	live := func(w *world) {
		w.cluster.status.Layout = &layout.Version{Number: 1, Params: w.cluster.status.Params}
		for i := range w.cluster.status.Nodes {
			w.cluster.status.Nodes[i].Partitions, w.cluster.status.Nodes[i].Synced = 8, 1
		}
	}
	for want, change := range map[string]func(*world){
		"1 of 8 partitions have no replica": func(w *world) {
			live(w)
			w.cluster.status.Copies = []int{1, 0, 7}
		},
		"2 of 8 partitions have only one replica that is complete and reachable: the syncing nodes": func(w *world) {
			live(w)
			w.cluster.status.Copies = []int{0, 2, 6}
		},
		"to replace a permanently lost node, add a new one, then run granary layout remove": func(w *world) {
			live(w)
			w.cluster.status.Copies, w.cluster.status.Nodes[1].Connected = []int{0, 8}, false
		},
		"if that is impossible, granary node accept-loss": func(w *world) {
			live(w)
			w.cluster.status.Copies, w.cluster.status.Nodes[1].Connected = []int{0, 8}, false
			w.cluster.status.Undecided = "2 of 3 zones must be heard, missing zone lyon"
		},
		"add replacements for the nodes that are marked lost": func(w *world) {
			live(w)
			w.cluster.status.Copies, w.cluster.status.Nodes[1].Lost = []int{0, 8}, true
		},
		"is still syncing": func(w *world) { live(w); w.cluster.status.Nodes[1].Synced = 0 },
		"changed until nodes are back online: 2 of 3 zones": func(w *world) {
			live(w)
			w.cluster.status.Undecided = "2 of 3 zones must be heard, missing zone lyon"
		},
		"is marked lost":        func(w *world) { live(w); w.cluster.status.Nodes[1].Lost = true },
		"metadata.fsync is off": func(w *world) { w.facts.MetadataFsync = false },
		"data.fsync is off":     func(w *world) { w.facts.BlocksFsync = false },
		"without TLS":           func(w *world) { w.facts.S3Plain = true },
		"the disk is full":      func(w *world) { w.facts.DiskFree = 100 },
		"small objects":         func(w *world) { w.facts.MetadataFull = "why" },
		"nearly full":           func(w *world) { w.facts.DiskFree = 1e9 },
		"a disk of node there is full, so the node rejects new data": func(w *world) {
			live(w)
			w.cluster.status.Nodes[1].Disks = membership.DisksFull
		},
		"a disk of node there failed or is read-only: run granary status": func(w *world) {
			live(w)
			w.cluster.status.Nodes[1].Disks = membership.DisksFailed
		},
		"space is unknown": func(w *world) { w.facts.DiskError = "gone" },
		"only one replica": func(w *world) {
			live(w)
			w.cluster.status.Layout.Params.Replicas = 1
		},
		"one zone": func(w *world) {
			live(w)
			w.cluster.status.Nodes[1].Zone = "paris"
		},
		"there (zone lyon) is offline: bring it back online; if it is permanently lost, add a new node with " +
			"granary node invite, then run granary layout remove aiaaaaaa and granary layout apply": func(w *world) {
			live(w)
			w.cluster.status.Nodes[1].Connected = false
		},
		"if it is permanently lost, granary node accept-loss aiaaaaaa --yes": func(w *world) {
			live(w)
			w.cluster.status.Nodes[1].Connected = false
			w.cluster.status.Undecided = "2 of 3 zones must be heard, missing zone lyon"
		},
		"off by 2s": func(w *world) {
			live(w)
			w.cluster.status.ClockOffset = 2 * time.Second
		},
		"staged but not applied": func(w *world) {
			live(w)
			w.cluster.status.Pending = []layout.RoleChange{{Node: other}}
		},
	} {
		w := newWorld()
		change(w)
		var s statusapi.Status
		w.must(t, "GET", "/v1/status", "", &s)
		if !strings.Contains(s.Warnings.String(), want) {
			t.Errorf("status does not warn of %q: %q", want, s.Warnings)
		}
	}
	silent(t)
}

// silent: what works, or is only staged, is no reason for a warning.
func silent(t *testing.T) {
	t.Helper()
	w := newWorld()
	w.facts.S3TLS = true
	var s statusapi.Status
	w.must(t, "GET", "/v1/status", "", &s)
	if len(s.Warnings) > 0 {
		t.Errorf("warnings about nothing: %q", s.Warnings)
	}
	if s.S3.Endpoint != "https://127.0.0.1:3900" {
		t.Errorf("endpoint %q", s.S3.Endpoint)
	}
}

// TestRemovedNodeDoesNotWarnAboutPeers checks that a removed node's stale view of its peers causes no
// warnings.
func TestRemovedNodeDoesNotWarnAboutPeers(t *testing.T) {
	for _, removed := range []bool{false, true} {
		w := newWorld()
		s := &w.cluster.status
		s.Layout = &layout.Version{Number: 1, Params: s.Params}
		s.Copies, s.Removed = []int{8}, removed
		var got statusapi.Status
		if w.must(t, "GET", "/v1/status", "", &got); (len(got.Warnings) == 0) != removed {
			t.Errorf("removed %v: %q", removed, got.Warnings)
		}
	}
}

// TestStatusIgnoresLostNodes checks that requests are served without a node that is marked lost, and that
// staged changes do not count yet.
func TestStatusIgnoresLostNodes(t *testing.T) {
	w := newWorld()
	s := &w.cluster.status
	s.Layout = &layout.Version{Number: 1, Params: layout.Params{Replicas: 2, Partitions: 1},
		Roles: []layout.Role{{Node: self}, {Node: other}}, Table: layout.Table{0, 1}}
	s.Params.Replicas = 1
	s.Nodes[1].Partitions, s.Nodes[1].Connected, s.Nodes[1].Lost = 1, false, true
	var got statusapi.Status
	w.must(t, "GET", "/v1/status", "", &got)
	text := got.Warnings.String()
	for _, wrong := range []string{"503", "is offline", "only one replica"} {
		if strings.Contains(text, wrong) {
			t.Errorf("%q in %s", wrong, text)
		}
	}
	if got.Cluster.Replicas != 2 {
		t.Errorf("%d replicas, where the live layout has 2", got.Cluster.Replicas)
	}
}

// TestPolicy sets, explains and removes a bucket policy.
func TestPolicy(t *testing.T) {
	w := newWorld()
	const document = `{"Statement":[{"Sid":"lan","Effect":"Allow","Principal":"*","Action":"s3:ListBucket",` +
		`"Resource":"arn:aws:s3:::photos","Condition":{"IpAddress":{"aws:SourceIp":"192.0.2.0/24"},` +
		`"StringLike":{"s3:prefix":"web/*"}}}]}`
	var b bucketapi.Bucket
	w.must(t, "PUT", "/v1/buckets/photos/policy", `{"policy":`+document+`}`, nil)
	w.must(t, "GET", "/v1/buckets/photos", "", &b)
	if string(b.Policy) != document || b.Public {
		t.Errorf("public %v, policy %s", b.Public, b.Policy)
	}
	for request, want := range map[string]accessapi.AccessDecision{
		`{"action":"s3:ListBucket","source_ip":"192.0.2.7","prefix":"web/"}`: {Allowed: true,
			Rule: "statement 1 (lan) of the policy", Warning: ""},
		`{"action":"s3:ListBucket","source_ip":"192.0.2.7"}`: {Allowed: false,
			Rule: "no grant and no statement of the policy allows it", Warning: ""},
		`{"key":"GKA","action":"s3:GetObject","object":"a"}`: {Allowed: true, Rule: "the read permission of key a",
			Warning: ""},
	} {
		var got accessapi.AccessDecision
		if w.must(t, "POST", "/v1/buckets/photos/explain", request, &got); got != want {
			t.Errorf("%s: %+v, want %+v", request, got, want)
		}
	}
	b = bucketapi.Bucket{}
	w.must(t, "PUT", "/v1/buckets/photos/policy", `{}`, &b)
	if len(b.Policy) > 0 {
		t.Errorf("a policy that was taken away: %s", b.Policy)
	}
}

// TestExplainWarnsOfVersions: a Deny of s3:GetObject does not cover requests with a version id.
func TestExplainWarnsOfVersions(t *testing.T) {
	w := newWorld()
	for action, warns := range map[string]bool{"s3:GetObject": true, "s3:GetObject*": false} {
		w.must(t, "PUT", "/v1/buckets/photos/policy", `{"policy":{"Statement":{"Effect":"Deny",`+
			`"Principal":"*","Action":"`+action+`","Resource":"arn:aws:s3:::photos/*"}}}`, nil)
		var got accessapi.AccessDecision
		w.must(t, "POST", "/v1/buckets/photos/explain", `{"key":"GKA","action":"s3:GetObject","object":"a"}`, &got)
		if got.Allowed || strings.Contains(got.Warning, "deny s3:GetObjectVersion") != warns {
			t.Errorf("Deny of %s: %+v", action, got)
		}
	}
}

func TestBuckets(t *testing.T) {
	w := newWorld()
	var b bucketapi.Bucket
	w.must(t, "POST", "/v1/buckets", `{"name":"docs"}`, &b)
	if b.Owner != "GKA" {
		t.Errorf("the owner is %q, want the only key", b.Owner)
	}
	w.must(t, "POST", "/v1/keys", `{"name":"b"}`, nil)
	w.must(t, "POST", "/v1/buckets/docs/allow", `{"key":"GKNEW","read":true}`, nil)
	w.must(t, "POST", "/v1/buckets/docs/allow", `{"key":"GKNEW","write":true}`, &b)
	w.must(t, "POST", "/v1/buckets/docs/deny", `{"key":"a","owner":true,"write":true}`, nil)
	w.must(t, "GET", "/v1/buckets/docs", "", &b)
	want := []bucketapi.Grant{
		{Key: "GKNEW", KeyName: "b", Read: true, Write: true, Owner: false},
		{Key: "GKA", KeyName: "a", Read: true, Write: false, Owner: false}}
	if d := cmp.Diff(want, b.Grants); d != "" {
		t.Errorf("grants (-want +got):\n%s", d)
	}
	const rules = `{"CORSRules":[{"AllowedOrigins":["*"],"AllowedMethods":["GET"],"MaxAgeSeconds":0}]}`
	w.must(t, "PUT", "/v1/buckets/docs/cors", rules, &b)
	w.must(t, "GET", "/v1/buckets/docs", "", &b)
	if len(b.Rules) != 1 || b.Rules[0].Origins[0] != "*" || *b.Rules[0].MaxAge != 0 {
		t.Errorf("rules %+v", b.Rules)
	}
	w.must(t, "PUT", "/v1/buckets/docs/consistency", `{"level":"monotonic"}`, nil)
	w.must(t, "GET", "/v1/buckets/docs", "", &b)
	if b.Consistency != "monotonic" {
		t.Errorf("consistency %q", b.Consistency)
	}
	var none bucketapi.Bucket
	w.must(t, "PUT", "/v1/buckets/docs/cors", `{}`, nil)
	if w.must(t, "GET", "/v1/buckets/docs", "", &none); len(none.Rules) > 0 {
		t.Errorf("rules that were taken away: %+v", none.Rules)
	}
	w.must(t, "DELETE", "/v1/buckets/docs", "", nil)
	var list []bucketapi.Bucket
	w.must(t, "GET", "/v1/buckets", "", &list)
	if len(list) != 1 || list[0].Name != "photos" {
		t.Errorf("buckets left: %v", list)
	}
}

// TestSecretsAppearOnlyOnRequest checks that a secret appears only when its key is created or the secret is
// explicitly requested, and in no other response or log line.
func TestSecretsAppearOnlyOnRequest(t *testing.T) {
	w := newWorld()
	for _, path := range []string{"/v1/status", "/v1/keys", "/v1/keys/GKA",
		"/v1/tokens",
		"/v1/buckets/photos",
		"/v1/layout"} {
		if text := w.must(t, "GET", path, "", nil); strings.Contains(text, aSecret) {
			t.Errorf("GET %s shows a secret: %s", path, text)
		}
	}
	if text := w.must(t, "GET", "/v1/keys/GKA/secret", "", nil); !strings.Contains(text, aSecret) {
		t.Errorf("the secret is not shown when asked for: %s", text)
	}
	if text := w.must(t, "POST", "/v1/keys", `{"name":"b"}`, nil); !strings.Contains(text, "new secret") {
		t.Errorf("the secret of a new key is not shown: %s", text)
	}
	text := w.must(t, "POST", "/v1/keys/import", `{"id":"AKIA1","secret":"sixteencharacters"}`, nil)
	if strings.Contains(text, "sixteen") {
		t.Errorf("an import shows the secret: %s", text)
	}
	w.buckets.err = errors.New("disk on fire")
	w.do(t, "POST", "/v1/keys/import", `{"id":"AKIA2","secret":"sixteencharacters"}`, nil)
	if !w.env.logged("on fire") || w.env.logged("sixteen") {
		t.Errorf("log lines: %q", w.env.lines)
	}
}

func TestMembership(t *testing.T) {
	w := newWorld()
	w.must(t, "POST", "/v1/layout/assign", `{"node":"there","capacity_bytes":5,"tags":["ssd"]}`, nil)
	want := layout.Role{Node: other, Zone: "lyon", Capacity: 5, Tags: []string{"ssd"}}
	if d := cmp.Diff(want, w.cluster.role); d != "" {
		t.Errorf("staged role (-want +got):\n%s", d)
	}
	w.must(t, "POST", "/v1/layout/assign", `{"node":"`+other.String()[:5]+`","gateway":true,"zone":"x"}`, nil)
	if got := w.cluster.role; got.Capacity != 0 || got.Zone != "x" || got.Node != other {
		t.Errorf("staged role %+v", got)
	}
	nodes := w.cluster.status.Nodes
	nodes = append(nodes, membership.NodeStatus{ID: rt.NodeID{0xee}, Member: nodes[1].Member, Removed: true})
	w.cluster.status.Nodes = nodes
	w.must(t, "POST", "/v1/layout/assign", `{"node":"there","capacity_bytes":7}`, nil)
	if got := w.cluster.role; got.Node != other || got.Capacity != 7 {
		t.Errorf("a removed node keeps its name: %+v", got)
	}
	w.must(t, "DELETE", "/v1/nodes/"+other.String(), "", nil)
	if w.cluster.removed != other {
		t.Errorf("removed %v", w.cluster.removed)
	}
	var token clusterapi.JoinToken
	w.must(t, "POST", "/v1/nodes", "", &token)
	if got, err := membership.ParseToken(token.Token); err != nil || got.Addr != token.Address {
		t.Errorf("token %+v: %v", token, err)
	}
	kept := 0
	w.reconfigure(func(c *Config) { c.OnJoin = func() error { kept++; return nil } })
	w.must(t, "POST", "/v1/init", `{"replicas":3,"min_zones":2}`, nil)
	if p := w.cluster.params; p.Replicas != 3 || p.MinZones != 2 ||
		p.Partitions != layout.DefaultParams().Partitions {
		t.Errorf("params %+v", p)
	}
	if r := w.cluster.role; r.Zone != "paris" || r.Capacity != 99e9 || r.Node != self {
		t.Errorf("role %+v, want what the facts offer", r)
	}
	w.must(t, "POST", "/v1/join", `{"token":"`+token.Token+`","zone":"Nice","gateway":true}`, nil)
	if r := w.cluster.role; r.Zone != "nice" || r.Capacity != 0 || kept != 2 {
		t.Errorf("role %+v; the settings were kept %d times, want 2", r, kept)
	}
}

// TestErrorCodes checks the code of every error response.
func TestErrorCodes(t *testing.T) {
	token := membership.JoinToken{Addr: "a:1", Node: other, Secret: make([]byte, 32)}.String()
	join := `{"token":"` + token + `"}`
	dev := func(w *world) { w.facts.Dev = true }
	fails := func(err error) func(*world) {
		return func(w *world) { w.cluster.err = fmt.Errorf("here: %w", err) }
	}
	alone := func(w *world) { w.cluster.status = membership.Status{} }
	staged := func(w *world) {
		w.cluster.live()
		w.cluster.want(func(r *layout.Role) { r.Capacity = 5e9 })
	}
	for _, c := range []struct {
		method, path, body string
		change             func(*world)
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
		{method: "POST", path: "/v1/buckets", body: `"` + strings.Repeat("x", route.BodyMax) + `"`, status: 413,
			code: "body_too_large"},
		{method: "POST", path: "/v1/buckets", body: `{"name":"Docs"}`, status: 400, code: "invalid_bucket_name"},
		{method: "POST", path: "/v1/buckets", body: `{"name":"photos"}`, status: 409, code: "bucket_exists"},
		{method: "POST", path: "/v1/buckets", body: `{"name":"docs","owner":"GKX"}`, status: 404, code: "no_such_key"},
		{method: "POST", path: "/v1/buckets", body: `{"name":"docs"}`, change: func(w *world) { w.buckets.keys = nil },
			status: 400, code: "bad_request"},
		{method: "GET", path: "/v1/buckets/docs", status: 404, code: "no_such_bucket"},
		{method: "DELETE", path: "/v1/buckets/full", change: func(w *world) {
			w.buckets.Create(context.Background(), "full", "GKA")
		}, status: 409,
			code: "bucket_not_empty"},
		{method: "POST", path: "/v1/buckets/photos/allow", body: `{"key":"GKX","read":true}`, status: 404,
			code: "no_such_key"},
		{method: "POST", path: "/v1/buckets/photos/allow", body: `{"key":"GKA"}`, status: 400, code: "bad_request"},
		{method: "POST", path: "/v1/buckets/photos/deny", body: `{"read":true}`, status: 400, code: "bad_request"},
		{method: "PUT", path: "/v1/buckets/docs/cors", body: `{}`, status: 404, code: "no_such_bucket"},
		{method: "PUT", path: "/v1/buckets/docs/consistency", body: `{"level":"monotonic"}`, status: 404,
			code: "no_such_bucket"},
		{method: "PUT", path: "/v1/buckets/docs/quota", body: `{"quota_bytes":1}`, status: 404, code: "no_such_bucket"},
		{method: "PUT", path: "/v1/buckets/photos/quota", body: `{}`, status: 400, code: "bad_request"},
		{method: "PUT", path: "/v1/buckets/docs/notifications", body: `{"url":"http://a"}`, status: 404,
			code: "no_such_bucket"},
		{method: "DELETE", path: "/v1/buckets/docs/notifications", status: 404, code: "no_such_bucket"},
		{method: "PUT", path: "/v1/keys/GKX/quota", body: `{"quota_bytes":1}`, status: 404, code: "no_such_key"},
		{method: "PUT", path: "/v1/buckets/photos/consistency", body: `{"level":"strong"}`, status: 400,
			code: "invalid_consistency"},
		{method: "PUT", path: "/v1/buckets/photos/cors", body: `{"CORSRules":[{"AllowedOrigins":["*"]}]}`, status: 400,
			code: "invalid_cors_rules"},
		{method: "PUT", path: "/v1/buckets/photos/policy", body: `{"policy":{"Statement":[]}}`, status: 400,
			code: "malformed_policy"},
		{method: "PUT", path: "/v1/buckets/docs/policy", body: `{}`, status: 404, code: "no_such_bucket"},
		{method: "POST", path: "/v1/buckets/docs/explain", body: `{"action":"s3:GetObject"}`, status: 404,
			code: "no_such_bucket"},
		{method: "POST", path: "/v1/buckets/photos/explain", body: `{"key":"GKX","action":"s3:ListBucket"}`,
			status: 404, code: "no_such_key"},
		{method: "POST", path: "/v1/buckets/photos/explain", body: `{"action":"GetObject","object":"a"}`, status: 400,
			code: "bad_request"},
		{method: "POST", path: "/v1/buckets/photos/explain", body: `{"action":"s3:GetObject"}`, status: 400,
			code: "bad_request"},
		{method: "POST", path: "/v1/buckets/photos/explain", body: `{"action":"s3:ListBucket","object":"a"}`,
			status: 400, code: "bad_request"},
		{method: "POST", path: "/v1/buckets/photos/explain", body: `{"action":"s3:ListBucket","source_ip":"home"}`,
			status: 400, code: "bad_request"},
		{method: "GET", path: "/v1/keys/GKX", status: 404, code: "no_such_key"},
		{method: "DELETE", path: "/v1/keys/GKX", status: 404, code: "no_such_key"},
		{method: "POST", path: "/v1/keys", body: `{"secret":"sixteencharacters"}`, status: 400, code: "bad_request"},
		{method: "POST", path: "/v1/keys", body: `{"name":"` + strings.Repeat("x", 129) + `"}`, status: 400,
			code: "bad_request"},
		{method: "POST", path: "/v1/keys/import", body: `{"id":"GKB"}`, status: 400, code: "bad_request"},
		{method: "POST", path: "/v1/keys/import", body: `{"id":"GKB","secret":"short"}`, status: 400,
			code: "bad_request"},
		{method: "POST", path: "/v1/keys/import", body: `{"id":"G/B","secret":"sixteencharacters"}`, status: 400,
			code: "bad_request"},
		{method: "POST", path: "/v1/keys/import", body: `{"id":"GKA","secret":"sixteencharacters"}`, status: 409,
			code: "key_exists"},
		{method: "GET", path: "/v1/keys", change: func(w *world) { w.buckets.err = errors.New("disk on fire") },
			status: 500, code: "internal"},
		{method: "GET", path: "/v1/buckets/photos",
			change: func(w *world) { w.buckets.err = &quorum.Error{Op: "read"} }, status: 503, code: "unavailable"},
		{method: "DELETE", path: "/v1/buckets/photos",
			change: func(w *world) { w.buckets.err = &quorum.Error{Op: "write", Unknown: true} }, status: 503,
			code: "outcome_unknown"},
		{method: "GET", path: "/v1/layout", change: alone, status: 409, code: "no_cluster"},
		{method: "POST", path: "/v1/layout/assign", body: `{"node":"here"}`, change: alone, status: 409,
			code: "no_cluster"},
		{method: "POST", path: "/v1/layout/assign", body: `{"node":"nowhere"}`, status: 404, code: "no_such_node"},
		{method: "POST", path: "/v1/layout/assign", body: `{"node":"aea"}`, status: 404, code: "no_such_node"},
		{method: "POST", path: "/v1/layout/assign", body: `{"node":"same"}`, change: func(w *world) {
			w.cluster.status.Nodes[0].Member.Name, w.cluster.status.Nodes[1].Member.Name = "same", "same"
		}, status: 409, code: "ambiguous_node"},
		{method: "GET", path: "/v1/keys/twins", change: func(w *world) {
			w.buckets.keys = []identity.Key{{ID: "GKA", Name: "twins"}, {ID: "GKB", Name: "twins"}}
		}, status: 409, code: "ambiguous_key"},
		{method: "POST", path: "/v1/layout/assign", body: `{"node":"here","gateway":true,"capacity_bytes":1}`,
			status: 400, code: "bad_request"},
		{method: "POST", path: "/v1/layout/assign", body: `{"node":"here"}`, change: dev, status: 409,
			code: "dev_store"},
		{method: "POST", path: "/v1/layout/apply", change: alone, status: 409, code: "no_cluster"},
		{method: "POST", path: "/v1/layout/apply", status: 503, code: "not_ready"},
		{method: "POST", path: "/v1/layout/apply", body: `{"version":9}`, change: staged, status: 409,
			code: "layout_changed"},
		{method: "POST", path: "/v1/layout/apply", change: staged, status: 409, code: "confirmation_required"},
		{method: "POST", path: "/v1/layout/apply", body: `{"confirm":"x"}`, change: staged, status: 400,
			code: "bad_request"},
		{method: "GET", path: "/v1/layout/plan", change: alone, status: 409, code: "no_cluster"},
		{method: "GET", path: "/v1/layout/plan?bandwidth=fast", change: staged, status: 400, code: "bad_request"},
		{method: "GET", path: "/v1/layout/explain", change: alone, status: 409, code: "no_cluster"},
		{method: "GET", path: "/v1/layout/explain", status: 400, code: "unsuitable_layout"},
		{method: "GET", path: "/v1/layout/explain/nowhere", change: staged, status: 404, code: "no_such_node"},
		{method: "POST", path: "/v1/layout/simulate", body: `{}`, change: alone, status: 409, code: "no_cluster"},
		{method: "POST", path: "/v1/layout/simulate", change: staged, status: 400, code: "bad_request"},
		{method: "POST", path: "/v1/layout/capacity-plan", body: `{"target_bytes":9,"prices":{"lyon":1}}`,
			change: alone, status: 409, code: "no_cluster"},
		{method: "POST", path: "/v1/layout/capacity-plan", change: staged, status: 400, code: "bad_request"},
		{method: "POST", path: "/v1/layout/capacity-plan", body: `{"prices":{"lyon":1}}`, change: staged, status: 400,
			code: "bad_request"},
		{method: "POST", path: "/v1/layout/capacity-plan", body: `{"target_bytes":9,"prices":{"nowhere":1}}`,
			change: staged, status: 400, code: "bad_request"},
		{method: "POST", path: "/v1/layout/capacity-plan", body: `{"target_bytes":9,"prices":{"lyon":-1}}`,
			change: staged, status: 400, code: "bad_request"},
		{method: "POST", path: "/v1/layout/capacity-plan", body: `{"target_bytes":9,"new_nodes":{"lyon":-1}}`,
			change: staged, status: 400, code: "bad_request"},
		{method: "POST", path: "/v1/layout/capacity-plan", body: `{"target_bytes":200000000000,"prices":{"lyon":1}}`,
			change: staged, status: 409, code: "unreachable_target"},
		{method: "POST", path: "/v1/layout/simulate", body: `{"remove":["nowhere"]}`, change: staged, status: 404,
			code: "no_such_node"},
		{method: "POST", path: "/v1/layout/simulate", body: `{"remove":["there","there"]}`, change: staged, status: 404,
			code: "no_such_node"},
		{method: "POST", path: "/v1/layout/simulate", body: `{"remove":["there"]}`, change: staged, status: 400,
			code: "unsuitable_layout"},
		{method: "POST", path: "/v1/layout/simulate", body: `{"replicas":99}`, change: staged, status: 400,
			code: "unsuitable_layout"},
		{method: "POST", path: "/v1/layout/simulate", body: `{"add":[{"name":"there","zone":"x"}]}`, change: staged,
			status: 400, code: "bad_request"},
		{method: "POST", path: "/v1/layout/simulate", body: `{"add":[{"zone":"x"}]}`, change: staged, status: 400,
			code: "bad_request"},
		{method: "POST", path: "/v1/layout/simulate", body: `{"add":[{"name":"new","zone":" x"}]}`, change: staged,
			status: 400, code: "bad_request"},
		{method: "POST", path: "/v1/layout/apply", change: fails(membership.ErrHasData), status: 409,
			code: "node_has_data"},
		{method: "POST", path: "/v1/layout/apply", change: fails(membership.ErrChanged), status: 409,
			code: "layout_changed"},
		{method: "POST", path: "/v1/layout/apply", change: func(w *world) {
			w.cluster.live()
			w.cluster.want(func(r *layout.Role) { r.Capacity = 0 })
		}, status: 400, code: "unsuitable_layout"},
		{method: "POST", path: "/v1/layout/remove", body: `{"node":"nowhere"}`, status: 404, code: "no_such_node"},
		{method: "POST", path: "/v1/layout/remove", body: `{"node":"there"}`, change: fails(membership.ErrNotMember),
			status: 404, code: "no_such_node"},
		{method: "POST", path: "/v1/layout/remove", body: `{"node":"there"}`, change: dev, status: 409,
			code: "dev_store"},
		{method: "POST", path: "/v1/layout/remove", status: 400, code: "bad_request"},
		{method: "POST", path: "/v1/layout/params", body: `{}`, status: 400, code: "bad_request"},
		{method: "POST", path: "/v1/layout/params", body: `{"replicas":"three"}`, status: 400, code: "bad_request"},
		{method: "POST", path: "/v1/layout/params", body: `{"replicas":99}`, change: fails(membership.ErrUnsuitable),
			status: 400, code: "unsuitable_layout"},
		{method: "POST", path: "/v1/layout/params", body: `{"replicas":3}`, change: alone, status: 409,
			code: "no_cluster"},
		{method: "POST", path: "/v1/layout/revert", body: `{"to":3}`, change: fails(migration.ErrNoVersion),
			status: 404, code: "no_such_version"},
		{method: "POST", path: "/v1/layout/revert", change: fails(membership.ErrNoLayout), status: 503,
			code: "not_ready"},
		{method: "POST", path: "/v1/layout/revert", change: dev, status: 409, code: "dev_store"},
		{method: "GET", path: "/v1/layout/history", change: alone, status: 409, code: "no_cluster"},
		{method: "POST", path: "/v1/layout/apply", change: fails(membership.ErrNotReady), status: 503,
			code: "not_ready"},
		{method: "POST", path: "/v1/layout/apply", change: fails(context.DeadlineExceeded), status: 504,
			code: "timeout"},
		{method: "DELETE", path: "/v1/nodes/nowhere", status: 404, code: "no_such_node"},
		{method: "DELETE", path: "/v1/nodes/there", change: fails(membership.ErrHasData), status: 409,
			code: "node_has_data"},
		{method: "POST", path: "/v1/nodes", change: dev, status: 409, code: "dev_store"},
		{method: "POST", path: "/v1/nodes", change: fails(membership.ErrNoCluster), status: 409, code: "no_cluster"},
		{method: "POST", path: "/v1/init", body: `{"replicas":3}`, change: dev, status: 409, code: "dev_store"},
		{method: "POST", path: "/v1/init", body: `{"replicas":3}`, change: fails(membership.ErrInCluster), status: 409,
			code: "already_in_cluster"},
		{method: "POST", path: "/v1/init", body: `{"replicas":99}`, change: fails(membership.ErrUnsuitable),
			status: 400, code: "unsuitable_layout"},
		{method: "POST", path: "/v1/init", body: `{}`, change: func(w *world) { w.facts.Zone = "" }, status: 400,
			code: "bad_request"},
		{method: "POST", path: "/v1/init", body: `{}`, change: func(w *world) { w.facts.Capacity = 0 }, status: 400,
			code: "bad_request"},
		{method: "POST", path: "/v1/join", body: join, change: dev, status: 409, code: "dev_store"},
		{method: "POST", path: "/v1/join", body: `{"token":"granary-join-x"}`, status: 400, code: "invalid_join_token"},
		{method: "POST", path: "/v1/join", body: join, change: fails(membership.ErrTokenRefused), status: 403,
			code: "join_token_refused"},
		{method: "POST", path: "/v1/join", body: join, change: fails(rpc.ErrIdentity), status: 403,
			code: "refused_by_peer"},
		{method: "POST", path: "/v1/join", body: join, change: fails(rpc.ErrUnreachable), status: 502,
			code: "peer_unreachable"},
	} {
		w := newWorld()
		if c.change != nil {
			c.change(w)
		}
		var e route.Error
		status, text := w.do(t, c.method, c.path, c.body, &e)
		if status != c.status || e.Code != c.code || e.Message == "" {
			t.Errorf("%s %s %.60s: %d %s, want %d %s", c.method, c.path, c.body, status, text, c.status, c.code)
		}
	}
}

// TestPanicFailsOnlyItsRequest checks that a panic fails one request, while a broken invariant propagates.
func TestPanicFailsOnlyItsRequest(t *testing.T) {
	w := newWorld()
	w.reconfigure(func(c *Config) { c.Buckets = panicking{fakeBuckets: w.buckets, value: "boom"} })
	if code, text := w.do(t, "GET", "/v1/buckets", "", nil); code != http.StatusInternalServerError {
		t.Errorf("after a panic: %d %s", code, text)
	}
	w.reconfigure(func(c *Config) { c.Buckets = panicking{fakeBuckets: w.buckets, value: rt.Broken{What: "x"}} })
	defer func() {
		if _, ok := recover().(rt.Broken); !ok {
			t.Error("a broken invariant was swallowed")
		}
	}()
	w.do(t, "GET", "/v1/buckets", "", nil)
}

type panicking struct {
	*fakeBuckets
	value any
}

func (p panicking) LocalBuckets() ([]bucket.Bucket, error) { panic(p.value) }

// FuzzBodies sends bodies to every operation that takes one; all answers must be JSON.
//
//fuzz:others
func FuzzBodies(f *testing.F) {
	routes := slices.DeleteFunc(slices.Sorted(maps.Keys(newWorld().routeScopes())),
		func(route string) bool { return !strings.HasPrefix(route, "P") })
	seeds := map[string]string{"POST /v1/buckets": `{"name":"docs"}`,
		"POST /v1/keys/import":        `{"id":"GKB","secret":"sixteencharacters"}`,
		"POST /v1/join":               `{"token":"granary-join-owFu","zone":"z"}`,
		"POST /v1/tokens":             `{"name":"a","scope":"read","valid_seconds":1}`,
		"PUT /v1/buckets/{name}/cors": `{"CORSRules":[{"AllowedOrigins":["*"],"AllowedMethods":["GET"]}]}`}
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
		newWorld().do(t, method, path, body, &out)
	})
}

// TestAcceptLoss checks that marking a node lost requires confirmation, and that the status shows the lost
// node and the migration progress.
func TestAcceptLoss(t *testing.T) {
	w := newWorld()
	id := w.cluster.status.Nodes[1].ID
	if status, text := w.do(t, "POST", "/v1/nodes/there/accept-loss", "{}", nil); status != 400 ||
		!strings.Contains(text, "permanently") {
		t.Errorf("without yes: %d %s", status, text)
	}
	w.must(t, "POST", "/v1/nodes/there/accept-loss", `{"yes":true}`, nil)
	if len(w.cluster.lost) != 1 || w.cluster.lost[0] != id {
		t.Errorf("gave up %v", w.cluster.lost)
	}
	w.cluster.status.Layout = &layout.Version{Number: 2, Params: w.cluster.status.Params}
	w.cluster.status.Change = &migration.Progress{From: 1, To: 2, Parts: 9, Readable: 3, Retired: 1,
		Syncing: []rt.NodeID{id}}
	var s statusapi.Status
	w.must(t, "GET", "/v1/status", "", &s)
	want := &statusapi.MigrationProgress{From: 1, To: 2, Parts: 9, Readable: 3, Retired: 1, Syncing: []string{"there"},
		Transferring: []string{}, Fencing: []string{}}
	if diff := cmp.Diff(want, s.Cluster.Migration); diff != "" {
		t.Errorf("change (-want +got):\n%s", diff)
	}
}
