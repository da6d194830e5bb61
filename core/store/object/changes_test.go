package object

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object/changefeed"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/netsim"
	"granary/sim/sched"
)

// changes returns what a consumer has not taken, in words, and takes it.
func (n *testNode) changes(c bucket.ChangeConsumers) (text string) {
	n.c.T.Helper()
	names := map[model.ChangeKind]string{
		model.Created:          "put",
		model.CreatedMultipart: "parts",
		model.Deleted:          "deleted",
		model.MarkerCreated:    "marker",
		model.VersionDeleted:   "gone",
		model.MetadataChanged:  "amended",
	}
	n.must(func(ctx context.Context, s *Store) error {
		page, next, err := nodeOf(s).changeFeed.ListChanges(ctx, testBucket, c, nil)
		if err != nil || next != nil {
			return fmt.Errorf("%d changes, next %x: %w", len(page), next, err)
		}
		waiting, err := nodeOf(s).changeFeed.ChangeBacklog(ctx, testBucket, c)
		if err != nil || int(waiting) != len(page) {
			return fmt.Errorf("%d changes, and %d wait: %w", len(page), waiting, err)
		}
		for _, one := range page {
			text += fmt.Sprintf(" %s %s%s %d", names[one.Kind], one.Key, one.Version, one.Size)
			if (one.ETag != "") != (one.Size > 0) {
				n.c.T.Errorf("%+v", one)
			}
		}
		return nodeOf(s).changeFeed.AckChanges(ctx, testBucket, c, page)
	})
	return strings.TrimSpace(text)
}

// TestChangeFeedDeliversInOrder: a consumer receives each change in order until it acknowledges it. Each
// consumer has its own feed, and a bucket without consumers has none.
func TestChangeFeedDeliversInOrder(t *testing.T) {
	c := newTestCluster(t, 3, 1<<20)
	a, b := c.nodes[0], c.nodes[1]
	a.writes("before", "1")
	c.setBucket(bucket.Unversioned, bucket.Notifier|bucket.Replicator)
	a.writes("a", "1")
	b.writes("b", "22")
	b.writes("a", "333")
	b.removes("b", "")
	b.must(func(ctx context.Context, s *Store) error {
		return setTags(ctx, s, "a", "", "x=y")
	})
	want := "put a 1 put b 2 put a 3 deleted b 0 amended a 3"
	if got := a.changes(bucket.Notifier); got != want {
		t.Errorf("%s, want %s", got, want)
	}
	a.writes("c", "1")
	if got := b.changes(bucket.Notifier); got != "put c 1" {
		t.Errorf("later: %s", got)
	}
	if got := b.changes(bucket.Replicator); got != want+" put c 1" {
		t.Errorf("the other consumer: %s", got)
	}
	c.setBucket(bucket.Unversioned, 0)
	a.writes("after", "1")
	if got := a.changes(bucket.Notifier); got != "" {
		t.Errorf("without consumers: %s", got)
	}
}

// TestChangeFeedHasConditionalWriteSpreadByReader checks that a conditional write is in the feed even if its
// coordinator fails before announcing the decision, and the replicas receive the decided rows by read repair.
func TestChangeFeedHasConditionalWriteSpreadByReader(t *testing.T) {
	for _, b := range []*bucket.Bucket{plainBucket, versionedBucket} {
		c := newTestCluster(t, 3, 1<<20)
		c.setBucket(b.Versioning, bucket.Notifier)
		coordinator := c.nodes[0]
		coordinator.changes(bucket.Notifier) // opens the connections
		coordinator.Env.Go("put", func() {
			_, _ = putWith(coordinator.Env.Background(), coordinator.store, b, "k", []byte("1"),
				WriteOptions{Condition: Condition{Absent: true}})
		})
		c.Run(roundTrip * 3 / 4) // all replicas have accepted, and their replies are under way
		coordinator.crash()
		for _, n := range c.nodes[1:] {
			n.must(func(ctx context.Context, _ *Store) error {
				return n.tables.Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
					tx := rows(model.PartitionKeyOf(testBucket))
					a, pending, err := tx.Acceptor(replica.Object, []byte("k"))
					if !pending {
						return fmt.Errorf("the replica has no pending proposal (%v)", err)
					}
					_, err = tx.MergeFrom(replica.ReadRepair, a.Accepted.Rows)
					return err
				})
			})
		}
		if got := c.nodes[1].changes(bucket.Notifier); !strings.HasPrefix(got, "put k") {
			t.Errorf("versioning %v: the feed has %q, want the creation of k", b.Versioning, got)
		}
	}
}

