package rebalance

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/rt"
	"granary/sim/sched"
	"granary/sim/testtier"
)

// fleet is a set of nodes that copy from each other, without real data.
type fleet struct {
	t       *testing.T
	r       *rand.Rand
	now     time.Duration
	dead    rt.NodeID // neither answers nor copies
	nodes   []*mover
	slots   map[rt.NodeID]transferSlots
	sending map[rt.NodeID]int
}

// mover is a node of the fleet.
type mover struct {
	id     rt.NodeID
	shares []partitionToCopy
	near   []rt.NodeID
	taken  map[partitionSource]bool
	queue  *transferQueue
	going  []transfer
}

type transfer struct {
	peer  rt.NodeID
	batch []partitionToCopy
}

// change returns two versions of a cluster in four zones. The second has up to four new nodes, and may lack
// an old one.
func change(t *testing.T, r *rand.Rand) (before, newest *layout.Version) {
	t.Helper()
	var roles []layout.Role
	for i := range 8 + r.IntN(12) {
		roles = append(roles, layout.Role{
			Node:     rt.NodeID{byte(i + 1)},
			Capacity: 1 << 40,
			Zone:     layout.ZoneName(fmt.Sprint("z", i%4)),
		})
	}
	params := layout.DefaultParams()
	params.Partitions = 256
	come := 1 + r.IntN(4)
	before, err := layout.Assign(roles[:len(roles)-come], params, nil)
	if err != nil {
		t.Fatal(err)
	}
	gone := r.IntN(2)
	if newest, err = layout.Assign(roles[gone:], params, before); err != nil {
		t.Fatal(err)
	}
	return before, newest
}

func newFleet(t *testing.T, seed uint64) *fleet {
	t.Helper()
	f := &fleet{
		t:       t,
		r:       rand.New(rand.NewPCG(seed, 1)),
		slots:   map[rt.NodeID]transferSlots{},
		sending: map[rt.NodeID]int{},
	}
	before, newest := change(t, f.r)
	for _, id := range newest.StorageNodes() {
		m := &mover{id: id, near: before.StorageNodes(), taken: map[partitionSource]bool{}}
		pending := migration.PendingWork{Version: 2, Newest: 2}
		if slices.Contains(m.near, id) {
			pending.Synced = 1
		}
		f.r.Shuffle(len(m.near), func(i, j int) { m.near[i], m.near[j] = m.near[j], m.near[i] })
		transfers, steps := layout.IncomingTransfers(before, newest, id), layout.MigrationSteps(before, newest)
		for p := range layout.Partition(newest.Params.Partitions) {
			first, last := p.Range(newest.Params.Partitions)
			view := migration.View{
				Layout: 2,
				Live: []layout.QuorumSet{before.QuorumSet(first),
					newest.QuorumSet(first)},
			}
			if s, ok := pending.SyncTargetFor(id, view); ok {
				transfer, moves := transfers[p]
				if !moves {
					transfer.Round = 1 << 20
				}
				m.shares = append(m.shares, partitionToCopy{partition{first, last, false}, s, steps[p], transfer})
			}
		}
		slices.SortStableFunc(m.shares, partitionToCopy.compare)
		f.nodes = append(f.nodes, m)
	}
	for _, id := range before.StorageNodes() {
		f.slots[id] = newTransferSlots(layout.TransfersPerNode)
	}
	f.dead = before.StorageNodes()[f.r.IntN(len(before.StorageNodes()))]
	return f
}

// begin starts a transfer of m, if one is possible and m has a free task.
func (f *fleet) begin(m *mover) {
	if len(m.going) == layout.TransfersPerNode {
		return
	}
	if m.queue == nil {
		m.queue = newTransferQueue(m.id, m.shares, m.near, m.taken)
	}
	peer, batch, idle := m.queue.beginTransfer(f.now)
	switch {
	case idle:
		m.queue = nil // start again
	case len(batch) == 0:
	case peer == f.dead:
		m.queue.endTransfer(f.now, peer, batch, errors.New("dead"))
	case !f.slots[peer].tryLease(m.id, f.now):
		m.queue.endTransfer(f.now, peer, batch, ErrSourceBusy)
	default:
		m.going = append(m.going, transfer{peer, batch})
		if f.sending[peer]++; f.sending[peer] > layout.TransfersPerNode {
			f.t.Fatalf("%v sends to %d at once", peer, f.sending[peer])
		}
	}
}

// end ends a random transfer of m. Some fail.
func (f *fleet) end(m *mover) {
	if len(m.going) == 0 {
		return
	}
	i := f.r.IntN(len(m.going))
	done := m.going[i]
	m.going = slices.Delete(m.going, i, i+1)
	var err error
	if f.r.IntN(10) == 0 {
		err = errors.New("interrupted")
	}
	m.queue.endTransfer(f.now, done.peer, done.batch, err)
	delete(f.slots[done.peer].expiry, m.id)
	f.sending[done.peer]--
}

// left returns how many partitions the live nodes still have to copy.
func (f *fleet) left() (n int) {
	for _, m := range f.nodes {
		if m.id != f.dead {
			n += len(newTransferQueue(m.id, m.shares, m.near, m.taken).remaining)
		}
	}
	return n
}

