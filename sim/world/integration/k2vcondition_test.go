package integration

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	k2v "granary/core/api/k2v/client"
	"granary/core/node"
	"granary/core/store/table/gc"
	"granary/core/store/table/repair"
	"granary/netsim"
	"granary/sim/sched"
)

// k2vConditionCluster is a cluster of three nodes, with a client of each.
type k2vConditionCluster struct {
	*testing.T
	*testWorld
	clients []*k2v.Client
}

func newK2VConditionCluster(t *testing.T, seed uint64, mutants ...string) *k2vConditionCluster {
	t.Helper()
	w, c := newBucket(t, seed, mutants...)
	f := &k2vConditionCluster{T: t, testWorld: w}
	for i := range w.Machines {
		client := k2vClient(w, i, c.key)
		client.Bucket = "photos"
		f.clients = append(f.clients, client)
	}
	return f
}

// insert writes a value under a condition through a node, and returns the outcome.
func (cc *k2vConditionCluster) insert(at int, sk string, c k2v.Condition,
	v k2v.Value) (token k2v.CausalityToken, err error) {
	if failed := cc.Do(time.Minute, func(ctx context.Context) error {
		token, err = cc.clients[at].InsertIf(ctx, "pk", sk, c, v)
		return nil
	}); failed != nil {
		cc.Fatal(failed)
	}
	return token, err
}

func (cc *k2vConditionCluster) want(what string, err, want error) {
	cc.Helper()
	if !errors.Is(err, want) || (want == nil && err != nil) {
		cc.Errorf("%s: %v, want %v", what, err, want)
	}
}

func (cc *k2vConditionCluster) values(at int, sk string) (shown string) {
	cc.Helper()
	if err := cc.Do(time.Minute, func(ctx context.Context) error {
		item, err := cc.clients[at].Read(ctx, "pk", sk)
		shown = fmt.Sprintf("%q", item.Values)
		return err
	}); err != nil {
		return err.Error()
	}
	return shown
}

// TestK2VConditions checks that of two conditional writes with the same token one succeeds and the other
// receives the current token. An unconditional write that a conditional write has not seen survives.
func TestK2VConditions(t *testing.T) {
	f := newK2VConditionCluster(t, 1)
	_, err := f.insert(0, "a", k2v.Condition{Token: "AAAAAAAAAAMAAAAAAAAAAQAAAAAAAAAC"}, k2v.Value("x"))
	f.want("a token of an item that is not there", err, k2v.ErrNoSuchItem)
	if got := f.values(0, "a"); !strings.Contains(got, "no such item") {
		t.Errorf("a refused write left %s", got)
	}
	first, err := f.insert(0, "a", k2v.Condition{Absent: true}, k2v.Value("1"))
	f.want("the first one", err, nil)
	present, err := f.insert(1, "a", k2v.Condition{Absent: true}, k2v.Value("2"))
	f.want("the second one", err, k2v.ErrPrecondition)
	if present != first {
		t.Errorf("the present token is %s, the answer has %s", first, present)
	}
	second, err := f.insert(1, "a", k2v.Condition{Token: first}, k2v.Value("3"))
	f.want("with the present token", err, nil)
	_, err = f.insert(2, "a", k2v.Condition{Token: first}, k2v.Value("4"))
	f.want("with an old token", err, k2v.ErrPrecondition)
	if got := f.values(2, "a"); got != `["3"]` {
		t.Errorf("the item has %s", got)
	}
	if _, err = f.insert(2, "a", k2v.Condition{Token: second}, nil); err != nil {
		t.Errorf("a deletion: %v", err)
	}
	_, err = f.insert(0, "a", k2v.Condition{Token: second}, k2v.Value("5"))
	f.want("with the token of a deleted value", err, k2v.ErrPrecondition)
	_, err = f.insert(0, "a", k2v.Condition{Absent: true}, k2v.Value("6"))
	f.want("where only a deletion is left", err, nil)
	if got := f.values(1, "a"); got != `["6"]` {
		t.Errorf("the item has %s", got)
	}
}

