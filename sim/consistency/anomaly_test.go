package consistency

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/sim/campaign"
	"granary/sim/check"
	"granary/sim/fault"
	"granary/sim/internal/workload"
	"granary/sim/sched"
)

// request is a step of a script. Puts write the values v1, v2 and so on.
type request struct {
	at   time.Duration
	kind workload.Kind
	node int
}

// runScript sends requests for one key, which must be in order of time, and checks that they are linearizable. It
// also returns the values that they have read.
func runScript(p *campaign.Plan, script []request) (s simulation, reads []check.ValueID) {
	p.Config.PauseAntiEntropy = true
	var value uint64
	for i, r := range script {
		if r.kind == workload.Put {
			value++
		}
		p.Ops = append(p.Ops, workload.Op{
			ID:     value,
			Client: i,
			Pause:  r.at,
			Kind:   r.kind,
			Node:   r.node,
			Key:    "k",
			Size:   20,
			Signed: "hash",
		})
	}
	s = simulate(p, check.Linearizable)
	for i := range min(len(script), len(s.History.Ops)) {
		op := &s.History.Ops[i]
		op.Node = nodes[script[i].node].Name // places it in the diagram
		if op.Kind == check.Get {
			reads = append(reads, op.Value)
		}
	}
	return s, reads
}

// requirePictures checks that both pictures in dir show the first violation.
func (s simulation) requirePictures(t *testing.T, dir string) {
	t.Helper()
	for _, name := range []string{"history.html", "space-time.svg"} {
		picture, err := os.ReadFile(filepath.Join("..", "..", dir, name))
		if err != nil || !strings.Contains(string(picture), s.Violations[0].Text) {
			t.Errorf("%s does not show the violation: %v", name, err)
		}
		report(t, "picture: %s", filepath.Join(dir, name))
	}
}

// readDuringSlowWrite reads twice while the write of v2 has reached only replica A. The first read's quorum is
// {A, B}, and the second one's is {B, C}.
func readDuringSlowWrite(level check.ConsistencyLevel) (simulation, []check.ValueID) {
	p := newPlan(1, level, "")
	p.Faults = []fault.Event{
		slowLink(gateway, replicaB, 600*ms, 1190*ms, time.Second),
		slowLink(gateway, replicaC, 600*ms, 1190*ms, time.Second),
		slowLink(replicaA, replicaC, 600*ms, 1190*ms, time.Second),
	}
	return runScript(p, []request{
		{1000 * ms, workload.Put, gateway},
		{1200 * ms, workload.Put, gateway},
		{1280 * ms, workload.Get, replicaA},
		{1500 * ms, workload.Get, replicaC},
	})
}

// The anomaly of the talk (see experiments/README.md): quorum reads can go back in time. That is not linearizable,
// but read-after-write consistency allows it, because the write has not been acknowledged. A monotonic read prevents
// it, by writing the value back to a quorum before it returns.
func TestNotLinearizableAtReadAfterWrite(t *testing.T) {
	s, reads := readDuringSlowWrite(check.ReadAfterWrite)
	dir := s.draw(t, "anomaly")
	if !slices.Equal(reads, []check.ValueID{2, 1}) || s.Err != nil || len(s.Violations) != 1 ||
		s.Violations[0].Kind != check.NotLinearizable {
		t.Fatalf("read %v, want v2 and v1, which violates only linearizability; see %s\n%v", reads, dir, s.Report())
	}
	report(t, "as expected, porcupine rejects a read of v2 that is followed by a read of v1")
	s.requirePictures(t, dir)

	s, reads = readDuringSlowWrite(defaultLevel)
	s.requireConsistent(t)
	if !slices.Equal(reads, []check.ValueID{2, 2}) {
		t.Fatalf("read %v at the default level, want v2 twice", reads)
	}
	report(t, "at the default level, both reads return v2")
}