// TestConcurrentTransferLimit: no node exceeds its limit of concurrent incoming or outgoing transfers. All
// data is copied although one node is dead and some transfers fail.
func TestConcurrentTransferLimit(t *testing.T) {
	testtier.SkipSlow(t)
	for seed := range uint64(testtier.Repetitions(8, 40)) {
		f := newFleet(t, seed)
		steps := 0
		for ; f.left() > 0; steps++ {
			if steps > 2000 {
				t.Fatalf("seed %d: %d partitions are left", seed, f.left())
			}
			f.now += time.Second / 10
			for range 20 {
				m := f.nodes[f.r.IntN(len(f.nodes))]
				switch {
				case m.id == f.dead:
				case f.r.IntN(2) == 0:
					f.end(m)
				default:
					f.begin(m)
				}
			}
		}
	}
}

// TestTransferOrder: a node copies its partitions in the order of steps, and within a step in the order of
// transfer rounds, from the planned sources.
func TestTransferOrder(t *testing.T) {
	f := newFleet(t, 7)
	for _, m := range f.nodes {
		a := newTransferQueue(m.id, m.shares, m.near, m.taken)
		for peer, batch, idle := a.beginTransfer(0); !idle; peer, batch, idle = a.beginTransfer(0) {
			for _, s := range a.remaining {
				if s.compare(batch[0]) < 0 {
					t.Fatalf("%v: round %d of step %d before round %d of step %d", m.id, batch[0].Round,
						batch[0].step, s.Round, s.step)
				}
			}
			if s := batch[0]; !s.From.IsZero() && !m.taken[s.sourceKey(s.From)] && peer != s.From {
				t.Errorf("%v: from %v, and %v was planned", m.id, peer, s.From)
			}
			if len(batch) > transferPartitionsMax {
				t.Errorf("%d partitions in one transfer", len(batch))
			}
			a.endTransfer(0, peer, batch, nil)
		}
		if len(a.remaining) > 0 {
			t.Errorf("%v: %d partitions are left", m.id, len(a.remaining))
		}
	}
}

// A node has copied the last replica of a set while that replica was itself still copying from the stand-ins. When the
// replica is in sync and the set consists of it alone, that early copy must not count.
func TestCopyOfUnsyncedSurvivorIsRepeated(t *testing.T) {
	self := rt.NodeID{1}
	survivor := rt.NodeID{2}
	former := rt.NodeID{3}
	copied := map[partitionSource]bool{}
	queueFor := func(old layout.QuorumSet) *transferQueue {
		view := migration.View{Layout: 3, Live: []layout.QuorumSet{old, layout.MajorityQuorumSet(3, []rt.NodeID{self})}}
		target, _ := migration.PendingWork{Version: 3, Newest: 3}.SyncTargetFor(self, view)
		return newTransferQueue(self, []partitionToCopy{{SyncTarget: target}}, []rt.NodeID{survivor, former}, copied)
	}
	copyOnce := func(q *transferQueue) {
		peer, batch, _ := q.beginTransfer(0)
		q.endTransfer(0, peer, batch, nil)
	}

	copyOnce(queueFor(layout.QuorumSet{
		Version:   2,
		Nodes:     []rt.NodeID{self, survivor, former},
		Read:      3,
		Write:     3,
		Emergency: true,
		StandIns:  true,
	}))
	q := queueFor(layout.MajorityQuorumSet(2, []rt.NodeID{survivor}))
	if len(q.remaining) == 0 {
		t.Fatal("the partition counts as copied without the rows of the former replica")
	}
	copyOnce(q)
	if len(q.remaining) > 0 {
		t.Error("a copy of the survivor that is in sync does not count")
	}
}

// TestTransferSlots: a source leases a bounded number of slots. Renewed leases are kept, and released or
// expired slots are reused.
func TestTransferSlots(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: a source serves everybody") {
		s := sched.New(sched.Options{Seed: 1, Mutants: []string{mutant}})
		env := s.NewEnv(rt.NodeID{1}, "source")
		m := &Migrator{Config: Config{Env: env}, lock: env.NewLock(), slots: newTransferSlots(2)}
		ask := func(node byte, leave bool) bool {
			_, err := m.handleSlot(context.Background(), rt.NodeID{node}, &slotRequest{Release: leave})
			if err != nil && !errors.Is(err, ErrSourceBusy) {
				t.Error(err)
			}
			return err == nil
		}
		env.Go("ask", func() {
			if !ask(2, false) || !ask(3, false) || !ask(2, false) {
				t.Error("a free slot was refused")
			}
			if ask(4, false) != (mutant != "") {
				t.Errorf("mutant %q: three were served at once: %v", mutant, mutant == "")
			}
			ask(2, true)
			if !ask(4, false) {
				t.Error("a freed slot was refused")
			}
			_ = env.Sleep(rt.Forever, leaseTTL-1)
			ask(4, false)
			_ = env.Sleep(rt.Forever, 1)
			if !ask(5, false) || (mutant == "" && ask(6, false)) {
				t.Error("only the slot of the silent node was free")
			}
		})
		if err := s.Run(time.Minute); err != nil {
			t.Fatal(err)
		}
		s.Stop()
	}
}
