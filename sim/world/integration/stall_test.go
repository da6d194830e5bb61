package integration

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"testing"
	"time"

	k2v "granary/core/api/k2v/client"
	"granary/core/cluster/quorum"
	"granary/core/node"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/gc"
	"granary/core/store/table/repair"
	"granary/core/store/table/replica"
	"granary/netsim"
	"granary/sim/world"
)

// creator tries to create something exclusively through a node, and reports whether it won.
type creator func(ctx context.Context, at int, name string) (won bool, err error)

// createObject is a creator of objects in the bucket photos.
func (c *client) createObject(ctx context.Context, at int, name string) (won bool, err error) {
	via := &client{t: c.t, w: c.w, at: at, key: c.key}
	a := &answer{ResponseRecorder: httptest.NewRecorder(), env: c.w.Sched}
	err = via.ask(ctx, a, "PUT", &url.URL{Path: "/photos/" + name}, []byte("x"),
		[]string{"If-None-Match", "*"})
	if err == nil && a.Code != http.StatusOK && a.Code != http.StatusPreconditionFailed {
		err = fmt.Errorf("status %d: %s", a.Code, a.Body)
	}
	return a.Code == http.StatusOK, err
}

// createItem is a creator of K2V items in the bucket photos.
func (c *client) createItem(ctx context.Context, at int, name string) (won bool, err error) {
	items := k2vClient(c.w, at, c.key)
	items.Bucket = "photos"
	_, err = items.InsertIf(ctx, "pk", name, k2v.Condition{Absent: true}, k2v.Value("x"))
	if errors.Is(err, k2v.ErrPrecondition) {
		return false, nil
	}
	return err == nil, err
}

// createBucket is a creator of buckets, whose names are Paxos registers.
func (c *client) createBucket(ctx context.Context, at int, name string) (won bool, err error) {
	err = c.w.RunOn(ctx, c.w.Machines[at], func(ctx context.Context, n *node.Node) error {
		_, err := n.Buckets().Create(ctx, name, c.key.ID)
		return err
	})
	if errors.Is(err, bucket.ErrBucketOwned) {
		return false, nil
	}
	return err == nil, err
}

// raceToCreate lets one client at each of the nodes create a name, starting at random times within spread,
// and returns the longest latency. It returns an error unless exactly one wins and all others are told that
// they lost.
func (w *testWorld) raceToCreate(create creator, name string, spread time.Duration,
	nodes ...int) (longest time.Duration, err error) {
	var winners int
	var failures []error
	err = w.Do(time.Minute, func(ctx context.Context) error {
		return rt.Each(ctx, w.Env, "racer", len(nodes), len(nodes), func(ctx context.Context, i int) error {
			if err := w.Env.Sleep(ctx, time.Duration(w.Env.Rand("race").Int64N(int64(spread)))); err != nil {
				return err
			}
			began := w.Sched.Now()
			won, err := create(ctx, nodes[i], name)
			if longest = max(longest, w.Sched.Now()-began); won {
				winners++
			}
			failures = append(failures, err)
			return nil
		})
	})
	if err = errors.Join(err, errors.Join(failures...)); err == nil && winners != 1 {
		err = fmt.Errorf("%d winners", winners)
	}
	return longest, err
}

// zoneOptions returns the options of a world with one node in each of three zones.
func zoneOptions(seed uint64, rtt time.Duration) world.Options {
	o := world.DefaultOptions(seed, netsim.UniformTopology("three", 3, 1, netsim.Path{Delay: rtt / 2, Jitter: rtt / 20},
		netsim.Path{}))
	o.CommitLatency = time.Millisecond
	return o
}

// TestContentionWithFaultyReplica checks that two competing writers do not wait for a third replica that is
// silent or slow: they take at most twice as long as with a killed one, plus 200 ms.
func TestContentionWithFaultyReplica(t *testing.T) {
	faults := []struct {
		name   string
		inject func(*testWorld, *world.Machine) error
	}{
		{name: "killed", inject: func(w *testWorld, m *world.Machine) error { w.Kill(m); return nil }},
		{name: "silent", inject: func(w *testWorld, m *world.Machine) error { return w.Net.Model().Isolate(m.Name) }},
		{
			name:   "slow",
			inject: func(_ *testWorld, m *world.Machine) error { m.SyncDelay = 5 * time.Second; return nil },
		},
	}
	for _, rtt := range []time.Duration{time.Millisecond, 100 * time.Millisecond} {
		killed := map[string]time.Duration{}
		for _, fault := range faults {
			w, c := withBucket(t, zoneOptions(1, rtt))
			w.mustRun(t, 10*time.Second)
			if err := fault.inject(w, w.Machines[2]); err != nil {
				t.Fatal(err)
			}
			w.mustRun(t, 5*time.Second)
			for _, kind := range []struct {
				name   string
				create creator
			}{
				{name: "object", create: c.createObject},
				{name: "item", create: c.createItem},
				{name: "bucket", create: c.createBucket},
			} {
				what := fmt.Sprintf("round trip %v, %s replica, %s", rtt, fault.name, kind.name)
				var longest time.Duration
				for i := range 25 {
					took, err := w.raceToCreate(kind.create, fmt.Sprint("name-", i), rtt, 0, 1)
					longest = max(longest, took)
					// A register does not tell a preempted proposer whether its value was decided.
					if err != nil && !(kind.name == "bucket" && errors.Is(err, quorum.ErrUnknown)) {
						t.Errorf("%s %d: %v", what, i, err)
						break
					}
				}
				t.Logf("%s: at most %v", what, longest)
				if fault.name == "killed" {
					killed[kind.name] = longest
				} else if limit := 2*killed[kind.name] + 200*time.Millisecond; longest > limit {
					t.Errorf("%s: a race took %v, want at most %v", what, longest, limit)
				}
			}
			w.Close()
		}
	}
}

// TestConditionalLosersAfterGC races conditional creates in a bucket whose replicas have different GC
// watermarks, as they briefly do after every GC round. Every loser must still learn that it lost.
func TestConditionalLosersAfterGC(t *testing.T) {
	const rtt = time.Millisecond
	o := zoneOptions(2, rtt)
	o.GC = table.GCConfig{WriteMax: time.Minute, Interval: 10 * time.Second}
	w, c := withBucket(t, o)
	c.do("PUT", "/photos/old", nil)
	c.do("DELETE", "/photos/old", nil)
	w.mustRun(t, time.Second)
	collected := func(m *world.Machine) bool { return len(rowsOf(m, replica.Object)) == 0 }
	for !slices.ContainsFunc(w.Machines, collected) && w.Sched.Now() < 10*time.Minute {
		w.mustRun(t, 100*time.Millisecond)
	}
	for _, m := range w.Machines {
		m.Node.Jobs().Find(gc.JobName).Pause()
		m.Node.Jobs().Find(repair.AntiEntropyJob).Pause()
	}
	if n := len(slices.DeleteFunc(slices.Clone(w.Machines), collected)); n != 1 && n != 2 {
		t.Fatalf("%d of 3 replicas have the tombstone: the purge marks do not differ", n)
	}
	for i := range 100 {
		_, err := w.raceToCreate(c.createObject, fmt.Sprint("name-", i), 3*rtt, 0, 1, 2, 0, 1)
		if err != nil {
			t.Errorf("race %d: %v", i, err)
		}
	}
}
