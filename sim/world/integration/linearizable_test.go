package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/netsim"
	"granary/sim/world"
)

// noticeTime is long enough for the other nodes to notice that one has stopped.
const noticeTime = 30 * time.Second

// replicaPerZone returns a cluster with one node, and one replica, in each of n zones that are a roundTrip apart.
func replicaPerZone(n int) world.Options {
	between := netsim.Path{Delay: roundTrip / 2}
	o := world.DefaultOptions(1, netsim.UniformTopology("distant", n, 1, between, netsim.Path{}))
	o.Replicas = n
	return o
}

// withGateways adds two gateways to a cluster, as its first machines.
func withGateways(o world.Options) world.Options {
	o.Topology.Nodes = append([]netsim.Node{{Name: "a2", Zone: "a"}, {Name: "b2", Zone: "b"}}, o.Topology.Nodes...)
	o.Gateways = []string{"a2", "b2"}
	return o
}

// crashLast cuts the power of the last machine.
func (w *testWorld) crashLast() { w.Crash(w.Machines[len(w.Machines)-1]) }

// writeContended lets a client at each of the first two nodes overwrite one key n times, and returns their failures.
func (c *client) writeContended(n int) (failures [2]int) {
	c.ok(c.w.Do(time.Hour, func(ctx context.Context) error {
		return rt.Each(ctx, c.w.Env, "writer", 2, 2, func(_ context.Context, at int) error {
			for range n {
				resp, _, err := c.w.S3Client(c.key, time.Minute).Fetch(at, world.RandomUpload("/photos/hot", 100))
				if err != nil || resp.Status != 200 {
					failures[at]++
				}
			}
			return nil
		})
	}))
	return failures
}

// storeKeys writes n small objects, and returns their keys.
func (c *client) storeKeys(n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprintf("key%04d", i))
	}
	c.putObjects(keys, 100, 30)
	return keys
}

// expectStoredKeys requires the bucket to list and to return exactly the objects of storeKeys.
func (c *client) expectStoredKeys(keys []string) {
	c.t.Helper()
	if listed := c.listAll("/photos?list-type=2&prefix=key"); len(listed) != len(keys) {
		c.t.Errorf("%d keys are listed, want %d", len(listed), len(keys))
	}
	for _, key := range keys {
		if got := c.expect(200, "GET", "/photos/"+key, nil).Body.Bytes(); !bytes.Equal(got, uniqueContent(key, 100)) {
			c.t.Errorf("%s differs", key)
		}
	}
}

func TestContendedWritesWithSilentReplica(t *testing.T) {
	for _, tc := range []struct {
		name        string
		options     world.Options
		isVersioned bool
		failuresMax int // of each client, before the failure is noticed
		roundTrips  int // of a write without a conflict, afterwards
	}{
		{name: "replicas", options: replicaPerZone(3), roundTrips: 1},
		{name: "versioned", options: replicaPerZone(3), isVersioned: true, roundTrips: 1},
		{name: "gateways", options: withGateways(replicaPerZone(3)), failuresMax: 1, roundTrips: 2},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w, c := withBucket(t, tc.options)
			if tc.isVersioned {
				c.ok(w.SetVersioning("photos", bucket.Versioned))
			}
			if failures := c.writeContended(20); failures != [2]int{} {
				t.Errorf("with all nodes up, %v writes fail", failures)
			}

			w.crashLast()
			if failures := c.writeContended(30); max(failures[0], failures[1]) > tc.failuresMax {
				t.Errorf("after the crash, %v writes fail, want at most %d each", failures, tc.failuresMax)
			}
			w.mustRun(t, noticeTime)
			if failures := c.writeContended(500); failures != [2]int{} {
				t.Errorf("with a silent replica, %v writes fail", failures)
			}
			if took := c.expect(200, "PUT", "/photos/own", []byte("x")).took; int(took/roundTrip) != tc.roundTrips {
				t.Errorf("a write takes %v, want %d round trips", took, tc.roundTrips)
			}
		})
	}
}

func withFullFirstNode(o world.Options) world.Options {
	o.DiskSizes = map[string]world.DiskSize{"a1": {Blocks: 1 << 40, Metadata: 2 << 20, Reserve: 1 << 20}}
	return o
}

// storeKeysBesideFullNode fills the first node, and then stores keys that it refuses.
func (c *client) storeKeysBesideFullNode() []string {
	c.from(1).putObjects(longKeys("filler", 400), 3000, 8)
	return c.from(1).storeKeys(20)
}

// expectReadsBesideFullNode stops the last node, which leaves no write quorum. The others must still serve the keys.
func (c *client) expectReadsBesideFullNode(keys []string) {
	c.w.mustRun(c.t, noticeTime)
	c.w.crashLast()
	c.w.mustRun(c.t, noticeTime)
	if a := c.from(1).do("PUT", "/photos/new", []byte("x")); a.Code < 500 {
		c.t.Fatalf("a write has the status %d, so the replica is not full", a.Code)
	}
	c.from(0).expectStoredKeys(keys)
	c.from(1).expectStoredKeys(keys)
}

