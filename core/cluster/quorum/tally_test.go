package quorum

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/rt"
)

// node is the i-th node of these tests.
func node(i int) rt.NodeID { return rt.NodeID{byte(i + 1)} }

func describe(id rt.NodeID) string { return fmt.Sprintf("node %d", id[0]-1) }

// drawView draws one to three live sets, each with majority or greater write quorums, over at most six nodes.
func drawView(t *rapid.T) migration.View {
	var v migration.View
	all := make([]rt.NodeID, rapid.IntRange(1, 6).Draw(t, "nodes"))
	for i := range all {
		all[i] = node(i)
	}
	for i := range rapid.IntRange(1, 3).Draw(t, "sets") {
		n := rapid.IntRange(1, min(len(all), 5)).Draw(t, "n")
		nodes := rapid.Permutation(all).Draw(t, "set")[:n]
		w := rapid.IntRange(n/2+1, n).Draw(t, "W")
		v.Live = append(v.Live, layout.QuorumSet{Version: uint64(i + 1), Nodes: nodes, Write: w, Read: n + 1 - w})
	}
	return v
}

// drawAnswers draws, for every target, what it will answer.
func drawAnswers(t *rapid.T, targets []rt.NodeID) map[rt.NodeID]WriteAnswer {
	answers := map[rt.NodeID]WriteAnswer{}
	for _, id := range targets {
		a := WriteAnswer{Vote: Vote(rapid.IntRange(int(Failed), int(Newest)).Draw(t, "vote"))}
		switch a.Vote {
		case Superseded, TooOld:
			a.Head = hlc.Stamp(rapid.IntRange(1, 9).Draw(t, "head"))
		case Failed, Refused:
			a.Err = errors.New("broken")
		}
		answers[id] = a
	}
	return answers
}

// twin computes Verdict naively: it tries every combination of the missing answers.
func twin(v migration.View, voted bool, answers map[rt.NodeID]WriteAnswer, hedged bool) Verdict {
	if ackedBy(v, voted, answers) {
		return Acked
	}
	var missing []rt.NodeID
	for _, id := range v.Targets() {
		if _, ok := answers[id]; !ok {
			missing = append(missing, id)
		}
	}
	ackable := false
	complete(answers, missing, func(all map[rt.NodeID]WriteAnswer) {
		ackable = ackable || ackedBy(v, voted, all)
	})
	fresh := map[rt.NodeID]WriteAnswer{} // the best answers that a higher stamp can get
	for _, id := range v.Targets() {
		if a, ok := answers[id]; !ok || a.Vote == Superseded || a.Vote == TooOld {
			fresh[id] = WriteAnswer{Vote: Newest}
		} else {
			fresh[id] = a
		}
	}
	superseded, newest := 0, 0
	for _, id := range v.Live[0].Nodes {
		switch answers[id].Vote {
		case Superseded, TooOld:
			superseded++
		case Newest:
			newest++
		}
	}
	switch {
	case !ackable && !ackedBy(v, voted, fresh):
		return Exhausted
	case !ackable:
		return RetryNewer
	case voted && hedged && superseded > 0 && newest < v.Live[0].Write:
		return RetryNewer
	}
	return Waiting
}

// complete calls f with every combination of answers from the missing nodes.
func complete(answers map[rt.NodeID]WriteAnswer, missing []rt.NodeID, f func(map[rt.NodeID]WriteAnswer)) {
	if len(missing) == 0 {
		f(answers)
		return
	}
	for _, v := range []Vote{Failed, TooOld, Stored, Superseded, Newest} {
		answers[missing[0]] = WriteAnswer{Vote: v}
		complete(answers, missing[1:], f)
	}
	delete(answers, missing[0])
}

// ackedBy is the rule of acknowledgement, written out.
func ackedBy(v migration.View, voted bool, answers map[rt.NodeID]WriteAnswer) bool {
	for i, set := range v.Live {
		n := 0
		for _, id := range set.Nodes {
			a, ok := answers[id]
			if ok && (a.Vote == Newest || (!(voted && i == 0) && (a.Vote == Superseded || a.Vote == Stored))) {
				n++
			}
		}
		if n < set.Write {
			return false
		}
	}
	return true
}

