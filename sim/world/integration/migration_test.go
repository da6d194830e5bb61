package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/service/rebalance"
	"granary/core/store/block"
	"granary/core/store/block/repair"
	"granary/netsim"
	"granary/sim/inventory"
	"granary/sim/sched"
	"granary/sim/world"
)

// spareWorld returns a world of three zones whose first three machines store data; the other three are
// gateways. It has a bucket, and a client of the first machine.
func spareWorld(t *testing.T, seed uint64, mutants ...string) (*testWorld, *client) {
	t.Helper()
	w, c, err := makeSpare(t, seed, mutants...)
	if err != nil {
		t.Fatal(err)
	}
	return w, c
}

func makeSpare(t *testing.T, seed uint64, mutants ...string) (*testWorld, *client, error) {
	t.Helper()
	topology := netsim.UniformTopology("spare", 3, 2, netsim.Path{Delay: 10 * time.Millisecond}, netsim.Path{})
	topology.Nodes = append(oneOfEachZone(topology.Nodes), topology.Nodes[1], topology.Nodes[3], topology.Nodes[5])
	o := world.DefaultOptions(seed, topology)
	for _, n := range topology.Nodes[3:] {
		o.Gateways = append(o.Gateways, n.Name)
	}
	w, err := newFormedCluster(t, o, mutants...)
	if err != nil {
		return nil, nil, err
	}
	key, err := w.MakeBucket("photos")
	return w, &client{t: t, w: w, key: key}, err
}

// operateOnLayout changes the layout through a machine, as an operator would.
func (w *testWorld) operateOnLayout(m *world.Machine, f func(context.Context, *membership.Cluster) error) error {
	return w.Do(time.Minute, func(ctx context.Context) error { return w.WithCluster(ctx, m, f) })
}

// stage stages the capacity of a machine for the next layout; a negative one removes its role.
func (w *testWorld) stage(at, m *world.Machine, capacity int64) error {
	return w.operateOnLayout(at, func(ctx context.Context, c *membership.Cluster) error {
		if capacity < 0 {
			return c.LayoutChanger().StageRoleRemoval(ctx, m.ID)
		}
		return c.LayoutChanger().StageRole(ctx, layout.Role{
			Node:     m.ID,
			Zone:     layout.ZoneName(m.Zone),
			Capacity: uint64(capacity),
		})
	})
}

// apply applies the staged layout.
func (w *testWorld) apply(at *world.Machine) error {
	return w.operateOnLayout(at, func(ctx context.Context, c *membership.Cluster) error {
		_, err := c.LayoutChanger().ApplyStaged(ctx)
		return err
	})
}

// isLayoutSettled reports whether every machine that is up knows a layout later than number, which is the only live
// one.
func (w *testWorld) isLayoutSettled(number uint64) bool {
	for _, m := range w.Machines {
		if m.Down() {
			continue
		}
		if l := m.Node.Cluster().Layouts(); l.NewestNumber() <= number || l.Migrating() {
			return false
		}
	}
	return true
}

// mustSettle runs until a layout later than number is the only live one.
func (w *testWorld) mustSettle(t *testing.T, number uint64) {
	t.Helper()
	if err := w.Sched.RunUntil(5*time.Minute, func() bool { return w.isLayoutSettled(number) }); err != nil {
		t.Fatalf("not settled: %s", w.DescribeMigration())
	}
}

// bucketProbe is a client in a world whose layout changes. It writes and reads small and large objects, and
// records wrong results.
type bucketProbe struct {
	*client
	text  map[int]string
	wrong []string
}

// padding makes an object too large to be stored in its row.
const padding = 100_000

func (bp *bucketProbe) put(i, version int) {
	bp.text[i] = fmt.Sprintf("%d, version %d", i, version)
	body := []byte(bp.text[i])
	if i%8 == 0 {
		body = append(body, content(padding)...) // in a block
	}
	if got := bp.do("PUT", bp.path(i), body); got.Code != 200 {
		bp.wrong = append(bp.wrong, fmt.Sprintf("%d was not written: %d %s", i, got.Code, got.Body))
	}
}

func (bp *bucketProbe) path(i int) string { return fmt.Sprintf("/photos/%03d", i) }

func (bp *bucketProbe) get(i int) {
	got := bp.do("GET", bp.path(i), nil)
	if body := got.Body.String(); got.Code != 200 || !strings.HasPrefix(body, bp.text[i]) ||
		(i%8 == 0 && len(body) != len(bp.text[i])+padding) {
		bp.wrong = append(bp.wrong, fmt.Sprintf("%d: %d %.60q, want %q", i, got.Code, body, bp.text[i]))
	}
}

