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
		{"/v1/status", near, "", 401},
		{"/v1/status", far, "", 401},
		{"/v1/status", far, "Bearer wrong", 401},
		{"/v1/status", far, "Bearer ", 401},
		{"/v1/status", far, "for admin", 401},
		{"/v1/status", far, "Basic for admin", 401},
		{"/v1/status", far, "Bearer for admin", 200},
		{"/v1/status", far, "bearer for admin", 200},
		{"/v1/keys", near, "", 401},
		{"/nowhere", far, "", 401},
		{"/metrics", far, "", 401},
		{"/metrics", far, "Bearer for admin", 200},
		{"/metrics", near, "", 200},
		{"/metrics", "[::1]:9", "", 200},
		{"/metrics", "nonsense", "", 401},
		{"/metrics/../v1/status", near, "", 401},
		{"//v1/status", near, "", 401},
		{"/livez", far, "", 200},
		{"/readyz", far, "", 200},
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
	var s Status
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
		var s Status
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
	var s Status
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
		var got Status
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
	var got Status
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
	var b Bucket
	w.must(t, "PUT", "/v1/buckets/photos/policy", `{"policy":`+document+`}`, nil)
	w.must(t, "GET", "/v1/buckets/photos", "", &b)
	if string(b.Policy) != document || b.Public {
		t.Errorf("public %v, policy %s", b.Public, b.Policy)
	}
	for request, want := range map[string]AccessDecision{
		`{"action":"s3:ListBucket","source_ip":"192.0.2.7","prefix":"web/"}`: {true,
			"statement 1 (lan) of the policy", ""},
		`{"action":"s3:ListBucket","source_ip":"192.0.2.7"}`: {false,
			"no grant and no statement of the policy allows it", ""},
		`{"key":"GKA","action":"s3:GetObject","object":"a"}`: {true, "the read permission of key a", ""},
	} {
		var got AccessDecision
		if w.must(t, "POST", "/v1/buckets/photos/explain", request, &got); got != want {
			t.Errorf("%s: %+v, want %+v", request, got, want)
		}
	}
	b = Bucket{}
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
		var got AccessDecision
		w.must(t, "POST", "/v1/buckets/photos/explain", `{"key":"GKA","action":"s3:GetObject","object":"a"}`, &got)
		if got.Allowed || strings.Contains(got.Warning, "deny s3:GetObjectVersion") != warns {
			t.Errorf("Deny of %s: %+v", action, got)
		}
	}
}

