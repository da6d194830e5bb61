package integration

import (
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/route"
	"granary/core/cluster/migration"
	"granary/core/node"
	"granary/core/s3/lifecycle"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/sim/machine"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/world"
)

// The rollback topic of package campaign checks which data survives a merge. These tests cover its safeguards, and
// the states that the topic rarely draws.

func (w *testWorld) backupAll() (images []machine.Backup) {
	for _, m := range w.Machines {
		images = append(images, m.Backup())
	}
	return images
}

// restoreSnapshots restores the first machines from the given snapshots, and restarts all of them together.
func (c *client) restoreSnapshots(snapshots ...machine.Backup) {
	for _, m := range c.w.Machines {
		c.w.Kill(m)
	}
	c.w.mustRun(c.t, time.Second)
	for i, m := range c.w.Machines {
		if i < len(snapshots) {
			c.w.RollBackToSnapshot(m, snapshots[i])
		}
		c.w.Boot(m)
	}
	c.w.mustRun(c.t, 10*time.Second)
}

// requestMerge returns the status and the body of the response to a confirmed merge.
func (c *client) requestMerge() string {
	status, body := sendAdminRequest(c.t, c.w, c.at, "POST", "/v1/merge", `{"yes":true}`, nil)
	return fmt.Sprint(status, " ", body)
}

func (c *client) expectMerge(want string) {
	c.t.Helper()
	if got := c.requestMerge(); !strings.Contains(got, want) {
		c.t.Fatalf("the response is %s, want %q", got, want)
	}
}

func (c *client) mergeReplicas() {
	c.t.Helper()
	c.expectMerge(`"started":true`)
	if err := c.w.Sched.RunUntil(2*time.Minute, c.w.LayoutSettled); err != nil {
		c.t.Fatal(err, c.w.DescribeMigration())
	}
	c.w.mustRun(c.t, 3*time.Second)
}

func (c *client) withStore(f func(context.Context, *bucket.Store) error) {
	c.t.Helper()
	c.w.runAsClient(c.t, func(ctx context.Context) error { return c.w.WithBucketStore(ctx, c.w.Machines[c.at], f) })
}

func purgingOptions() world.Options {
	o := threeSites(1)
	o.GC = table.GCConfig{WriteMax: 10 * time.Second, ReadMax: 30 * time.Second, Interval: 5 * time.Second}
	return o
}

// Snapshots from before and after a purge are merged, whichever node has the newer one. Neither anti-entropy nor the
// merge may bring back an object, or its null version in a bucket that has got versioning in the meantime.
func TestMergeAcrossPurge(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("merge: an older store brings back purged rows",
		"object: a purged object becomes the null version") {
		w, c := withBucket(t, purgingOptions(), mutant)
		for _, key := range []string{"kept", "deleted", "hidden"} {
			c.expect(200, "PUT", "/photos/"+key, []byte(key))
		}
		w.mustRun(t, time.Second)
		before := w.backupAll()
		c.expect(204, "DELETE", "/photos/deleted", nil)
		c.ok(w.SetVersioning("photos", bucket.Versioned))
		c.expect(200, "PUT", "/photos/hidden", []byte("newer"))
		c.expect(204, "DELETE", "/photos/hidden?versionId=null", nil)
		w.mustRun(t, 2*time.Minute)
		after := w.backupAll()

		var wrong []string
		for newest := range w.Machines {
			snapshots := append([]machine.Backup{}, before...)
			snapshots[newest] = after[newest]
			c.restoreSnapshots(snapshots...)

			// The node with the newest snapshot copies first, while the others still have the deleted rows.
			for i, m := range w.Machines {
				if i != newest {
					m.Node.Jobs().Find("rebalance").Pause()
				}
			}
			c.expectMerge(`"started":true`)
			c.ok(w.Sched.RunUntil(time.Minute, w.Machines[newest].InSync))
			for _, m := range w.Machines {
				m.Node.Jobs().Find("rebalance").Resume()
			}
			c.ok(w.Sched.RunUntil(time.Minute, w.LayoutSettled))
			w.mustRun(t, 3*time.Second)

			for target, want := range map[string]int{
				"kept":                  200,
				"deleted":               404,
				"hidden":                200,
				"hidden?versionId=null": 404,
			} {
				if got := c.do("HEAD", "/photos/"+target, nil).Code; got != want {
					wrong = append(wrong, fmt.Sprintf("newest snapshot on node %d: %s: %d", newest, target, got))
				}
			}
		}
		if (len(wrong) > 0) != (mutant != "") {
			t.Errorf("mutant %q: %q", mutant, wrong)
		}
	}
}

