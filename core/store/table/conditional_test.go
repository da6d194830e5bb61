package table

import (
	"context"
	"errors"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/store/table/replica"
	"granary/netsim"
	"granary/sim/check/picture"
	"granary/sim/sched"
	"granary/sim/testtier"
)

// lock is a row that is written under conditions. Holder 0 is a tombstone.
type lock struct {
	Head    replica.Head          `cbor:"1,keyasint"`
	Holder  byte                  `cbor:"2,keyasint,omitempty"`
	Decided replica.Ballot        `cbor:"3,keyasint,omitzero"`
	Lasted  replica.ChainPosition `cbor:"4,keyasint,omitzero"`
}

func (l lock) Join(o lock) lock {
	if l.Head.Compare(o.Head) < 0 {
		l.Head, l.Holder = o.Head, o.Holder
	}
	if l.Decided.Compare(o.Decided) < 0 {
		l.Decided = o.Decided
	}
	l.Lasted = l.Lasted.Max(o.Lasted)
	return l
}

func (l lock) newest() hlc.Stamp { return max(l.Head.Stamp, l.Decided.Stamp) }

var kindLock = codec.Register(0xf8, 1, "lock")

func lockDef() replica.TableDef[lock] {
	return replica.TableDef[lock]{
		ID:    204,
		Name:  "lock",
		Kind:  kindLock,
		PKLen: 1,
		Join:  lock.Join,
		VoteHooks: replica.VoteHooks[lock]{
			Head:    func(l lock) replica.Head { return l.Head },
			Decided: func(l lock) replica.Ballot { return l.Decided },
			Decide:  func(l lock, b replica.Ballot) lock { l.Decided = b; return l },
			Lasted:  func(l lock) replica.ChainPosition { return l.Lasted },
		},
		GCHooks:    replica.GCHooks[lock]{Newest: lock.newest, Tombstone: func(l lock) bool { return l.Holder == 0 }},
		SpaceHooks: replica.SpaceHooks[lock]{Data: func(l lock) bool { return l.Holder != 0 }},
	}
}

var lockRow = replica.RowQuery{
	Table: 204,
	PK:    markPK,
	Sort:  []byte("k"),
	Query: replica.Query{
		Name: "lock",
		Args: []byte("k"),
	},
}

var errHeld = errors.New("the condition is false")

// takeLock gives the lock to a holder, 0 for none, if it has the expected one.
func (n *testNode) takeLock(ctx context.Context, holder, expect byte, id uint16) (replica.Head, error) {
	return n.tables.WriteIf(ctx, n.lockWrite(holder, expect, id))
}

func (n *testNode) lockWrite(holder, expect byte, id uint16) ConditionalWrite {
	return ConditionalWrite{
		Subject: "lock",
		Row:     lockRow,
		ID:      [16]byte{byte(id >> 8), byte(id)},
		Check: func(f *FetchResult) error {
			if l, _, err := DecodeRow(f, n.locks, lockRow.Sort); err != nil || l.Holder != expect {
				return errors.Join(errHeld, err)
			}
			return nil
		},
		Build: func(h replica.Head) ([]replica.Row, error) {
			row, err := n.locks.EncodeRow(lockRow.Sort, lock{Head: h, Holder: holder})
			return []replica.Row{row}, err
		},
	}
}

// forceLock gives the lock to a holder by a plain write.
func (n *testNode) forceLock(ctx context.Context, level Consistency, holder byte, id uint16) error {
	_, err := n.tables.WriteOne(ctx, Write{
		Subject:     "lock",
		PK:          markPK,
		Consistency: level,
		Items: []WriteItem{{Voted: func(s hlc.Stamp) ([]replica.Row, error) {
			row, err := n.locks.EncodeRow(lockRow.Sort, lock{
				Head: replica.Head{
					Stamp: s,
					ID: [16]byte{byte(id >> 8),
						byte(id)},
				},
				Holder: holder,
			})
			return []replica.Row{row}, err
		}}},
	})
	return err
}