func TestBuckets(t *testing.T) {
	w := newWorld()
	var b Bucket
	w.must(t, "POST", "/v1/buckets", `{"name":"docs"}`, &b)
	if b.Owner != "GKA" {
		t.Errorf("the owner is %q, want the only key", b.Owner)
	}
	w.must(t, "POST", "/v1/keys", `{"name":"b"}`, nil)
	w.must(t, "POST", "/v1/buckets/docs/allow", `{"key":"GKNEW","read":true}`, nil)
	w.must(t, "POST", "/v1/buckets/docs/allow", `{"key":"GKNEW","write":true}`, &b)
	w.must(t, "POST", "/v1/buckets/docs/deny", `{"key":"a","owner":true,"write":true}`, nil)
	w.must(t, "GET", "/v1/buckets/docs", "", &b)
	want := []Grant{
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
	var none Bucket
	w.must(t, "PUT", "/v1/buckets/docs/cors", `{}`, nil)
	if w.must(t, "GET", "/v1/buckets/docs", "", &none); len(none.Rules) > 0 {
		t.Errorf("rules that were taken away: %+v", none.Rules)
	}
	w.must(t, "DELETE", "/v1/buckets/docs", "", nil)
	var list []Bucket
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
	var token JoinToken
	w.must(t, "POST", "/v1/nodes", "", &token)
	if got, err := membership.ParseToken(token.Token); err != nil || got.Addr != token.Address {
		t.Errorf("token %+v: %v", token, err)
	}
	kept := 0
	w.api.OnJoin = func() error { kept++; return nil }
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
		{"GET", "/v1/nothing", "", nil, 404, "no_such_path"},
		{"PUT", "/v1/status", "", nil, 404, "no_such_path"},
		{"POST", "/v1/buckets", "", nil, 400, "bad_request"},
		{"POST", "/v1/buckets", `{"name":"docs"`, nil, 400, "bad_request"},
		{"POST", "/v1/buckets", `{"name":"docs"} x`, nil, 400, "bad_request"},
		{"POST", "/v1/buckets", `{"name":"docs","colour":1}`, nil, 400, "bad_request"},
		{"GET", "/v1/status", `{"x":1}`, nil, 400, "bad_request"},
		{"POST", "/v1/buckets", `"` + strings.Repeat("x", BodyMax) + `"`, nil, 413, "body_too_large"},
		{"POST", "/v1/buckets", `{"name":"Docs"}`, nil, 400, "invalid_bucket_name"},
		{"POST", "/v1/buckets", `{"name":"photos"}`, nil, 409, "bucket_exists"},
		{"POST", "/v1/buckets", `{"name":"docs","owner":"GKX"}`, nil, 404, "no_such_key"},
		{"POST", "/v1/buckets", `{"name":"docs"}`, func(w *world) { w.buckets.keys = nil }, 400,
			"bad_request"},
		{"GET", "/v1/buckets/docs", "", nil, 404, "no_such_bucket"},
		{"DELETE", "/v1/buckets/full", "", func(w *world) {
			w.buckets.Create(context.Background(), "full", "GKA")
		}, 409,
			"bucket_not_empty"},
		{"POST", "/v1/buckets/photos/allow", `{"key":"GKX","read":true}`, nil, 404, "no_such_key"},
		{"POST", "/v1/buckets/photos/allow", `{"key":"GKA"}`, nil, 400, "bad_request"},
		{"POST", "/v1/buckets/photos/deny", `{"read":true}`, nil, 400, "bad_request"},
		{"PUT", "/v1/buckets/docs/cors", `{}`, nil, 404, "no_such_bucket"},
		{"PUT", "/v1/buckets/docs/consistency", `{"level":"monotonic"}`, nil, 404, "no_such_bucket"},
		{"PUT", "/v1/buckets/docs/quota", `{"quota_bytes":1}`, nil, 404, "no_such_bucket"},
		{"PUT", "/v1/buckets/photos/quota", `{}`, nil, 400, "bad_request"},
		{"PUT", "/v1/buckets/docs/notifications", `{"url":"http://a"}`, nil, 404, "no_such_bucket"},
		{"DELETE", "/v1/buckets/docs/notifications", "", nil, 404, "no_such_bucket"},
		{"PUT", "/v1/keys/GKX/quota", `{"quota_bytes":1}`, nil, 404, "no_such_key"},
		{"PUT", "/v1/buckets/photos/consistency", `{"level":"strong"}`, nil, 400, "invalid_consistency"},
		{"PUT", "/v1/buckets/photos/cors", `{"CORSRules":[{"AllowedOrigins":["*"]}]}`, nil, 400,
			"invalid_cors_rules"},
		{"PUT", "/v1/buckets/photos/policy", `{"policy":{"Statement":[]}}`, nil, 400, "malformed_policy"},
		{"PUT", "/v1/buckets/docs/policy", `{}`, nil, 404, "no_such_bucket"},
		{"POST", "/v1/buckets/docs/explain", `{"action":"s3:GetObject"}`, nil, 404, "no_such_bucket"},
		{"POST", "/v1/buckets/photos/explain", `{"key":"GKX","action":"s3:ListBucket"}`, nil, 404,
			"no_such_key"},
		{"POST", "/v1/buckets/photos/explain", `{"action":"GetObject","object":"a"}`, nil, 400,
			"bad_request"},
		{"POST", "/v1/buckets/photos/explain", `{"action":"s3:GetObject"}`, nil, 400, "bad_request"},
		{"POST", "/v1/buckets/photos/explain", `{"action":"s3:ListBucket","object":"a"}`, nil, 400,
			"bad_request"},
		{"POST", "/v1/buckets/photos/explain", `{"action":"s3:ListBucket","source_ip":"home"}`, nil, 400,
			"bad_request"},
		{"GET", "/v1/keys/GKX", "", nil, 404, "no_such_key"},
		{"DELETE", "/v1/keys/GKX", "", nil, 404, "no_such_key"},
		{"POST", "/v1/keys", `{"secret":"sixteencharacters"}`, nil, 400, "bad_request"},
		{"POST", "/v1/keys", `{"name":"` + strings.Repeat("x", keyNameMax+1) + `"}`, nil, 400, "bad_request"},
		{"POST", "/v1/keys/import", `{"id":"GKB"}`, nil, 400, "bad_request"},
		{"POST", "/v1/keys/import", `{"id":"GKB","secret":"short"}`, nil, 400, "bad_request"},
		{"POST", "/v1/keys/import", `{"id":"G/B","secret":"sixteencharacters"}`, nil, 400, "bad_request"},
		{"POST", "/v1/keys/import", `{"id":"GKA","secret":"sixteencharacters"}`, nil, 409, "key_exists"},
		{"GET", "/v1/keys", "", func(w *world) { w.buckets.err = errors.New("disk on fire") }, 500,
			"internal"},
		{"GET", "/v1/buckets/photos", "", func(w *world) { w.buckets.err = &quorum.Error{Op: "read"} }, 503,
			"unavailable"},
		{"DELETE", "/v1/buckets/photos", "",
			func(w *world) { w.buckets.err = &quorum.Error{Op: "write", Unknown: true} }, 503,
			"outcome_unknown"},
		{"GET", "/v1/layout", "", alone, 409, "no_cluster"},
		{"POST", "/v1/layout/assign", `{"node":"here"}`, alone, 409, "no_cluster"},
		{"POST", "/v1/layout/assign", `{"node":"nowhere"}`, nil, 404, "no_such_node"},
		{"POST", "/v1/layout/assign", `{"node":"aea"}`, nil, 404, "no_such_node"},
		{"POST", "/v1/layout/assign", `{"node":"same"}`, func(w *world) {
			w.cluster.status.Nodes[0].Member.Name, w.cluster.status.Nodes[1].Member.Name = "same", "same"
		}, 409, "ambiguous_node"},
		{"GET", "/v1/keys/twins", "", func(w *world) {
			w.buckets.keys = []identity.Key{{ID: "GKA", Name: "twins"}, {ID: "GKB", Name: "twins"}}
		}, 409, "ambiguous_key"},
		{"POST", "/v1/layout/assign", `{"node":"here","gateway":true,"capacity_bytes":1}`, nil, 400,
			"bad_request"},
		{"POST", "/v1/layout/assign", `{"node":"here"}`, dev, 409, "dev_store"},
		{"POST", "/v1/layout/apply", "", alone, 409, "no_cluster"},
		{"POST", "/v1/layout/apply", "", nil, 503, "not_ready"},
		{"POST", "/v1/layout/apply", `{"version":9}`, staged, 409, "layout_changed"},
		{"POST", "/v1/layout/apply", "", staged, 409, "confirmation_required"},
		{"POST", "/v1/layout/apply", `{"confirm":"x"}`, staged, 400, "bad_request"},
		{"GET", "/v1/layout/plan", "", alone, 409, "no_cluster"},
		{"GET", "/v1/layout/plan?bandwidth=fast", "", staged, 400, "bad_request"},
		{"GET", "/v1/layout/explain", "", alone, 409, "no_cluster"},
		{"GET", "/v1/layout/explain", "", nil, 400, "unsuitable_layout"},
		{"GET", "/v1/layout/explain/nowhere", "", staged, 404, "no_such_node"},
		{"POST", "/v1/layout/simulate", `{}`, alone, 409, "no_cluster"},
		{"POST", "/v1/layout/simulate", "", staged, 400, "bad_request"},
		{"POST", "/v1/layout/capacity-plan", `{"target_bytes":9,"prices":{"lyon":1}}`, alone, 409, "no_cluster"},
		{"POST", "/v1/layout/capacity-plan", "", staged, 400, "bad_request"},
		{"POST", "/v1/layout/capacity-plan", `{"prices":{"lyon":1}}`, staged, 400, "bad_request"},
		{"POST", "/v1/layout/capacity-plan", `{"target_bytes":9,"prices":{"nowhere":1}}`, staged, 400, "bad_request"},
		{"POST", "/v1/layout/capacity-plan", `{"target_bytes":9,"prices":{"lyon":-1}}`, staged, 400, "bad_request"},
		{"POST", "/v1/layout/capacity-plan", `{"target_bytes":9,"new_nodes":{"lyon":-1}}`, staged, 400, "bad_request"},
		{"POST", "/v1/layout/capacity-plan", `{"target_bytes":200000000000,"prices":{"lyon":1}}`, staged, 409,
			"unreachable_target"},
		{"POST", "/v1/layout/simulate", `{"remove":["nowhere"]}`, staged, 404, "no_such_node"},
		{"POST", "/v1/layout/simulate", `{"remove":["there","there"]}`, staged, 404, "no_such_node"},
		{"POST", "/v1/layout/simulate", `{"remove":["there"]}`, staged, 400, "unsuitable_layout"},
		{"POST", "/v1/layout/simulate", `{"replicas":99}`, staged, 400, "unsuitable_layout"},
		{"POST", "/v1/layout/simulate", `{"add":[{"name":"there","zone":"x"}]}`, staged, 400, "bad_request"},
		{"POST", "/v1/layout/simulate", `{"add":[{"zone":"x"}]}`, staged, 400, "bad_request"},
		{"POST", "/v1/layout/simulate", `{"add":[{"name":"new","zone":" x"}]}`, staged, 400, "bad_request"},
		{"POST", "/v1/layout/apply", "", fails(membership.ErrHasData), 409, "node_has_data"},
		{"POST", "/v1/layout/apply", "", fails(membership.ErrChanged), 409, "layout_changed"},
		{"POST", "/v1/layout/apply", "", func(w *world) {
			w.cluster.live()
			w.cluster.want(func(r *layout.Role) { r.Capacity = 0 })
		}, 400, "unsuitable_layout"},
		{"POST", "/v1/layout/remove", `{"node":"nowhere"}`, nil, 404, "no_such_node"},
		{"POST", "/v1/layout/remove", `{"node":"there"}`, fails(membership.ErrNotMember), 404,
			"no_such_node"},
		{"POST", "/v1/layout/remove", `{"node":"there"}`, dev, 409, "dev_store"},
		{"POST", "/v1/layout/remove", "", nil, 400, "bad_request"},
		{"POST", "/v1/layout/params", `{}`, nil, 400, "bad_request"},
		{"POST", "/v1/layout/params", `{"replicas":"three"}`, nil, 400, "bad_request"},
		{"POST", "/v1/layout/params", `{"replicas":99}`, fails(membership.ErrUnsuitable), 400,
			"unsuitable_layout"},
		{"POST", "/v1/layout/params", `{"replicas":3}`, alone, 409, "no_cluster"},
		{"POST", "/v1/layout/revert", `{"to":3}`, fails(migration.ErrNoVersion), 404, "no_such_version"},
		{"POST", "/v1/layout/revert", "", fails(membership.ErrNoLayout), 503, "not_ready"},
		{"POST", "/v1/layout/revert", "", dev, 409, "dev_store"},
		{"GET", "/v1/layout/history", "", alone, 409, "no_cluster"},
		{"POST", "/v1/layout/apply", "", fails(membership.ErrNotReady), 503, "not_ready"},
		{"POST", "/v1/layout/apply", "", fails(context.DeadlineExceeded), 504, "timeout"},
		{"DELETE", "/v1/nodes/nowhere", "", nil, 404, "no_such_node"},
		{"DELETE", "/v1/nodes/there", "", fails(membership.ErrHasData), 409, "node_has_data"},
		{"POST", "/v1/nodes", "", dev, 409, "dev_store"},
		{"POST", "/v1/nodes", "", fails(membership.ErrNoCluster), 409, "no_cluster"},
		{"POST", "/v1/init", `{"replicas":3}`, dev, 409, "dev_store"},
		{"POST", "/v1/init", `{"replicas":3}`, fails(membership.ErrInCluster), 409, "already_in_cluster"},
		{"POST", "/v1/init", `{"replicas":99}`, fails(membership.ErrUnsuitable), 400, "unsuitable_layout"},
		{"POST", "/v1/init", `{}`, func(w *world) { w.facts.Zone = "" }, 400, "bad_request"},
		{"POST", "/v1/init", `{}`, func(w *world) { w.facts.Capacity = 0 }, 400, "bad_request"},
		{"POST", "/v1/join", join, dev, 409, "dev_store"},
		{"POST", "/v1/join", `{"token":"granary-join-x"}`, nil, 400, "invalid_join_token"},
		{"POST", "/v1/join", join, fails(membership.ErrTokenRefused), 403, "join_token_refused"},
		{"POST", "/v1/join", join, fails(rpc.ErrIdentity), 403, "refused_by_peer"},
		{"POST", "/v1/join", join, fails(rpc.ErrUnreachable), 502, "peer_unreachable"},
	} {
		w := newWorld()
		if c.change != nil {
			c.change(w)
		}
		var e Error
		status, text := w.do(t, c.method, c.path, c.body, &e)
		if status != c.status || e.Code != c.code || e.Message == "" {
			t.Errorf("%s %s %.60s: %d %s, want %d %s", c.method, c.path, c.body, status, text, c.status, c.code)
		}
	}
}

// TestPanicFailsOnlyItsRequest checks that a panic fails one request, while a broken invariant propagates.
func TestPanicFailsOnlyItsRequest(t *testing.T) {
	w := newWorld()
	w.api.Buckets = panicking{fakeBuckets: w.buckets, value: "boom"}
	if code, text := w.do(t, "GET", "/v1/buckets", "", nil); code != http.StatusInternalServerError {
		t.Errorf("after a panic: %d %s", code, text)
	}
	w.api.Buckets = panicking{fakeBuckets: w.buckets, value: rt.Broken{What: "x"}}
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
	routes := slices.DeleteFunc(slices.Sorted(maps.Keys(newWorld().api.scopes)),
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
	var s Status
	w.must(t, "GET", "/v1/status", "", &s)
	want := &MigrationProgress{From: 1, To: 2, Parts: 9, Readable: 3, Retired: 1, Syncing: []string{"there"},
		Transferring: []string{}, Fencing: []string{}}
	if diff := cmp.Diff(want, s.Cluster.Migration); diff != "" {
		t.Errorf("change (-want +got):\n%s", diff)
	}
}
