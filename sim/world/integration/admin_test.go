package integration

import (
	"context"
	"encoding/json"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/route"
	"granary/core/rt"
	"granary/core/service/diagnosis"
	"granary/core/service/restart"
	"granary/sim/sched"
	"granary/sim/world"
)

// When three nodes request permission to stop simultaneously, only one gets it. The next gets it once the
// first is back or has failed to stop in time.
func TestOnlyOneNodeStopsAtATime(t *testing.T) {
	for seed := range uint64(5) {
		w, c := withBucket(t, threeSites(seed))
		w.mustRun(t, 5*time.Second)
		var may []int
		w.runAsClient(t, func(ctx context.Context) error {
			return rt.Each(ctx, w.Env, "ask", 3, 3, func(ctx context.Context, i int) error {
				rec, s := httptest.NewRecorder(), diagnosis.StopCheck{}
				err := w.ServeAdminForTest(ctx, w.Machines[i], rec,
					httptest.NewRequest("POST", "/v1/stop-permits", nil))
				if json.Unmarshal(rec.Body.Bytes(), &s); s.OKToStop {
					may = append(may, i)
				}
				return err
			})
		})
		if len(may) != 1 {
			t.Fatalf("seed %d: the nodes %v may stop", seed, may)
		}
		first, second := w.Machines[may[0]], w.Machines[(may[0]+1)%3]
		asks := func(method, path string, waitsFor *world.Machine) {
			t.Helper()
			s := answerOf[diagnosis.StopCheck](c, method, path, "")
			if s.OKToStop != (waitsFor == nil) ||
				(!s.OKToStop && !strings.Contains(s.Until, "permit of "+waitsFor.Name)) {
				t.Fatalf("seed %d: %s %s: %+v", seed, method, path, s)
			}
		}
		asks("POST", "/v1/nodes/"+second.Name+"/restart", first)
		asks("POST", "/v1/nodes/"+first.Name+"/restart", nil)
		if w.mustRun(t, 20*time.Second); first.Boots() != 2 || second.Boots() != 1 {
			t.Fatalf("seed %d: %d and %d starts", seed, first.Boots(), second.Boots())
		}
		asks("GET", "/v1/ok-to-stop?node="+first.Name, nil) // which gives no permit
		asks("POST", "/v1/stop-permits?zone="+second.Zone, nil)
		asks("GET", "/v1/ok-to-stop?node="+first.Name, second)
		w.mustRun(t, restart.PermitTTL)
		asks("POST", "/v1/stop-permits?node="+first.Name, nil)
	}
}

// Requests for missing resources are not logged as failures, but other denied requests are.
func TestNotFoundIsNotLogged(t *testing.T) {
	o, failures := threeSites(1), 0
	o.Sched.Log = func(l sched.LogLine) { failures += strings.Count(l.String(), "request failed") }
	_, c := withBucket(t, o)
	c.expect(404, "GET", "/photos/none", nil)
	c.expect(400, "GET", "/photos/none?partNumber=x", nil)
	if failures != 1 {
		t.Errorf("%d lines", failures)
	}
}

// A revoked key disappears from the permissions of its buckets on all nodes.
func TestRevokedKeyLeavesBuckets(t *testing.T) {
	w, c := withBucket(t, threeSites(1))
	answerOf[accessapi.Key](c, "POST", "/v1/keys", `{"name":"ben"}`)
	before := answerOf[bucketapi.Bucket](c, "POST", "/v1/buckets/photos/allow", `{"key":"ben","read":true}`)
	answerOf[route.EmptyResponse](c, "DELETE", "/v1/keys/ben", "")
	w.mustRun(t, time.Second)
	after := answerOf[bucketapi.Bucket](c.from(2), "GET", "/v1/buckets/photos", "")
	if len(before.Grants) != 2 || len(after.Grants) != 1 {
		t.Errorf("before %v, after %v", before.Grants, after.Grants)
	}
}
