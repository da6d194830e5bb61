package block_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/lib/kv/memkv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/array"
	"granary/core/store/block/local"
	"granary/core/store/block/repair"
	"granary/core/store/space"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/netsim"
	"granary/sim/disk"
	simnet "granary/sim/net"
	"granary/sim/sched"
	"granary/sim/testcluster"
	"granary/sim/testtier"
)

// roundTrip is the round trip between any two nodes of a cluster.
const roundTrip = 20 * time.Millisecond

// testCluster has nodes that are all replicas of every block.
type testCluster struct {
	*testcluster.Cluster
	nodes []*testNode
	// commit is how long commits take, of nodes that boot from now on.
	commit time.Duration
	// markers says when deleted references go, of nodes that boot from now on.
	gc table.GCConfig
	// compress enables compression on the nodes that boot from now on.
	compress bool
	// awaitsDisks makes a disk that cannot be opened count as absent rather than broken.
	awaitsDisks bool
	// paced enables the pacing of uplinks on the nodes that boot from now on.
	paced bool
	// checkOwners is repair.Config.CheckOwners of the nodes that boot from now on.
	checkOwners repair.OwnerChecker
}

// testNode is a machine of a cluster and the block store that runs on it.
type testNode struct {
	*testcluster.Host
	c     *testCluster
	kv    *memkv.DiskImage
	disk  *disk.Image
	more  []*disk.Image // further disks, of nodes that boot from now on
	drain bool          // the first disk, if there are more

	// stale is the outdated view of the node, until it learns the new layout; nil: the cluster's.
	stale *migration.View

	// onFetch, if not nil, runs when the node fetches the layout.
	onFetch func(context.Context) error
	// full makes the node refuse new blocks, as if it had reached its capacity.
	full bool
	// keepUnreferenced suspends the removal of blocks.
	keepUnreferenced bool

	// failCommit, if not nil, reports whether the current commit of the metadata store fails.
	failCommit func() bool

	local *memkv.Store
	store *testStore
	rows  *table.Tables

	wrapMember   func(block.Disk) block.Disk // if not nil, wraps each of several disks
	watchesDisks bool
}

// topologyOf returns a node's stale view, if it has one, until the node learns the new layout.
type topologyOf struct {
	testcluster.Topology
	n *testNode
}

func (o topologyOf) View(p layout.Prefix) (migration.View, error) {
	if o.n.stale != nil {
		return *o.n.stale, nil
	}
	return o.Topology.View(p)
}

func (o topologyOf) FetchDocument(ctx context.Context, _ rt.NodeID) error {
	if o.n.stale = nil; o.n.onFetch != nil {
		return o.n.onFetch(ctx)
	}
	return nil
}

// newTestCluster starts n nodes; the mutants are on in all of them.
func newTestCluster(t testing.TB, n int, o sched.Options) *testCluster {
	t.Helper()
	testtier.SkipSlow(t, "TestReaderFindsDamage", "TestScrubHeals", "TestResyncAfterAbsence",
		"TestCodedBlockSurvivesAnyNode", "TestStoryRemovalAndUpload")
	return newClusterOn(t, testcluster.FlatTopology(n, roundTrip), o)
}

// newClusterOn starts a node on each machine of a topology.
func newClusterOn(t testing.TB, topo netsim.Topology, o sched.Options) *testCluster {
	t.Helper()
	c := &testCluster{Cluster: testcluster.New(t, topo, roundTrip, o, simnet.DefaultOptions())}
	for _, host := range c.Hosts {
		h := &testNode{Host: host, c: c, kv: memkv.NewDiskImage(), disk: disk.NewImage()}
		c.nodes = append(c.nodes, h)
		h.boot()
	}
	c.Run(time.Second)
	return c
}

// boot starts the node on what its machine holds.
func (tn *testNode) boot() { tn.Boot(tn.compose) }