func (n *testNode) holder(ctx context.Context, level Consistency) (byte, error) {
	f, err := n.tables.FetchRow(ctx, lockRow, "lock", ReadOptions{Consistency: level})
	if err != nil {
		return 0, err
	}
	defer f.Close()
	l, _, err := DecodeRow(f, n.locks, lockRow.Sort)
	return l.Holder, err
}

// lockInput is an operation on the lock; lockOutput is its outcome.
type lockInput struct {
	kind           string // get, take, force
	holder, expect byte
}

type lockOutput struct {
	refused bool
	holder  byte
	unknown bool
}

var lockModel = porcupine.Model{
	Init: func() any { return byte(0) },
	Step: func(state, input, output any) (bool, any) {
		now := state.(byte)
		in := input.(lockInput)
		out := output.(lockOutput)
		switch in.kind {
		case "get":
			return out.holder == now, now
		case "force":
			return true, in.holder
		}
		holds := now == in.expect
		if holds && (out.unknown || !out.refused) {
			return true, in.holder
		}
		return out.unknown || (!holds && out.refused), now
	},
	DescribeOperation: func(input, output any) string { return fmt.Sprintf("%+v %+v", input, output) },
}

// runLockContention lets clients on all nodes fight for the lock, while clocks are wrong, links are slow and nodes are
// cut off. plain is whether some take it without a condition. It returns the history.
func (c *testCluster) runLockContention(level Consistency, plain bool) (history []porcupine.Operation) {
	random := c.Sched.Rand("fight")
	for _, n := range c.nodes {
		n.Env.SetWallOffset(time.Duration(random.Int64N(int64(2 * time.Second))))
	}
	var seen byte
	for number := range 40 {
		n, in := c.nodes[random.IntN(3)], lockInput{kind: "take", holder: byte(number + 1)}
		switch k := random.IntN(10); {
		case k < 4:
			in = lockInput{kind: "get"}
		case k < 6 && plain:
			in.kind = "force"
			fallthrough
		case k < 7:
			in.holder *= byte(random.IntN(2))
		}
		fresh := random.IntN(4) > 0
		c.Sched.After(time.Duration(random.Int64N(int64(10*time.Second))), func() {
			if in.kind == "take" && fresh {
				in.expect = seen
			}
			n.Env.Go("client", func() {
				ctx, cancel := n.Env.WithTimeout(n.Env.Background(), 4*time.Second)
				defer cancel()
				op := porcupine.Operation{ClientId: number, Input: in, Call: int64(c.Sched.Now())}
				var out lockOutput
				var err error
				switch in.kind {
				case "get":
					out.holder, err = n.holder(ctx, level)
				case "take":
					_, err = n.takeLock(ctx, in.holder, in.expect, uint16(number+1))
				case "force":
					err = n.forceLock(ctx, level, in.holder, uint16(number+1))
				}
				op.Return = int64(c.Sched.Now())
				switch {
				case err == nil && in.kind == "get":
					seen = out.holder
				case err == nil:
					seen = in.holder
				case errors.Is(err, errHeld):
					out.refused = true
				case in.kind == "get" || !errors.Is(err, quorum.ErrUnknown):
					return // nothing was learnt, or nothing happened
				default:
					out.unknown, op.Return = true, math.MaxInt64
				}
				op.Output = out
				history = append(history, op)
			})
		})
	}
	c.injectNetworkFaults(random.IntN)
	if err := c.Sched.Run(40 * time.Second); err != nil {
		c.T.Fatal(err)
	}
	return history
}

// injectNetworkFaults cuts nodes off and slows links down for ten seconds.
func (c *testCluster) injectNetworkFaults(random func(int) int) {
	fail := func(err error) {
		if err != nil {
			c.Sched.Fail(err)
		}
	}
	millis := func(n int) time.Duration { return time.Duration(random(n)) * time.Millisecond }
	for range 12 {
		from := c.nodes[random(3)].Name
		to := c.nodes[random(3)].Name
		at := millis(10_000)
		lasts := millis(3000)
		if random(3) == 0 {
			c.Sched.After(at, func() { fail(c.Model.Isolate(from)) })
			c.Sched.After(at+lasts, func() { fail(c.Model.EndIsolation(from)) })
			continue
		}
		slow := netsim.Degradation{Delay: millis(2000)}
		c.Sched.After(at, func() { fail(c.Model.Degrade(from, to, slow)) })
		c.Sched.After(at+lasts, func() { fail(c.Model.Degrade(from, to, netsim.Degradation{})) })
	}
}