// addAndDrain adds a node and drains another one while a client works, and returns the faults that the client
// saw.
func addAndDrain(t *testing.T, seed uint64, mutant string) (wrong []string) {
	t.Helper()
	w, c, err := makeSpare(t, seed, mutant)
	if err != nil {
		return []string{err.Error()}
	}
	m := &bucketProbe{client: c, text: map[int]string{}}
	for i := range 40 {
		m.put(i, 0)
	}
	operator := w.Machines[1]
	added := w.Machines[3]
	drained := w.Machines[0]
	before := operator.Node.Cluster().LayoutNumber()
	if err := errors.Join(w.stage(operator, added, 1<<40), w.stage(operator, drained, -1),
		w.apply(operator)); err != nil {
		t.Fatal(err)
	}
	c.at = 4
	for n := 0; !w.isLayoutSettled(before) && len(m.wrong) == 0; n++ {
		m.put(n%40, n/40+1)
		m.get(n % 40)
		m.get((n * 7) % 40)
		if n > 1000 {
			return []string{"not settled: " + w.DescribeMigration()}
		}
	}
	w.Crash(drained)
	w.Crash(w.Machines[2])
	w.mustRun(t, 5*time.Second)
	for i := range 40 {
		m.get(i)
	}
	w.Boot(w.Machines[2])
	w.mustRun(t, time.Minute)
	for _, v := range findReplicaDifferences(t, w) {
		m.wrong = append(m.wrong, v.String())
	}
	return m.wrong
}

// A node is added and another one drained while a client writes and reads. Each read returns the last write,
// and the change completes. Then the new nodes have all data, so the drained node and another one can fail.
func TestAddAndDrain(t *testing.T) {
	for seed := range uint64(4) {
		for _, wrong := range addAndDrain(t, seed, "") {
			t.Errorf("seed %d: %s", seed, wrong)
		}
	}
}

// replaceBehind replaces a node while another one lags behind. When the change is complete, both nodes that
// had all data fail. It returns the objects that are missing then.
func replaceBehind(t *testing.T, seed uint64, mutant string) (wrong []string) {
	t.Helper()
	w, c, err := makeSpare(t, seed, mutant)
	if err != nil {
		return []string{err.Error()}
	}
	m := &bucketProbe{client: c, text: map[int]string{}}
	m.put(0, 0)
	replaced := w.Machines[0]
	lags := w.Machines[1]
	knows := w.Machines[2]
	added := w.Machines[3]
	w.Crash(lags)
	w.mustRun(t, time.Second)
	for i := range 64 {
		m.put(i, 1)
	}
	w.Boot(lags)
	w.mustRun(t, 100*time.Millisecond)
	before := knows.Node.Cluster().LayoutNumber()
	if err := errors.Join(w.stage(knows, added, 1<<40), w.stage(knows, replaced, -1), w.apply(knows)); err != nil {
		t.Fatal(err)
	}
	w.mustSettle(t, before)
	whole := func() bool { return isInSync(lags) && isInSync(added) }
	if err := w.Sched.RunUntil(time.Minute, whole); err != nil {
		t.Fatal(w.DescribeMigration())
	}
	w.Crash(replaced)
	w.Crash(knows)
	w.mustRun(t, 5*time.Second)
	c.at = 4
	for i := range 64 {
		m.get(i)
	}
	return m.wrong
}

// Data held by two of the three old replicas is held by two of the new replicas once the migration completes.
func TestReplacingNodePreservesQuorum(t *testing.T) {
	for seed := range uint64(3) {
		for _, wrong := range replaceBehind(t, seed, "") {
			t.Errorf("seed %d: %s", seed, wrong)
		}
	}
}

// A node counts as in sync only once it has the blocks that its rows reference.
func TestInSyncRequiresBlocks(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: in sync without blocks") {
		w, c := spareWorld(t, 1, mutant)
		m := &bucketProbe{client: c, text: map[int]string{}}
		for i := range 32 {
			m.put(i, 1)
		}
		added, operator := w.Machines[3], w.Machines[1]
		fetching := added.Node.Jobs().Find(repair.ResyncJob)
		fetching.Pause()
		if err := errors.Join(w.stage(operator, added, 1<<40), w.stage(operator, w.Machines[0], -1),
			w.apply(operator)); err != nil {
			t.Fatal(err)
		}
		w.mustRun(t, time.Minute)
		if isInSync(added) != (mutant != "") {
			t.Errorf("mutant %q: in sync without blocks: %v", mutant, isInSync(added))
		}
		fetching.Resume()
		w.mustRun(t, time.Minute)
		if !isInSync(added) {
			t.Errorf("mutant %q: not in sync: %s", mutant, w.DescribeMigration())
		}
	}
}