// A and B store v1, but B's vote is delayed. v1 is read and overwritten before it reaches C, which answers that it is
// superseded. If the gateway retried it with a higher timestamp instead of waiting for B, v1 would return. The
// delay is longer than a write waits before feature level 8.
func TestMonotonicWriteTakesEffectOnce(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("monotonic: hedged retry") {
		p := newPlan(1, defaultLevel, mutant)
		p.Faults = []fault.Event{
			slowLink(replicaB, gateway, 2500*ms, 990*ms, time.Second),
			slowLink(gateway, replicaC, 400*ms, 990*ms, time.Second),
			slowLink(replicaA, replicaC, 1200*ms, 990*ms, time.Second), // delays read repair
		}
		s, reads := runScript(p, []request{
			{1000 * ms, workload.Put, gateway},
			{1100 * ms, workload.Get, replicaA},
			{1300 * ms, workload.Put, replicaB},
			{5000 * ms, workload.Get, replicaA},
		})
		want := []check.ValueID{1, 1}
		if mutant == "" {
			s.requireConsistent(t)
			want = []check.ValueID{1, 2}
		}
		if !slices.Equal(reads, want) {
			t.Fatalf("mutant %q: read %v, want %v; see %s", mutant, reads, want, s.draw(t, t.Name()))
		}
		report(t, "v1 is overwritten with v2 while its votes are delayed; reads return %v", reads)
	}
}

// deleteDuringSlowWrite reads v1 while it has reached only replica A, deletes it, and reads again much later.
func deleteDuringSlowWrite(level check.ConsistencyLevel, deleteAt time.Duration) (simulation, []check.ValueID) {
	p := newPlan(1, level, "")
	p.Faults = []fault.Event{
		slowLink(gateway, replicaB, 900*ms, 990*ms, 500*ms),
		slowLink(gateway, replicaC, 900*ms, 990*ms, 500*ms),
		slowLink(replicaA, replicaB, 400*ms, 1190*ms, 500*ms), // these two delay read repair
		slowLink(replicaA, replicaC, 400*ms, 1190*ms, 500*ms),
	}
	return runScript(p, []request{
		{1000 * ms, workload.Put, gateway},
		{1100 * ms, workload.Get, replicaA},
		{deleteAt, workload.Delete, replicaB},
		{2500 * ms, workload.Get, replicaC},
	})
}

// The second anomaly: a write takes effect twice. B and C receive the deletion before v1, exactly as if it had been
// acknowledged earlier with a fast clock, so the gateway must retry v1 with a higher timestamp. A monotonic read
// returns later, when a quorum has voted for v1, and no retry can follow.
func TestWriteCanTakeEffectTwiceAtReadAfterWrite(t *testing.T) {
	s, reads := deleteDuringSlowWrite(check.ReadAfterWrite, 1250*ms)
	dir := s.draw(t, "twice")
	if !slices.Equal(reads, []check.ValueID{1, 1}) || s.Err != nil || len(s.Violations) != 1 ||
		s.Violations[0].Kind != check.NotLinearizable {
		t.Fatalf("read %v, want v1 twice, which violates only linearizability; see %s\n%v", reads, dir, s.Report())
	}
	report(t, "as expected, porcupine rejects a read of v1 after v1 was read and deleted")
	s.requirePictures(t, dir)

	s, _ = deleteDuringSlowWrite(defaultLevel, 1250*ms)
	s.requireConsistent(t)
	s, reads = deleteDuringSlowWrite(defaultLevel, 1750*ms)
	s.requireConsistent(t)
	if !slices.Equal(reads, []check.ValueID{1, 0}) {
		t.Fatalf("read %v at the default level, want v1 and then no object", reads)
	}
	report(t, "at the default level, v1 stays deleted")
}