func (tn *testNode) compose() {
	d, err := tn.openDisks()
	if err != nil {
		panic(err)
	}
	tn.local = memkv.Open(tn.Env, tn.kv, memkv.Options{
		Latency: func(int, int64) time.Duration { return tn.c.commit },
		Sync: func() error {
			if tn.failCommit != nil && tn.failCommit() {
				return errors.New("injected commit failure")
			}
			return nil
		},
	})
	reg, topology := &replica.Registry{}, topologyOf{testcluster.Topology{Host: tn.Host}, tn}
	refs := local.RegisterTables(reg)
	tn.rows = table.New(table.Config{
		Env:      tn.Env,
		Store:    tn.local,
		Clock:    tn.Clock,
		Topology: topology,
		Quorum:   tn.Quorum,
		Endpoint: tn.Endpoint,
		Registry: reg,
		Group:    tn.Group,
		Jobs:     tn.Jobs,
		GC:       tn.c.gc,
	})
	checkDisk := func() error {
		if tn.full {
			return block.ErrDiskFull
		}
		return nil
	}
	files := local.New(local.Config{
		Env:              tn.Env,
		KV:               tn.local,
		Clock:            tn.Clock,
		Disk:             d,
		Tables:           tn.rows.Store,
		Rows:             refs,
		Layout:           topology,
		Jobs:             repair.RegisterJobs(tn.Jobs),
		Compress:         tn.c.compress,
		CodedSizeMin:     codedSizeMin,
		TrimDelay:        trimDelay,
		KeepUnreferenced: func() bool { return tn.keepUnreferenced },
		Space:            space.New(space.Config{Env: tn.Env, CheckDiskReserve: checkDisk}),
	})
	blocks := block.New(block.Config{
		Env:      tn.Env,
		Local:    files,
		Clock:    tn.Clock,
		Tables:   tn.rows,
		Topology: topology,
		Quorum:   tn.Quorum,
		Endpoint: tn.Endpoint,
		Group:    tn.Group,
		Spool:    tn.disk.Spool,
	})
	repairs := repair.New(repair.Config{
		Env:         tn.Env,
		Blocks:      blocks,
		KV:          tn.local,
		Topology:    topology,
		Endpoint:    tn.Endpoint,
		Group:       tn.Group,
		CheckOwners: tn.c.checkOwners,
	})
	tn.store = &testStore{Store: blocks, Service: repairs, disk: d, kv: tn.local, tables: tn.rows}
	if err := tn.store.LoadJobState(); err != nil {
		panic(err)
	}
	if tn.c.paced {
		tn.Endpoint.SetHooks(rpc.Hooks{Route: tn.Route, Zone: rt.NodeID.Short})
	}
	tn.Endpoint.Start()
	tn.rows.Start()
	tn.store.Start()
}

// openDisks opens the disk of the machine, or all of them as one.
func (tn *testNode) openDisks() (block.Disk, error) {
	if len(tn.more) == 0 {
		return disk.Open(tn.Env, tn.disk)
	}
	var parts []local.MemberDisk
	for i, image := range append([]*disk.Image{tn.disk}, tn.more...) {
		p := local.MemberDisk{ID: fmt.Sprint("disk ", i), Name: fmt.Sprint("/mnt/", i), Weight: 1 << 40}
		if d, err := disk.Open(tn.Env, image); err != nil {
			p.DiskHealth = local.UnopenedDisk(err, 0)
			if tn.c.awaitsDisks {
				p.DiskHealth = local.UnopenedDisk(err, tn.Env.Now()+local.DiskGrace)
			}
		} else if tn.wrapMember != nil {
			p.Disk = tn.wrapMember(d)
		} else {
			p.Disk = d
		}
		if i == 0 && tn.drain {
			p.Weight = 0
		}
		parts = append(parts, p)
	}
	a, err := array.New(tn.Env, parts)
	if err == nil && tn.watchesDisks {
		a.WatchForHangs()
	}
	return a, err
}

// crash cuts the node's power.
func (tn *testNode) crash() {
	tn.Crash(func() {
		for _, image := range append([]*disk.Image{tn.disk}, tn.more...) {
			image.PowerCut(tn.c.Sched.Rand("power"))
		}
	})
}

// do runs f as a task of a node to its end, and returns its error.
func (tn *testNode) do(f func(ctx context.Context, s *testStore) error) (err error) {
	tn.c.T.Helper()
	tn.Do(func(ctx context.Context) { err = f(ctx, tn.store) })
	return err
}

// must is do that expects no error.
func (tn *testNode) must(f func(ctx context.Context, s *testStore) error) {
	tn.c.T.Helper()
	if err := tn.do(f); err != nil {
		tn.c.T.Fatal(err)
	}
}

// put stores a block through the node.
func (tn *testNode) put(data []byte, owner byte) error {
	return tn.do(func(ctx context.Context, s *testStore) error { return put(ctx, s, data, owner) })
}

func put(ctx context.Context, s *testStore, data []byte, owner byte) error {
	buf, _, err := s.Buffers.BufferUpload(ctx, bytes.NewReader(data), block.SizeMax)
	if err != nil {
		return err
	}
	defer buf.Release()
	return s.Put(ctx, block.HashOf(data), buf, refOf(owner), nil)
}

func refOf(owner byte) block.Ref {
	return block.Ref{Owner: block.Owner{owner}, Bucket: [16]byte{7}, Key: "key"}
}

