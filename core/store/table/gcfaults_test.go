package table

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// gcFaultRun is a cell that is written, deleted and collected in random order. Meanwhile a replica misses each
// write, stores are lost or rolled back, and everything that was ever written comes again.
type gcFaultRun struct {
	*testCluster
	r    *rand.Rand
	log  []string
	past []cell    // whatever was sent
	last cell      // acknowledged
	lost *testNode // whose store is not in sync
	// images are stores as they were once, by node.
	images map[*testNode]map[string][]byte
	round  uint64
	at     hlc.Stamp
	stage  int
}

func (f *gcFaultRun) logf(format string, args ...any) {
	f.log = append(f.log, fmt.Sprintf("%v ", f.Sched.Now())+fmt.Sprintf(format, args...))
}

// pickSyncedNode is a node that is in sync.
func (f *gcFaultRun) pickSyncedNode() *testNode {
	for {
		if n := f.nodes[f.r.IntN(3)]; n != f.lost {
			return n
		}
	}
}

// write writes or deletes at two replicas, with a slow clock in some cases, and stamps again until both are
// clean.
func (f *gcFaultRun) write() {
	id := byte(len(f.past)%190 + 1)
	if f.r.IntN(5) < 3 {
		id = wiped + byte(f.r.IntN(50))
	}
	a, b := f.pickSyncedNode(), f.pickSyncedNode()
	for a == b {
		b = f.pickSyncedNode()
	}
	slow := time.Duration(max(0, f.r.IntN(80)-60)) * time.Second
	for stamp := f.stamp().Add(-slow); ; stamp = f.stamp() {
		v := cell{stamp, id}
		x, y := f.deliverLate(a, v, writeRequest{}), f.deliverLate(b, v, writeRequest{})
		f.logf("%v written at %s, %s: %v, %v", v, a.Name, b.Name, x, y)
		if f.past = append(f.past, v); x == quorum.Newest && y == quorum.Newest {
			f.last = v
			return
		}
		f.Run(time.Millisecond)
	}
}

// read expects what was acknowledged last.
func (f *gcFaultRun) read() {
	n, level := f.pickSyncedNode(), []Consistency{ReadAfterWrite, Monotonic}[f.r.IntN(2)]
	f.do(n, func(ctx context.Context) {
		id, err := n.get(ctx, level)
		f.logf("%s reads %d, %v", n.Name, id, err)
		if want := f.last.Write; err != nil || (id != want && !(want >= wiped && id == 0)) {
			f.T.Errorf("%s read %d, %v, want %d", n.Name, id, err, want)
		}
	})
}

// redeliver brings what was sent once, as a message does that was long on its way.
func (f *gcFaultRun) redeliver() {
	if len(f.past) == 0 {
		return
	}
	n, v := f.nodes[f.r.IntN(3)], f.past[f.r.IntN(len(f.past))]
	how := []writeRequest{{}, {WriteBack: true}, {ReadRepair: true}}[f.r.IntN(3)]
	f.logf("%v comes to %s, back %v, merge %v: %v", v, n.Name, how.WriteBack, how.ReadRepair, f.deliverLate(n, v, how))
}

// advanceGCRound makes the next step of a GC round. The watermark need not rise everywhere.
func (f *gcFaultRun) advanceGCRound() {
	n, group := f.pickSyncedNode(), f.group()
	var err error
	f.do(n, func(ctx context.Context) {
		switch k := n.tables.collector; f.stage {
		case 0:
			f.round, f.at = f.round+1, f.stamp().Add(-time.Duration(1+f.r.IntN(20))*time.Second)
			err = k.CloseTimestamp(ctx, group, f.round, f.at)
		case 1:
			err = k.SyncReplicas(ctx, group)
		}
	})
	for _, m := range f.nodes {
		if f.stage == 2 && f.r.IntN(3) > 0 {
			f.do(m, func(ctx context.Context) {
				group.Set.Nodes = []rt.NodeID{m.Env.Self()}
				err := m.tables.collector.RaiseWatermark(ctx, group, f.round, f.at)
				f.logf("%s raises its watermark: %v", m.Name, err)
			})
			f.purgeTombstones([]*testNode{m})
		}
	}
	f.logf("%s: step %d of GC round %d up to %v: %v", n.Name, f.stage, f.round, f.at, err)
	if f.stage = (f.stage + 1) % 3; err != nil {
		f.stage = 0
	}
	f.Run(replica.WriteTimeout)
}

// loseStore gives a node an empty store, or one as it was once, in the place of its own.
func (f *gcFaultRun) loseStore() {
	n := f.pickSyncedNode()
	image := f.images[n]
	if f.r.IntN(2) == 0 {
		image = nil
	}
	f.replaceStore(n)
	f.do(n, func(ctx context.Context) {
		err := n.store.Update(ctx, func(w kv.Writer) error {
			for k, v := range image {
				w.Put([]byte(k), v)
			}
			migration.Guard{Newest: 1, ReadFence: 1, Replacement: true}.Put(w)
			return nil
		})
		if err := errors.Join(err, n.tables.Store.Prepare(ctx)); err != nil {
			f.T.Error(err)
		}
	})
	f.lost = n
	f.logf("%s loses its store, set back: %v", n.Name, image != nil)
	f.Run(replica.WriteTimeout)
}

// resyncOrSnapshot has the lost store in sync again; if there is none, it keeps an image of a store.
func (f *gcFaultRun) resyncOrSnapshot() {
	if f.lost != nil {
		f.resync(f.lost)
		f.logf("%s is in sync again", f.lost.Name)
		f.lost = nil
		return
	}
	n, image := f.pickSyncedNode(), map[string][]byte{}
	f.do(n, func(context.Context) {
		err := n.store.View(func(r kv.Reader) error {
			r.Ascend([]byte{0}, []byte{0xff}, func(k, v []byte) bool {
				image[string(k)] = bytes.Clone(v)
				return true
			})
			return nil
		})
		if err != nil {
			f.T.Error(err)
		}
	})
	f.images[n] = image
}

func (f *gcFaultRun) step() {
	switch n := f.r.IntN(30); {
	case n < 3:
		f.write()
	case n < 7:
		f.read()
	case n < 13:
		f.redeliver()
	case n < 15:
		f.syncPair(f.nodes[n-13], f.nodes[2])
	case n < 26:
		f.advanceGCRound()
	case n < 27 && f.lost == nil:
		f.loseStore()
	default:
		f.resyncOrSnapshot()
	}
}

// Under arbitrary replica faults and garbage collection, a cell keeps its last acknowledged value.
func TestCollectionUnderFaults(t *testing.T) {
	for seed := range uint64(12) {
		f := &gcFaultRun{
			testCluster: newGCCluster(t),
			r:           rand.New(rand.NewPCG(seed, 0)),
			images:      map[*testNode]map[string][]byte{},
		}
		for _, n := range f.nodes {
			f.setGuard(n, inSync)
		}
		f.Run(time.Minute)
		for range 100 {
			if f.step(); t.Failed() {
				break
			}
		}
		if f.lost != nil {
			f.resyncOrSnapshot()
		}
		f.Run(time.Second)
		f.mustCollect(f.nodes[0], f.stamp()-1)
		want := f.last.Write
		if want >= wiped {
			want = 0
		}
		if got := f.storedWrites(); t.Failed() || !slices.Equal(got, []byte{want, want, want}) {
			t.Fatalf("seed %d: in the end %v, want %d, after\n%s", seed, got, want, strings.Join(f.log, "\n"))
		}
	}
}
