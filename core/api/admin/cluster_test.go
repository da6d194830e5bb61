package admin_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/service/nodeinfo"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/world"
)

// cluster is a set of simulated nodes with their admin APIs. Requests go to the first node.
type cluster struct {
	*world.World
	t       testing.TB
	apis    []*admin.Handler // by machine
	at      int              // the machine that receives requests
	config  admin.Config
	process nodeinfo.Process  // what every node reports about its process
	tokens  map[string]string // the secret of a token for each scope; the token has the name of its scope
	log     strings.Builder
	// intercept, if not nil, sees each RPC before its handler, and fails it by returning an error.
	intercept func(method string) error
}

// aSecret is the secret of the access key GKA.
const aSecret = "the-secret-of-GKA"

// options describes nodes of 99 GB, each written as name@zone.
func options(replicas int, nodes ...string) world.Options {
	topology := netsim.Topology{Name: "test", Between: netsim.Path{Delay: time.Millisecond}}
	for _, n := range nodes {
		name, zone, _ := strings.Cut(n, "@")
		if !slices.Contains(topology.Zones, netsim.Zone{Name: zone}) {
			topology.Zones = append(topology.Zones, netsim.Zone{Name: zone})
		}
		topology.Nodes = append(topology.Nodes, netsim.Node{Name: name, Zone: zone})
	}
	o := world.DefaultOptions(1, topology)
	o.Replicas = replicas
	o.Partitions = 8
	o.Capacity = 99e9
	return o
}

func twoNodes() world.Options { return options(2, "here@paris", "there@lyon") }

// startNodes starts nodes that belong to no cluster. The named ones have encrypted disks.
func startNodes(t testing.TB, o world.Options, encrypted ...string) *cluster {
	t.Helper()
	w := &cluster{
		t:      t,
		tokens: map[string]string{},
		process: nodeinfo.Process{
			Version:       "v1",
			Name:          "here",
			Uptime:        time.Hour,
			S3Listen:      "127.0.0.1:3900",
			S3Region:      world.Region,
			MetadataFsync: true,
			BlocksFsync:   true,
			DiskTotal:     100e9,
			DiskFree:      50e9,
			Zone:          "paris",
			Capacity:      99e9,
		},
	}
	o.Sched.Log = func(l sched.LogLine) { fmt.Fprintln(&w.log, l) }
	o.Intercept = func(ctx context.Context, _ rt.NodeID, _ *world.Machine, method string,
		handle func(context.Context) error) error {
		if w.intercept != nil {
			if err := w.intercept(method); err != nil {
				return err
			}
		}
		return handle(ctx)
	}

	var err error
	w.World, err = world.New(o)
	w.check(err)
	t.Cleanup(w.Close)
	for _, m := range w.Machines {
		m.Encrypted = slices.Contains(encrypted, m.Name)
	}
	w.wait(time.Millisecond)

	w.reconfigure(func(c *admin.Config) {
		c.ProcessInfo = func(context.Context) nodeinfo.Process { return w.process }
		c.Ready = func() error { return nil }
		c.Metrics = func(bool) http.Handler { return http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}) }
	})
	return w
}

// form creates a cluster of the nodes, with the access key GKA named a, its bucket photos, and the tokens.
func (w *cluster) form() *cluster {
	w.t.Helper()
	w.check(w.FormCluster())
	w.check(w.Sched.RunUntil(time.Minute, w.Machines[0].HoldsLease))
	w.must("POST", "/v1/keys/import", `{"id":"GKA","name":"a","secret":"`+aSecret+`"}`, nil)
	w.must("POST", "/v1/buckets", `{"name":"photos"}`, nil)
	for _, scope := range route.Scopes {
		var token accessapi.Token
		w.must("POST", "/v1/tokens", fmt.Sprintf(`{"name":%q,"scope":%[1]q}`, scope), &token)
		w.tokens[scope] = token.Secret
	}
	return w
}

// newCluster returns a cluster of the nodes here and there, which both store all data.
func newCluster(t testing.TB) *cluster { return startNodes(t, twoNodes()).form() }

// newClusterOfThree is like newCluster, with a third node and three replicas.
func newClusterOfThree(t *testing.T) *cluster {
	return startNodes(t, options(3, "here@paris", "there@lyon", "third@lille")).form()
}