// A third node can fail while one node copies another's data, because the old node keeps serving until the
// new node is in sync.
func TestMigrationToleratesNodeFailure(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: no wait for stragglers") {
		w, c := spareWorld(t, 1, mutant)
		m := &bucketProbe{client: c, text: map[int]string{}}
		for i := range 32 {
			m.put(i, 1)
		}
		drained := w.Machines[0]
		operator := w.Machines[1]
		fails := w.Machines[2]
		added := w.Machines[3]
		added.Node.Jobs().Find(repair.ResyncJob).Pause()
		before := operator.Node.Cluster().LayoutNumber()
		if err := errors.Join(w.stage(operator, added, 1<<40), w.stage(operator, drained, -1),
			w.apply(operator)); err != nil {
			t.Fatal(err)
		}
		w.mustRun(t, 3*time.Minute)
		w.Crash(fails)
		w.mustRun(t, 5*time.Second)
		c.at = 1
		for i := range 32 {
			m.get(i)
			m.put(i, 2)
			m.get(i)
		}
		if (len(m.wrong) > 0) != (mutant != "") {
			t.Errorf("mutant %q: %d requests failed: %.200s\n%s", mutant, len(m.wrong), fmt.Sprint(m.wrong),
				w.DescribeMigration())
		}
		added.Node.Jobs().Find(repair.ResyncJob).Resume()
		w.Boot(fails)
		w.mustSettle(t, before)
	}
}

// A layout migration proceeds partition by partition. Midway, some partitions are read from their new nodes
// and have left the old node, while others have not. Each partition tolerates the loss of a node, and all
// reads return the last write.
func TestMigrationProceedsByPartition(t *testing.T) {
	w, c := spareWorld(t, 2)
	m := &bucketProbe{client: c, text: map[int]string{}}
	c.at = 1
	keys := func(f func(i int)) {
		for i := range 100 {
			f(8 * i) // with blocks, spread over the partitions
		}
	}
	keys(func(i int) { m.put(i, 1) })
	w.mustRun(t, 10*time.Second)
	drained := w.Machines[0]
	operator := w.Machines[1]
	fails := w.Machines[2]
	added := w.Machines[3]
	added.Node.Jobs().Find(repair.ResyncJob).SetSpeedLimit(2 * padding)
	before := operator.Node.Cluster().LayoutNumber()
	if err := errors.Join(w.stage(operator, added, 1<<40), w.stage(operator, drained, -1),
		w.apply(operator)); err != nil {
		t.Fatal(err)
	}
	amidst := func() bool {
		p := operator.Node.Cluster().Status().Change
		_, _, dropped := drained.Node.Cluster().DroppableRanges()
		return p != nil && p.Retired > p.Partitions/4 && dropped > p.Partitions/4
	}
	if err := w.pollUntil(5*time.Minute, amidst); err != nil {
		t.Fatalf("never in its midst: %s", w.DescribeMigration())
	}
	had, _ := countStoredRows(t, drained)
	w.mustRun(t, 2*time.Second)
	has, stray := countStoredRows(t, drained)
	p := operator.Node.Cluster().Status().Change
	if p == nil || p.Retired == p.Partitions {
		t.Fatalf("the change is over too early to see anything: %s", w.DescribeMigration())
	}
	t.Logf("%d of %d partitions retired; the old node had %d rows of blocks, and has %d, %d of what it gave up",
		p.Retired, p.Partitions, had, has, stray)
	if has == 0 || stray > 0 {
		t.Errorf("the old node has %d rows, %d of what it gave up", has, stray)
	}
	w.Crash(fails)
	w.mustRun(t, 5*time.Second)
	keys(func(i int) {
		m.get(i)
		m.put(i, 2)
		m.get(i)
	})
	w.Boot(fails)
	w.mustSettle(t, before)
	w.Crash(drained)
	keys(m.get)
	for _, wrong := range m.wrong {
		t.Error(wrong)
	}
}

// countStoredRows is CountRows for tests.
func countStoredRows(t *testing.T, m *world.Machine) (all, stray int) {
	t.Helper()
	all, stray, err := m.CountRows()
	if err != nil {
		t.Fatal(err)
	}
	return all, stray
}

// A layout change completes without a new node that has failed.
func TestMigrationCompletesWithoutFailedNewNode(t *testing.T) {
	w, _ := spareWorld(t, 1)
	operator, added := w.Machines[1], w.Machines[3]
	before := operator.Node.Cluster().LayoutNumber()
	if err := errors.Join(w.stage(operator, added, 1<<40), w.stage(operator, w.Machines[0], -1),
		w.apply(operator)); err != nil {
		t.Fatal(err)
	}
	w.Crash(added)
	w.mustSettle(t, before)
}