// Two old images confirm each other, and are in sync until they gossip with the third node. Until then, it must not
// take from them what it has purged.
func TestUnconfirmedImageRevivesNothing(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("membership: an unconfirmed store brings old rows") {
		w, c := withBucket(t, purgingOptions(), mutant)
		c.expect(200, "PUT", "/photos/deleted", []byte("x"))
		w.mustRun(t, 15*time.Second)
		images := w.backupAll()
		c.expect(204, "DELETE", "/photos/deleted", nil)
		w.mustRun(t, 2*time.Minute)

		old, newest := w.Machines[0], w.Machines[2]
		for _, m := range w.Machines {
			w.Kill(m)
		}
		for i, m := range w.Machines[:2] {
			w.RollBack(m, images[i])
			w.Boot(m)
		}
		w.mustRun(t, 5*time.Second)
		w.Boot(newest)
		c.ok(w.Sched.RunUntil(time.Second, func() bool { return !newest.Down() }))
		w.runAsClient(t, func(ctx context.Context) error {
			return w.RunOn(ctx, newest, func(ctx context.Context, n *node.Node) error {
				_, err := n.Tables().Repairer.Sync(ctx, old.ID, []rowkey.Range{rowkey.RangeOfPrefixes(0, 0xffff)},
					migration.SourceRequirement{}, func(context.Context, int) error { return nil })
				return err
			})
		})

		w.mustRun(t, 15*time.Second)
		c.mergeReplicas()
		if status := c.do("HEAD", "/photos/deleted", nil).Code; (status != 404) != (mutant != "") {
			t.Errorf("mutant %q: status %d", mutant, status)
		}
	}
}

// After a merge, nothing expires and nothing is replicated until the operator confirms.
func TestMergePausesExpirationAndReplication(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("merge: nothing is paused") {
		o := threeSites(1)
		o.LifecycleDay, o.Sched.Mutants = lifecycle.DayLength(time.Minute), []string{mutant}
		testtier.SkipSlow(t)
		w, err := newWorld(o)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(w.Close)
		c := &client{t: t, w: w}
		c.ok(w.FormCluster())
		c.key, err = w.MakeBucket("photos")
		c.ok(err)

		requests := 0
		w.Outside["s3.example.org"] = http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			requests++
			_, _ = io.Copy(io.Discard, r.Body)
			rw.WriteHeader(http.StatusServiceUnavailable)
		})
		c.expect(200, "PUT", "/photos/old", []byte("x"))
		rules := []byte("<LifecycleConfiguration><Rule><Filter/><Status>Enabled</Status><Expiration><Days>1</Days>" +
			"</Expiration></Rule></LifecycleConfiguration>")
		sum := md5.Sum(rules)
		c.do("PUT", "/photos?lifecycle", rules, "Content-Md5", base64.StdEncoding.EncodeToString(sum[:]))
		c.ok(w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
			return s.SetReplication(ctx, b, &bucket.ReplicationTarget{
				Endpoint: "http://s3.example.org",
				Bucket:   "there",
				Region:   world.Region,
				Key:      "key",
				Secret:   "secret",
			})
		}))
		w.mustRun(t, time.Second)

		c.restoreSnapshots(w.backupAll()...)
		requests = 0
		c.mergeReplicas()
		w.mustRun(t, 4*time.Minute)
		paused := requests == 0 && c.do("HEAD", "/photos/old", nil).Code == 200
		if paused != (mutant == "") {
			t.Fatalf("mutant %q: paused: %t, after %d requests to the destination", mutant, paused, requests)
		} else if !paused {
			continue
		}

		answerOf[route.EmptyResponse](c, "POST", "/v1/merge/confirm", "")
		w.mustRun(t, 3*time.Minute)
		c.expect(404, "HEAD", "/photos/old", nil)
		if requests == 0 {
			t.Error("no request has reached the destination after the confirmation")
		}
	}
}

// A merge ends the sessions of all users. Rewriting their rows must not undo a change that only one snapshot has.
func TestMergeEndsSessionsAndKeepsRevocations(t *testing.T) {
	w, c := withBucket(t, threeSites(1))
	var before, after identity.Key
	c.withStore(func(ctx context.Context, s *bucket.Store) (err error) {
		before, err = s.Identities().CreateIdentity(ctx,
			identity.Key{ID: identity.KindUser.ID("eve"), CreateBuckets: true})
		return err
	})
	w.mustRun(t, time.Second)
	snapshots := w.backupAll()
	c.withStore(func(ctx context.Context, s *bucket.Store) (err error) {
		before, err = s.Identities().UpdateIdentity(ctx, before.ID,
			func(k *identity.Key) error { k.CreateBuckets = false; return nil })
		return err
	})
	w.mustRun(t, time.Second)

	c.restoreSnapshots(snapshots[0], snapshots[1], w.Machines[2].Backup())
	c.mergeReplicas()
	c.withStore(func(ctx context.Context, s *bucket.Store) (err error) {
		after, err = s.Identities().Key(ctx, before.ID)
		return err
	})
	if after.CreateBuckets || after.Secret == before.Secret {
		t.Errorf("may create buckets: %t; sessions are valid: %t", after.CreateBuckets, after.Secret == before.Secret)
	}
}