// release marks the owner's reference to a block deleted.
func (tn *testNode) release(owner byte, hashes ...block.Hash) error {
	return tn.do(func(ctx context.Context, s *testStore) error {
		var refs []block.RefID
		for _, h := range hashes {
			refs = append(refs, block.RefID{Hash: h, Owner: block.Owner{owner}})
		}
		return s.DeleteReferences(ctx, refs)
	})
}

// fence makes g the guard of the node's store.
func (tn *testNode) fence(g migration.Guard) {
	tn.c.T.Helper()
	tn.must(func(ctx context.Context, _ *testStore) error {
		return tn.local.Update(ctx, func(w kv.Writer) error { g.Put(w); return nil })
	})
}

// refers counts the live references to a block that the node holds.
func (tn *testNode) refers(hash block.Hash) (n int) {
	tn.c.T.Helper()
	tn.must(func(_ context.Context, s *testStore) error {
		refs, _, err := s.Local.Index.ListReferences(nil, 1000)
		for _, r := range refs {
			if r.Hash == hash {
				n++
			}
		}
		return err
	})
	return n
}

// known reports presence, whole that the file is there and verifies.
func (tn *testNode) known(hash block.Hash) (known bool) {
	tn.c.T.Helper()
	tn.must(func(_ context.Context, s *testStore) (err error) {
		_, known, err = s.Local.Index.Holding(hash)
		return err
	})
	return known
}

func (tn *testNode) whole(hash block.Hash) bool {
	var file []byte
	for _, image := range append([]*disk.Image{tn.disk}, tn.more...) {
		if !image.Dead && file == nil {
			file = image.Peek(hash)
		}
	}
	return len(file) > 0 && file[len(file)-1] == 0 && block.HashOf(file[:len(file)-1]) == hash
}

// holds reports whether the node has a block: its presence and its file. One without the other is an error.
func (tn *testNode) holds(hash block.Hash) bool {
	tn.c.T.Helper()
	known, whole := tn.known(hash), tn.whole(hash)
	if known != whole {
		tn.c.T.Errorf("%s: block %v known: %v, whole on disk: %v", tn.Name, hash, known, whole)
	}
	return known
}

// wantAll expects every node to hold the blocks and to miss none, with nothing left in any queue.
func (c *testCluster) wantAll(blocks ...[]byte) {
	c.T.Helper()
	for _, h := range c.nodes {
		for _, b := range blocks {
			if !h.holds(block.HashOf(b)) {
				c.T.Errorf("%s lacks block %v", h.Name, block.HashOf(b))
			}
		}
		h.wantMissing(0)
	}
}

func (tn *testNode) wantMissing(want int64) {
	tn.c.T.Helper()
	tn.must(func(_ context.Context, s *testStore) error {
		n, err := s.Local.Index.Repairs.CountMissing(0, 0xffff)
		if err == nil && (n != want || s.Local.Index.Repairs.Len() != want) {
			tn.c.T.Errorf("%s misses %d blocks, by its own count %d, want %d", tn.Name, n, s.Local.Index.Repairs.Len(),
				want)
		}
		return err
	})
}

// some makes n blocks of some size that differ.
func some(n, size int) (blocks [][]byte) {
	for i := range n {
		b := bytes.Repeat([]byte{byte(i), byte(i >> 8), 77}, size/3+1)
		blocks = append(blocks, b[:size])
	}
	return blocks
}

// A node that was down while blocks were written resyncs them automatically, except for blocks whose last
// reference was deleted in the meantime.
func TestResyncAfterAbsence(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("block: reference does not fetch its block") {
		c := newTestCluster(t, 3, sched.Options{
			Seed:          1,
			Shuffle:       true,
			YieldPerMille: 30,
			Mutants:       []string{mutant},
		})
		a, late := c.nodes[0], c.nodes[2]
		blocks, gone := some(20, 5000), some(3, 777)
		late.crash()
		for _, b := range append(slices.Clone(blocks), gone...) {
			if err := a.put(b, 1); err != nil {
				t.Fatal(err)
			}
		}
		for _, b := range gone {
			if err := a.release(1, block.HashOf(b)); err != nil {
				t.Fatal(err)
			}
		}
		c.Run(2 * removeDelay)
		late.boot()
		c.Run(2 * time.Minute)
		if mutant != "" {
			if late.holds(block.HashOf(blocks[0])) {
				t.Errorf("%s: the block came all the same", mutant)
			}
			continue
		}
		c.wantAll(blocks...)
		for _, h := range c.nodes {
			for _, b := range gone {
				if h.holds(block.HashOf(b)) {
					t.Errorf("%s holds a block that nobody refers to", h.Name)
				}
			}
		}
		if s := late.Jobs.Find(repair.ResyncJob).State(); s.Done != s.Total || s.Done != 20 ||
			s.Bytes < 100_000 || s.Error != "" {
			t.Errorf("job %+v", s)
		}
	}
}

