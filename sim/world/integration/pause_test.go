package integration

import (
	"context"
	"io"
	"net/http"
	"slices"
	"testing"
	"time"

	"granary/core/api/admin/route"
	"granary/core/node"
	"granary/core/s3/lifecycle"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/netsim"
	"granary/sim/machine"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/world"
)

// restoreAndSync restores a machine from a snapshot, and returns as soon as its store is in sync.
func (c *client) restoreAndSync(m *world.Machine, snapshot machine.Backup) {
	c.t.Helper()
	c.ok(c.w.RestoreSnapshot(m, snapshot))
	c.ok(c.w.Sched.RunUntil(3*time.Minute, func() bool {
		work, _ := m.Node.Cluster().PendingMigration()
		return !work.Lost
	}))
}

// addDestructiveJobs gives the bucket photos an object that expires after a day and a destination that only counts its
// requests. It also creates the place anna, with a file in its trash.
func (c *client) addDestructiveJobs(requests *int) {
	c.w.Outside["s3.example.org"] = http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		*requests++
		_, _ = io.Copy(io.Discard, r.Body)
		rw.WriteHeader(http.StatusServiceUnavailable)
	})
	c.ok(c.w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		if err := s.SetLifecycle(ctx, b, lifecycle.Rules{{Days: 1}}); err != nil {
			return err
		}
		return s.SetReplication(ctx, b, &bucket.ReplicationTarget{
			Endpoint:    "http://s3.example.org",
			Bucket:      "there",
			K2VEndpoint: "http://s3.example.org",
			Region:      world.Region,
			Key:         "key",
			Secret:      "secret",
		})
	}))
	c.withStore(func(ctx context.Context, s *bucket.Store) error {
		anna, err := s.Identities().CreateIdentity(ctx, identity.Key{ID: identity.KindUser.ID("anna")})
		if err != nil {
			return err
		}
		if _, err := s.CreatePlace(ctx, "anna", anna.ID, 1<<20); err != nil {
			return err
		}
		_, err = s.ChangeGrant(ctx, "anna", c.key.ID, func(g *bucket.Grant) { g.Read, g.Write = true, true })
		return err
	})
	c.expect(200, "PUT", "/photos/old", []byte("x"))
	c.expect(200, "PUT", "/anna/draft", []byte("first"))
	c.expect(200, "PUT", "/anna/draft", []byte("second"))
}

// After a single node has been restored, nothing expires and nothing is replicated until the operator confirms, even
// across a restart. The status says what the confirmation destroys.
func TestRestorePausesExpirationAndReplication(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("pause: a restore pauses nothing") {
		o := world.DefaultOptions(1, netsim.UniformTopology("alone", 1, 1, netsim.Path{}, netsim.Path{}))
		o.Replicas, o.LifecycleDay = 1, lifecycle.DayLength(5*time.Second)
		w, c := withBucket(t, o, mutant)
		m, requests := w.Machines[0], 0
		c.addDestructiveJobs(&requests)

		snapshot := m.Backup()
		requests = 0
		c.restoreAndSync(m, snapshot)
		w.mustRun(t, 2*time.Minute)
		w.Kill(m)
		w.mustRun(t, time.Second)
		w.Boot(m)
		w.mustRun(t, 2*time.Minute)
		paused := requests == 0 && c.do("HEAD", "/photos/old", nil).Code == 200 && len(w.versions(t, "anna")) == 2
		if paused != (mutant == "") {
			t.Fatalf("mutant %q: paused: %t, after %d requests to the destination", mutant, paused, requests)
		} else if !paused {
			continue
		}

		const preview = "in bucket anna, confirming would delete 1 expired version; in bucket photos, confirming " +
			"would delete 1 expired object, and overwrite any object that differs at its destination, and overwrite " +
			"or delete every K2V item"
		if !hasWarning(t, w, 0, preview) {
			t.Errorf("the status does not say %q", preview)
		}
		answerOf[route.EmptyResponse](c, "POST", "/v1/merge/confirm", "")
		w.mustRun(t, 2*time.Minute)
		c.expect(404, "HEAD", "/photos/old", nil)
		if versions := w.versions(t, "anna"); requests == 0 || len(versions) != 1 || hasWarning(t, w, 0, "paused") {
			t.Errorf("after the confirmation: %d requests to the destination; versions %+v", requests, versions)
		}
	}
}

// A node replicates K2V items that other nodes store, so all nodes must be paused by the time an only replica serves
// its restored rows, even if its snapshot has an earlier pause that the others know to be confirmed. A restore that
// other replicas correct pauses nothing.
func TestRestorePausesAllNodes(t *testing.T) {
	testtier.SkipSlow(t)
	for _, replicas := range []int{1, 3} {
		o := threeSites(1)
		o.Replicas = replicas
		w, c := withBucket(t, o)
		m := w.Machines[1]
		snapshot := m.Backup()
		for round := range 2 {
			c.restoreAndSync(m, snapshot)
			isWrong := func(m *world.Machine) bool { return m.IsPausedForTest() != (replicas == 1) }
			if i := slices.IndexFunc(w.Machines, isWrong); i >= 0 {
				t.Fatalf("%d replicas, restore %d: node %d reports %v", replicas, round, i,
					w.Machines[i].Node.Pause().Check())
			}
			snapshot = m.Backup()
			c.ok(w.Do(time.Minute, w.ConfirmRecovery))
		}
	}
}

// A member that was offline may know a lost node only as removed. A confirmation on that member must not withdraw the
// earlier one, or the other members would pause again.
func TestConfirmationKeepsEarlierLosses(t *testing.T) {
	testtier.SkipSlow(t)
	const file, unknown = "merge/confirmed-losses", "0123456789abcdef"
	w, c := withBucket(t, threeSites(1))
	c.withStore(func(ctx context.Context, s *bucket.Store) error {
		return s.Cluster().WriteFile(ctx, file, []byte(unknown))
	})
	lost := w.Machines[2]
	w.Destroy(lost)
	w.mustRun(t, time.Minute)
	w.runAsClient(t, func(ctx context.Context) error {
		return w.RunOn(ctx, w.Machines[0], func(ctx context.Context, n *node.Node) error {
			return n.Cluster().MarkNodeLost(ctx, lost.ID)
		})
	})
	w.mustRun(t, 2*time.Minute)
	c.ok(w.Do(time.Minute, w.ConfirmRecovery))

	got, err := w.Machines[0].Node.Buckets().Cluster().LocalFile(file)
	if want := unknown + " " + lost.ID.Short(); err != nil || string(got) != want {
		t.Errorf("the confirmed losses are %q, %v; want %q", got, err, want)
	}
}