// TestTallyMatchesReference compares Tally with a naive reference implementation after every prefix of random
// answers in random order (DESIGN.md, invariant 1). It also checks that verdicts are final (invariant 2).
func TestTallyMatchesReference(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		view, voted := drawView(t), rapid.Bool().Draw(t, "voted")
		targets := view.Targets()
		will := drawAnswers(t, targets)
		order := rapid.Permutation(targets).Draw(t, "order")
		tally, so := NewTally(view, voted), map[rt.NodeID]WriteAnswer{}
		last := Waiting
		for i := 0; ; i++ {
			for _, hedged := range []bool{false, true} {
				if got, want := tally.Verdict(hedged), twin(view, voted, so, hedged); got != want {
					t.Fatalf("after %d answers %v, hedged %v: %v, want %v", i, so, hedged, got, want)
				}
			}
			now := tally.Verdict(false)
			if last != Waiting && now != last && !(last == RetryNewer && now == Exhausted) {
				t.Fatalf("verdict %v became %v after %v", last, now, so)
			}
			if last = now; i == len(order) {
				break
			}
			tally.Add(order[i], will[order[i]])
			so[order[i]] = will[order[i]]
			tally.Add(order[i], WriteAnswer{Vote: Newest}) // a second answer does not count
			tally.Add(rt.NodeID{200}, WriteAnswer{Vote: Newest, Head: 99})
		}
		if last == Waiting {
			t.Fatalf("all have answered, and the tally waits: %v", so)
		}
		checkReport(t, view, tally, so)
	})
}

// checkReport compares what a tally reports besides its verdict with the answers that it was given.
func checkReport(t *rapid.T, view migration.View, tally *Tally, so map[rt.NodeID]WriteAnswer) {
	head := hlc.Stamp(0)
	got := 0
	fails := 0
	certain := true
	for _, a := range so {
		head = max(head, a.Head)
		if a.Vote >= Stored {
			got++
		}
		if a.Err != nil {
			fails++
		}
		certain = certain && (a.Vote == Refused || a.Vote == TooOld)
	}
	if tally.HighestConflictStamp() != head || tally.StoredCount() != got || len(tally.Failures()) != fails {
		t.Fatalf("head %v got %d failures %v, want %v, %d, %d", tally.HighestConflictStamp(), tally.StoredCount(),
			tally.Failures(), head, got, fails)
	}
	if tally.Verdict(false) == Acked {
		return
	}
	e := tally.QuorumError("x", describe, false)
	if e.Unknown == certain || !tally.QuorumError("x", describe, true).Unknown {
		t.Fatalf("unknown is %v after %v", e.Unknown, so)
	}
	if e.Got >= e.Need || e.Got+len(e.Causes) != e.Of || e.Need == 0 {
		t.Fatalf("%v does not explain itself: need %d got %d of %d", e, e.Need, e.Got, e.Of)
	}
}

// TestNewestQuorumsIntersect checks that two acknowledged writes share a replica that answered Newest to both
// (invariant 3).
func TestNewestQuorumsIntersect(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		view := drawView(t)
		newest := func(name string) []rt.NodeID {
			tally, ids := NewTally(view, true), []rt.NodeID(nil)
			for _, id := range rapid.Permutation(view.Targets()).Draw(t, name) {
				a := WriteAnswer{Vote: Vote(rapid.IntRange(int(Stored), int(Newest)).Draw(t, name+" vote"))}
				tally.Add(id, a)
				if a.Vote == Newest && slices.Contains(view.Live[0].Nodes, id) {
					ids = append(ids, id)
				}
				if tally.Verdict(true) == Acked {
					return ids
				}
			}
			return nil
		}
		a, b := newest("a"), newest("b")
		if a == nil || b == nil {
			return
		}
		if !slices.ContainsFunc(a, func(id rt.NodeID) bool { return slices.Contains(b, id) }) {
			t.Fatalf("%v and %v are both acknowledged in %v", a, b, view)
		}
	})
}