// A damaged row cannot be repaired before the merge, so it must not prevent the merge. Nor must it keep the other rows
// of its bucket from being compared with the GC watermark.
func TestMergeLeavesOutDamagedRows(t *testing.T) {
	w, c := withBucket(t, purgingOptions())
	c.expect(200, "PUT", "/photos/deleted", []byte("x"))
	w.mustRun(t, time.Second)
	snapshots := w.backupAll()
	c.expect(204, "DELETE", "/photos/deleted", nil)
	c.expect(200, "PUT", "/photos/damaged", []byte("x"))
	c.expect(200, "PUT", "/photos/intact", []byte("x"))
	w.mustRun(t, 2*time.Minute)

	newest := w.Machines[2]
	snapshots[2] = newest.Backup()
	snapshots[2].KV.FlipValueBitFrom(rowsOf(newest, replica.Object)[0], chooseBit(100))
	c.restoreSnapshots(snapshots...)
	c.mergeReplicas()
	c.expect(200, "GET", "/photos/intact", nil)
	c.expect(404, "GET", "/photos/deleted", nil)
	c.expect(404, "GET", "/photos/damaged", nil)
}

func TestMergeIsRefusedUnlessItIsSafe(t *testing.T) {
	w, c := withBucket(t, threeSites(1))
	snapshots := w.backupAll()
	c.restoreSnapshots(snapshots[0])
	c.expectMerge("merge_not_needed")

	c.restoreSnapshots(snapshots[:2]...)
	w.Kill(w.Machines[2])
	w.mustRun(t, time.Second)
	c.expectMerge("granary node accept-loss")
	w.Boot(w.Machines[2])
	w.mustRun(t, 5*time.Second)

	// A snapshot that outlasts a request is not started again, and one that failed is.
	started, failure := 0, errors.New("the disk is full")
	w.Machines[1].Node.Merger().EnableSnapshots(func(ctx context.Context) (string, error) {
		started++
		return "", errors.Join(w.Machines[1].Env.Sleep(ctx, 15*time.Second), failure)
	})
	c.expectMerge(`"started":false`)
	c.expectMerge("the disk is full")
	failure = nil
	c.expectMerge(`"started":false`)
	if w.Machines[0].Node.Pause().Check() != nil || !w.Machines[0].Node.Cluster().Status().Deadlocked {
		t.Error("the merge has begun before all snapshots were complete")
	}
	if c.mergeReplicas(); started != 2 {
		t.Errorf("%d snapshots were started, want 2", started)
	}
}

// An approval does not extend to a later rollback, even though the operator has not confirmed the merge yet.
func TestApprovalCoversOneRollback(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("merge: an approval covers any stores") {
		w, c := withBucket(t, threeSites(1), mutant)
		c.restoreSnapshots(w.backupAll()...)
		c.mergeReplicas()
		c.restoreSnapshots(w.backupAll()...)
		w.mustRun(t, time.Minute)
		if w.LayoutSettled() != (mutant != "") {
			t.Errorf("mutant %q: merged again without a command: %t", mutant, w.LayoutSettled())
		}
	}
}

// resizeAndSettle applies a layout in which a machine has a fraction of its initial capacity.
func (c *client) resizeAndSettle(m *world.Machine, divisor uint64) {
	c.w.runAsClient(c.t, func(ctx context.Context) error {
		return c.w.Resize(ctx, m, c.w.OptionsForTest().Capacity/divisor)
	})
	c.ok(c.w.Sched.RunUntil(time.Minute, c.w.LayoutSettled))
	c.w.mustRun(c.t, 3*time.Second)
}

// One node is two layout versions ahead, which the others do not accept on its word alone.
func TestMergeAdoptsNewestLayout(t *testing.T) {
	w, c := withBucket(t, threeSites(1))
	c.expect(200, "PUT", "/photos/a", []byte("x"))
	snapshots := w.backupAll()
	c.resizeAndSettle(w.Machines[0], 2)
	c.resizeAndSettle(w.Machines[0], 3)

	c.restoreSnapshots(snapshots[:2]...)
	c.from(2).expectMerge("run this command on that node")
	c.from(0).mergeReplicas()
	c.expect(200, "GET", "/photos/a", nil)
}

// The snapshots come from two histories, which have different layouts with the same number.
func TestMergeRefusesConflictingLayouts(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("merge: layouts may conflict") {
		w, c := withBucket(t, threeSites(1), mutant)
		common := w.backupAll()
		c.resizeAndSettle(w.Machines[0], 2)
		first := w.backupAll()
		c.restoreSnapshots(common...)
		c.mergeReplicas()
		c.resizeAndSettle(w.Machines[0], 3)

		c.restoreSnapshots(first[0], w.Machines[1].Backup(), w.Machines[2].Backup())
		if got := c.requestMerge(); strings.Contains(got, "layout_conflict") != (mutant == "") {
			t.Errorf("mutant %q: %s", mutant, got)
		}
	}
}
