package check

import (
	"testing"
	"time"

	"granary/core/lib/crdt"
	"granary/core/store/k2v"
)

// itemStory builds a history of one item with sequential operations.
type itemStory struct{ h ItemHistory }

func (s *itemStory) add(op ItemOp) CausalContext {
	op.Key = "k"
	now := time.Duration(s.h.last) * time.Second
	i := s.h.Begin(now, op)
	s.h.End(now, i, OK)
	s.h.Ops[i].Got.At = s.h.Ops[i].Return
	return s.h.Ops[i].Got
}

func (s *itemStory) write(v string, from CausalContext) {
	s.add(ItemOp{Write: true, Value: v, From: from})
}

func (s *itemStory) writeIf(v string, from CausalContext) {
	s.add(ItemOp{Write: true, Value: v, From: from, Conditional: true})
}

func (s *itemStory) sweep() { s.add(ItemOp{Write: true, Sweep: true}) }

func (s *itemStory) read(values ...string) CausalContext {
	return s.add(ItemOp{Got: CausalContext{Values: values}})
}

func TestItems(t *testing.T) {
	token := func(n, at uint64) string { return k2v.EncodeToken(crdt.Context{{Node: n, Time: at}}) }
	for name, c := range map[string]struct {
		tell func(s *itemStory)
		want ViolationKind // empty: none
	}{
		"concurrent, then merged": {func(s *itemStory) {
			s.write("a", CausalContext{})
			s.write("b", CausalContext{})
			s.write("c", s.read("a", "b"))
			s.read("c")
		}, ""},
		"a value vanishes": {func(s *itemStory) {
			s.write("a", CausalContext{})
			s.write("b", CausalContext{})
			s.read("b")
		}, ItemLost},
		"a token covered what was not read": {func(s *itemStory) {
			s.write("a", CausalContext{})
			seen := s.read("a")
			s.write("b", CausalContext{})
			s.write("c", seen)
			s.read("c")
		}, ItemLost},
		"in the past of the past": {func(s *itemStory) {
			s.write("a", CausalContext{})
			s.write("b", s.read("a"))
			s.write("c", s.read("b"))
			s.read("c")
		}, ""},
		"conditional writes that saw each other": {func(s *itemStory) {
			s.writeIf("a", CausalContext{Deleted: true, At: 1})
			s.writeIf("b", s.read("a"))
			s.write("c", CausalContext{})
			s.writeIf("d", s.read("b", "c"))
		}, ""},
		"two conditional writes with one token": {func(s *itemStory) {
			s.write("a", CausalContext{})
			seen := s.read("a")
			s.writeIf("b", seen)
			s.writeIf("c", seen)
		}, ItemUnseen},
		"a conditional write that missed a plain one": {func(s *itemStory) {
			s.write("a", CausalContext{})
			seen := s.read("a")
			s.write("b", CausalContext{})
			s.writeIf("c", seen)
		}, ItemUnseen},
		"a superseded value is back": {func(s *itemStory) {
			s.write("a", CausalContext{})
			s.write("b", s.read("a"))
			s.read("a", "b")
		}, ItemSuperseded},
		"never written": {func(s *itemStory) { s.read("a") }, ItemNeverWritten},
		"failed": {func(s *itemStory) {
			s.write("a", CausalContext{})
			s.h.Ops[0].Outcome = Failed
			s.read("a")
		}, ItemNeverWritten},
		"deleted": {func(s *itemStory) {
			s.write("a", CausalContext{})
			s.write("", s.read("a"))
			s.add(ItemOp{Got: CausalContext{Deleted: true}})
		}, ""},
		"deleted, unread": {func(s *itemStory) {
			s.write("a", CausalContext{})
			s.write("", CausalContext{})
			s.add(ItemOp{Got: CausalContext{Deleted: true}})
		}, ItemLost},
		"swept": {func(s *itemStory) {
			s.write("a", CausalContext{})
			s.sweep()
			s.add(ItemOp{Got: CausalContext{Deleted: true}})
			s.write("b", CausalContext{})
			s.add(ItemOp{Got: CausalContext{Values: []string{"b"}, Deleted: true}})
		}, ""},
		"swept, and back": {func(s *itemStory) {
			s.write("a", CausalContext{})
			s.sweep()
			s.read("a")
		}, ItemSuperseded},
		"written before a sweep ended, and still there": {func(s *itemStory) {
			i := s.h.Begin(0, ItemOp{Key: "k", Write: true, Sweep: true})
			s.write("a", CausalContext{})
			s.h.End(0, i, OK)
			s.write("b", s.add(ItemOp{Got: CausalContext{Values: []string{"a"}, Deleted: true}}))
			s.write("c", CausalContext{})
			s.read("b", "c")
		}, ""},
		"written after the sweep, and gone": {func(s *itemStory) {
			s.write("a", CausalContext{})
			s.sweep()
			s.write("b", CausalContext{})
			s.add(ItemOp{Got: CausalContext{Deleted: true}})
		}, ItemLost},
		"a later token covers less": {func(s *itemStory) {
			s.add(ItemOp{Write: true, Value: "a", Got: CausalContext{Token: token(1, 5)}})
			s.add(ItemOp{Got: CausalContext{Values: []string{"a"}, Token: token(1, 4)}})
		}, ItemTokenStale},
		"a poll misses a write": {func(s *itemStory) {
			s.write("a", CausalContext{})
			seen := s.read("a")
			s.write("b", seen)
			s.add(ItemOp{Poll: true, NoChange: true, From: seen})
		}, PollMissed},
		"a poll has seen it": {func(s *itemStory) {
			s.write("a", CausalContext{})
			s.add(ItemOp{Poll: true, NoChange: true, From: s.read("a")})
		}, ""},
		"nodes differ": {func(s *itemStory) {
			s.write("a", CausalContext{})
			s.write("b", CausalContext{})
			s.h.Polled = map[string]crdt.Context{"k": {{Node: 1, Time: 9}}}
			s.add(ItemOp{Node: 1, Got: CausalContext{Values: []string{"a", "b"}, Token: token(1, 9)}})
			s.add(ItemOp{Node: 2, Got: CausalContext{Values: []string{"a", "b"}, Token: token(1, 8)}})
		}, ItemsDiffer},
		"a poll returned the tombstone before it was collected": {func(s *itemStory) {
			s.write("a", CausalContext{})
			s.h.Polled = map[string]crdt.Context{"k": {{Node: crdt.AllNodes, Time: 3}, {Node: 1, Time: 9}}}
			s.add(ItemOp{Node: 1, Got: CausalContext{Values: []string{"a"},
				Token: k2v.EncodeToken(crdt.Context{{Node: crdt.AllNodes, Time: 5}, {Node: 1, Time: 9}})}})
		}, ""},
		"a poll missed a change": {func(s *itemStory) {
			s.write("a", CausalContext{})
			s.h.Polled = map[string]crdt.Context{"k": {{Node: 1, Time: 8}}}
			s.add(ItemOp{Node: 1, Got: CausalContext{Values: []string{"a"}, Token: token(1, 9)}})
		}, PollMissed},
	} {
		t.Run(name, func(t *testing.T) {
			s := &itemStory{}
			c.tell(s)
			found := K2VItems(&s.h)
			switch {
			case c.want == "" && len(found) > 0:
				t.Errorf("found %v in %q", found, s.h.FormatKeyOps("k"))
			case c.want != "" && (len(found) == 0 || found[0].Kind != c.want):
				t.Errorf("found %v, want %v in %q", found, c.want, s.h.FormatKeyOps("k"))
			}
		})
	}
}
