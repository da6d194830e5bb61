package object

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

// uploadPastEachReplica completes an upload of three parts, each of which has missed another replica.
func (c *testCluster) uploadPastEachReplica(cond Condition) {
	u, a := c.upload("k"), c.nodes[0]
	a.store.partSizeMin = 1
	var refs []PartRef
	for i, absent := range c.nodes {
		c.Run(time.Second)
		coordinator := c.nodes[(i+1)%3]
		reconnect := c.inject(requestFault{from: coordinator, to: absent.Name[:1], method: writeMethod})
		coordinator.must(func(ctx context.Context, s *Store) error {
			ref, err := u.part(ctx, s, i+1, []byte(absent.Name))
			refs = append(refs, ref)
			return err
		})
		c.Run(time.Second)
		reconnect()
	}
	a.must(func(ctx context.Context, s *Store) error {
		_, err := u.completeIf(ctx, s, cond, refs...)
		return err
	})
}

// completeReplicas returns the number of replicas that have an object with all its block lists.
func (c *testCluster) completeReplicas(k Key) (count int) {
	for _, n := range c.nodes {
		n.must(func(_ context.Context, s *Store) error {
			return n.tables.Store.ViewLocal(model.PartitionKeyOf(testBucket), func(r *replica.Reader) error {
				row, _, err := s.rows.Objects.Get(r, []byte(k))
				whole, partsErr := s.rows.ForEachContentRow(r, []byte(k), row.Winner, func(replica.Row) {})
				if whole && row.Winner.Exists() {
					count++
				}
				return errors.Join(err, partsErr)
			})
		})
	}
	return count
}

func TestCompletionSuppliesMissingBlockLists(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("table: required parts are not checked") {
		for _, cond := range []Condition{{}, {Absent: true}} {
			c := newClusterOf(t, 1, 0, flat(), table.GCConfig{}, mutant)
			c.uploadPastEachReplica(cond)
			c.Run(time.Second)
			if got := c.completeReplicas("k"); (got == 3) != (mutant == "") {
				t.Errorf("mutant %q, condition %+v: %d replicas have all block lists", mutant, cond, got)
			}
		}
	}
}

// A write whose block lists cannot reach a quorum fails, and leaves the previous object.
func TestPutWithoutQuorumForBlockLists(t *testing.T) {
	const blockSize = 16 << 10
	c := newTestCluster(t, 1, blockSize)
	for _, n := range c.nodes {
		n.store.rows.SegmentBlocks = 1
	}
	a := c.nodes[0]
	write := func(data []byte) error {
		return a.do(func(ctx context.Context, s *Store) error {
			_, err := put(ctx, s, "k", data)
			return err
		})
	}
	if err := write([]byte("previous")); err != nil {
		t.Fatal(err)
	}
	c.Run(time.Second)
	c.inject(requestFault{from: a, to: "bc", method: writeMethod, first: 1, last: 1})
	if write(content(1, 3*blockSize)) == nil {
		t.Error("the write was acknowledged")
	}
	a.expectContent("k", []byte("previous"))
}

// Version 0.3 could leave each replica without another segment of a block list. Their digests must differ.
func TestRepairCombinesDifferentSegments(t *testing.T) {
	const blockSize = 16 << 10
	for _, mutant := range sched.MutantsToTest("table: incomplete rows have equal digests") {
		c := newClusterOf(t, 1, blockSize, flat(), table.GCConfig{}, mutant)
		for _, n := range c.nodes {
			n.store.rows.SegmentBlocks = 1
		}
		var info Info
		c.nodes[0].must(func(ctx context.Context, s *Store) (err error) {
			info, err = put(ctx, s, "k", content(1, 3*blockSize))
			return err
		})
		c.Run(time.Second)

		pk := model.PartitionKeyOf(testBucket)
		for i, n := range c.nodes {
			n.update(func(open func([]byte) *replica.Tx) error {
				n.store.rows.Contents.Drop(open(pk), model.ContentSortKey([]byte("k"), [16]byte(info.Version), i))
				return nil
			})
		}
		for _, n := range c.nodes {
			n.must(func(ctx context.Context, _ *Store) error { // as the row scrub does
				key := replica.NewReader(nil, pk).KeyOf(replica.Object, []byte("k"))
				_, _, err := n.tables.Store.CorrectDependentMismatches(ctx, [][]byte{key})
				return err
			})
		}

		for _, n := range c.nodes {
			n.tables.Start()
		}
		c.Run(2 * time.Minute)
		var problems []string
		if got := c.completeReplicas("k"); got != 3 {
			problems = append(problems, fmt.Sprintf("%d replicas have all block lists", got))
		}
		expectDetected(t, mutant, problems)
	}
}