// The control of TestConditionalMutants: its histories are linearizable if no rule is disabled. Package
// sim/consistency checks the guarantee itself, on whole nodes.
func TestLockContentionWithAllRules(t *testing.T) {
	testtier.SkipSlow(t)
	seeds := testtier.Repetitions(25, 60)
	for _, tc := range []struct {
		level Consistency
		plain bool
	}{
		{level: ReadAfterWrite, plain: false},
		{level: Monotonic, plain: true},
	} {
		ops, taken := 0, 0
		for seed := range uint64(seeds) {
			c := newTestCluster(t, seed, false)
			history := c.runLockContention(tc.level, tc.plain)
			ops += len(history)
			for _, op := range history {
				if op.Input.(lockInput).kind == "take" && op.Output == (lockOutput{}) {
					taken++
				}
			}
			if got := porcupine.CheckOperationsTimeout(lockModel, history, time.Minute); got != porcupine.Ok {
				t.Fatalf("%v, plain %v, seed %d: %s: %v", tc.level, tc.plain, seed, got,
					picture.SaveHistory(lockModel, history))
			}
			c.Sched.Stop()
		}
		t.Logf("%v, plain %v: %d operations, %d times taken", tc.level, tc.plain, ops, taken)
		if ops < seeds*25 || taken < seeds*4 {
			t.Errorf("%d operations, %d times taken: too few to test anything", ops, taken)
		}
	}
}

// TestConditionalAcrossPurgeMarks checks linearizability while each replica raises its purge mark at times of
// its own, so that concurrent writes after a deletion begin different chains.
func TestConditionalAcrossPurgeMarks(t *testing.T) {
	testtier.SkipSlow(t)
	for seed := range uint64(60) {
		c := newTestCluster(t, seed, false)
		random, mark := c.Sched.Rand("purge marks"), c.stamp().Add(-time.Hour)
		for i := range 50 {
			n := c.nodes[random.IntN(3)]
			c.Sched.After(time.Duration(i)*200*time.Millisecond, func() {
				n.Env.Go("purge", func() {
					err := n.tables.Store.AdoptPurgeMark(n.Env.Background(), layout.PrefixOf(markPK), mark+hlc.Stamp(i))
					if err != nil {
						t.Error(err)
					}
				})
			})
		}
		history := c.runLockContention(ReadAfterWrite, false)
		if got := porcupine.CheckOperationsTimeout(lockModel, history, time.Minute); got != porcupine.Ok {
			t.Fatalf("seed %d: %s: %v", seed, got, picture.SaveHistory(lockModel, history))
		}
		c.Sched.Stop()
	}
}

// An uncontended conditional write takes two round trips, and one whose condition is false takes one. With one
// node partitioned away, a write also waits for that node until it is overdue.
func TestConditionalRounds(t *testing.T) {
	c := newTestCluster(t, 0, false)
	c.openConnections()
	type attempt struct {
		holder, ifHeldBy byte // 0 stands for nobody
		wantErr          error
		wantRoundTrips   int
	}
	take := func(n *testNode, a attempt) {
		t.Helper()
		got := c.do(n, func(ctx context.Context) {
			if _, err := n.takeLock(ctx, a.holder, a.ifHeldBy, uint16(a.holder)); !errors.Is(err, a.wantErr) {
				t.Errorf("holder %d: %v, want %v", a.holder, err, a.wantErr)
			}
		})
		if got != a.wantRoundTrips {
			t.Errorf("holder %d: %d round trips, want %d", a.holder, got, a.wantRoundTrips)
		}
	}

	// All replicas answer, so it does not matter which node coordinates.
	take(c.nodes[0], attempt{holder: 1, ifHeldBy: 0, wantRoundTrips: 2})
	take(c.nodes[1], attempt{holder: 2, ifHeldBy: 0, wantErr: errHeld, wantRoundTrips: 1})
	take(c.nodes[1], attempt{holder: 3, ifHeldBy: 1, wantRoundTrips: 2})
	take(c.nodes[2], attempt{holder: 4, ifHeldBy: 3, wantRoundTrips: 2})

	// The fast path needs every replica, but a false condition needs only a quorum.
	c.Run(time.Second)
	if err := c.Model.Isolate("a"); err != nil {
		t.Fatal(err)
	}
	take(c.nodes[1], attempt{holder: 5, ifHeldBy: 4, wantRoundTrips: 5}) // 3 of them are the wait for a
	take(c.nodes[1], attempt{holder: 6, ifHeldBy: 4, wantErr: errHeld, wantRoundTrips: 1})
}

