package block_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/erasure"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/block/transfer"
	"granary/sim/disk"
	"granary/sim/sched"
)

const (
	codedSizeMin = 4096
	trimDelay    = 10 * time.Second
	// trimTime is enough for a repair and the trims that follow it.
	trimTime = 5 * trimDelay
)

// codedCluster follows one block through a cluster whose layout has an erasure code. It collects violations
// instead of failing the test, so that a story can also show that a mutant is caught.
type codedCluster struct {
	*testCluster
	data       []byte
	hash       block.Hash
	violations []string
}

// runCodedStory runs a story on n nodes, of which the first three form a 2+1 layout. It must have no violation, and
// at least one with each mutant.
func runCodedStory(t *testing.T, n int, story func(*codedCluster), mutants ...string) {
	t.Helper()
	for _, mutant := range sched.MutantsToTest(mutants...) {
		c := &codedCluster{testCluster: newTestCluster(t, n, sched.Options{Seed: 1, Mutants: []string{mutant}})}
		c.setContent(randomBytes(20_001))
		c.connect()
		c.setLayout(c.codedSet(1, 2, 0, 1, 2))
		story(c)
		if mutant == "" && c.violations != nil {
			t.Error(strings.Join(c.violations, "\n"))
		} else if mutant != "" && c.violations == nil {
			t.Errorf("mutant %q was not caught", mutant)
		}
	}
}

// connect opens the connections between all replicas, which is otherwise the task of the membership protocol.
func (c *codedCluster) connect() {
	for range 2 { // after a crash, the first message only reveals that the old connection is dead
		for _, h := range c.nodes {
			if err := h.release(9, block.Hash{9}); err != nil {
				c.T.Fatal(err)
			}
		}
		c.Run(15 * time.Second)
	}
}

func randomBytes(n int) []byte {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	return data
}

func (c *codedCluster) setContent(data []byte) { c.data, c.hash = data, block.HashOf(data) }

// codedSet returns a replica set whose nodes are given in order of position, each in its own failure domain.
func (c *testCluster) codedSet(version uint64, k int, nodes ...int) layout.QuorumSet {
	code := layout.ErasureCode{Data: k}
	var ids []rt.NodeID
	for position, i := range nodes {
		ids = append(ids, c.nodes[i].ID)
		code.Holders = append(code.Holders, layout.FragmentHolder{Node: ids[position], Position: position, Domain: i})
	}
	set := layout.MajorityQuorumSet(version, ids)
	if k > 1 {
		set.Code = code
	}
	return set
}

func (c *testCluster) setLayout(live ...layout.QuorumSet) {
	c.View = migration.View{Layout: live[len(live)-1].Version, Live: live}
}

// changeLayout sets the layout, and lets every node review its blocks as a migration does.
func (c *codedCluster) changeLayout(live ...layout.QuorumSet) {
	c.setLayout(live...)
	for _, h := range c.nodes {
		h.must(func(ctx context.Context, s *testStore) error {
			return s.ReviewHoldings(ctx, local.Review{OnProgress: func(float64) {}})
		})
	}
}

func (tn *testNode) raiseFence(ctx context.Context, version uint64) error {
	return tn.local.Update(ctx, func(w kv.Writer) error { migration.Guard{Newest: version}.Put(w); return nil })
}

func (c *codedCluster) pause(job string) {
	for _, h := range c.nodes {
		h.Jobs.Find(job).Pause()
	}
}

func (c *codedCluster) resume(job string) {
	for _, h := range c.nodes {
		h.Jobs.Find(job).Resume()
	}
}

func (c *codedCluster) check(ok bool, format string, args ...any) {
	if !ok {
		c.violations = append(c.violations, fmt.Sprintf(format, args...))
	}
}

func codedRef(owner byte) block.Ref {
	ref := refOf(owner)
	ref.Coded = true
	return ref
}

// write stores the block through node 0, as one of several blocks of an upload. damage, if not nil, changes the
// content after it was hashed.
func (c *codedCluster) write(ref block.Ref, damage func([]byte)) error {
	return c.nodes[0].do(func(ctx context.Context, s *testStore) error {
		buf, _, err := s.Buffers.BufferUpload(ctx, bytes.NewReader(c.data), block.SizeMax)
		if err != nil {
			return err
		}
		defer buf.Release()
		if damage != nil {
			damage(buf.Data)
		}
		b, err := s.NewUpload(block.UploadOptions{}).Admit(ctx, c.hash, buf, ref)
		if err != nil {
			return err
		}
		return b.Put(ctx, nil)
	})
}

func (c *codedCluster) mustWrite(ref block.Ref) {
	err := c.write(ref, nil)
	c.check(err == nil, "write: %v", err)
}