// TestK2VConditionalRetry loses the response to a conditional write and has the client resend it.
func TestK2VConditionalRetry(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("k2v: a repeated conditional write is refused") {
		f := newK2VConditionCluster(t, 2, mutant)
		c := k2v.Condition{Absent: true, Request: "one"}
		first, err := f.insert(0, "a", c, k2v.Value("1"))
		f.want("the first attempt", err, nil)
		again, err := f.insert(1, "a", c, k2v.Value("1"))
		if (err == nil && again == first) != (mutant == "") {
			t.Errorf("mutant %q: the second attempt: %s after %s, %v", mutant, again, first, err)
		}
		if _, err := f.insert(2, "a", k2v.Condition{Token: first}, k2v.Value("2")); err != nil {
			t.Error(err)
		}
		again, err = f.insert(1, "a", c, k2v.Value("1"))
		if (err == nil && again == "") != (mutant == "") {
			t.Errorf("mutant %q: an attempt after the value was replaced: %s, %v", mutant, again, err)
		}
		c.Request = "another"
		_, err = f.insert(1, "a", c, k2v.Value("1"))
		f.want("another request", err, k2v.ErrPrecondition)
	}
}

// TestK2VConditionalWriteVisibleWhenAcked delays the commit notification to replicas that have accepted a
// conditional write. The client is acknowledged only once reads through other nodes return the value.
func TestK2VConditionalWriteVisibleWhenAcked(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("conditional: a write is acknowledged before it is stored") {
		f := newK2VConditionCluster(t, 4, mutant)
		f.mustRun(t, 10*time.Second)
		f.Sched.After(roundTrip*7/4, func() {
			f.delayLink(f.Machines[0].Name, f.Machines[1].Name)
			f.delayLink(f.Machines[0].Name, f.Machines[2].Name)
		})
		_, err := f.insert(0, "a", k2v.Condition{Absent: true}, k2v.Value("1"))
		f.want("the write", err, nil)
		if got := f.values(1, "a"); (got == `["1"]`) != (mutant == "") {
			t.Errorf("mutant %q: a read shows %s", mutant, got)
		}
	}
}

// TestK2VUndecidedWriteKeepsBucketNonEmpty partitions the coordinator after two nodes have accepted a
// conditional write. The write may have taken effect, so the bucket must not count as empty.
func TestK2VUndecidedWriteKeepsBucketNonEmpty(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("k2v: open items do not count") {
		f := newK2VConditionCluster(t, 5, mutant)
		f.mustRun(t, 10*time.Second)
		f.Env.Go("client", func() {
			f.clients[0].InsertIf(f.Env.Background(), "pk", "a", k2v.Condition{Absent: true}, k2v.Value("1"))
		})
		f.mustRun(t, roundTrip*7/4)
		if err := f.Net.Model().Isolate(f.Machines[0].Name); err != nil {
			t.Fatal(err)
		}
		if err := f.Do(time.Minute, func(ctx context.Context) error {
			return f.RunOn(ctx, f.Machines[1], func(ctx context.Context, n *node.Node) error {
				b, err := n.Buckets().ByName(ctx, "photos")
				if err != nil {
					return err
				}
				empty, err := hasNoItems(ctx, n, b.ID)
				if empty != (mutant != "") {
					t.Errorf("mutant %q: the bucket is empty: %v", mutant, empty)
				}
				return err
			})
		}); err != nil {
			t.Error(err)
		}
	}
}

// TestK2VPromiseDelaysDeletion partitions the coordinator of a conditional write after its Prepare message has
// arrived. The bucket counts as empty only once the others have closed the ballot that they promised.
func TestK2VPromiseDelaysDeletion(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("conditional: a barrier ignores promises") {
		f := newK2VConditionCluster(t, 5, mutant)
		f.mustRun(t, 10*time.Second)
		f.Env.Go("client", func() {
			f.clients[0].InsertIf(f.Env.Background(), "pk", "a", k2v.Condition{Absent: true}, k2v.Value("1"))
		})
		f.mustRun(t, roundTrip*3/4)
		if err := f.Net.Model().Isolate(f.Machines[0].Name); err != nil {
			t.Fatal(err)
		}

		for _, wantEmpty := range []bool{mutant != "", true} {
			err := f.Do(time.Minute, func(ctx context.Context) error {
				return f.RunOn(ctx, f.Machines[1], func(ctx context.Context, n *node.Node) error {
					b, err := n.Buckets().ByName(ctx, "photos")
					if err == nil {
						_, err = hasNoItems(ctx, n, b.ID)
					}
					return err
				})
			})
			if (err == nil) != wantEmpty {
				t.Errorf("mutant %q: the check returned %v, want success: %v", mutant, err, wantEmpty)
			}
			f.mustRun(t, 20*time.Second)
		}
	}
}

// delayLink lets messages from one node to another take two seconds more.
func (w *testWorld) delayLink(from, to string) {
	if err := w.Net.Model().Degrade(from, to, netsim.Degradation{Delay: 2 * time.Second}); err != nil {
		w.Sched.Fail(err)
	}
}