// register is one key on some replicas. Each replica knows the newest write that reached it.
type register struct {
	heads []hlc.Stamp
	late  []func() // deliveries still under way
}

// put writes with stamps of a wrong clock until it is acknowledged, and leaves the other deliveries under
// way. It returns the stamp, or zero if the write failed.
func (r *register) put(t *rapid.T, view migration.View, clock *hlc.Stamp) hlc.Stamp {
	for {
		*clock += 4 // of four coordinators, whose stamps differ by the remainder, as by a version id
		stamp := *clock
		tally := NewTally(view, true)
		order := rapid.Permutation(view.Live[0].Nodes).Draw(t, "order")
		for i, id := range order {
			deliver := func() WriteAnswer {
				head := &r.heads[id[0]-1]
				if *head > stamp {
					return WriteAnswer{Vote: Superseded, Head: *head}
				}
				*head = stamp
				return WriteAnswer{Vote: Newest}
			}
			if rapid.IntRange(0, 5).Draw(t, "lost") == 0 {
				r.late = append(r.late, func() { deliver() })
				tally.Add(id, WriteAnswer{Vote: Failed})
			} else {
				tally.Add(id, deliver())
			}
			hedged := rapid.Bool().Draw(t, "hedged")
			switch tally.Verdict(hedged) {
			case Acked:
				for _, rest := range order[i+1:] {
					r.late = append(r.late, func() { r.heads[rest[0]-1] = max(r.heads[rest[0]-1], stamp) })
				}
				return stamp
			case RetryNewer:
				*clock += max(0, tally.HighestConflictStamp()/4*4+4-*clock/4*4)
			case Exhausted:
				return 0
			default:
				continue
			}
			break
		}
	}
}

// TestAcknowledgedWritesAreVisible has coordinators with skewed clocks write in sequence while delayed
// messages arrive at arbitrary times. Every read quorum must see each acknowledged write, or a newer one,
// immediately and from then on (invariant 4).
func TestAcknowledgedWritesAreVisible(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n := rapid.IntRange(1, 5).Draw(t, "n")
		var nodes []rt.NodeID
		for i := range n {
			nodes = append(nodes, node(i))
		}
		set := layout.MajorityQuorumSet(1, nodes)
		view := migration.View{Live: []layout.QuorumSet{set}}
		r := register{heads: make([]hlc.Stamp, n)}
		clocks := make([]hlc.Stamp, 3)
		for i := range clocks {
			clocks[i] = hlc.Stamp(rapid.IntRange(0, 12).Draw(t, "clock")*4 + i)
		}
		var acked hlc.Stamp
		for range rapid.IntRange(1, 8).Draw(t, "writes") {
			clock := &clocks[rapid.IntRange(0, 2).Draw(t, "coordinator")]
			if stamp := r.put(t, view, clock); stamp != 0 {
				if stamp <= acked {
					t.Fatalf("a write acknowledged at %d follows one at %d", stamp, acked)
				}
				acked = stamp
			}
			for len(r.late) > 0 && rapid.Bool().Draw(t, "late") {
				r.late[0]()
				r.late = r.late[1:]
			}
			quorum := rapid.Permutation(nodes).Draw(t, "readers")[:set.Read]
			var seen hlc.Stamp
			for _, id := range quorum {
				seen = max(seen, r.heads[id[0]-1])
			}
			if seen < acked {
				t.Fatalf("a read of %v sees %d after %d was acknowledged: %v", quorum, seen, acked, r.heads)
			}
		}
	})
}

