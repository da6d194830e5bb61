package object

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/kv"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/sim/sched"
	"granary/sim/testcluster"
)

// versionCluster runs scenarios in which node a creates the first version of the key "k" with a conditional write.
// Without contention, a sends two Paxos requests to each replica: the proposal and the decision.
// No background job runs.
type versionCluster struct {
	*testCluster
	a, b, c *testNode
	// created and err are the result of the write. err is errRunning until it has returned.
	created Info
	err     error
}

var errRunning = errors.New("the write has not returned")

const versionConsumer bucket.ChangeConsumers = 1

func newVersionCluster(t *testing.T, replicas int, mutant string) *versionCluster {
	c := newClusterOf(t, 66, 0, testcluster.FlatTopology(replicas, roundTrip), table.GCConfig{}, mutant)
	for _, n := range c.nodes { // opens the connections
		n.writes("other", "x")
	}
	c.Run(5 * time.Second)
	c.setBucket(bucket.Versioned, versionConsumer)
	return &versionCluster{testCluster: c, a: c.nodes[0], b: c.nodes[1], c: c.nodes[replicas-1]}
}

// create starts the conditional write, and gives it time to finish.
func (c *versionCluster) create() {
	c.err = errRunning
	c.a.Env.Go("create", func() { c.created, c.err = createIfAbsent(c.a.Env.Background(), c.a.store, "first") })
	c.Run(10 * roundTrip)
}

func createIfAbsent(ctx context.Context, s *Store, data string) (Info, error) {
	return putWith(ctx, s, versionedBucket, "k", []byte(data), WriteOptions{Condition: Condition{Absent: true}})
}

// createAndStop runs the write while the given faults lose its later Paxos requests, and keeps the coordinator from
// storing the version in any other way. It returns the version's ID, which it takes from the proposals.
func (c *versionCluster) createAndStop(faults ...requestFault) (version string) {
	for _, f := range append(faults, requestFault{from: c.a, to: "abcd", method: writeMethod}) {
		defer c.inject(f)()
	}
	c.create()
	if !errors.Is(c.err, quorum.ErrUnknown) {
		c.T.Errorf("the write returned %v, want an unknown outcome", c.err)
	}

	for _, n := range c.nodes {
		n.must(func(_ context.Context, s *Store) error {
			return table.EachProposedRow(s.tables, s.rows.Objects, func(_ replica.Address, o model.ObjectRow) {
				version = o.Winner.S3VersionID()
			})
		})
	}
	if version == "" {
		c.T.Error("no replica has a proposal")
	}
	return version
}

// loseDecisions returns a fault that lets only the proposal reach the named replicas.
func (c *versionCluster) loseDecisions(to string) requestFault {
	return requestFault{from: c.a, to: to, method: paxosMethod, first: 2}
}

func (c *versionCluster) requireSuccess() {
	c.T.Helper()
	if c.err != nil {
		c.T.Errorf("the write returned %v", c.err)
	}
}

// checkVersion returns an error unless a node reads the content of the conditional write under a version ID, or as the
// current object if version is empty.
func (n *testNode) checkVersion(version string) error {
	if got := n.version("k", version); got != "first" {
		return fmt.Errorf("version %q is %q", version, got)
	}
	return nil
}

