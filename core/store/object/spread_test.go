package object

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/layout"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/sim/sched"
)

// The tests in this file let a write reach only replica a. Its row then spreads by some other path, and a is lost.

// An acknowledged multipart object is copied onto itself, as for a change of its metadata, and a request at b spreads
// the row of the interrupted copy. The object must stay readable.
func TestSpreadCopyHasAllBlockLists(t *testing.T) {
	first, second := content(1, PartSizeMin), content(2, 100)
	for _, tc := range []struct {
		name      string
		parts     [][]byte
		isPending bool // a conditional write is pending on b and c
		spread    func(*versionCluster)
	}{
		{name: "one part, refused write", parts: [][]byte{first}, spread: spreadByRefusal},
		{name: "one part, recovery", parts: [][]byte{first}, isPending: true, spread: spreadByRecovery},
		{name: "two parts, refused write", parts: [][]byte{first, second}, spread: spreadByRefusal},
		{name: "two parts, recovery", parts: [][]byte{first, second}, isPending: true, spread: spreadByRecovery},
	} {
		t.Run(tc.name, func(t *testing.T) {
			for _, mutant := range sched.MutantsToTest("object: a commit carries several block lists") {
				// The commit is the second write of a copy whose block lists are stored ahead, and otherwise the first.
				var lost error
				for stopAt := 1; stopAt <= len(tc.parts); stopAt++ {
					c := newClusterWithPartialCopy(t, tc.parts, tc.isPending, stopAt, mutant)
					tc.spread(c)
					c.Run(time.Second)
					c.isolate(c.a)
					c.startAll()
					c.Run(time.Minute)
					lost = errors.Join(lost, c.b.reads("k", slices.Concat(tc.parts...)))
				}
				if mustBeLost := mutant != "" && len(tc.parts) > 1; (lost != nil) != mustBeLost {
					t.Errorf("mutant %q: reading the object without a: %v", mutant, lost)
				}
			}
		})
	}
}

// newClusterWithPartialCopy uploads the key "k", and has c copy it onto itself. The writes of that copy never reach b,
// and from the one with the number stopAt, c does not store them either, as if it had crashed.
func newClusterWithPartialCopy(t *testing.T, contents [][]byte, isPending bool, stopAt int,
	mutant string) *versionCluster {
	cluster := newClusterOf(t, 66, 0, flat(), table.GCConfig{}, mutant)
	c := &versionCluster{testCluster: cluster, a: cluster.nodes[0], b: cluster.nodes[1], c: cluster.nodes[2]}
	u := c.upload("k")
	parts := u.parts(contents...)
	c.a.must(func(ctx context.Context, s *Store) error {
		_, err := u.complete(ctx, s, parts...)
		return err
	})
	c.Run(5 * time.Second)
	if isPending {
		leaveProposalPending(c)
	}

	defer c.inject(requestFault{from: c.c, to: "b", method: writeMethod})()
	defer c.inject(requestFault{from: c.c, to: "c", method: writeMethod, first: stopAt})()

	// The copy succeeds if it needs fewer writes than stopAt, and the object must survive in either case.
	_ = c.c.do(func(ctx context.Context, s *Store) error {
		if isPending {
			s = s.atLevel(table.Eventual) // so that the read of the source does not resolve the pending write
		}
		source := CopySource{Bucket: testBucket, Key: "k", Check: func(Info) error { return nil }}
		_, err := s.Copier().Copy(ctx, plainBucket, "k", source, &[]Header{}, WriteOptions{})
		return err
	})
	return c
}

// spreadByRefusal checks If-None-Match as a PUT does first, which takes a monotonic read at any consistency level.
func spreadByRefusal(c *versionCluster) {
	defer c.inject(requestFault{from: c.b, to: "c", method: fetchMethod, holds: true})()
	err := c.b.do(func(ctx context.Context, s *Store) error {
		return s.CheckCondition(ctx, testBucket, "k", Condition{Absent: true})
	})
	if !errors.Is(err, ErrPrecondition) {
		c.T.Fatalf("the conditional write returned %v", err)
	}
}

// leaveProposalPending leaves a conditional write of "k" accepted by b and c, but not decided.
func leaveProposalPending(c *versionCluster) {
	defer c.inject(requestFault{from: c.c, to: "a", method: paxosMethod})()
	defer c.inject(requestFault{from: c.c, to: "bc", method: paxosMethod, first: 2})()
	c.c.mustEndUnknown(func(ctx context.Context, s *Store) error {
		_, err := putWith(ctx, s, plainBucket, "k", []byte("pending"), WriteOptions{Condition: Condition{ETag: "*"}})
		return err
	})
}

// spreadByRecovery has a HEAD request at b recover the pending write, which spreads the newest row of any replica.
func spreadByRecovery(c *versionCluster) {
	defer c.inject(requestFault{from: c.b, to: "a", method: fetchMethod})()
	c.inject(requestFault{from: c.b, to: "c", method: paxosMethod, first: 1, last: 1})
	c.b.must(revealByRead)
}

// The disk of c fails to read an object row for a while, and an overwrite reaches only a just before the row is
// repaired. The key must stay readable, with either content. All background jobs run throughout.
func TestRowRepairBringsContent(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("table: a row is repaired without its content") {
		cluster := newClusterOf(t, 67, 0, flat(), table.GCConfig{}, mutant)
		c := &versionCluster{testCluster: cluster, a: cluster.nodes[0], b: cluster.nodes[1], c: cluster.nodes[2]}
		c.startAll()
		acknowledged, unacknowledged := []byte("acknowledged"), []byte("unacknowledged")
		c.a.must(func(ctx context.Context, s *Store) error {
			// Only a row above 2 KiB lies in a value file, where a read error does not stop the node.
			headers := []Header{{Name: "x-amz-meta-note", Value: strings.Repeat("x", 2000)}}
			size := int64(len(acknowledged))
			_, err := s.Put(ctx, plainBucket, "k", headers, size, newBody(acknowledged), WriteOptions{})
			return err
		})
		c.Run(time.Minute)

		pk := model.PartitionKeyOf(testBucket)
		c.c.kv.FailReads(rowkey.Append(nil, layout.PrefixOf(pk), uint8(replica.Object), pk, []byte("k")))
		if err := c.c.reads("k", acknowledged); err != nil { // queues the repair, which waits for 15 seconds
			t.Fatal(err)
		}
		c.Run(14 * time.Second)

		end := c.inject(requestFault{from: c.b, to: "bc", method: writeMethod})
		c.b.mustEndUnknown(func(ctx context.Context, s *Store) error {
			_, err := put(ctx, s, "k", unacknowledged)
			return err
		})
		c.Run(time.Second)
		c.isolate(c.a)
		end()
		c.c.kv.RestoreReads()
		c.Run(time.Minute)

		err := c.b.reads("k", unacknowledged)
		if isLost := err != nil && c.b.reads("k", acknowledged) != nil; isLost != (mutant != "") {
			t.Errorf("mutant %q: reading the object without a: %v", mutant, err)
		}
	}
}