func TestReadsWithoutWriteQuorum(t *testing.T) {
	t.Run("one full and one offline", func(t *testing.T) {
		_, c := withBucket(t, withFullFirstNode(replicaPerZone(3)))
		c.expectReadsBesideFullNode(c.storeKeysBesideFullNode())
	})

	t.Run("two replicas and an interrupted write", func(t *testing.T) {
		w, c := withBucket(t, replicaPerZone(2))
		keys := c.storeKeys(20)
		w.Env.Go("writer", func() {
			_, _, _ = w.S3Client(c.key, time.Minute).Fetch(1, world.RandomUpload("/photos/cut", 100))
		})
		w.mustRun(t, roundTrip*4/5)
		w.crashLast()
		w.mustRun(t, noticeTime)

		c.expectStoredKeys(keys)
		c.expect(503, "GET", "/photos/cut", nil)
		c.expect(503, "GET", "/photos?list-type=2&prefix=cut", nil)
		if a := c.do("GET", "/photos/cut", nil, "X-Granary-Consistency", "read-after-write"); a.Code != 200 {
			t.Errorf("at read-after-write, the interrupted write has the status %d", a.Code)
		}
	})
}

// Failed writes remain on one of two replicas, because the other is full. Listings pass over them, as reads do.
func TestListingOfRefusedWrites(t *testing.T) {
	for _, versioning := range []bucket.Versioning{bucket.Unversioned, bucket.Versioned, bucket.Suspended} {
		t.Run(fmt.Sprint(versioning), func(t *testing.T) {
			o, losesReplies := withFullFirstNode(replicaPerZone(2)), false
			o.PauseAntiEntropy = true
			o.Intercept = func(ctx context.Context, _ rt.NodeID, _ *world.Machine, method string,
				handle func(context.Context) error) error {
				err := handle(ctx)
				if losesReplies && method == "table.write" {
					return errors.New("the reply is lost")
				}
				return err
			}
			w, c := withBucket(t, o)
			full, holder := c.from(0), c.from(1)
			full.expect(200, "PUT", "/photos/k/original", []byte("x"))
			if versioning != bucket.Unversioned {
				c.ok(w.SetVersioning("photos", versioning))
			}
			full.expect(200, "PUT", "/photos/k/dir/kept", []byte("x"))
			full.expect(200, "PUT", "/photos/k/kept", []byte("x"))

			queries := []string{"list-type=2", "list-type=2&delimiter=/", "versions", "versions&delimiter=/"}
			list := func() (pages []string) {
				for _, q := range queries {
					pages = append(pages, holder.expect(200, "GET", "/photos?prefix=k/&"+q, nil).Body.String())
				}
				return pages
			}
			want := list()

			losesReplies = true
			for _, key := range []string{"cut", "dir/cut", "empty/cut", "kept", "original"} {
				full.expect(503, "PUT", "/photos/k/"+key, []byte("failed"))
			}
			losesReplies = false
			disk := w.Machines[0].DiskSizeForTest()
			disk.Reserve = 3 * disk.Metadata // repair may use only half of it

			if a := holder.do("GET", "/photos/k/cut", nil, "X-Granary-Consistency", "eventual"); a.Code != 200 {
				t.Fatalf("the replica with free space lacks the failed write: status %d", a.Code)
			}
			holder.expect(404, "GET", "/photos/k/cut", nil)
			holder.expect(404, "GET", "/photos/k/cut?versionId=null", nil)
			for i, got := range list() {
				if got != want[i] {
					t.Errorf("got the page\n%s\nwant\n%s", got, want[i])
				}
			}
		})
	}
}

// Concurrent writes share the messages that mark them.
func TestMarksAreBatched(t *testing.T) {
	o, messages := replicaPerZone(3), 0
	o.Intercept = func(ctx context.Context, _ rt.NodeID, _ *world.Machine, method string,
		handle func(context.Context) error) error {
		if method == "table.mark" {
			messages++
		}
		return handle(ctx)
	}
	w, c := withBucket(t, o)
	w.crashLast()
	w.mustRun(t, noticeTime)
	keys := c.storeKeys(300)
	w.mustRun(t, time.Second)
	if messages == 0 || messages > len(keys)/2 {
		t.Errorf("%d messages have marked %d writes on two replicas", messages, len(keys))
	}
}

// Rows from before the upgrade have no marks.
func TestInheritedRowsAreRead(t *testing.T) {
	for name, age := range map[string]time.Duration{"recent": 0, "old": 2 * time.Hour} {
		t.Run(name, func(t *testing.T) {
			o := replicaPerZone(2)
			o.FeatureLevel = membership.LevelMin
			w, c := withBucket(t, o)
			keys := c.storeKeys(20)
			w.mustRun(t, age)
			c.ok(w.finishUpgrade())
			w.mustRun(t, noticeTime)
			w.crashLast()
			w.mustRun(t, noticeTime)
			c.expectStoredKeys(keys)
		})
	}

	t.Run("a full replica lacks them", func(t *testing.T) {
		o := withFullFirstNode(replicaPerZone(3))
		o.FeatureLevel = membership.LevelMin
		w, c := withBucket(t, o)
		keys := c.storeKeysBesideFullNode()
		w.mustRun(t, 2*time.Hour)
		c.ok(w.finishUpgrade())
		c.expectReadsBesideFullNode(keys)
	})
}

