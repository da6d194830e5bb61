package object

import (
	"context"
	"fmt"
	"testing"

	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

// setLasting selects whether the nodes make the proposals of versions lasting, as they did below feature level 3.
func (c *testCluster) setLasting(isLasting bool) {
	for _, n := range c.nodes {
		n.store.alterVersionWrite = nil
		if isLasting {
			n.store.alterVersionWrite = n.store.markLasting
		}
	}
}

func (s *Store) markLasting(write *table.ConditionalWrite) {
	build := write.Build
	write.Lasting = true
	write.Build = func(h replica.Head) ([]replica.Row, error) {
		rows, err := build(h)
		if err != nil {
			return nil, err
		}
		last := &rows[len(rows)-1]
		object, err := s.rows.Objects.Decode(last.Value)
		if err != nil {
			return nil, err
		}
		object.Lasted = h.Position()
		*last, err = s.rows.Objects.EncodeRow(last.Sort, object)
		return rows, err
	}
}

// Versions 0.1 and 0.2 acknowledge a write as soon as all replicas have accepted its lasting proposal. Its version can
// be read, listed and changed, even after a plain write has replaced the object and the feature level has risen.
func TestLastingProposalKeepsItsVersion(t *testing.T) {
	expect := func(got, want string) error {
		if got != want {
			return fmt.Errorf("got %q, want %q", got, want)
		}
		return nil
	}
	listing := VersionsQuery{Prefix: "k", Max: PageMax}

	for _, tc := range []struct {
		name, mutant string
		check        func(b *testNode, version string) error
	}{
		{name: "read", mutant: "conditional: a read by ID ignores lasting proposals", check: (*testNode).checkVersion},
		{
			name: "list",
			check: func(b *testNode, _ string) error {
				return expect(b.versions(listing), "k:6* k:5")
			},
		},
		{
			name:   "list version rows",
			mutant: "conditional: listings ignore additional rows",
			check: func(b *testNode, _ string) error {
				return b.do(func(ctx context.Context, s *Store) error {
					all := table.ListRequest{PK: model.PartitionKeyOf(testBucket)}
					page, err := s.Lister().listVersionRows(ctx, testBucket, all)
					return expect(fmt.Sprint(len(page.Items), err), "2 <nil>")
				})
			},
		},
		{
			name: "tag",
			check: func(b *testNode, version string) error {
				return b.do(func(ctx context.Context, s *Store) error { return setTags(ctx, s, "k", version, "a=b") })
			},
		},
		{
			name: "restore",
			check: func(b *testNode, _ string) error {
				b.removes("k", b.head("").VersionName)
				return b.checkVersion("")
			},
		},
		{
			name: "replace",
			check: func(b *testNode, version string) error {
				b.must(func(ctx context.Context, s *Store) error {
					exists := WriteOptions{Condition: Condition{ETag: "*"}}
					_, err := putWith(ctx, s, versionedBucket, "k", []byte("third"), exists)
					return err
				})
				return b.checkVersion(version)
			},
		},
	} {
		for _, mutant := range sched.MutantsToTest(tc.mutant) {
			t.Run(tc.name, func(t *testing.T) {
				c := newVersionCluster(t, 3, mutant)
				c.setLasting(true)
				version := c.createAndStop(c.loseDecisions("abc"))

				c.setLasting(false)
				c.b.writes("k", "second")
				if broken := tc.check(c.b, version); (broken != nil) != (mutant != "") {
					t.Errorf("mutant %q: the broken promise is: %v", mutant, broken)
				}
			})
		}
	}
}

// From feature level 3, a plain write erases a proposal that nobody has revealed, and leaves no trace of it.
func TestProposalsAreNotLastingAfterUpgrade(t *testing.T) {
	c := newVersionCluster(t, 3, "")
	version := c.createAndStop(c.loseDecisions("abc"))
	c.b.writes("k", "second")
	c.b.expect("k", version, "-")

	c.b.removes("k", "")
	c.create()
	c.requireSuccess()
	if lasted := c.b.rows().objects["k"].Lasted; lasted != (replica.ChainPosition{}) {
		t.Errorf("the object row records the lasting proposal %v", lasted)
	}
}

// With two replicas, any one answers a read. A reader that has missed a version may therefore believe its second
// attempt only if both replicas have the row by then, and not just the one that has learned the decision.
func TestResolvedVersionIsOnWriteQuorum(t *testing.T) {
	c := newVersionCluster(t, 2, "")
	c.setLasting(true)
	c.createAndStop(c.loseDecisions("b"))
	c.isolate(c.a)

	resolve := func(ctx context.Context, s *Store) error { return s.resolvePendingWrites(ctx, testBucket, "k") }
	if err := c.a.do(resolve); err == nil {
		t.Error("the write counts as resolved, although the second replica has only its proposal")
	}

	c.heal()
	c.a.must(resolve)
	c.isolate(c.a)
	if got := c.b.versions(VersionsQuery{Prefix: "k", Max: PageMax}); got != "k:5*" {
		t.Errorf("the second replica lists %q", got)
	}
}