// Resync retries a block that no replica holds until one does, and the job reports why it is stalled.
func TestResyncWaitsForACopy(t *testing.T) {
	c := newTestCluster(t, 3, sched.Options{Seed: 2})
	a := c.nodes[0]
	b := c.nodes[1]
	late := c.nodes[2]
	data := some(1, 3000)[0]
	late.crash()
	if err := a.put(data, 1); err != nil {
		t.Fatal(err)
	}
	c.Run(2 * time.Minute) // until nobody tries to send it any more
	late.boot()
	// The reference comes, the block cannot: its holders lose the file before they are asked.
	for _, h := range []*testNode{a, b} {
		h.must(func(ctx context.Context, s *testStore) error {
			return s.disk.Remove(ctx, block.HashOf(data))
		})
	}
	c.Run(time.Minute)
	late.wantMissing(1)
	if s := late.Jobs.Find(repair.ResyncJob).State(); s.Error == "" || s.Done != 0 || s.Total != 1 {
		t.Errorf("job %+v", s)
	}
	if err := b.put(data, 2); err != nil { // finds its copy damaged, and writes it again
		t.Fatal(err)
	}
	c.Run(2 * resyncBackoffMax)
	c.wantAll(data)
}

// Resync fetches blocks with fewer copies first, regardless of their hashes.
func TestResyncOrder(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("block: resync in the order of hashes") {
		first := rareFirst(t, mutant)
		if caught := first < 40; caught != (mutant != "") {
			t.Errorf("mutant %q: of the rare blocks %d of 40 came first", mutant, first)
		}
	}
}

// rareFirst tells how many of 40 rare blocks among 300 are among the first 48 to come.
func rareFirst(t *testing.T, mutant string) (first int) {
	c := newTestCluster(t, 4, sched.Options{Seed: 3, Mutants: []string{mutant}})
	late := c.nodes[3]
	blocks := some(300, 1000)
	late.crash()
	for _, b := range blocks {
		if err := c.nodes[0].put(b, 1); err != nil {
			t.Fatal(err)
		}
	}
	c.Run(time.Minute)
	rare := map[block.Hash]bool{}
	for _, b := range blocks[260:] { // two replicas forget the blocks that would otherwise come last
		h := block.HashOf(b)
		rare[h] = true
		for _, n := range c.nodes[1:3] {
			n.must(func(ctx context.Context, s *testStore) error {
				return s.deletePresence(ctx, h)
			})
		}
	}
	late.boot()
	late.Jobs.Find(repair.ResyncJob).SetSpeedLimit(10_000)
	if err := c.Sched.RunUntil(time.Minute, func() bool { return len(late.disk.Files()) == 48 }); err != nil {
		t.Fatal(err)
	}
	for _, h := range late.disk.Files() {
		if rare[h] {
			first++
		}
	}
	late.Jobs.Find(repair.ResyncJob).SetSpeedLimit(0)
	c.Run(time.Minute)
	late.wantMissing(0)
	return first
}

// Release is idempotent, needs a write quorum, and a late copy of the block is refused and leaves no file.
func TestRelease(t *testing.T) {
	c := newTestCluster(t, 3, sched.Options{Seed: 4})
	a := c.nodes[0]
	blocks := some(600, 64)
	var hashes []block.Hash
	for _, b := range blocks {
		hashes = append(hashes, block.HashOf(b))
	}
	for _, b := range blocks[:5] {
		if err := a.put(b, 1); err != nil {
			t.Fatal(err)
		}
	}
	for range 2 {
		if err := a.release(1, hashes...); err != nil {
			t.Fatal(err)
		}
	}
	if err := a.put(blocks[9], 1); !errors.Is(err, block.ErrReferenceDeleted) {
		t.Errorf("a block that comes after its reference was marked deleted: %v", err)
	}
	if err := a.put(blocks[0], 2); err != nil {
		t.Fatal(err)
	}
	c.Run(2 * removeDelay)
	for _, h := range c.nodes {
		if files := h.disk.Files(); len(files) != 1 || files[0] != hashes[0] {
			t.Errorf("%s: %d files", h.Name, len(files))
		}
		if s := h.Jobs.Find(repair.BlockGCJob).State(); s.Done != 5 || s.Total != 5 {
			t.Errorf("%s: job %+v", h.Name, s)
		}
	}
	c.wantAll(blocks[0])
	c.nodes[1].crash()
	c.nodes[2].crash()
	if err := a.release(2, hashes[0]); !errors.Is(err, quorum.ErrUnavailable) {
		t.Errorf("released at one of three: %v", err)
	}
}