func (c *codedCluster) read(node int, opts transfer.ReadOptions) error {
	return c.nodes[node].do(func(ctx context.Context, s *testStore) error {
		buf, err := s.Fetcher.Read(ctx, c.hash, int64(len(c.data)), opts)
		if err == nil {
			c.check(bytes.Equal(buf.Data, c.data), "node %d read wrong content", node)
			buf.Release()
		}
		return err
	})
}

// wantReadable expects a node to read the block with and without the hint.
func (c *codedCluster) wantReadable(node int) {
	for _, hint := range []bool{true, false} {
		err := c.read(node, transfer.ReadOptions{Coded: hint})
		c.check(err == nil, "read at node %d, hint %v: %v", node, hint, err)
	}
}

func (c *codedCluster) fullCopy() []byte { return append(slices.Clone(c.data), 0) }

func (c *codedCluster) fragment(k, position int) []byte {
	return c.fragmentOf(c.hash, c.data, k, position)
}

func (c *codedCluster) fragmentOf(h block.Hash, content []byte, k, position int) []byte {
	fragments, err := erasure.Encode(nil, h, content, k, 2*k)
	if err != nil {
		c.T.Fatal(err)
	}
	return fragments[position]
}

// place stores a file and a reference on one node. A nil file stores only the reference.
func (c *codedCluster) place(node int, stored []byte, ref block.Ref) {
	c.T.Helper()
	c.nodes[node].must(func(ctx context.Context, s *testStore) error {
		return s.putLocal(ctx, c.hash, stored, ref, c.View.Plan())
	})
}

func (c *codedCluster) placeCopies(ref block.Ref, nodes ...int) {
	for _, i := range nodes {
		c.place(i, c.fullCopy(), ref)
	}
}

// overwrite replaces or, if stored is nil, removes a node's file without its knowledge.
func (c *codedCluster) overwrite(node int, stored []byte) {
	c.nodes[node].must(func(ctx context.Context, s *testStore) error {
		if stored == nil {
			return s.disk.Remove(ctx, c.hash)
		}
		return s.disk.Write(ctx, c.hash, stored)
	})
}

// describeFile returns "copy", "K/POSITION" for the right fragment, "-" for no file, or "wrong".
func (c *codedCluster) describeFile(file []byte) string {
	switch held, err := local.InspectFile(c.hash, file); {
	case file == nil:
		return "-"
	case err == nil && held.IsCopy():
		return "copy"
	case err == nil && bytes.Equal(file, c.fragment(held.Data, held.Position)):
		return fmt.Sprintf("%d/%d", held.Data, held.Position)
	}
	return "wrong"
}

// wantFiles compares the files of all nodes, separated by spaces, with one of the alternatives.
func (c *codedCluster) wantFiles(when string, alternatives ...string) {
	var files []string
	for _, h := range c.nodes {
		var own []string
		for _, image := range append([]*disk.Image{h.disk}, h.more...) {
			if file := image.Peek(c.hash); file != nil {
				own = append(own, c.describeFile(file))
			}
		}
		if own == nil {
			own = []string{"-"}
		}
		files = append(files, strings.Join(own, "+"))
	}
	got := strings.Join(files, " ")
	c.check(slices.Contains(alternatives, got), "%s: the files are %q, want %q", when, got, alternatives)
}

type migrationState struct {
	node          int
	waitsForBlock bool
}

// wantMigration expects a migration on a node to wait for the block, or not.
func (c *codedCluster) wantMigration(when string, want migrationState) {
	c.nodes[want.node].must(func(_ context.Context, s *testStore) error {
		n, err := s.CountRecoverable(0, 0xffff)
		c.check((n > 0) == want.waitsForBlock, "%s: node %d waits for %d blocks", when, want.node, n)
		return err
	})
}

// wantSettled lets the jobs finish, and then expects the given files, empty queues and no buffer in use.
func (c *codedCluster) wantSettled(files string) {
	c.Run(trimTime)
	c.wantFiles("in the end", files)
	for i, h := range c.nodes {
		h.must(func(_ context.Context, s *testStore) error {
			repairs, trims := s.Local.Index.Repairs.Len(), s.Local.Index.Trims.Backlog()
			c.check(repairs == 0 && trims == local.TrimBacklog{} && s.BuffersUsed() == 0,
				"node %d: %d repairs, trims %+v, %d buffers", i, repairs, trims, s.BuffersUsed())
			c.check(s.Local.Index.UsedBytes() == int64(len(h.disk.Peek(c.hash))) || h.more != nil,
				"node %d counts %d bytes", i, s.Local.Index.UsedBytes())
			return nil
		})
	}
}