// TestK2VConditionAfterCollection writes an item conditionally, deletes it and writes it again, while one
// node still has the tombstone and the last conditional write. The new write must not appear older, or that
// node would treat it as superseded and let a second client succeed.
func TestK2VConditionAfterCollection(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("conditional: creations follow nothing") {
		f := newK2VGCCluster(t, mutant)
		for _, m := range f.Machines {
			m.Node.Jobs().Find(repair.AntiEntropyJob).Pause()
		}
		slow := f.Machines[1]
		slow.Node.Jobs().Find(gc.JobName).Pause()
		insert := func(ctx context.Context, at int, c k2v.Condition) (k2v.CausalityToken, error) {
			return f.clients[at].InsertIf(ctx, "pk", "sk", c, k2v.Value("x"))
		}
		var token k2v.CausalityToken
		f.do("write and delete", func(ctx context.Context) (err error) {
			if token, err = insert(ctx, 0, k2v.Condition{Absent: true}); err == nil {
				_, err = f.clients[0].InsertIf(ctx, "pk", "sk", k2v.Condition{Token: token}, nil)
			}
			return err
		})
		if err := f.Sched.RunUntil(time.Hour, func() bool {
			return len(itemKeys(f.Machines[0]))+len(itemKeys(f.Machines[2])) == 0
		}); err != nil || len(itemKeys(slow)) != 1 {
			t.Fatalf("the slow node has %d items: %v", len(itemKeys(slow)), err)
		}
		token = f.insert(0, "sk", "", k2v.Value("again"))
		f.mustRun(t, time.Second)
		first, third := f.Machines[0].Name, f.Machines[2].Name
		f.delayLink(first, slow.Name) // so each of the two asks the third node
		f.delayLink(slow.Name, first)
		f.Sched.After(roundTrip*7/4, func() { f.delayLink(first, third) }) // that has accepted a write then
		succeeded := 0
		for i, at := range []int{0, 1} {
			f.Sched.After(time.Duration(i)*roundTrip*3/2, func() {
				f.Env.Go("client", func() {
					if _, err := insert(f.Env.Background(), at, k2v.Condition{Token: token}); err == nil {
						succeeded++
					}
				})
			})
		}
		f.mustRun(t, 30*time.Second)
		if want := 1 + min(len(mutant), 1); succeeded != want {
			t.Errorf("mutant %q: %d clients succeeded, want %d", mutant, succeeded, want)
		}
	}
}

// TestK2VConditionalRoundTripBudgets compares the round trips of conditional writes with their budgets.
func TestK2VConditionalRoundTripBudgets(t *testing.T) {
	f := newK2VConditionCluster(t, 3)
	if _, err := f.insert(0, "a", k2v.Condition{Absent: true}, k2v.Value("1")); err != nil {
		t.Fatal(err)
	}
	f.mustRun(t, 10*time.Second)
	for _, one := range []struct {
		sk     string
		want   error
		rounds int
	}{
		{sk: "b", want: nil, rounds: 3},
		{sk: "a", want: k2v.ErrPrecondition, rounds: 1},
	} {
		from := f.Sched.Now()
		_, err := f.insert(1, one.sk, k2v.Condition{Absent: true}, k2v.Value("1"))
		f.want(one.sk, err, one.want)
		if got := float64(f.Sched.Now()-from) / float64(roundTrip); got < float64(one.rounds)-0.05 ||
			got > float64(one.rounds)+0.05 {
			t.Errorf("item %s: %.2f rounds, budget %d", one.sk, got, one.rounds)
		}
	}
}

// addition is a write that adds its name to all names that its client read.
type addition struct {
	name        string
	conditional bool
	seen        []string
	began, done time.Duration
	err         error
	condition   k2v.Condition
	value       k2v.Value
}

