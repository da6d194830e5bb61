package object

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/sim/sched"
)

// TestEnablingKeepsProposedWrite checks that a version does not erase an unversioned write whose decision no replica
// has learned, which versions 0.1 to 0.3 acknowledge. The null version would then be the object before it.
func TestEnablingKeepsProposedWrite(t *testing.T) {
	const erased = "versions: a version erases an unversioned proposal"
	replace := func(ctx context.Context, s *Store) error {
		_, err := putWith(ctx, s, plainBucket, "k", []byte("first"), WriteOptions{Condition: Condition{ETag: "*"}})
		return err
	}
	remove := func(ctx context.Context, s *Store) error {
		return s.Remove(ctx, plainBucket, []RemoveRequest{{Key: "k", Condition: Condition{ETag: "*"}}})[0].Err
	}
	tag := func(ctx context.Context, s *Store) error {
		_, err := s.SetTags(ctx, plainBucket, "k", "", "a=b")
		return err
	}
	isReplaced := func(n *testNode) error { return n.expectVersion(NullVersion, "first") }
	isRemoved := func(n *testNode) error {
		if n.version("k", NullVersion) == "old" {
			return errors.New("the deleted object is the null version")
		}
		return nil
	}
	isTagged := func(n *testNode) error {
		return n.do(func(ctx context.Context, s *Store) error {
			v, err := s.readVersion(ctx, testBucket, "k", NullVersion)
			if err == nil && TaggingOf(v.Headers) == "" {
				err = errors.New("the null version has no tags")
			}
			return err
		})
	}

	for _, tc := range []struct {
		name, mutant string
		write        func(context.Context, *Store) error
		check        func(*testNode) error
	}{
		{name: "put", mutant: erased, write: replace, check: isReplaced},
		{name: "delete", mutant: erased, write: remove, check: isRemoved},
		{name: "tags", mutant: erased, write: tag, check: isTagged},
	} {
		for _, mutant := range sched.MutantsToTest(tc.mutant) {
			t.Run(tc.name, func(t *testing.T) {
				c := newClusterOf(t, 66, 0, flat(), table.GCConfig{}, mutant)
				coordinator, writer := c.nodes[0], c.nodes[2]
				for _, n := range c.nodes { // also opens the connections
					n.writes("k", "old")
				}
				c.Run(5 * time.Second)

				c.inject(requestFault{from: coordinator, to: "abc", method: paxosMethod, first: 2})
				coordinator.mustEndUnknown(tc.write)
				c.Run(time.Second)

				c.setVersioning(bucket.Versioned)
				writer.writes("k", "second")
				if broken := tc.check(writer); (broken != nil) != (mutant != "") {
					t.Errorf("mutant %q: the broken promise is: %v", mutant, broken)
				}
			})
		}
	}
}