// Disabling any single rule of the conditional write protocol produces a history that is not linearizable.
func TestConditionalMutants(t *testing.T) {
	for _, mutant := range []string{
		"conditional: promises are not kept",
		"conditional: a quorum decides a fast proposal",
		"conditional: what is open is not finished",
		"conditional: two values under one ballot",
		"conditional: its own proposal is forgotten",
	} {
		if !sched.MutantRunsInThisBuild(mutant) {
			continue
		}
		t.Run(mutant, func(t *testing.T) {
			for seed := range uint64(2000) {
				c := newTestCluster(t, seed/2, false, mutant)
				level, plain := ReadAfterWrite, false
				if seed%2 == 1 {
					level, plain = Monotonic, true
				}
				got := porcupine.CheckOperationsTimeout(lockModel, c.runLockContention(level, plain), time.Minute)
				c.Sched.Stop()
				if got == porcupine.Illegal {
					t.Logf("noticed by porcupine after %d histories", seed+1)
					return
				}
			}
			t.Error("no history of 2,000 is wrong")
		})
	}
}

// mergeLock merges a plain write of the lock into one replica.
func (c *testCluster) mergeLock(n *testNode, holder byte) lock {
	c.T.Helper()
	l := lock{Head: replica.Head{Stamp: c.stamp(), ID: [16]byte{holder}}, Holder: holder}
	c.transact(n, func(tx *replica.Tx) error { return mergeUnchecked(tx, n.locks, "k", l) })
	return l
}

// accept has replicas accept that a holder takes the free lock, as if the coordinator stopped then.
func (c *testCluster) accept(holder byte, at ...*testNode) {
	c.T.Helper()
	c.acceptInPhase(replica.Accept, holder, at...)
}

func (c *testCluster) acceptInPhase(phase replica.Phase, holder byte, at ...*testNode) {
	c.T.Helper()
	c.acceptRow(phase, lockRow, holder, at...)
}

// acceptRow has nodes accept a proposal that creates the given lock.
func (c *testCluster) acceptRow(phase replica.Phase, q replica.RowQuery, holder byte, at ...*testNode) {
	c.T.Helper()
	b := replica.Ballot{Stamp: c.stamp(), ID: [16]byte{holder}}
	head := replica.PaxosState{Absent: true}.NextHead(0, b.Stamp, b.ID)
	for _, n := range at {
		c.do(n, func(ctx context.Context) {
			row, err := n.locks.EncodeRow(q.Sort, lock{Head: head, Holder: holder})
			if err != nil {
				c.T.Error(err)
			}
			resp, err := n.tables.handlePaxos(ctx, n.Env.Self(), &replica.PaxosRequest{
				Phase:    phase,
				Row:      q,
				Ballot:   b,
				Proposal: &replica.Proposal{Head: head, Rows: []replica.Row{row}},
				Plan:     c.View.Plan(),
			})
			if err != nil || !resp.OK {
				c.T.Errorf("not accepted: %+v, %v", resp, err)
			}
		})
	}
}

// tryTakeLock has a node take the free lock, and returns whether it succeeded.
func (c *testCluster) tryTakeLock(n *testNode, holder byte) (taken bool) {
	c.T.Helper()
	c.do(n, func(ctx context.Context) {
		_, err := n.takeLock(ctx, holder, 0, uint16(holder)<<8)
		if taken = err == nil; !taken && !errors.Is(err, errHeld) {
			c.T.Errorf("holder %d: %v", holder, err)
		}
	})
	return taken
}

