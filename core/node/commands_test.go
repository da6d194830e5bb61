package node_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin"
	"granary/core/node"
	"granary/core/service/nodeinfo"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/world"
)

var adminConfig = admin.Config{
	ProcessInfo: func(context.Context) (p nodeinfo.Process) { return p },
	Ready:       func() error { return nil },
}

// adminCluster is a cluster of three nodes, 20 ms apart, that is driven through the admin API.
type adminCluster struct {
	t *testing.T
	*world.World
}

// newAdminCluster returns a cluster in which anna has a grant on the bucket photos, and can read one prefix.
func newAdminCluster(t *testing.T, mutant string) *adminCluster {
	t.Helper()
	testtier.SkipSlow(t)
	path := netsim.Path{Delay: 10 * time.Millisecond}
	o := world.DefaultOptions(1, netsim.UniformTopology("town", 3, 1, path, netsim.Path{}))
	if mutant != "" {
		o.Sched.Mutants = []string{mutant}
	}
	cluster, err := world.New(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	if err := cluster.FormCluster(); err != nil {
		t.Fatal(err)
	}
	if _, err := cluster.MakeBucket("photos"); err != nil {
		t.Fatal(err)
	}

	w := &adminCluster{t, cluster}
	w.mustSend(command{"POST", "identities", `{"id":"user/anna"}`})
	w.mustSend(command{"POST", "buckets/photos/allow", `{"key":"user/anna","read":true,"write":true}`})
	w.mustSend(command{"POST", "buckets/photos/allow", `{"key":"user/anna","read":true,"prefix":"a/"}`})
	return w
}

// must runs f as a task of node i.
func (tc *adminCluster) must(i int, f func(context.Context, *node.Node) error) {
	tc.t.Helper()
	err := tc.Do(time.Minute, func(ctx context.Context) error { return tc.RunOn(ctx, tc.Machines[i], f) })
	if err != nil {
		tc.t.Fatal(err)
	}
}

func (tc *adminCluster) run(d time.Duration) {
	tc.t.Helper()
	if err := tc.Sched.Run(d); err != nil {
		tc.t.Fatal(err)
	}
}

// command is a request to the admin API, with a path below /v1/.
type command struct{ method, path, body string }

// sendTogether sends commands at the same time, spread over all nodes, and returns their statuses and bodies.
func (tc *adminCluster) sendTogether(commands ...command) []*httptest.ResponseRecorder {
	tc.t.Helper()
	responses, left := make([]*httptest.ResponseRecorder, len(commands)), len(commands)
	for i, c := range commands {
		m := tc.Machines[i%len(tc.Machines)]
		responses[i] = httptest.NewRecorder()
		m.Env.Go("command", func() {
			r := httptest.NewRequestWithContext(m.Env.Background(), c.method, "/v1/"+c.path, strings.NewReader(c.body))
			m.Node.Admin(adminConfig).WithoutAuth().ServeHTTP(responses[i], r)
			left--
		})
	}
	if err := tc.Sched.RunUntil(time.Minute, func() bool { return left == 0 }); err != nil {
		tc.t.Fatal(err)
	}
	return responses
}

// mustSend is sendTogether for commands that have to succeed.
func (tc *adminCluster) mustSend(commands ...command) {
	tc.t.Helper()
	for i, resp := range tc.sendTogether(commands...) {
		if resp.Code != http.StatusOK {
			tc.t.Fatalf("%v: %d %s", commands[i], resp.Code, resp.Body)
		}
	}
}

// photos returns the bucket of that name, as read from a quorum.
func (tc *adminCluster) photos() (b bucket.Bucket) {
	tc.t.Helper()
	tc.must(2, func(ctx context.Context, n *node.Node) (err error) {
		b, err = n.Buckets().ByNameFromQuorum(ctx, "photos")
		return err
	})
	return b
}

func TestParallelCommands(t *testing.T) {
	// each returns a command for each of six numbers, which replace # in the path and the body.
	each := func(method, path, body string) (all []command) {
		for i := range 6 {
			number := strings.NewReplacer("#", fmt.Sprint(i))
			all = append(all, command{method, number.Replace(path), number.Replace(body)})
		}
		return all
	}
	const photos, prefixGrant = "buckets/photos/", `{"key":"user/u#","write":true,"prefix":"u/"}`
	principals := func(b bucket.Bucket) int { return len(b.Policy.AccessKeys()) - 1 }
	steps := []struct {
		commands []command
		count    func(bucket.Bucket) int
		want     int
	}{
		{commands: each("POST", "identities", `{"id":"user/u#"}`), count: principals},
		{commands: each("POST", photos+"allow", prefixGrant), count: principals, want: 6},
		{
			commands: slices.Concat(each("POST", photos+"deny", prefixGrant)[:3],
				each("DELETE", "identities/user%2Fu#", "")[3:]),
			count: principals,
		},
		{
			commands: each("POST", photos+"tags", `{"set":{"t#":"v"}}`),
			want:     6,
			count:    func(b bucket.Bucket) int { return len(b.Tags) },
		},
		{
			commands: each("POST", photos+"cors/rules", `{"AllowedOrigins":["https://o#"],"AllowedMethods":["GET"]}`),
			want:     6,
			count:    func(b bucket.Bucket) int { return len(b.CORS) },
		},
		{
			commands: each("POST", photos+"lifecycle/rules", `{"prefix":"p#/","days":1}`),
			want:     6,
			count:    func(b bucket.Bucket) int { return len(b.Lifecycle) },
		},
		{
			commands: each("PUT", photos+"notifications", `{"url":"https://hook#.example.org"}`),
			want:     6,
			count:    func(b bucket.Bucket) int { return len(b.PrivateWebhooks) },
		},
		{
			commands: []command{{"PUT", photos + "quota", `{"quota_bytes":1}`},
				{"PUT", photos + "quota", `{"quota_objects":1}`}},
			want:  2,
			count: func(b bucket.Bucket) int { return int(b.Quota.Bytes + b.Quota.Objects) },
		},
		{
			commands: []command{{"POST", photos + "deny", `{"key":"user/anna","read":true}`},
				{"POST", photos + "deny", `{"key":"user/anna","write":true}`}},
			want:  1,
			count: func(b bucket.Bucket) int { return len(b.Grants) },
		},
	}

	for _, mutant := range sched.MutantsToTest("edit lock: edits are not serialized") {
		w := newAdminCluster(t, mutant)
		var problems []string
		for _, step := range steps {
			for i, resp := range w.sendTogether(step.commands...) {
				if resp.Code != http.StatusOK && mutant == "" {
					t.Errorf("%v: %d %s", step.commands[i], resp.Code, resp.Body)
				}
			}
			if got := step.count(w.photos()); got != step.want {
				problems = append(problems, fmt.Sprintf("%v: counted %d, want %d", step.commands[0], got, step.want))
			}
		}
		if (problems == nil) != (mutant == "") {
			t.Errorf("with mutant %q: %q", mutant, problems)
		}
	}
}

func TestEditsOfOutdatedValues(t *testing.T) {
	for _, c := range []struct {
		mutant string
		holds  func(*adminCluster) bool
	}{
		{
			mutant: "admin: the previous value is not checked",
			holds: func(w *adminCluster) bool {
				w.mustSend(command{"POST", "buckets/photos/website/edit", `{"index":"a","previous":null}`})
				w.mustSend(command{"POST", "buckets/photos/lifecycle/edit", `{"id":"r","days":1,"previous":null}`})
				outdated := w.sendTogether(command{"PUT", "buckets/photos/policy", `{"previous":null}`},
					command{"POST", "buckets/photos/website/edit", `{"index":"b","previous":{"index":"c"}}`},
					command{"POST", "buckets/photos/lifecycle/edit", `{"id":"r","days":2,"previous":null}`},
					command{"POST", "buckets/photos/lifecycle/remove", `{"id":"r","previous":{"id":"r","days":3}}`})
				if slices.ContainsFunc(outdated, func(r *httptest.ResponseRecorder) bool { return r.Code != 409 }) {
					return false
				}
				w.mustSend(command{"PUT", "buckets/photos/policy", `{"previous":` + w.photos().Policy.Document() + `}`},
					command{"POST", "buckets/photos/lifecycle/remove", `{"id":"r","previous":{"days":1,"id":"r"}}`})
				return true
			},
		},
		{
			mutant: "admin: an import writes the local copy back",
			holds: func(w *adminCluster) bool {
				const key = `{"id":"GKAPP","secret":"0123456789abcdef0123456789abcdef","name":"%s"}`
				w.mustSend(command{"POST", "keys/import", fmt.Sprintf(key, "old")})
				w.run(time.Second)

				w.Machines[1].Node.Tables().StoreLocallyFirstForTest() // so that it has the quota before node 0 does

				// The quota changes at successive moments of the import, and so also after node 0 has caught up.
				for quota := int64(1); quota <= 8; quota++ {
					m, name := w.Machines[1], fmt.Sprint("new", quota)
					m.Env.Go("set the quota", func() {
						ctx := m.Env.Background()
						_ = m.Env.Sleep(ctx, time.Duration(quota-1)*6*time.Millisecond)
						if _, err := m.Node.Buckets().SetKeyQuota(ctx, "GKAPP", quota); err != nil {
							w.t.Error(err)
						}
					})
					w.mustSend(command{"POST", "keys/import", fmt.Sprintf(key, name)})
					w.run(time.Second)
					k, _ := w.Machines[0].Node.Identities().LocalKey("GKAPP")
					if k.Name != name || k.QuotaBytes != quota {
						return false
					}
				}
				return true
			},
		},
	} {
		for _, mutant := range sched.MutantsToTest(c.mutant) {
			if holds := c.holds(newAdminCluster(t, mutant)); holds != (mutant == "") {
				t.Errorf("%s, with mutant %q: the promise holds: %v", c.mutant, mutant, holds)
			}
		}
	}
}

// Replacing the secret of a shared webhook is not undone by a concurrent change that keeps the secret.
func TestParallelWebhookChanges(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("edit lock: edits are not serialized") {
		w := newAdminCluster(t, mutant)
		const url = `"url":"https://hook.example.org"`
		keep := command{"PUT", "webhooks/hook", "{" + url + "}"}
		rotate := command{"PUT", "webhooks/hook", `{"new_secret":true,` + url + "}"}
		secret := func() string {
			w.run(time.Second)
			all, err := w.Machines[0].Node.Buckets().Cluster().Webhooks()
			if err != nil {
				t.Fatal(err)
			}
			return all[0].Secret
		}

		w.mustSend(keep)
		undone := false
		for _, commands := range [][]command{{rotate, keep, keep}, {keep, rotate, keep}, {keep, keep, rotate}} {
			old := secret()
			w.mustSend(commands...)
			undone = undone || secret() == old
		}
		if undone != (mutant != "") {
			t.Errorf("with mutant %q: a new secret was lost: %v", mutant, undone)
		}
	}
}

// The status reports a statement that is older than the user whom it names, until the policy is set again.
func TestInheritedStatementIsReported(t *testing.T) {
	w := newAdminCluster(t, "")
	allow := command{"POST", "buckets/photos/allow", `{"key":"user/anna","read":true,"prefix":"a/"}`}
	isReported := func() bool {
		status := w.sendTogether(command{"GET", "status", ""})[0].Body.String()
		return strings.Contains(status, "an earlier holder of that name")
	}

	// Only older versions keep the statement, so the test postdates the new user instead.
	w.mustSend(command{"DELETE", "identities/user%2Fanna", ""})
	w.must(0, func(ctx context.Context, n *node.Node) error {
		heir := identity.Key{ID: "user/anna", Created: n.Env().Wall().Add(5 * time.Second), ReuseName: true}
		_, err := n.Identities().CreateIdentity(ctx, heir)
		return err
	})
	w.mustSend(allow)
	if !isReported() {
		t.Error("the status does not report the statement")
	}

	w.run(5 * time.Second)
	w.mustSend(allow)
	if isReported() {
		t.Error("the status reports a statement that was set for the new user")
	}
}