// TestChangeFeedHasVersionDeletionSpreadByReader checks that the deletion of a version is in the feed even if its
// coordinator restarts before announcing the decision, and a reader finds it first.
func TestChangeFeedHasVersionDeletionSpreadByReader(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("blind 4: a repaired change of a version has no event") {
		c := newClusterOf(t, 3, 1<<20, flat(), table.GCConfig{}, mutant)
		c.setBucket(bucket.Versioned, bucket.Notifier)
		coordinator, reader := c.nodes[0], c.nodes[1]
		version := coordinator.writes("k", "1")
		coordinator.changes(bucket.Notifier)

		coordinator.Env.Go("delete", func() {
			request := []RemoveRequest{{Key: "k", Version: version}}
			coordinator.store.Remove(coordinator.Env.Background(), versionedBucket, request)
		})
		c.Run(roundTrip * 7 / 4) // all replicas have accepted, and their replies are under way
		coordinator.crash()
		coordinator.boot()
		c.Run(time.Second)

		// A reader of version 0.3 spreads the row by read repair, without announcing the decision.
		for _, n := range c.nodes {
			n.update(func(open func([]byte) *replica.Tx) error {
				tx := open(model.PartitionKeyOf(testBucket))
				sort, _ := model.VersionSortKey("k", version)
				a, _, err := tx.Acceptor(replica.Version, sort)
				if err != nil || a.Accepted == nil {
					return fmt.Errorf("the replica has no pending proposal (%v)", err)
				}
				_, err = tx.MergeFrom(replica.ReadRepair, a.Accepted.Rows)
				return err
			})
		}
		if reader.version("k", version) == "1" {
			t.Fatal("the deletion was not decided")
		}

		for _, n := range c.nodes {
			n.start()
		}
		c.Run(5 * time.Minute)
		got := reader.changes(bucket.Notifier)
		if reported := strings.Contains(got, "gone k"+version); reported != (mutant == "") {
			t.Errorf("mutant %q: the version is deleted, and the feed has %q", mutant, got)
		}
	}
}

// TestDeletionOfLastVersionIsOneChange: the tombstone that then replaces the object row is no change of its own, even
// if the key is written again while a replica has only accepted that tombstone.
func TestDeletionOfLastVersionIsOneChange(t *testing.T) {
	for delay := 2 * roundTrip; delay < 6*roundTrip; delay += roundTrip / 2 {
		c := newTestCluster(t, 4, 1<<20)
		c.setBucket(bucket.Versioned, bucket.Notifier)
		a := c.nodes[0]
		first := a.writes("k", "1")
		a.changes(bucket.Notifier)

		a.Env.Go("delete", func() {
			a.store.Remove(a.Env.Background(), versionedBucket, []RemoveRequest{{Key: "k", Version: first}})
		})
		c.Run(delay)
		c.isolate(c.nodes[1])
		second := c.nodes[2].writes("k", "22")
		c.Run(10 * time.Second)
		c.heal()
		c.startAll()
		c.Run(time.Minute)
		if got, want := a.changes(bucket.Notifier), fmt.Sprintf("gone k%s 0 put k%s 2", first, second); got != want {
			t.Errorf("second write after %v: the feed has %q, want %q", delay, got, want)
		}
	}
}