// namesInItem returns the names in the values of an item.
func namesInItem(values []k2v.Value) (all []string) {
	for _, v := range values {
		all = append(all, strings.Fields(string(v))...)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// add reads the item and writes it with one more name.
func (cc *k2vConditionCluster) add(at int, name string, conditional bool) *addition {
	ctx, cancel := cc.Env.WithTimeout(cc.Env.Background(), 15*time.Second)
	defer cancel()
	item, err := cc.clients[at].Read(ctx, "pk", "sk")
	if err != nil && !errors.Is(err, k2v.ErrNoSuchItem) {
		return nil
	}
	a := &addition{
		name:        name,
		conditional: conditional,
		seen:        namesInItem(item.Values),
		began:       cc.Sched.Now(),
		condition:   k2v.Condition{Absent: item.Token == "", Token: item.Token, Request: name},
	}
	a.value = k2v.Value(strings.Join(append(slices.Clone(a.seen), name), " "))
	if conditional {
		_, a.err = cc.clients[at].InsertIf(ctx, "pk", "sk", a.condition, a.value)
	} else {
		_, a.err = cc.clients[at].Insert(ctx, "pk", "sk", item.Token, a.value)
	}
	a.done = cc.Sched.Now()
	return a
}

// runContendedWrites lets clients add names, while nodes are cut off or crash. Afterwards the cluster rests.
func (cc *k2vConditionCluster) runContendedWrites(seed uint64) (all []*addition) {
	random := rand.New(rand.NewPCG(seed, 1))
	within := func(n int) time.Duration { return time.Duration(random.IntN(n)) * time.Millisecond }
	for i := range 24 {
		at, conditional := random.IntN(3), random.IntN(3) > 0
		cc.Sched.After(within(12_000), func() {
			cc.Env.Go("client", func() {
				if a := cc.add(at, fmt.Sprint("n", i), conditional); a != nil {
					all = append(all, a)
				}
			})
		})
	}
	for range 4 {
		m := cc.Machines[random.IntN(3)]
		begins := within(12_000)
		lasts := 200*time.Millisecond + within(3000)
		if random.IntN(2) == 0 {
			cc.Sched.After(begins, func() {
				if !m.Down() {
					cc.Crash(m)
					cc.Sched.After(lasts, func() { cc.Boot(m) })
				}
			})
			continue
		}
		cc.Sched.After(begins, func() { cc.Net.Model().Isolate(m.Name) })
		cc.Sched.After(begins+lasts, func() { cc.Net.Model().EndIsolation(m.Name) })
	}
	cc.mustRun(cc.T, 90*time.Second)
	return all
}

// findHistoryViolations returns what is wrong with a history, given the names that are left.
func findHistoryViolations(all []*addition, left []string) (wrong []string) {
	has := slices.Contains[[]string]
	for _, a := range all {
		switch {
		case a.err == nil && !has(left, a.name):
			wrong = append(wrong, a.name+" is lost")
		case errors.Is(a.err, k2v.ErrPrecondition) && has(left, a.name):
			wrong = append(wrong, a.name+" was refused, and written")
		}
		if a.err != nil || !a.conditional {
			continue
		}
		for _, b := range all {
			switch {
			case a == b || b.err != nil || has(a.seen, b.name):
			case b.conditional && !has(b.seen, a.name):
				wrong = append(wrong, a.name+" and "+b.name+" did not see each other")
			case !b.conditional && b.done < a.began:
				wrong = append(wrong, a.name+" did not see "+b.name+", which was there before")
			}
		}
	}
	return wrong
}

// TestK2VConditionalContentionUnderFaults has clients append to one item, some conditionally, under crashes
// and partitions. Each conditional write must have seen the other conditional writes and all earlier
// unconditional ones, and no entry may be lost. A write with an unknown outcome is retried, and the retry
// succeeds if the original took effect.
func TestK2VConditionalContentionUnderFaults(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("k2v: the nearest replica judges",
		"conditional: what is open is not finished") {
		written := 0
		refused := 0
		unknown := 0
		wrong := []string(nil)
		for seed := range uint64(20) {
			f := newK2VConditionCluster(t, 100+seed, mutant)
			all := f.runContendedWrites(seed)
			var left []string
			if err := f.Do(time.Minute, func(ctx context.Context) error {
				item, err := f.clients[0].Read(ctx, "pk", "sk")
				left = namesInItem(item.Values)
				return err
			}); err != nil {
				t.Fatal(seed, err)
			}
			for _, a := range all {
				switch {
				case a.conditional && a.err == nil:
					written++
				case errors.Is(a.err, k2v.ErrPrecondition):
					refused++
				case a.conditional:
					unknown++
					_, err := f.insert(0, "sk", a.condition, a.value)
					if slices.Contains(left, a.name) && err != nil {
						wrong = append(wrong, a.name+" was written, and refused again: "+err.Error())
					}
				}
			}
			if found := findHistoryViolations(all, left); len(found) > 0 {
				wrong = append(wrong, fmt.Sprintf("seed %d: %q", seed, found))
			}
			f.Close()
			if mutant != "" && len(wrong) > 0 {
				break
			}
		}
		t.Logf("mutant %q: %d written, %d refused, %d failed: %.200q", mutant, written, refused, unknown, wrong)
		if (len(wrong) > 0) != (mutant != "") {
			t.Errorf("mutant %q: %q", mutant, wrong)
		}
		if mutant == "" && (written < 100 || refused < 40 || unknown < 5) {
			t.Error("too few to test anything")
		}
	}
}