// The proposals of a completion and of a large PUT carry no block list. A read that takes the object from them, before
// the replicas have learned the decision, must not report its content as lost.
func TestReadOfProposalWithoutBlockLists(t *testing.T) {
	const blockSize = 16 << 10
	data, ifAbsent := content(1, 3*blockSize), Condition{Absent: true}
	for _, mutant := range sched.MutantsToTest("object: a proposal without block lists counts as lost") {
		for _, multipart := range []bool{true, false} {
			c := newClusterOf(t, 1, blockSize, flat(), table.GCConfig{}, mutant)
			for _, n := range c.nodes {
				n.store.rows.SegmentBlocks = 1
			}
			u, a := c.upload("k"), c.nodes[0]
			refs := u.parts(data)
			c.Run(time.Second)

			c.inject(requestFault{from: a, to: "abc", method: "table.paxos", first: 2, holds: true})
			a.Env.Go("write", func() {
				if ctx := a.Env.Background(); multipart {
					_, _ = u.completeIf(ctx, a.store, ifAbsent, refs...)
				} else {
					_, _ = putWith(ctx, a.store, plainBucket, "k", data, WriteOptions{Condition: ifAbsent})
				}
			})
			c.Run(time.Second)
			expectDetected(t, mutant, problemsOf(c.nodes[1].reads("k", data)))
		}
	}
}

// A read takes one round trip for any number of parts, and one more for a list that the nearest replica lacks. That
// replica's lists do not make a deleted object readable.
func TestBlockListsComeFromNearestReplica(t *testing.T) {
	c := &trafficTest{testCluster: newTestCluster(t, 1, 4*kib)}
	c.a, c.b = c.nodes[0], c.nodes[1]
	c.b.store.partSizeMin = 1
	withoutA := func(write func(context.Context, *Store) error) {
		reconnect := c.inject(requestFault{from: c.b, to: "a", method: writeMethod})
		c.b.must(write)
		c.Run(time.Second)
		reconnect()
	}

	for missed := range 2 {
		u := c.upload("k")
		c.data = nil
		var refs []PartRef
		addPart := func(ctx context.Context, s *Store) error {
			data := content(byte(len(refs)), 4*kib)
			ref, err := u.part(ctx, s, len(refs)+1, data)
			refs, c.data = append(refs, ref), append(c.data, data...)
			return err
		}
		for range 12 - missed {
			c.b.must(addPart)
		}
		complete := func(ctx context.Context, s *Store) error { _, err := u.complete(ctx, s, refs...); return err }
		if missed > 0 {
			withoutA(addPart)
			withoutA(complete) // a completion would supply the missing list
		} else {
			c.b.must(complete)
		}

		took, _, err := c.measureRead(c.get)
		if trips := int(took / roundTrip); err != nil || trips != 1+missed {
			t.Errorf("with %d lists missing: %d round trips, want %d; error: %v", missed, trips, 1+missed, err)
		}

		withoutA(func(ctx context.Context, s *Store) error { return deleteObject(ctx, s, "k") })
		if err := c.a.do(c.get); !errors.Is(err, ErrNoSuchKey) {
			t.Errorf("after a deletion that the nearest replica has missed: %v, want %v", err, ErrNoSuchKey)
		}
	}
}