// promise has a replica promise a ballot of a coordinator that then stops.
func (c *testCluster) promise(n *testNode) {
	c.T.Helper()
	b := replica.Ballot{Stamp: c.stamp().Add(time.Second)}
	c.do(n, func(ctx context.Context) {
		resp, err := n.tables.handlePaxos(ctx, n.Env.Self(), &replica.PaxosRequest{
			Phase:  replica.Prepare,
			Row:    lockRow,
			Ballot: b,
			Plan:   c.View.Plan(),
		})
		if err != nil || !resp.OK {
			c.T.Errorf("not promised: %+v, %v", resp, err)
		}
	})
}

func (c *testCluster) cut(name string) {
	c.T.Helper()
	if err := c.Model.Isolate(name); err != nil {
		c.T.Fatal(err)
	}
}

// runRivalScenario runs a story in which a second one takes the lock if a rule is broken.
func runRivalScenario(t *testing.T, mutant string, play func(c *testCluster) (second bool)) {
	t.Helper()
	for _, m := range sched.MutantsToTest(mutant) {
		c := newGCCluster(t, m)
		if got := play(c); got != (m != "") {
			t.Errorf("with mutant %q the second one took the lock: %v", m, got)
		}
		c.Sched.Stop()
	}
}

// A plain write that reached only one replica causes a conditional write to be refused. The next conditional
// write must then see that plain write too.
func TestConditionalWriteBack(t *testing.T) {
	c := newGCCluster(t)
	c.mergeLock(c.nodes[0], 1)
	c.promise(c.nodes[1]) // so b refuses to be fast
	c.cut("c")
	if c.tryTakeLock(c.nodes[1], 2) {
		t.Error("b took the lock that a has")
	}
	c.Model.ClearFaults()
	c.Run(5 * time.Second)
	c.cut("a")
	if c.tryTakeLock(c.nodes[2], 3) {
		t.Error("c took the lock that b was refused")
	}
}

// Two replicas have accepted a conditional write, so it is decided, and one of them loses its store. The
// replacement store copies the others only after the write is in their rows.
func TestConditionalNewStore(t *testing.T) {
	runRivalScenario(t, "conditional: a new store knows no open row", func(c *testCluster) bool {
		a, b := c.nodes[0], c.nodes[1]
		c.setGuard(a, inSync)
		c.setGuard(b, inSync)
		c.accept(1, a, c.nodes[2])
		c.replaceStore(c.nodes[2])
		c.resync(c.nodes[2])
		c.cut("a")
		return c.tryTakeLock(b, 2)
	})
}

// All old replicas have accepted a fast proposal, so it is decided, when a migration starts. The new replicas are
// established members, whose stores are in sync although they have never seen this partition.
func TestFastProposalSurvivesMigration(t *testing.T) {
	runRivalScenario(t, "conditional: a new replica rules out a fast proposal", func(c *testCluster) bool {
		c.acceptInPhase(replica.FastAccept, 1, c.nodes[0])
		c.changeLayout("bc")
		for _, n := range c.nodes {
			c.setGuard(n, migration.Guard{Newest: 2, Synced: 1})
		}
		return c.tryTakeLock(c.nodes[1], 2)
	})
}

// A plain write was deleted and its tombstone purged. A delayed copy of that write must lose against the
// following conditional write.
func TestConditionalAfterCollection(t *testing.T) {
	runRivalScenario(t, "conditional: creations follow nothing", func(c *testCluster) bool {
		old := c.mergeLock(c.nodes[0], 1)
		c.Run(time.Minute)
		c.do(c.nodes[0], func(ctx context.Context) {
			if err := c.nodes[0].forceLock(ctx, ReadAfterWrite, 0, 2); err != nil {
				t.Error(err)
			}
		})
		c.Run(time.Minute)
		c.mustCollect(c.nodes[0], c.stamp()-1)
		if !c.tryTakeLock(c.nodes[0], 3) {
			t.Error("the lock is not free")
		}
		c.Run(time.Second)
		for _, n := range c.nodes {
			c.transact(n, func(tx *replica.Tx) error { return mergeUnchecked(tx, n.locks, "k", old) })
		}
		var holder byte
		c.do(c.nodes[1], func(ctx context.Context) { holder, _ = c.nodes[1].holder(ctx, ReadAfterWrite) })
		return holder != 3
	})
}

