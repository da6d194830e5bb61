package integration

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	k2vclient "granary/core/api/k2v/client"
	"granary/core/cluster/membership"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/service/health"
	"granary/core/service/nodeinfo"
	"granary/core/service/warning"
	"granary/core/store/table/rowkey"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/world"
)

// congestCluster returns a cluster in which the machines with the given indexes spend a seek on every record.
func congestCluster(t *testing.T, mutant string, nodes int, congested ...int) (*testWorld, *client) {
	t.Helper()
	o := world.DefaultOptions(1, netsim.UniformTopology("near", nodes, 1, netsim.Path{Delay: 5 * time.Millisecond},
		netsim.Path{}))
	o.Replicas = nodes
	w, c := withBucket(t, o, mutant)
	c.expect(200, "PUT", "/photos/first", nil)
	for _, i := range congested {
		w.Machines[i].WriteDelay, w.Machines[i].Congested = 12*time.Millisecond, true
	}
	w.mustRun(t, 5*time.Second) // for the pings
	return w, c
}

// writeByKind makes a plain PUT, a conditional PUT or a K2V insert, depending on the task. Its error includes the code.
func (c *client) writeByKind(ctx context.Context, task int, name string) error {
	var header []string
	switch task % 3 {
	case 1:
		header = []string{"If-None-Match", "*"}
	case 2:
		items := k2vClient(c.w, c.at, c.key)
		items.Bucket = "photos"
		_, err := items.Insert(ctx, "pk", name, "", []byte("meow"))
		return err
	}
	a := &answer{ResponseRecorder: httptest.NewRecorder(), env: c.w.Sched}
	err := c.ask(ctx, a, "PUT", &url.URL{Scheme: "http", Host: "sim", Path: "/photos/" + name}, []byte("meow"), header)
	if err == nil && a.Code != http.StatusOK {
		err = fmt.Errorf("status %d: %s", a.Code, a.Body)
	}
	return err
}

// findNames returns the parts of the machine's row keys that are enclosed in parentheses and start with "name".
func findNames(t *testing.T, w *testWorld, m *world.Machine) map[string]bool {
	names := map[string]bool{}
	w.runAsClient(t, func(context.Context) error {
		return m.Node.Tables().Store.KV().View(func(r kv.Reader) error {
			r.AscendKeys([]byte{rowkey.First}, nil, func(key []byte) bool {
				if _, rest, found := strings.Cut(string(key), "(name"); found {
					rest, _, _ = strings.Cut(rest, ")")
					names["(name"+rest+")"] = true
				}
				return true
			})
			return nil
		})
	})
	return names
}

// If the quorum cannot keep up, every write either succeeds or gets SlowDown without having reached any replica, and
// clients that try again all succeed.
func TestCongestedQuorumSlowsClientsDown(t *testing.T) {
	mutant := sched.MutantsToTest("table: writes to congested replicas are not limited")[0]
	for _, tt := range []struct {
		name      string
		nodes     int
		congested []int
		lastDown  bool
		cold      bool // 64 writes take far longer than their timeout
	}{
		{name: "single node", nodes: 1, congested: []int{0}},
		{name: "several seeks for each record", nodes: 1, congested: []int{0}, cold: true},
		{name: "both other replicas", nodes: 3, congested: []int{1, 2}},
		{name: "the only other replica that is up", nodes: 3, congested: []int{1}, lastDown: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w, c := congestCluster(t, mutant, tt.nodes, tt.congested...)
			running := w.Machines
			if tt.lastDown {
				running = running[:2]
				w.Crash(w.Machines[2])
				w.mustRun(t, 30*time.Second)
			}
			const clients = 360
			writes := clients
			if tt.cold {
				w.Machines[0].WriteDelay, writes = 80*time.Millisecond, 40
			}
			accepted := map[string]bool{}
			rejected := 0
			unknown := 0
			w.measureLatenciesUntil(t, clients, func() bool { return len(accepted)+unknown >= writes },
				func(ctx context.Context, task, round int) error {
					name := fmt.Sprintf("(name%d-%d)", task, round)
					switch err := c.writeByKind(ctx, task, name); {
					case err == nil:
						accepted[name] = true
					case strings.Contains(err.Error(), "SlowDown"):
						rejected++
					case mutant != "" && strings.Contains(err.Error(), "OutcomeUnknown"):
						unknown++
					default:
						return err
					}
					return nil
				})
			if mutant != "" {
				if unknown == 0 {
					t.Error("the mutant causes no unknown outcome")
				}
				return
			}
			if rejected == 0 {
				t.Error("no write was rejected")
			}

			w.mustRun(t, 30*time.Second)
			for _, m := range running {
				stored := findNames(t, w, m)
				for name := range stored {
					if !accepted[name] {
						t.Errorf("%s has %s, which got SlowDown", m.Name, name)
					}
				}
				if len(stored) != len(accepted) {
					t.Errorf("%s has %d of the %d acknowledged writes", m.Name, len(stored), len(accepted))
				}
			}
		})
	}
}