// TestConditionalVersions runs scenarios that each depend on a rule about the versions of conditional writes; see
// ../table/internal/conditional/DESIGN.md. A scenario returns the promise that was broken. That must be none, except
// under the mutant that removes its rule.
func TestConditionalVersions(t *testing.T) {
	const acknowledged = "conditional: a version is acknowledged before it is stored"
	const proposed = "conditional: a read returns a version that is only proposed"
	for _, tc := range []struct {
		name, mutant string
		play         func(*versionCluster) error
	}{
		{name: "coordinator fails after the response", mutant: acknowledged, play: playFailureAfterResponse},
		{name: "decision reaches a replacement", mutant: acknowledged, play: playLearnAtReplacement},
		{name: "version is replaced", mutant: "versions: a decided version is not stored", play: playReplacedVersion},
		{
			name:   "replacement is deleted",
			mutant: "conditional: a replaced version stays hidden",
			play:   playDeletedReplacement,
		},
		{
			name:   "repair is interrupted",
			mutant: "conditional: a late version is not flagged",
			play:   playInterruptedRepair,
		},
		{name: "read of proposals", mutant: proposed, play: playSeenVersion("abc", revealByRead)},
		{name: "read of a row and a proposal", mutant: proposed, play: playSeenVersion("ac", revealByRead)},
		{name: "refused condition", mutant: proposed, play: playSeenVersion("abc", revealByRefusal)},
		{name: "listing", play: playSeenVersion("abc", revealByListing)},
		{
			name:   "monotonic read of one row",
			mutant: "conditional: a monotonic read leaves a version on one replica",
			play:   playMonotonicReadOfOneRow,
		},
	} {
		for _, mutant := range sched.MutantsToTest(tc.mutant) {
			t.Run(tc.name, func(t *testing.T) {
				if broken := tc.play(newVersionCluster(t, 3, mutant)); (broken != nil) != (mutant != "") {
					t.Errorf("mutant %q: the broken promise is: %v", mutant, broken)
				}
			})
		}
	}
}

// The coordinator is cut off as it responds, and a plain write replaces the object.
func playFailureAfterResponse(c *versionCluster) error {
	c.a.must(func(ctx context.Context, s *Store) (err error) {
		c.created, err = createIfAbsent(ctx, s, "first")
		c.isolate(c.a)
		return err
	})
	c.b.writes("k", "second")
	return c.b.checkVersion(c.created.VersionName)
}

// The decision reaches only c, after c has lost its store and received a plain write. c records the
// ballot in that newer row, and anti-entropy then makes the others drop their proposals, even lasting ones.
func playLearnAtReplacement(c *versionCluster) error {
	c.setLasting(true)
	c.inject(requestFault{from: c.a, to: "ab", method: paxosMethod, first: 2, last: 2})
	deliver := c.inject(requestFault{from: c.a, to: "c", method: paxosMethod, first: 2, last: 2, holds: true})
	c.create()
	c.requireSuccess()

	c.c.update(func(open func([]byte) *replica.Tx) error {
		records := open(model.PartitionKeyOf(testBucket)).Records()
		kv.DeleteRange(records, []byte{0}, []byte{0xff})
		migration.Guard{Newest: 1, ReadFence: 1, Replacement: true}.Put(records)
		return nil
	})
	c.setVersioning(bucket.Versioned)
	c.b.writes("k", "second")
	c.Run(roundTrip)
	deliver()
	c.Run(roundTrip)

	for _, n := range []*testNode{c.a, c.b} {
		n.must(func(ctx context.Context, s *Store) error {
			_, err := s.tables.Repairer.Sync(ctx, c.c.ID, []rowkey.Range{rowkey.RangeOfPrefixes(0, 0xffff)},
				migration.SourceRequirement{}, func(context.Context, int) error { return nil })
			return err
		})
	}
	return c.b.checkVersion(c.created.VersionName)
}

// replaceDecidedVersion lets a plain write erase the decided proposal, while the coordinator's further requests are
// lost or delayed. It returns the ID of the plain write, and a function that lets the coordinator continue.
func (c *versionCluster) replaceDecidedVersion() (replacement string, resume func()) {
	c.inject(requestFault{from: c.a, to: "abc", method: paxosMethod, first: 2, last: 2})
	deliverWrites := c.inject(requestFault{from: c.a, to: "abc", method: writeMethod, holds: true})
	deliverReads := c.inject(requestFault{from: c.a, to: "bc", method: fetchMethod, holds: true})
	c.create()
	replacement = c.b.writes("k", "second")
	c.Run(roundTrip)
	return replacement, func() {
		deliverWrites()
		deliverReads()
		c.Run(3 * time.Second)
	}
}

// A decided write is replaced before any replica has merged it. It succeeds, and has its version and its event.
func playReplacedVersion(c *versionCluster) error {
	_, resume := c.replaceDecidedVersion()
	resume()
	c.requireSuccess()

	if events := c.b.changes(versionConsumer); !strings.Contains(events, c.created.VersionName) {
		return fmt.Errorf("the events are %q", events)
	}
	return c.b.checkVersion(c.created.VersionName)
}

