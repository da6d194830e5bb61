package integration

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"net/url"
	"slices"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/lib/kv"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/world"
)

// measureLatenciesUntil runs f again and again in each of n tasks, until done. It returns the sorted latencies.
func (w *testWorld) measureLatenciesUntil(t *testing.T, n int, done func() bool,
	f func(ctx context.Context, task, round int) error) (all []time.Duration) {
	t.Helper()
	left := n
	for task := range n {
		w.Env.Go("load", func() {
			defer func() { left-- }()
			for round := 0; !done() && !t.Failed(); round++ {
				from := w.Sched.Now()
				if err := f(w.Env.Background(), task, round); err != nil {
					t.Errorf("task %d, round %d: %v", task, round, err)
				}
				all = append(all, w.Sched.Now()-from)
			}
		})
	}
	if err := w.Sched.RunUntil(5*time.Minute, func() bool { return left == 0 }); err != nil {
		t.Fatal(err)
	}
	slices.Sort(all)
	return all
}

// succeeds sends a request from a task. Any answer but 200 is an error.
func (c client) succeeds(ctx context.Context, method, path string, body []byte) error {
	rec := &answer{ResponseRecorder: httptest.NewRecorder(), env: c.w.Sched}
	err := c.ask(ctx, rec, method, &url.URL{Scheme: "http", Host: "sim", Path: path}, body, nil)
	if err == nil && rec.Code != 200 {
		err = fmt.Errorf("%s %s: %d %s", method, path, rec.Code, rec.Body)
	}
	return err
}

// overloadedStore is the store of a machine with too much work. A task that has changed the guard goes on late.
type overloadedStore struct {
	kv.Store
	env *sched.Env
}

func (s overloadedStore) Update(ctx context.Context, f func(kv.Writer) error) error {
	var before, after migration.Guard
	err := s.Store.Update(ctx, func(w kv.Writer) error {
		before, _ = migration.ReadGuard(w)
		defer func() { after, _ = migration.ReadGuard(w) }()
		return f(w)
	})
	if err == nil && before != after {
		err = s.env.Sleep(ctx, 200*time.Millisecond)
	}
	return err
}

// TestFencedCoordinatorLearnsNewLayout covers the window in which a replica has committed its fence but,
// being overloaded, does not yet use the new cluster document. A coordinator rejected in that window still
// receives the new document, so no request fails during a migration.
func TestFencedCoordinatorLearnsNewLayout(t *testing.T) {
	o := world.DefaultOptions(1, netsim.UniformTopology("near", 3, 2, netsim.Path{Delay: 2 * time.Millisecond},
		netsim.Path{}))
	o.Gateways = []string{"a2", "b2", "c2"}
	o.WrapStore = func(env *sched.Env, s kv.Store) kv.Store { return overloadedStore{s, env} }
	w, c := withBucket(t, o)
	w.mustRun(t, 10*time.Second)
	first := w.Machines[0]
	before := first.Node.Cluster().LayoutNumber()
	if err := errors.Join(w.stage(first, w.Machines[1], 1<<40), w.stage(first, first, -1)); err != nil {
		t.Fatal(err)
	}
	apply := func(ctx context.Context, c *membership.Cluster) error {
		_, err := c.LayoutChanger().ApplyStaged(ctx)
		return err
	}
	w.Env.Go("operator", func() {
		if err := w.WithCluster(w.Env.Background(), first, apply); err != nil {
			t.Error(err)
		}
	})
	settled := func() bool { return w.isLayoutSettled(before) }
	w.measureLatenciesUntil(t, 8, settled, func(ctx context.Context, task, round int) error {
		c, path := *c, fmt.Sprint("/photos/", task)
		c.at = 1 + task%2 // a gateway, or a replica
		err := w.Env.Sleep(ctx, 50*time.Millisecond)
		switch task / 2 {
		case 0:
			return errors.Join(err, c.succeeds(ctx, "PUT", path, []byte("meow")),
				c.succeeds(ctx, "GET", path, nil))
		case 1:
			return errors.Join(err, c.succeeds(ctx, "PUT", path, content(padding)))
		case 2:
			return errors.Join(err, c.succeeds(ctx, "GET", "/photos", nil))
		}
		items := k2vClient(w, c.at, c.key)
		items.Bucket = "photos"
		_, wrote := items.Insert(ctx, path, fmt.Sprint(round), "", []byte("meow"))
		return errors.Join(err, wrote)
	})
	if w.Sched.RareStateCounts()["fence refused a write"] == 0 {
		t.Error("no write was refused")
	}
}