// When an operator pauses a migration, it stops and releases its transfer slots. After it is resumed it
// copies only the rest.
func TestPausedMigrationResumes(t *testing.T) {
	w, c := spareWorld(t, 1)
	m := &bucketProbe{client: c, text: map[int]string{}}
	for i := range 32 {
		m.put(i, 1)
	}
	added, operator := w.Machines[3], w.Machines[1]
	moves := added.Node.Jobs().Find(rebalance.JobName)
	before := operator.Node.Cluster().LayoutNumber()
	if err := errors.Join(w.stage(operator, added, 1<<40), w.stage(operator, w.Machines[0], -1),
		w.apply(operator)); err != nil {
		t.Fatal(err)
	}
	begun := func() bool { s := moves.State(); return s.Bytes > 0 && s.Done < s.Total }
	if err := w.Sched.RunUntil(time.Minute, begun); err != nil {
		t.Fatalf("not seen between its first part and its last: %+v", moves.State())
	}
	moves.Pause()
	w.mustRun(t, time.Second)
	paused := moves.State()
	w.mustRun(t, 2*time.Minute)
	if now := moves.State(); now != paused || isInSync(added) {
		t.Errorf("paused at %+v, and then %+v", paused, now)
	}
	moves.Resume()
	w.mustSettle(t, before)
	for i := range 32 {
		m.get(i)
	}
	for _, wrong := range m.wrong {
		t.Error(wrong)
	}
}

// A block is lost on all disks. A layout change still completes. The operator marks the block as lost. The
// object is still listed, and reading it returns an error that names the block.
func TestBlockMarkedLost(t *testing.T) {
	w, c := spareWorld(t, 1)
	m := &bucketProbe{client: c, text: map[int]string{}}
	for i := range 17 { // three in blocks
		m.put(i, 1)
	}
	w.mustRun(t, time.Minute)
	operator, added := w.Machines[1], w.Machines[3]
	h := operator.Disk.Files()[0]
	for _, m := range w.Machines[:3] {
		m.Disk.FlipBit(h, 77)
		m.Node.BlockRepair().StartScrub()
	}
	w.mustRun(t, 5*time.Minute)
	before := operator.Node.Cluster().LayoutNumber()
	if err := errors.Join(w.stage(operator, added, 1<<40), w.stage(operator, w.Machines[0], -1),
		w.apply(operator)); err != nil {
		t.Fatal(err)
	}
	w.mustSettle(t, before)
	lost, err := added.Node.BlockRepair().ListLost(block.Hash{})
	if err != nil || len(lost) != 1 || lost[0].Hash != h {
		t.Fatalf("lost are %+v, %v", lost, err)
	}
	err = w.Do(time.Minute, func(ctx context.Context) error {
		why, err := added.Node.BlockRepair().MarkLost(ctx, []block.Hash{h})
		return errors.Join(append(why, err)...)
	})
	if err != nil {
		t.Fatal(err)
	}
	w.mustRun(t, 30*time.Minute)
	c.at = 4
	for i := range 17 {
		if m.path(i) != "/photos/"+lost[0].Refs[0].Key {
			m.get(i)
		}
	}
	got := c.do("GET", "/photos/"+lost[0].Refs[0].Key, nil)
	if body := got.Body.String(); got.Code != 500 || !strings.Contains(body, "<Code>BlockLost</Code>") ||
		strings.Contains(body, h.String()) { // only the log has the details
		t.Errorf("the object that lost a block: %d %s", got.Code, body)
	}
	c.expect(200, "HEAD", "/photos/"+lost[0].Refs[0].Key, nil)
	for _, wrong := range m.wrong {
		t.Error(wrong)
	}
}

// loseStoreAndRejoin deletes the store of a machine, restarts it, and lets it join again.
func (w *testWorld) loseStoreAndRejoin(t *testing.T, m, via *world.Machine) {
	t.Helper()
	w.Crash(m)
	w.mustRun(t, time.Second)
	w.LoseStore(m)
	w.Boot(m)
	w.mustRun(t, time.Second)
	err := w.Do(time.Minute, func(ctx context.Context) error { return w.Rejoin(ctx, m) })
	if err != nil {
		t.Fatal(err)
	}
}

// isInSync reports whether a machine is in sync with the newest layout that it knows.
func isInSync(m *world.Machine) bool {
	_, far := m.Node.Cluster().PendingMigration()
	return !m.Down() && !far
}

