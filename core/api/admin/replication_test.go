package admin_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/sim/world"
)

// TestReplicationStatus checks that no response contains the secret of the target, and that the read scope sees the
// backlog but no object keys. The target is another bucket of the same node, and refuses one object.
func TestReplicationStatus(t *testing.T) {
	w := startNodes(t, options(1, "here@paris")).form()
	w.must("POST", "/v1/buckets", `{"name":"copy"}`, nil)
	w.Outside["target"] = http.HandlerFunc(func(resp http.ResponseWriter, r *http.Request) {
		if r.Method == "PUT" && strings.Contains(r.URL.Path, "salaries") {
			http.Error(resp, "salaries.pdf is refused", http.StatusForbidden)
			return
		}
		w.Machines[0].Node.S3().ServeHTTP(resp, r)
	})
	const path = "/v1/buckets/photos/replication"
	text := w.must("PUT", path, fmt.Sprintf(`{"endpoint":"http://target","bucket":"copy","region":%q,"key":"GKA",`+
		`"secret":%q}`, world.Region, aSecret), nil)
	w.wait(time.Minute)
	w.must("PUT", s3Path("/photos/salaries.pdf"), "data", nil)
	w.wait(time.Minute)

	var got bucketapi.ReplicationTarget
	text += w.must("GET", path, "", &got) + w.must("GET", "/v1/buckets/photos", "", nil)
	if s := got.State; got.Endpoint != "http://target" || got.Bucket != "copy" || got.Key != "GKA" || s.Pending != 1 ||
		s.Lag != 60 || s.Failed != 1 || len(s.PendingKeys) != 1 || s.PendingKeys[0].Key != "salaries.pdf" ||
		!w.endsIn(s.PendingKeys[0].Since, -time.Minute) || s.PendingKeys[0].Error == "" {
		t.Errorf("got %s", text)
	}
	if strings.Contains(text, aSecret) {
		t.Errorf("the secret is shown: %s", text)
	}

	// After a restart, the node cannot even probe the target, which is an error of the whole replication.
	delete(w.Outside, "target")
	w.Restart(w.Machines[0], w.Machines[0].Env)
	w.wait(3 * time.Minute)
	w.reconfigure(func(*admin.Config) {})
	for scope, sees := range map[string]bool{"read": false, "keys": true} {
		text := w.ask("GET", path, w.tokens[scope]).Body.String()
		if !strings.Contains(text, `"pending":1`) || !strings.Contains(text, `"error"`) ||
			strings.Contains(text, "salaries") != sees || strings.Contains(text, "no server answers") != sees {
			t.Errorf("scope %s: %s", scope, text)
		}
	}
	w.must("DELETE", path, "", nil)
	if text := w.must("GET", path, "", nil); strings.Contains(text, "endpoint") {
		t.Errorf("after the end: %s", text)
	}
}