func TestErrorText(t *testing.T) {
	view := migration.View{Live: []layout.QuorumSet{{
		Nodes: []rt.NodeID{node(0), node(1), node(2)},
		Write: 2,
		Read:  2,
	}}}
	cause := errors.New("down")
	tests := []struct {
		name    string
		answers []WriteAnswer
		want    string
		unknown bool
	}{
		{
			name: "nobody answers",
			want: `write object "k": 2 of 3 replicas needed, 0 answered (node 0: no answer; ` +
				`node 1: no answer; node 2: no answer); the write may have happened, or may still happen`,
			unknown: true,
		},
		{
			name: "nothing was sent",
			answers: []WriteAnswer{{Vote: Refused, Err: cause}, {Vote: Refused, Err: cause},
				{Vote: Refused, Err: cause}},
			want: `write object "k": 2 of 3 replicas needed, 0 answered ` +
				`(node 0: down; node 1: down; node 2: down)`,
		},
		{
			name:    "one stored it",
			answers: []WriteAnswer{{Vote: Newest}, {Vote: Failed, Err: cause}, {Vote: Refused, Err: cause}},
			want: `write object "k": 2 of 3 replicas needed, 1 answered (node 1: down; node 2: down);` +
				` the write may have happened, or may still happen`,
			unknown: true,
		},
		{
			name:    "none can tell",
			answers: []WriteAnswer{{Vote: Stored}, {Vote: Stored}, {Vote: Superseded, Head: 5}},
			want: `write object "k": 2 of 3 replicas needed, 0 answered (` +
				`node 0: stored it, but cannot tell whether it is the newest; ` +
				`node 1: stored it, but cannot tell whether it is the newest; ` +
				`node 2: stored it, but has a newer one); the write may have happened, or may still happen`,
			unknown: true,
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			tally := NewTally(view, true)
			for i, a := range tt.answers {
				tally.Add(node(i), a)
			}
			err := error(tally.QuorumError(`object "k"`, describe, false))
			if err.Error() != tt.want {
				t.Errorf("got  %v\nwant %s", err, tt.want)
			}
			if !errors.Is(err, ErrUnavailable) || errors.Is(err, ErrUnknown) != tt.unknown {
				t.Errorf("unavailable %v, unknown %v", errors.Is(err, ErrUnavailable), errors.Is(err, ErrUnknown))
			}
			if len(tt.answers) > 1 && tt.answers[1].Err != nil && !errors.Is(err, cause) {
				t.Error("the cause is lost")
			}
		})
	}
	early := &Error{Op: "write", Subject: "x", Causes: []ReplicaCause{{"this node", cause}}}
	if got := early.Error(); got != "write x (this node: down)" {
		t.Errorf("got %q", got)
	}
}

// TestCertain checks that a tally in RetryOnlyIfCertain mode requests a higher timestamp only if W Newest
// votes are impossible because of Superseded answers, or if no replica has stored the row, and that its
// verdict is final.
func TestCertain(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		view := drawView(t)
		targets := view.Targets()
		will := drawAnswers(t, targets)
		tally, so := NewTally(view, true).RetryOnlyIfCertain(), map[rt.NodeID]WriteAnswer{}
		last := Waiting
		for _, id := range rapid.Permutation(targets).Draw(t, "order") {
			tally.Add(id, will[id])
			so[id] = will[id]
			got := tally.Verdict(true)
			if got != tally.Verdict(false) {
				t.Fatalf("a certain tally heeds the hedge delay: %v", so)
			}
			oldest, superseded := view.Live[0], 0
			for _, n := range oldest.Nodes {
				if so[n].Vote == Superseded {
					superseded++
				}
			}
			unstored := true // no replica has stored it, nor ever will
			for _, n := range targets {
				unstored = unstored && (so[n].Vote == TooOld || so[n].Vote == Refused)
			}
			switch impossible := len(oldest.Nodes)-superseded < oldest.Write; {
			case got == RetryNewer && !impossible && !unstored:
				t.Fatalf("new stamp, although %d of %v may answer Newest: %v", oldest.Write, oldest, so)
			case got == Acked != ackedBy(view, true, so):
				t.Fatalf("verdict %v: %v", got, so)
			case (last == Acked || last == Exhausted) && got != last, last == RetryNewer && got < last:
				t.Fatalf("%v became %v", last, got)
			case got == Waiting && (impossible || unstored) && twin(view, true, so, false) == RetryNewer:
				t.Fatalf("waits, although no quorum can answer Newest: %v", so)
			}
			last = got
		}
		if last == Waiting {
			t.Fatalf("all have answered, and it waits: %v", so)
		}
	})
}
