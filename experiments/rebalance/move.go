package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/identity"
	"granary/netsim"
	"granary/sim/wire"
	"granary/sim/world"
)

const (
	// delay is the one-way latency between two zones.
	delay = 25 * time.Millisecond
	// timeBefore and timeAfter are how long clients run before and after the new layout is applied.
	timeBefore = 10 * time.Second
	timeAfter  = 50 * time.Second
	// isolationTime is how long one gateway is partitioned from the cluster, starting when the layout is
	// applied.
	isolationTime = 20 * time.Second
	// thinkTime is the mean pause of a client between two requests.
	thinkTime = 200 * time.Millisecond
	// timeout is how long a client waits for an answer.
	timeout = 12 * time.Second
)

// protocolVariant is a version of the migration protocol, defined by the mutants that disable some of its steps.
type protocolVariant struct {
	name    string
	mutants []string
}

var variants = []protocolVariant{
	{"all steps", nil},
	{"no fences", []string{"migration: no write fence", "migration: no read fence"}},
	{"no fences or lease", []string{"migration: no write fence", "migration: no read fence",
		"global lease: endless"}},
	{"at once", []string{"migration: no write fence", "migration: no read fence",
		"migration: a syncing store votes",
		"migration: in sync without a copy"}},
}

// requestCounts holds the request outcomes of one second, or their sum over a run.
type requestCounts struct{ reads, stale, failed, writes int }

// migrationRun is one layout migration under load, in which three nodes transfer all their data to three others.
type migrationRun struct {
	w             *world.World
	key           identity.Key
	start         time.Duration // time at which the new layout is applied
	seconds       map[int]*requestCounts
	acked         map[string]int // newest acknowledged version by key
	lost          int            // keys whose newest acknowledged version was missing at the end
	migrationTime time.Duration  // time from start until the migration completed
}

// runMigration simulates one migration with the given number of clients at each of three gateways. Each
// client writes its own key.
func runMigration(v protocolVariant, seed uint64, clients int) (*migrationRun, error) {
	w, err := newCluster(v, seed)
	if err != nil {
		return nil, err
	}
	defer w.Close()
	r := &migrationRun{w: w, seconds: map[int]*requestCounts{}, acked: map[string]int{}}
	if r.key, err = w.MakeBucket("bucket"); err != nil {
		return nil, err
	}
	if err := w.Sched.Run(10 * time.Second); err != nil {
		return nil, err
	}
	r.start = w.Sched.Now() + timeBefore
	err = w.Do(time.Hour, func(ctx context.Context) error {
		g := rt.NewGroup(w.Env, ctx)
		for i := range 3 * clients {
			draw := rand.New(rand.NewPCG(seed, uint64(i)))
			g.Go("client", func(ctx context.Context) error { return r.runClient(ctx, draw, i, clients) })
		}
		g.Go("operator", r.migrateLayout)
		return g.Wait()
	})
	if err != nil {
		return nil, err
	}
	return r, w.Do(time.Hour, func(ctx context.Context) error { return r.countLostKeys(ctx, 3*clients) })
}

// newCluster returns a cluster of three zones with three machines each: the old storage node, the new storage
// node and a gateway.
func newCluster(v protocolVariant, seed uint64) (*world.World, error) {
	topology := netsim.UniformTopology("sites", 3, 3, netsim.Path{Delay: delay}, netsim.Path{})
	o := world.DefaultOptions(seed, topology)
	o.Sched.Mutants = v.mutants
	for i, n := range topology.Nodes {
		if i%3 > 0 {
			o.Gateways = append(o.Gateways, n.Name)
		}
	}
	w, err := world.New(o)
	if err == nil {
		err = w.FormCluster()
	}
	return w, err
}

// gatewayOf returns the machine that client i talks to.
func (r *migrationRun) gatewayOf(i int) int { return 3*(i%3) + 2 }