// TestChangeFeedNamesVersions: a change carries the ID of the version that it created, amended or deleted.
func TestChangeFeedNamesVersions(t *testing.T) {
	c := newTestCluster(t, 4, 1<<20)
	a, b := c.nodes[0], c.nodes[1]
	a.writes("a", "1") // becomes the null version, which is no change
	c.setBucket(bucket.Versioned, bucket.Replicator)
	second := a.writes("a", "22")
	gone := b.removes("a", "").Version
	b.removes("a", gone)
	b.removes("a", NullVersion)
	want := fmt.Sprintf("put a%s 2 marker a%s 0 gone a%[2]s 0 gone anull 0", second, gone)
	if got := a.changes(bucket.Replicator); got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

// TestChangeFeedAfterReplicaOutage: a replica that was offline catches up on both changes and
// acknowledgements.
func TestChangeFeedAfterReplicaOutage(t *testing.T) {
	c := reclaimCluster(t, 5)
	c.setBucket(bucket.Unversioned, bucket.Notifier)
	a := c.nodes[0]
	b := c.nodes[1]
	away := c.nodes[2]
	c.isolate(away)
	a.writes("a", "1")
	c.heal()
	c.Run(5 * time.Minute)
	c.isolate(a)
	if got := away.changes(bucket.Notifier); got != "put a 1" {
		t.Errorf("missed by a replica: %s", got)
	}
	c.heal()
	c.Run(5 * time.Minute)
	c.isolate(b)
	if got := a.changes(bucket.Notifier); got != "" {
		t.Errorf("taken while a replica was away: %s", got)
	}
}

// TestChangeRowsAreCollected: change rows are kept while their consumer exists, and are collected once they
// are acknowledged or the consumer is removed.
func TestChangeRowsAreCollected(t *testing.T) {
	c := reclaimCluster(t, 6)
	a := c.nodes[0]
	expectChangeRows := func(when string, want int) {
		t.Helper()
		a.remove("others") // what is old is looked for only while there is something
		c.Run(20 * time.Minute)
		for _, n := range c.nodes {
			n.must(func(context.Context, *Store) error {
				return n.tables.Store.ViewLocal(model.PartitionKeyOf(testBucket), func(r *replica.Reader) error {
					prefix := []byte{byte(bucket.Notifier)}
					if got := len(n.store.rows.Changes.SortKeys(r, prefix, kv.PrefixEnd(prefix))); got != want {
						t.Errorf("%s: %d rows at %s, want %d", when, got, n.Name, want)
					}
					return nil
				})
			})
		}
	}
	c.setBucket(bucket.Unversioned, bucket.Notifier)
	a.writes("a", "1")
	a.writes("b", "1")
	c.setBucket(bucket.Unversioned, bucket.Notifier)

	// Unacknowledged changes stay: the two writes, and the deletion that each check adds.
	expectChangeRows("waiting", 3)
	if got := a.changes(bucket.Notifier); got != "put a 1 put b 1 deleted others 0" {
		t.Errorf("%s", got)
	}

	// Reading has acknowledged those three, which leaves only the deletion of this check.
	expectChangeRows("taken", 1)
	c.setBucket(bucket.Unversioned, 0)
	expectChangeRows("no consumer", 0)
}

// TestLastChangeMatchesCurrentState: a key's last change describes its current state, even if an
// unconditional write has an older timestamp than the conditional write it replaces. That is possible because
// a conditional write is ordered by the state it replaced.
func TestLastChangeMatchesCurrentState(t *testing.T) {
	c := newTestCluster(t, 7, 1<<20)
	c.setBucket(bucket.Unversioned, bucket.Notifier)
	first := model.Version{ID: VersionID{1}, Stamp: 10, State: model.StateComplete}
	second := model.Version{
		ID:    VersionID{2},
		Stamp: 30,
		State: model.StateComplete,
		Chain: replica.Chain{
			Root: replica.Ballot{Stamp: first.Stamp, ID: first.ID}},
	}
	third := model.Version{ID: VersionID{3}, Stamp: 20, State: model.StateComplete, Multipart: true}
	for _, n := range c.nodes[:2] {
		for _, v := range []model.Version{first, second, third} {
			n.merge("a", v, nil)
		}
	}
	if got := c.nodes[0].changes(bucket.Notifier); !strings.HasPrefix(got, "put a 0 put a 0 parts a 0") {
		t.Errorf("%s", got)
	}
}

// feed returns the changes that the notifier has not taken.
func (n *testNode) feed() (page []changefeed.Change) {
	n.c.T.Helper()
	n.must(func(ctx context.Context, s *Store) (err error) {
		page, _, err = nodeOf(s).changeFeed.ListChanges(ctx, testBucket, bucket.Notifier, nil)
		return err
	})
	return page
}

// TestSequenceIgnoresArrivalOrder: replicas receive the states of a key in different orders. Sorted by their
// sequence, the changes still have the order of the states, and no change has two places.
func TestSequenceIgnoresArrivalOrder(t *testing.T) {
	c := newTestCluster(t, 8, 1<<20)
	c.setBucket(bucket.Unversioned, bucket.Notifier)
	states := []model.Version{{ID: VersionID{1}, Stamp: 10},
		{ID: VersionID{2}, Stamp: 50, Chain: replica.Chain{Root: replica.Ballot{Stamp: 10, ID: VersionID{1}}}},
		{ID: VersionID{3}, Stamp: 20}, {ID: VersionID{4}, Stamp: 30}}
	for i, arrivals := range [][]int{{0, 1, 2}, {0, 2, 3, 1}, {3, 2, 1, 0}} {
		for _, n := range arrivals {
			v := states[n]
			v.State, v.ETag = model.StateComplete, model.NewETag(fmt.Sprint("state", n))
			c.nodes[i].merge("a", v, nil)
		}
	}
	c.Run(5 * time.Minute)
	page := c.nodes[0].feed()
	slices.SortFunc(page, func(a, b changefeed.Change) int { return bytes.Compare(a.Sequence, b.Sequence) })
	var got []string
	for _, one := range slices.CompactFunc(page, func(a, b changefeed.Change) bool {
		return bytes.Equal(a.Sequence, b.Sequence)
	}) {
		got = append(got, one.ETag)
	}
	if want := []string{"state0", "state1", "state2", "state3"}; !slices.Equal(got, want) {
		t.Errorf("changes by sequence: %q, want %q", got, want)
	}
}

// TestRetractedVersion: a retry gives a version another id. The first id vanishes from the feed. If the
// consumer has begun to publish it, before the retry or after, the feed reports its deletion instead.
func TestRetractedVersion(t *testing.T) {
	for _, published := range []string{"never", "before the retry", "after the retry"} {
		c := newTestCluster(t, 9, 1<<20)
		c.setBucket(bucket.Versioned, bucket.Notifier)
		a, tried := c.nodes[0], &model.AttemptStamps{}
		attempt := func() (name string) {
			a.must(func(ctx context.Context, s *Store) error {
				_, err := s.tables.WriteOne(ctx,
					table.Write{
						PK: model.PartitionKeyOf(testBucket),
						Items: []table.WriteItem{{
							Voted: func(stamp hlc.Stamp) ([]replica.Row, error) {
								v := model.Version{
									ID:         VersionID{1},
									Stamp:      stamp,
									State:      model.StateMarker,
									Versioning: bucket.Versioned,
								}
								name = v.S3VersionID()
								return tried.BuildAttemptRows(s.rows, "a", v)
							}}},
					})
				return err
			})
			return name
		}
		first := attempt()
		page := a.feed()
		publish := func(when string) {
			if when == published {
				a.must(func(ctx context.Context, s *Store) error {
					return nodeOf(s).changeFeed.MarkPublished(ctx, testBucket, bucket.Notifier, page)
				})
			}
		}
		publish("before the retry")
		second := attempt()
		publish("after the retry")
		want := map[string]model.ChangeKind{second: model.MarkerCreated}
		if published != "never" {
			want[first] = model.VersionDeleted
		}
		got := map[string]model.ChangeKind{}
		for _, one := range a.feed() {
			if got[one.Version] = one.Kind; bytes.Compare(one.Sequence, page[0].Sequence) <= 0 {
				t.Errorf("published %s: %+v does not follow the first attempt", published, one)
			}
		}
		if !maps.Equal(got, want) {
			t.Errorf("published %s: the feed has %v, want %v", published, got, want)
		}
	}
}

// A Paxos round that decides to write nothing stores only its ballot, and must not report the object as created.
func TestEmptyDecisionIsNoChange(t *testing.T) {
	c := newTestCluster(t, 3, 1<<20)
	c.setBucket(bucket.Unversioned, bucket.Notifier)
	decision := model.ObjectRow{Decided: replica.Ballot{Stamp: hlc.At(c.nodes[0].Env.Wall())}}
	for _, n := range c.nodes {
		row, err := n.store.rows.Objects.EncodeRow([]byte("k"), decision)
		if err != nil {
			t.Fatal(err)
		}
		n.deliverRows(replica.Learned, []replica.Row{row})
	}
	if got := c.nodes[0].changes(bucket.Notifier); got != "" {
		t.Errorf("the feed reports %q, want nothing", got)
	}
}

// Only one replica stores a completion. The client's retry is acknowledged, and then that replica is lost.
func TestRepeatedCompletionIsInChangeFeed(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("change feed: a repeated completion is not recorded") {
		c := newClusterOf(t, 1, 1<<20, flat(), table.GCConfig{}, mutant)
		c.setBucket(bucket.Unversioned, bucket.Notifier)
		u, last := c.upload("k"), c.nodes[2]
		parts := u.parts([]byte("part"))
		complete := func(ctx context.Context, s *Store) error {
			_, err := u.complete(ctx, s.atLevel(table.Monotonic), parts...) // which is never speculative
			return err
		}
		c.Run(time.Second)
		end := c.inject(requestFault{from: c.nodes[0], to: "ab", method: writeMethod})
		if c.nodes[0].do(complete) == nil {
			t.Fatal("the first attempt has succeeded")
		}
		end()
		last.must(complete)
		last.crash()
		if got := c.nodes[0].changes(bucket.Notifier); (got == "parts k 4") != (mutant == "") {
			t.Errorf("mutant %q: the feed has %q", mutant, got)
		}
	}
}

// An unacknowledged write is settled only once reads return it. If a read spreads it, its change survives the loss of
// the replica that had both.
func TestUnacknowledgedWriteInChangeFeed(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("change feed: a repaired write is not recorded") {
		for _, b := range []*bucket.Bucket{plainBucket, versionedBucket} {
			c := newClusterOf(t, 1, 1<<20, flat(), table.GCConfig{}, mutant)
			c.setBucket(b.Versioning, bucket.Notifier|bucket.Replicator)
			a, last := c.nodes[0], c.nodes[2]
			end := c.inject(requestFault{from: a, to: "ab", method: writeMethod})
			_ = a.do(func(ctx context.Context, s *Store) error {
				_, err := putWith(ctx, s, b, "k", []byte("1"), WriteOptions{})
				return err
			})
			change := last.feed()[0]
			c.Run(time.Second)
			end()

			c.inject(requestFault{from: a, to: "c"})
			for i, n := range []*testNode{a, last, a} {
				n.must(func(ctx context.Context, s *Store) error {
					settled, err := s.IsWriteSettled(ctx, b.ID, "k", change.Version, change.Sequence, change.At)
					if settled != (i > 0) {
						t.Errorf("versioning %v: read %d finds the write settled: %v", b.Versioning, i, settled)
					}
					return err
				})
			}
			last.crash()
			if got := a.changes(bucket.Replicator); strings.HasPrefix(got, "put k") != (mutant == "") {
				t.Errorf("mutant %q, versioning %v: the feed has %q", mutant, b.Versioning, got)
			}
		}
	}
}

// overtakeSlowPut starts a write of "k" on the first node, and replaces it before that node's replica has stored it.
// The write does not reach the last node. finish waits until it is acknowledged.
func overtakeSlowPut(c *testCluster) (finish func()) {
	a, last := c.nodes[0], c.nodes[2]
	a.writes("warm-up", "1")
	last.writes("warm-up", "1")
	c.setBucket(bucket.Unversioned, bucket.Notifier)
	if err := c.Model.Degrade("b", "a", netsim.Degradation{Delay: time.Second}); err != nil {
		c.T.Fatal(err)
	}
	end := c.inject(requestFault{from: a, to: "c", method: writeMethod})

	var slow *rt.Group
	a.must(func(_ context.Context, s *Store) error {
		slow = rt.NewGroup(s.env, s.env.Background())
		slow.Go("slow put", func(ctx context.Context) error {
			_, err := put(ctx, s, "k", []byte("1"))
			return err
		})
		return nil
	})
	c.Run(roundTrip)
	last.writes("k", "22")
	return func() {
		a.must(func(context.Context, *Store) error { return slow.Wait() })
		end()
	}
}

// A write can be replaced on its coordinator's replica before that has stored it, and be acknowledged with its vote.
// The change must then survive the loss of the only other replica that has voted for it.
func TestReplacedWriteIsInChangeFeed(t *testing.T) {
	c := newTestCluster(t, 1, 1<<20)
	a, b := c.nodes[0], c.nodes[1]
	finish := overtakeSlowPut(c)
	finish()
	b.crash()

	if got, want := a.changes(bucket.Notifier), "put k 1 put k 2"; got != want {
		t.Errorf("the feed has %q, want %q", got, want)
	}
	a.expectContent("k", []byte("22"))
}

// The coordinator's late entry for a replaced write does not repeat a change that the consumer has already taken.
func TestReplacedWriteIsReportedOnce(t *testing.T) {
	c := newTestCluster(t, 1, 1<<20)
	finish := overtakeSlowPut(c)
	if got, want := c.nodes[1].changes(bucket.Notifier), "put k 1 put k 2"; got != want {
		t.Errorf("the feed has %q, want %q", got, want)
	}
	finish()
	c.nodes[0].must(func(ctx context.Context, s *Store) error {
		page, _, err := nodeOf(s).changeFeed.ListChanges(ctx, testBucket, bucket.Notifier, nil)
		if len(page) > 0 {
			t.Errorf("the feed repeats %+v", page)
		}
		return err
	})
}
