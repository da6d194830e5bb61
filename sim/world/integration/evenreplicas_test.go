package integration

import (
	"context"
	"fmt"
	"net/http/httptest"
	"net/url"
	"slices"
	"testing"
	"time"

	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/world"
)

const replicaRoundTrip = 30 * time.Millisecond

// replicaOptions describes a cluster with one zone and one node for each replica.
func replicaOptions(replicas int) world.Options {
	o := world.DefaultOptions(1,
		netsim.UniformTopology("replicas", replicas, 1, netsim.Path{Delay: replicaRoundTrip / 2}, netsim.Path{}))
	o.Replicas, o.CommitLatency = replicas, time.Millisecond
	return o
}

// startCreation sends a PUT with If-None-Match in the background. The result is 0 until a response sets it.
func (c *client) startCreation(path, body string) (status *int) {
	status = new(int)
	c.w.Env.Go("client", func() {
		a := &answer{ResponseRecorder: httptest.NewRecorder(), env: c.w.Sched}
		header := []string{"If-None-Match", "*"}
		if c.ask(c.w.Env.Background(), a, "PUT", &url.URL{Path: path}, []byte(body), header) == nil {
			*status = a.Code
		}
	})
	return status
}

// replaceStores crashes the machines together, and lets them rejoin with empty stores.
func (c *client) replaceStores(machines []*world.Machine) {
	for _, m := range machines {
		c.w.Crash(m)
	}
	c.ok(c.w.Sched.Run(time.Second))
	for _, m := range machines {
		c.w.LoseStore(m)
		c.w.Boot(m)
		c.ok(c.w.Do(time.Minute, func(ctx context.Context) error { return c.w.Rejoin(ctx, m) }))
	}
}

// With an even number of replicas, half of them are a read quorum but no write quorum. They must still be able to
// rebuild the other half, at whichever step of a conditional write that half was lost.
func TestHalfOfReplicasReplacedDuringConditionalWrite(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("conditional: recovery waits for replacements") {
		for _, replicas := range []int{2, 4} {
			var failures []error
			for step := range 6 {
				if err := replaceHalfOfReplicas(t, replicas, step, mutant); err != nil {
					failures = append(failures, fmt.Errorf("step %d: %w", step, err))
				}
			}
			if (failures != nil) != (mutant != "") {
				t.Errorf("mutant %q, %d replicas: the failures are %v", mutant, replicas, failures)
			}
		}
	}
}

// replaceHalfOfReplicas wipes half of the nodes, including the coordinator of a conditional write that has run for step
// thirds of a round trip. It returns an error if they do not catch up.
func replaceHalfOfReplicas(t *testing.T, replicas, step int, mutant string) error {
	w, c := withBucket(t, replicaOptions(replicas), mutant)
	c.expect(200, "PUT", "/photos/old", []byte("old"))
	w.mustRun(t, 5*time.Second)

	status := c.from(0).startCreation("/photos/lock", "first")
	w.mustRun(t, time.Duration(step)*replicaRoundTrip/3)
	lost := w.Machines[:replicas/2]
	c.replaceStores(lost)
	w.mustRun(t, time.Minute)
	if slices.ContainsFunc(lost, func(m *world.Machine) bool { return !m.InSync() }) {
		return fmt.Errorf("%d replacements have not all caught up", len(lost))
	}

	// The interrupted write may have taken effect, and must have if it was acknowledged.
	winner := "first"
	if a := c.do("PUT", "/photos/lock", []byte("second"), "If-None-Match", "*"); a.Code == 200 && *status != 200 {
		winner = "second"
	} else if a.Code != 412 {
		t.Errorf("%d replicas, step %d: the second creation has status %d", replicas, step, a.Code)
	}
	c.expectOnAllNodes("/photos/lock", []byte(winner))
	c.expectOnAllNodes("/photos/old", []byte("old"))
	return nil
}

// The survivor stores a null version only as an unversioned object. It must still be able to finish an interrupted
// change of that version, because the replacement's copy waits for it.
func TestReplicaIsReplacedDuringChangeOfNullVersion(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("conditional: a derived null version is not sent") {
		var stuck []int
		for step := range 6 {
			o := replicaOptions(2)
			o.PauseAntiEntropy = true // it would bring the row back from the replacement, unless the object is old
			w, c := withBucket(t, o, mutant)
			c.expect(200, "PUT", "/photos/k", []byte("old"))
			c.expect(200, "PUT", "/photos?versioning",
				[]byte("<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"))
			w.mustRun(t, 2*time.Second)

			w.Env.Go("client", func() {
				a := &answer{ResponseRecorder: httptest.NewRecorder(), env: w.Sched}
				target := &url.URL{Path: "/photos/k", RawQuery: "tagging&versionId=null"}
				_ = c.from(0).ask(w.Env.Background(), a, "DELETE", target, nil, nil) // its node is about to crash
			})
			w.mustRun(t, time.Duration(step+1)*replicaRoundTrip*2/3)
			c.replaceStores(w.Machines[:1])
			w.mustRun(t, time.Minute)
			if !w.Machines[0].InSync() {
				stuck = append(stuck, step)
			}
		}
		if (stuck != nil) != (mutant != "") {
			t.Errorf("mutant %q: the replacement does not catch up after the steps %v", mutant, stuck)
		}
	}
}

// Replacements reject fast proposals, but help to recover them. Their rejections must not make a failure definite.
func TestRefusedCreationHasNoEffectWhileHalfOfReplicasSync(t *testing.T) {
	for _, replicas := range []int{2, 4} {
		w, c := withBucket(t, replicaOptions(replicas))
		c.replaceStores(w.Machines[:replicas/2])
		var statuses []*int
		for i := range 60 {
			statuses = append(statuses, c.from(replicas-1).startCreation(fmt.Sprint("/photos/", i), "x"))
			w.mustRun(t, time.Second)
		}
		w.mustRun(t, 30*time.Second)

		for i, status := range statuses {
			got := c.do("GET", fmt.Sprint("/photos/", i), nil).Code
			if *status != 503 && (*status == 200) != (got == 200) {
				t.Errorf("%d replicas, second %d: PUT has status %d, and GET %d", replicas, i, *status, got)
			}
		}
		if first, last := *statuses[0], *statuses[len(statuses)-1]; first == 200 || last != 200 {
			t.Errorf("%d replicas: status %d before the sync, and %d after it", replicas, first, last)
		}
	}
}