// A request that writes several times is not rejected halfway, which would make its outcome unknown.
func TestThrottleLetsRequestsFinish(t *testing.T) {
	const tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
	for _, tt := range []struct {
		name, versioning          string
		method, path, query, body string // the ID of the version of /photos/old is appended to a query
		header                    []string
	}{
		{
			name:       "deletion of a version",
			versioning: "Enabled",
			method:     "DELETE",
			path:       "/photos/old",
			query:      "versionId=",
		},
		{
			name:       "tags of a version",
			versioning: "Enabled",
			method:     "PUT",
			path:       "/photos/old",
			query:      "tagging&versionId=",
			body:       tags,
		},
		{
			name:       "conditional write of a null version",
			versioning: "Suspended",
			method:     "PUT",
			path:       "/photos/new",
			header:     []string{"If-None-Match", "*"},
		},
		{
			name:       "move",
			versioning: "Enabled",
			method:     "PUT",
			path:       "/photos/new",
			header:     moveOf("/photos/old", "/photos/new").header,
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w, c := congestCluster(t, "", 1)
			c.expect(200, "PUT", "/photos?versioning",
				[]byte("<VersioningConfiguration><Status>"+tt.versioning+"</Status></VersioningConfiguration>"))
			version := c.expect(200, "PUT", "/photos/old", nil).Header().Get("X-Amz-Version-Id")
			target := &url.URL{Path: tt.path}
			if tt.query != "" {
				target.RawQuery = tt.query + version
			}
			w.Machines[0].WriteDelay, w.Machines[0].Congested = 40*time.Millisecond, true

			// While the request's first write is being committed, a batch takes all the room, and never ends.
			c.ok(w.Do(time.Minute, func(ctx context.Context) error {
				return rt.Each(ctx, w.Env, "client", 2, 2, func(ctx context.Context, task int) error {
					if task == 0 {
						a := &answer{ResponseRecorder: httptest.NewRecorder(), env: w.Sched}
						err := c.ask(ctx, a, tt.method, target, []byte(tt.body), tt.header)
						if err == nil && strings.Contains(a.Body.String(), "<Error>") { // a slow copy has status 200
							err = fmt.Errorf("status %d: %s", a.Code, a.Body)
						}
						return err
					}
					if err := w.Env.Sleep(ctx, 20*time.Millisecond); err != nil {
						return err
					}
					_, err := w.Machines[0].Node.Tables().Throttle().Admit(ctx, 1000,
						func(int) []byte { return make([]byte, 32) })
					return err
				})
			}))
			c.expect(http.StatusServiceUnavailable, "PUT", "/photos/later", nil)
		})
	}
}

// A disk that commits many writes together is not held to the initial limit.
func TestThrottleWidensForFastCommits(t *testing.T) {
	const (
		clients = 64
		rounds  = 12
		commit  = 100 * time.Millisecond
	)
	w, c := congestCluster(t, "", 1)
	w.Machines[0].SyncDelay, w.Machines[0].Congested = commit, true
	end := w.Sched.Now() + 2*rounds*commit // a write may wait for the previous commit too
	puts := len(w.measureLatenciesUntil(t, clients, func() bool { return w.Sched.Now() >= end },
		func(ctx context.Context, task, round int) error {
			return c.writeByKind(ctx, 0, fmt.Sprintf("(name%d-%d)", task, round))
		}))
	if puts < clients*rounds/2 {
		t.Errorf("%d PUTs in %d rounds of %d clients", puts, rounds, clients)
	}
}

// One congested replica of three delays nothing. It misses writes, is reported, and catches up.
func TestOneCongestedReplicaDelaysNothing(t *testing.T) {
	const clients, duration = 128, 150 * time.Millisecond
	countPuts := func(w *testWorld, c *client) int {
		end := w.Sched.Now() + duration
		return len(w.measureLatenciesUntil(t, clients, func() bool { return w.Sched.Now() >= end },
			func(ctx context.Context, task, round int) error {
				return c.writeByKind(ctx, 0, fmt.Sprintf("(name%d-%d)", task, round))
			}))
	}
	without := countPuts(congestCluster(t, "", 3))
	w, c := congestCluster(t, "", 3, 2)
	slow := w.Machines[2]
	with := countPuts(w, c)
	if 5*with < 4*without {
		t.Errorf("%d PUTs with a congested replica, and %d without", with, without)
	}

	w.mustRun(t, 12*time.Second) // the calls time out
	if got := len(findNames(t, w, slow)); got >= with {
		t.Fatalf("the congested replica has kept up with %d PUTs", got)
	}
	w.mustRun(t, 3*time.Minute)
	if got := len(findNames(t, w, slow)); got != with {
		t.Errorf("the congested replica has %d of %d objects", got, with)
	}

	// A real node reports its congestion in its own warnings, and in its pings. A probe has only the latter to go by.
	w.EditProcessInfo = func(_ context.Context, m *world.Machine, p *nodeinfo.Process) {
		if m == slow {
			p.Warnings.Add(health.Warning{Kind: warning.MetadataDiskSlow, Title: "the metadata disk is the bottleneck"})
		}
	}
	slow.Node.Cluster().Disks().SetDiskState(slow.Node.Env().Self(), membership.MetadataSlow)
	w.mustRun(t, 3*time.Second)
	for _, query := range []string{"", "&probe"} {
		if s, _ := c.timeStatus(query); !s.Warnings.HasKind(warning.MetadataDiskSlow) {
			t.Errorf("with the query %q, another node's status has the warnings %v", query, s.Warnings)
		}
	}
}

// A K2V batch succeeds although its replica needs longer for all items than one write may take.
func TestLargeItemBatchOnCongestedDisk(t *testing.T) {
	w, c := congestCluster(t, "", 1, 0)
	w.Machines[0].WriteDelay = 50 * time.Millisecond
	items := k2vClient(c.w, c.at, c.key)
	items.Bucket = "photos"
	batch := make([]k2vclient.BatchWrite, 300)
	for i := range batch {
		batch[i] = k2vclient.BatchWrite{PK: "pk", SK: fmt.Sprintf("(name%d)", i), Value: []byte("meow")}
	}
	c.ok(w.Do(5*time.Minute, func(ctx context.Context) error { return items.InsertBatch(ctx, batch) }))
	if stored := len(findNames(t, w, w.Machines[0])); stored != len(batch) {
		t.Errorf("%d of %d items were stored", stored, len(batch))
	}
}
