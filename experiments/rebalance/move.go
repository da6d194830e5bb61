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
	"granary/core/store/bucket"
	"granary/netsim"
	"granary/sim/workload/wire"
	"granary/sim/world"
)

const (
	// delay is the one-way time between two sites.
	delay = 25 * time.Millisecond
	// before and after are how long clients work before and after the change is applied.
	before = 10 * time.Second
	after  = 50 * time.Second
	// cutOff is how long one gateway is cut off, from the change on.
	cutOff = 20 * time.Second
	// think is the mean pause of a client between two requests.
	think = 200 * time.Millisecond
	// timeout is how long a client waits for an answer.
	timeout = 12 * time.Second
)

// variant is a way to change a layout, with the steps of the protocol that are left out.
type variant struct {
	name    string
	without []string
}

var variants = []variant{
	{"all steps", nil},
	{"no fences", []string{"migration: no write fence", "migration: no read fence"}},
	{"no fences or lease", []string{"migration: no write fence", "migration: no read fence",
		"global lease: endless"}},
	{"at once", []string{"migration: no write fence", "migration: no read fence",
		"migration: a syncing store votes",
		"migration: in sync without a copy"}},
}

// second has the counts of one second.
type second struct{ reads, stale, failed, writes int }

// run is one change of a cluster in use: three nodes hand over everything to three others.
type run struct {
	w       *world.World
	key     bucket.Key
	start   time.Duration // of the change
	seconds map[int]*second
	acked   map[string]int // newest acknowledged version by key
	lost    int            // keys whose newest acknowledged version was missing at the end
	settled time.Duration  // after start
}

// rebalance makes a run with a number of clients at each of three gateways, and a key for each client.
func rebalance(v variant, seed uint64, clients int) (*run, error) {
	w, err := makeWorld(v, seed)
	if err != nil {
		return nil, err
	}
	defer w.Close()
	r := &run{w: w, seconds: map[int]*second{}, acked: map[string]int{}}
	if r.key, err = w.MakeBucket("bucket"); err != nil {
		return nil, err
	}
	if err := w.Sched.Run(10 * time.Second); err != nil {
		return nil, err
	}
	r.start = w.Sched.Now() + before
	err = w.Do(time.Hour, func(ctx context.Context) error {
		g := rt.NewGroup(w.Env, ctx)
		for i := range 3 * clients {
			draw := rand.New(rand.NewPCG(seed, uint64(i)))
			g.Go("client", func(ctx context.Context) error { return r.client(ctx, draw, i, clients) })
		}
		g.Go("operator", r.operate)
		return g.Wait()
	})
	if err != nil {
		return nil, err
	}
	return r, w.Do(time.Hour, func(ctx context.Context) error { return r.count(ctx, 3*clients) })
}

// makeWorld returns three sites with three machines each: one stores at first, one stores later, and one is a
// gateway.
func makeWorld(v variant, seed uint64) (*world.World, error) {
	topology := netsim.Regular("sites", 3, 3, netsim.Path{Delay: delay}, netsim.Path{})
	o := world.Default(seed, topology)
	o.Sched.Mutants = v.without
	for i, n := range topology.Nodes {
		if i%3 > 0 {
			o.Gateways = append(o.Gateways, n.Name)
		}
	}
	w, err := world.New(o)
	if err == nil {
		err = w.Form()
	}
	return w, err
}

// gateway returns the machine that client i talks to.
func (r *run) gateway(i int) int { return 3*(i%3) + 2 }

// operate moves all data from the first machines of the sites to the second ones. Meanwhile the gateway of
// the first site is cut off.
func (r *run) operate(ctx context.Context) error {
	w, m := r.w, r.w.Machines
	if err := w.Env.Sleep(ctx, r.start-w.Sched.Now()); err != nil {
		return err
	}
	sleepy, live := m[r.gateway(0)].Name, m[3].Node.Cluster()
	number := live.LayoutNumber()
	err := w.Net.Model().Isolate(sleepy)
	if err == nil {
		err = w.Operate(ctx, m[3], func(ctx context.Context, c *membership.Cluster) error {
			return move(ctx, c, m)
		})
	}
	changing := func() bool { return live.LayoutNumber() == number || live.Status().Before != nil }
	for err == nil && changing() && w.Sched.Now() < r.start+after {
		err = w.Env.Sleep(ctx, 100*time.Millisecond)
	}
	r.settled = w.Sched.Now() - r.start
	if err == nil && r.settled < cutOff {
		err = w.Env.Sleep(ctx, cutOff-r.settled)
	}
	return errors.Join(err, w.Net.Model().Rejoin(sleepy))
}

func move(ctx context.Context, c *membership.Cluster, m []*world.Machine) error {
	for i := 0; i < len(m); i += 3 {
		role := layout.Role{Node: m[i+1].ID, Zone: layout.ZoneName(m[i+1].Zone), Capacity: 1 << 40}
		if err := errors.Join(c.Stage(ctx, role), c.Retire(ctx, m[i].ID)); err != nil {
			return err
		}
	}
	_, err := c.Apply(ctx)
	return err
}

// client writes its own key and reads those of others, until the run is over.
func (r *run) client(ctx context.Context, draw *rand.Rand, i, clients int) error {
	mine, end := fmt.Sprintf("/bucket/%04d", i), r.start+after
	for version := 1; r.w.Sched.Now() < end; version++ {
		if err := r.w.Env.Sleep(ctx, time.Duration(draw.Int64N(int64(2*think)))); err != nil {
			return err
		}
		s := r.now()
		if status, _ := r.ask(i, "PUT", mine, fmt.Sprint(version)); status == http.StatusOK {
			s.writes++
			r.acked[mine] = version
		} else {
			s.failed++
		}
		if err := r.w.Env.Sleep(ctx, time.Duration(draw.Int64N(int64(2*think)))); err != nil {
			return err
		}
		r.look(i, fmt.Sprintf("/bucket/%04d", draw.IntN(3*clients)))
	}
	return nil
}

// look reads a key. The result must be the version that was acknowledged before, or a newer one.
func (r *run) look(i int, key string) (ok bool) {
	want, s := r.acked[key], r.now()
	status, body := r.ask(i, "GET", key, "")
	var got int
	if _, err := fmt.Sscan(body, &got); status == http.StatusOK && err != nil ||
		status != http.StatusOK && status != http.StatusNotFound {
		s.failed++
		return false
	}
	s.reads++
	if got < want {
		s.stale++
	}
	return got >= want
}

// count reads every key at the end of the run.
func (r *run) count(ctx context.Context, keys int) error {
	if err := r.w.Env.Sleep(ctx, time.Minute); err != nil {
		return err
	}
	r.start = r.w.Sched.Now() - time.Hour // these reads do not count for the run
	for i := range keys {
		if !r.look(1, fmt.Sprintf("/bucket/%04d", i)) {
			r.lost++
		}
	}
	return nil
}

// now returns the counts of the current second, counted from the change.
func (r *run) now() *second {
	at := int((r.w.Sched.Now() - r.start + before) / time.Second)
	if r.seconds[at] == nil {
		r.seconds[at] = &second{}
	}
	return r.seconds[at]
}

// ask sends a request to client i's gateway; status 0 means no answer.
func (r *run) ask(i int, method, path, text string) (status int, body string) {
	c := r.w.S3Client(r.key, timeout)
	c.Client.Link.Delay = time.Millisecond
	resp, raw, err := c.Fetch(r.gateway(i),
		wire.Request{Method: method, Target: path, Body: strings.NewReader(text), Length: int64(len(text))})
	if err != nil {
		return 0, err.Error()
	}
	return resp.Status, string(raw)
}