// reconfigure replaces the APIs with ones that have a changed configuration.
func (w *cluster) reconfigure(change func(*admin.Config)) {
	change(&w.config)
	w.apis = nil
	for _, m := range w.Machines {
		w.config.S3 = m.Node.OperatorS3()
		w.apis = append(w.apis, m.Node.Admin(w.config))
	}
}

func (w *cluster) api() *admin.Handler { return w.apis[w.at] }

func (w *cluster) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// wait advances the simulated time.
func (w *cluster) wait(d time.Duration) {
	w.t.Helper()
	w.check(w.Sched.Run(d))
}

// stopOthers stops all nodes but the first. It then cannot write, nor read in a cluster of three.
func (w *cluster) stopOthers() *cluster {
	for _, m := range w.Machines[1:] {
		w.Kill(m)
	}
	w.wait(time.Minute)
	return w
}

// endsIn reports whether end is d from now, give or take the duration of a few requests.
func (w *cluster) endsIn(end time.Time, d time.Duration) bool {
	return (end.Sub(w.Env.Wall()) - d).Abs() < time.Second
}

// run runs f as a task of the node that receives requests.
func (w *cluster) run(f func(ctx context.Context)) {
	w.t.Helper()
	env, done := w.Machines[w.at].Env, false
	env.Go("test", func() {
		f(env.Background())
		done = true
	})
	w.check(w.Sched.RunUntil(5*time.Minute, func() bool { return done }))
}

// serve passes a request to one of the API's listeners.
func (w *cluster) serve(listener http.Handler, r *http.Request) *httptest.ResponseRecorder {
	w.t.Helper()
	rec := httptest.NewRecorder()
	w.run(func(ctx context.Context) { listener.ServeHTTP(rec, r.WithContext(ctx)) })
	return rec
}

// do sends a request over the local socket, and decodes the response into out. It returns the status and the body.
func (w *cluster) do(method, path, body string, out any) (int, string) {
	w.t.Helper()
	rec := w.serve(w.api().WithoutAuth(), httptest.NewRequest(method, path, strings.NewReader(body)))
	if out != nil {
		if err := json.Unmarshal(rec.Body.Bytes(), out); err != nil {
			w.t.Fatalf("%s %s: %v in %s", method, path, err, rec.Body)
		}
	}
	return rec.Code, rec.Body.String()
}

// must is like do, but fails the test unless the request succeeds.
func (w *cluster) must(method, path, body string, out any) string {
	w.t.Helper()
	code, text := w.do(method, path, body, out)
	if code != http.StatusOK {
		w.t.Fatalf("%s %s: %d %s", method, path, code, text)
	}
	return text
}

// ask sends a request with a token from another machine.
func (w *cluster) ask(method, path, token string) *httptest.ResponseRecorder {
	w.t.Helper()
	r := httptest.NewRequest(method, path, strings.NewReader("{}"))
	r.Header.Set("Authorization", "Bearer "+token)
	return w.serve(w.api().WithTokenAuth(), r)
}

// s3Path returns the admin path of an S3 request.
func s3Path(target string) string { return "/v1/s3?request=" + url.QueryEscape(target) }

func (w *cluster) status() (s statusapi.Status) {
	w.t.Helper()
	w.must("GET", "/v1/status", "", &s)
	return s
}

// layout returns the newest layout.
func (w *cluster) layout() *layout.Version { return w.Machines[0].Node.Cluster().Layouts().Layout }

// stageCapacity stages the same capacity for all storage nodes.
func (w *cluster) stageCapacity(bytes uint64) *cluster {
	w.t.Helper()
	for _, id := range w.layout().StorageNodes() {
		w.must("POST", "/v1/layout/assign", fmt.Sprintf(`{"node":"%s","capacity_bytes":%d}`, id, bytes), nil)
	}
	return w
}

// halved returns a cluster whose staged changes halve its capacity.
func halved(t *testing.T) *cluster { return newCluster(t).stageCapacity(49.5e9) }

// forming returns a cluster that has no layout, because it has one of its two nodes.
func forming(t *testing.T) *cluster {
	w := startNodes(t, twoNodes())
	w.must("POST", "/v1/init", `{"replicas":2,"partitions":8}`, nil)
	return w
}

// placeholders turns the parameter in an operation's path into a name that does not exist.
var placeholders = strings.NewReplacer("{", "", "}", "")