// migrateLayout migrates all data from the first machine of each zone to the second, while the gateway of the
// first zone is isolated.
func (r *migrationRun) migrateLayout(ctx context.Context) error {
	w, m := r.w, r.w.Machines
	if err := w.Env.Sleep(ctx, r.start-w.Sched.Now()); err != nil {
		return err
	}
	isolated, live := m[r.gatewayOf(0)].Name, m[3].Node.Cluster()
	number := live.LayoutNumber()
	err := w.Net.Model().Isolate(isolated)
	if err == nil {
		err = w.WithCluster(ctx, m[3], func(ctx context.Context, c *membership.Cluster) error {
			return applyNewLayout(ctx, c, m)
		})
	}
	changing := func() bool { return live.LayoutNumber() == number || live.Status().Before != nil }
	for err == nil && changing() && w.Sched.Now() < r.start+timeAfter {
		err = w.Env.Sleep(ctx, 100*time.Millisecond)
	}
	r.migrationTime = w.Sched.Now() - r.start
	if err == nil && r.migrationTime < isolationTime {
		err = w.Env.Sleep(ctx, isolationTime-r.migrationTime)
	}
	return errors.Join(err, w.Net.Model().EndIsolation(isolated))
}

func applyNewLayout(ctx context.Context, c *membership.Cluster, m []*world.Machine) error {
	for i := 0; i < len(m); i += 3 {
		role := layout.Role{Node: m[i+1].ID, Zone: layout.ZoneName(m[i+1].Zone), Capacity: 1 << 40}
		if err := errors.Join(c.StageRole(ctx, role), c.StageRoleRemoval(ctx, m[i].ID)); err != nil {
			return err
		}
	}
	_, err := c.ApplyStaged(ctx)
	return err
}

// runClient alternately writes its own key and reads a random client's key until the run ends.
func (r *migrationRun) runClient(ctx context.Context, draw *rand.Rand, i, clients int) error {
	mine, end := fmt.Sprintf("/bucket/%04d", i), r.start+timeAfter
	for version := 1; r.w.Sched.Now() < end; version++ {
		if err := r.w.Env.Sleep(ctx, time.Duration(draw.Int64N(int64(2*thinkTime)))); err != nil {
			return err
		}
		s := r.currentCounts()
		if status, _ := r.sendRequest(i, "PUT", mine, fmt.Sprint(version)); status == http.StatusOK {
			s.writes++
			r.acked[mine] = version
		} else {
			s.failed++
		}
		if err := r.w.Env.Sleep(ctx, time.Duration(draw.Int64N(int64(2*thinkTime)))); err != nil {
			return err
		}
		r.checkRead(i, fmt.Sprintf("/bucket/%04d", draw.IntN(3*clients)))
	}
	return nil
}

// checkRead reads a key and reports whether the result is at least as new as the version acknowledged before
// the read began.
func (r *migrationRun) checkRead(i int, key string) (ok bool) {
	want, s := r.acked[key], r.currentCounts()
	status, body := r.sendRequest(i, "GET", key, "")
	var got int
	if _, err := fmt.Sscan(body, &got); (status == http.StatusOK && err != nil) ||
		(status != http.StatusOK && status != http.StatusNotFound) {
		s.failed++
		return false
	}
	s.reads++
	if got < want {
		s.stale++
	}
	return got >= want
}

// countLostKeys reads every key after the run and counts the keys that lack their last acknowledged version.
func (r *migrationRun) countLostKeys(ctx context.Context, keys int) error {
	if err := r.w.Env.Sleep(ctx, time.Minute); err != nil {
		return err
	}
	r.start = r.w.Sched.Now() - time.Hour // exclude these reads from the per-second results
	for i := range keys {
		if !r.checkRead(1, fmt.Sprintf("/bucket/%04d", i)) {
			r.lost++
		}
	}
	return nil
}

// currentCounts returns the counters for the current second of the run.
func (r *migrationRun) currentCounts() *requestCounts {
	at := int((r.w.Sched.Now() - r.start + timeBefore) / time.Second)
	if r.seconds[at] == nil {
		r.seconds[at] = &requestCounts{}
	}
	return r.seconds[at]
}

// sendRequest sends a request to the gateway of client i. Status 0 means that no response arrived.
func (r *migrationRun) sendRequest(i int, method, path, text string) (status int, body string) {
	c := r.w.S3Client(r.key, timeout)
	c.Client.Link.Delay = time.Millisecond
	resp, raw, err := c.Fetch(r.gatewayOf(i),
		wire.Request{Method: method, Target: path, Body: strings.NewReader(text), Length: int64(len(text))})
	if err != nil {
		return 0, err.Error()
	}
	return resp.Status, string(raw)
}