// A node that lost its store does not count in read quorums while it is empty. Otherwise it could, together
// with a node that was down, deny objects that only the lost store and a third node had acknowledged.
// Eventually it holds all objects again.
func TestLostStoreDoesNotVote(t *testing.T) {
	for seed := range uint64(3) {
		for _, mutant := range sched.MutantsToTest("migration: a syncing store votes") {
			w, c := spareWorld(t, seed, mutant)
			a := w.Machines[0]
			b := w.Machines[1]
			late := w.Machines[2]
			w.Crash(late)
			w.mustRun(t, time.Second)
			for i := range 20 {
				c.expect(200, "PUT", fmt.Sprintf("/photos/%03d", i), []byte("known to two"))
			}
			w.loseStoreAndRejoin(t, b, a)
			w.Boot(late)
			w.Crash(a)
			w.mustRun(t, 2*time.Second)
			c.at = 3
			denied := 0
			for i := range 20 {
				if c.do("GET", fmt.Sprintf("/photos/%03d", i), nil).Code == 404 {
					denied++
				}
			}
			if (denied > 0) != (mutant != "") {
				t.Errorf("seed %d, mutant %q: %d of 20 acknowledged objects were denied", seed, mutant, denied)
			}
			if mutant != "" {
				continue
			}
			w.Boot(a)
			w.mustRun(t, time.Second)
			if err := w.Sched.RunUntil(2*time.Minute, func() bool { return isInSync(b) }); err != nil {
				t.Fatalf("seed %d: %s", seed, w.DescribeMigration())
			}
			w.Crash(a)
			w.mustRun(t, 10*time.Second)
			for i := range 20 {
				c.expect(200, "GET", fmt.Sprintf("/photos/%03d", i), nil)
			}
		}
	}
}

// The old node deletes exactly the rows and blocks that have moved to other nodes.
func TestMovedDataIsDeletedFromOldNode(t *testing.T) {
	w, c := spareWorld(t, 1)
	m := &bucketProbe{client: c, text: map[int]string{}}
	for i := range 40 {
		m.put(i, 1)
	}
	operator, drained := w.Machines[1], w.Machines[0]
	before := operator.Node.Cluster().LayoutNumber()
	if err := errors.Join(w.stage(operator, w.Machines[3], 1<<40), w.stage(operator, drained, -1),
		w.apply(operator)); err != nil {
		t.Fatal(err)
	}
	w.mustSettle(t, before)
	w.mustRun(t, 30*time.Minute)
	rows := 0
	err := inventory.ForEachRow(drained.Node.Tables().Store, func(s inventory.RowSummary) {
		if !s.Global {
			rows++
		}
	})
	if err != nil || rows > 0 {
		t.Errorf("%d rows are left, %v", rows, err)
	}
	if err := drained.Node.Tables().Store.CheckDigests(); err != nil {
		t.Error(err)
	}
	if n := len(drained.Disk.Files()); n > 0 {
		t.Errorf("%d blocks are left", n)
	}
	for i := range 40 {
		m.get(i)
	}
	for _, wrong := range m.wrong {
		t.Error(wrong)
	}
	for _, v := range findReplicaDifferences(t, w) {
		t.Error(v)
	}
}

// An upload leaves references to blocks that no replica has: its coordinator stopped early, and the only
// copies were lost. The references are freed only after a layout change, so the change must not wait for
// these blocks.
func TestLostBlocksDoNotBlockMigration(t *testing.T) {
	w, c := spareWorld(t, 1)
	m := &bucketProbe{client: c, text: map[int]string{}}
	for i := range 16 {
		m.put(i, 1)
	}
	w.mustRun(t, 5*time.Second)
	for _, m := range w.Machines {
		w.Kill(m)
		w.LoseBlocks(m)
		w.Boot(m)
	}
	w.mustRun(t, time.Minute)
	for _, m := range w.Machines[:3] {
		m.Node.BlockRepair().StartScrub()
	}
	w.mustRun(t, time.Minute)
	repairs := w.Machines[0].Node.Blocks().Local.Index.Repairs
	if n, err := repairs.CountMissing(0, ^layout.Prefix(0)); err != nil || n == 0 {
		t.Fatalf("%d blocks are missing, %v", n, err)
	}
	operator := w.Machines[1]
	before := operator.Node.Cluster().LayoutNumber()
	if err := errors.Join(w.stage(operator, w.Machines[3], 1<<40), w.stage(operator, w.Machines[0], -1),
		w.apply(operator)); err != nil {
		t.Fatal(err)
	}
	w.mustSettle(t, before)
}