// deleteAfterFastWrite is like deleteDuringSlowWrite, but the clock of v1's coordinator is five seconds ahead. B
// coordinates the deletion, and has heard nothing from that clock since the write began.
func deleteAfterFastWrite(level check.ConsistencyLevel) (simulation, []check.ValueID) {
	p := newPlan(1, level, "")
	p.Faults = []fault.Event{
		{Kind: fault.ClockSkew, On: nodes[gateway].Name, At: 100 * ms, For: time.Minute, Amount: int64(5000 * ms)},
		slowLink(gateway, replicaB, 1500*ms, 4990*ms, time.Second),
		slowLink(gateway, replicaC, 1500*ms, 4990*ms, time.Second),
		slowLink(replicaA, replicaB, 1500*ms, 4990*ms, time.Second),
		slowLink(replicaC, replicaB, 600*ms, 4990*ms, time.Second),
	}
	return runScript(p, []request{
		{5000 * ms, workload.Put, gateway},
		{5100 * ms, workload.Get, replicaC},
		{5250 * ms, workload.Delete, replicaB},
		{9000 * ms, workload.Get, replicaC},
	})
}

// The second anomaly needs no retry if a clock is wrong. The deletion then gets a lower timestamp than the write that
// was read before it, and its quorum has not seen that write yet.
func TestFastClockLetsWriteTakeEffectTwice(t *testing.T) {
	s, reads := deleteAfterFastWrite(check.ReadAfterWrite)
	if !slices.Equal(reads, []check.ValueID{1, 1}) || s.Err != nil || len(s.Violations) != 1 ||
		s.Violations[0].Kind != check.NotLinearizable {
		t.Fatalf("read %v, want v1 twice, which violates only linearizability\n%v", reads, s.Report())
	}
	if retries := s.Sometimes["write retried with a higher stamp"]; retries > 0 {
		t.Fatalf("%d writes were retried, want none", retries)
	}
	report(t, "as expected, a fast clock brings v1 back without any retry")

	s, reads = deleteAfterFastWrite(defaultLevel)
	s.requireConsistent(t)
	if !slices.Equal(reads, []check.ValueID{1, 0}) {
		t.Fatalf("read %v at the default level, want v1 and then no object", reads)
	}
}

// A write is read and replaced before it reaches C, and B's vote is later still. Even before feature level 8, the write
// is not repeated, because its coordinator waits for that vote. If A coordinates, it also receives the replacement
// before it stores the write.
func TestSlowWriteTakesEffectOnce(t *testing.T) {
	for _, test := range []struct {
		coordinator, other int
		mutant             string
	}{
		{gateway, replicaA, "table: a retry does not wait for overdue votes"},
		{replicaA, gateway, "table: the coordinator votes late"},
	} {
		for _, mutant := range sched.MutantsToTest(test.mutant) {
			for _, writes := range []struct {
				slow, replacement workload.Kind
				reads             []check.ValueID
			}{
				{workload.Put, workload.Delete, []check.ValueID{2, 0}},
				{workload.Put, workload.Put, []check.ValueID{2, 3}},
				{workload.Delete, workload.Put, []check.ValueID{0, 2}},
			} {
				p := newPlan(1, check.ReadAfterWrite, mutant)
				p.Config.Operators.PreviousLevel = true
				p.Faults = []fault.Event{
					slowLink(test.coordinator, replicaC, 700*ms, 990*ms, time.Second),
					slowLink(replicaB, test.coordinator, 1500*ms, 990*ms, time.Second),
					slowLink(replicaB, replicaC, 900*ms, 1190*ms, time.Second), // delays read repair
				}
				s, reads := runScript(p, []request{
					{500 * ms, workload.Put, test.coordinator},
					{1000 * ms, writes.slow, test.coordinator},
					{1100 * ms, workload.Get, replicaB},
					{1250 * ms, writes.replacement, test.other},
					{5000 * ms, workload.Get, replicaB},
				})

				want := writes.reads
				if mutant == "" {
					s.requireConsistent(t)
				} else {
					want[1] = want[0]
				}
				if !slices.Equal(reads, want) {
					t.Errorf("%s at %s, mutant %q: read %v, want %v", writes.slow, nodes[test.coordinator].Name, mutant,
						reads, want)
				}
			}
		}
	}
}