// Three healthy replicas write no marks, and neither does a single one.
func TestRowsAreMarkedAfterChangeToTwoReplicas(t *testing.T) {
	for _, before := range []int{1, 3} {
		t.Run(fmt.Sprint("from ", before), func(t *testing.T) {
			o := replicaPerZone(max(before, 2))
			o.Replicas = before
			w, c := withBucket(t, o)
			c.ok(w.SetVersioning("photos", bucket.Versioned))
			keys := c.storeKeys(600)

			first := w.Machines[0]
			number := first.Node.Cluster().Layouts().NewestNumber()
			if before == 3 {
				c.ok(w.stage(first, w.Machines[2], 0))
			}
			c.ok(w.operateOnLayout(first, func(ctx context.Context, c *membership.Cluster) error {
				return c.LayoutChanger().StageParams(ctx, func(p *layout.Params) { p.Replicas, p.MinZones = 2, 2 })
			}))
			c.ok(w.apply(first))
			w.mustSettle(t, number)
			w.mustRun(t, time.Minute)
			w.Crash(w.Machines[1])
			w.mustRun(t, noticeTime)

			c.expectStoredKeys(keys)
			versions := c.expect(200, "GET", "/photos?versions", nil).Body.Bytes()
			if bytes.Count(versions, []byte("<Version>")) != len(keys) {
				t.Errorf("the listing lacks some of the %d versions", len(keys))
			}
		})
	}
}

// With a replica down, the two others hardly ever agree on a key that is overwritten without a pause.
func TestReadsOfBusyKey(t *testing.T) {
	w, c := withBucket(t, replicaPerZone(3))
	keys := c.storeKeys(5)
	w.crashLast()
	w.mustRun(t, noticeTime)

	isWriting := true
	defer func() { isWriting = false }()
	for i := range 8 {
		w.Env.Go("writer", func() {
			_ = w.Env.Sleep(context.Background(), time.Duration(i)*roundTrip/8)
			for isWriting {
				_, _, _ = w.S3Client(c.key, time.Minute).Fetch(i%2, world.RandomUpload("/photos/busy", 100))
			}
		})
	}
	w.mustRun(t, time.Second)

	for i := range 40 {
		at := c.from(i % 2)
		if took := at.expect(200, "GET", "/photos/busy", nil).took; took > 3*roundTrip {
			t.Errorf("a GET takes %v", took)
		}
		for _, target := range []string{"/photos?list-type=2", "/photos?versions"} {
			got := at.expect(200, "GET", target, nil)
			if n := bytes.Count(got.Body.Bytes(), []byte("<Key>")); n != len(keys)+1 || got.took > 5*roundTrip {
				t.Fatalf("%s has %d keys after %v, want %d", target, n, got.took, len(keys)+1)
			}
		}
	}
}

// The first node has missed every write. Its listing must not repair the rows one by one.
func TestListingAtStaleNode(t *testing.T) {
	o := replicaPerZone(3)
	o.PauseAntiEntropy = true
	w, c := withBucket(t, o)
	w.Kill(w.Machines[0])
	for i := range 1100 {
		c.from(1).expect(200, "PUT", fmt.Sprint("/photos/", i), []byte("x"))
	}
	c.bootAndWait(w.Machines[0])
	w.mustRun(t, 5*time.Second)

	expectFullPage := func(state string) {
		const target = "/photos?list-type=2"
		weaker := c.do("GET", target, nil, "X-Granary-Consistency", "read-after-write")
		got := c.expect(200, "GET", target, nil)
		if n := bytes.Count(got.Body.Bytes(), []byte("<Contents>")); n != 1000 || got.took > weaker.took*6/5 {
			t.Errorf("%s: %d keys in %v, want 1000 in about %v", state, n, got.took, weaker.took)
		}
	}
	expectFullPage("all nodes up")
	w.crashLast()
	w.mustRun(t, noticeTime)
	expectFullPage("one node down")
}

// Two of three replicas move to nodes that then fail, so the new layout has no write quorum.
func TestReadsDuringStalledMigration(t *testing.T) {
	o := withGateways(replicaPerZone(3))
	o.PauseAntiEntropy = true
	w, c := withBucket(t, o)
	c = c.from(4)
	keys := c.storeKeys(20)

	m := w.Machines
	for _, gateway := range m[:2] {
		w.Crash(gateway)
		c.ok(w.stage(m[4], gateway, 1<<30))
	}
	c.ok(w.stage(m[4], m[2], 0))
	c.ok(w.stage(m[4], m[3], 0))
	c.ok(w.apply(m[4]))
	w.mustRun(t, noticeTime)

	if a := c.do("PUT", "/photos/new", []byte("x")); a.Code != 503 {
		t.Fatalf("a write has the status %d, so the migration has a quorum", a.Code)
	}
	c.expectStoredKeys(keys)
}