// A monotonic read through a replica that missed a conditional write delivers the row to it, so that later
// listings find identical rows.
func TestConditionalReachesAll(t *testing.T) {
	c := newGCCluster(t)
	a, missed := c.nodes[0], c.nodes[2]
	c.cut(missed.Name)
	c.do(a, func(ctx context.Context) {
		if _, err := a.takeLock(ctx, 1, 0, 1); err != nil {
			t.Error(err)
		}
	})
	c.Run(time.Minute)
	c.Model.ClearFaults()
	c.do(missed, func(ctx context.Context) {
		if holder, err := missed.holder(ctx, Monotonic); holder != 1 || err != nil {
			t.Errorf("%d holds it, %v", holder, err)
		}
	})
	c.Run(time.Second)
	c.do(missed, func(context.Context) {
		err := missed.tables.Store.ViewLocal(markPK, func(r *replica.Reader) error {
			l, _, err := missed.locks.Get(r, lockRow.Sort)
			if l.Holder != 1 {
				t.Error("the replica still lacks it")
			}
			return err
		})
		if err != nil {
			t.Error(err)
		}
	})
}

// A node whose clock is an hour ahead writes a row conditionally. The next writer has a correct clock and the
// other replicas answer late, but its write must still take effect.
func TestConditionalBehindClock(t *testing.T) {
	c := newGCCluster(t)
	ahead := replica.Ballot{Stamp: c.stamp().Add(time.Hour), ID: [16]byte{9}}
	l := lock{Head: replica.Head{Stamp: 1}.Next(ahead.Stamp, ahead.ID), Holder: 1, Decided: ahead}
	for _, n := range c.nodes {
		c.transact(n, func(tx *replica.Tx) error { return mergeUnchecked(tx, n.locks, "k", l) })
	}
	for _, late := range []string{"b", "c"} {
		if err := c.Model.Degrade(late, "a", netsim.Degradation{Delay: 4 * roundTrip}); err != nil {
			t.Fatal(err)
		}
	}
	c.do(c.nodes[0], func(ctx context.Context) {
		if _, err := c.nodes[0].takeLock(ctx, 2, 1, 2); err != nil {
			t.Error(err)
		}
	})
	c.Run(time.Second)
	for _, n := range c.nodes {
		c.do(n, func(ctx context.Context) {
			if holder, err := n.holder(ctx, ReadAfterWrite); holder != 2 || err != nil {
				t.Errorf("%s: %d holds it, %v", n.Name, holder, err)
			}
		})
	}
}

// A listing includes a conditional write that replicas have accepted but not yet learned.
func TestConditionalListing(t *testing.T) {
	runRivalScenario(t, "conditional: listings ignore open proposals", func(c *testCluster) (missed bool) {
		c.accept(1, c.nodes[0], c.nodes[2])
		c.do(c.nodes[1], func(ctx context.Context) {
			page, err := ListRows(ctx, c.nodes[1].tables, c.nodes[1].locks, ListRequest{PK: markPK}, ReadOptions{})
			if missed = len(page.Items) != 1; err != nil {
				t.Error(err)
			}
		})
		return missed
	})
}

// A coordinator stops after two replicas have accepted its proposal. The replicas complete the write
// themselves, leaving no pending state.
func TestAbandonedConditionalIsRecovered(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("conditional: open rows stay open") {
		c := newTestCluster(t, 1, true, mutant)
		c.openConnections()
		c.accept(1, c.nodes[0], c.nodes[2])
		c.Run(30 * time.Second)
		open := 0
		for _, n := range c.nodes {
			c.do(n, func(context.Context) {
				err := n.tables.eachPending(
					func(replica.RowQuery, replica.Acceptor) bool {
						open++
						return true
					})
				if err != nil {
					t.Error(err)
				}
			})
		}
		if (open > 0) != (mutant != "") {
			t.Errorf("with mutant %q %d rows are open after half a minute", mutant, open)
		}
		c.Sched.Stop()
	}
}