// As above, but the newer version is also deleted, by a request that finds no other version to restore.
func playDeletedReplacement(c *versionCluster) error {
	replacement, resume := c.replaceDecidedVersion()
	c.b.removes("k", replacement)
	c.Run(time.Second)

	resume()
	c.requireSuccess()
	return c.b.checkVersion("")
}

// As above, but the coordinator fails once it has stored the version row. The replicas correct the object row.
func playInterruptedRepair(c *versionCluster) error {
	replacement, resume := c.replaceDecidedVersion()
	c.b.removes("k", replacement)
	c.Run(time.Second)

	reconnect := c.inject(requestFault{from: c.a, to: "abc", method: fetchMethod})
	resume()
	if !errors.Is(c.err, quorum.ErrUnknown) {
		c.T.Errorf("the write returned %v, want an unknown outcome", c.err)
	}

	reconnect()
	c.b.store.Start()
	c.Run(30 * time.Second)
	return c.b.checkVersion("")
}

func revealByRead(ctx context.Context, s *Store) error {
	_, err := s.Head(ctx, testBucket, "k", "")
	return err
}

func revealByRefusal(ctx context.Context, s *Store) error {
	_, err := putWith(ctx, s, versionedBucket, "k", []byte("other"), WriteOptions{Condition: Condition{ETag: "other"}})
	if !errors.Is(err, ErrPrecondition) { // and not ErrNoSuchKey
		return fmt.Errorf("a write with the wrong ETag returned %v", err)
	}
	return nil
}

func revealByListing(ctx context.Context, s *Store) error {
	page, err := s.Lister().ListVersions(ctx, testBucket, VersionsQuery{Prefix: "k", Max: PageMax})
	if err == nil && len(page.Versions) != 1 {
		err = fmt.Errorf("the listing has %d versions", len(page.Versions))
	}
	return err
}

// playSeenVersion returns a scenario in which the coordinator fails before the named replicas learn of its decision. A
// request at b reveals the write, and b is cut off before its read repair. A plain write then replaces the object.
func playSeenVersion(unaware string, reveal func(context.Context, *Store) error) func(*versionCluster) error {
	return func(c *versionCluster) error {
		version := c.createAndStop(c.loseDecisions(unaware))
		return c.revealAndReplace(c.b, version, reveal)
	}
}

// c misses the write, and only a learns of the decision. A monotonic read does not reach b, so it finds no proposal.
func playMonotonicReadOfOneRow(c *versionCluster) error {
	version := c.createAndStop(requestFault{from: c.a, to: "c", method: paxosMethod},
		requestFault{from: c.a, to: "b", method: paxosMethod, first: 3})

	c.inject(requestFault{from: c.a, to: "b", method: fetchMethod})
	return c.revealAndReplace(c.a, version, func(ctx context.Context, s *Store) error {
		return revealByRead(ctx, s.atLevel(table.Monotonic))
	})
}

// revealAndReplace runs a request at a node that is then cut off, and checks that the version survives a plain write.
func (c *versionCluster) revealAndReplace(n *testNode, version string,
	reveal func(context.Context, *Store) error) error {
	err := n.do(func(ctx context.Context, s *Store) error {
		defer c.isolate(n)
		return reveal(ctx, s)
	})
	if err != nil {
		return err
	}
	c.c.writes("k", "second")
	return c.c.checkVersion(version)
}

// A read of a version takes one more round trip while its proposal is pending, and none afterwards, even at the
// monotonic level with four replicas.
func TestRoundTripsOfConditionalVersion(t *testing.T) {
	c := newVersionCluster(t, 4, "")
	c.createAndStop(c.loseDecisions("abcd"))
	for i, want := range []time.Duration{2, 1} {
		began := c.Sched.Now()
		c.b.must(func(ctx context.Context, s *Store) error { return revealByRead(ctx, s.atLevel(table.Monotonic)) })
		if got := (c.Sched.Now() - began) / roundTrip; got != want {
			t.Errorf("read %d took %d round trips, want %d", i+1, got, want)
		}
	}
}
