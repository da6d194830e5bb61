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

func (s *itemStory) poll(state CausalContext) { s.h.BeginRangePoll()("k", state) }

// writeUnacknowledged adds a write without a token whose outcome is unknown.
func (s *itemStory) writeUnacknowledged(v string) {
	s.write(v, CausalContext{})
	s.h.Ops[len(s.h.Ops)-1].Outcome = Unknown
}

// writeDuring adds a write that is acknowledged only after the operations that during adds.
func (s *itemStory) writeDuring(v string, from CausalContext, during func()) {
	i := s.h.Begin(0, ItemOp{Write: true, Key: "k", Value: v, From: from})
	during()
	s.h.End(0, i, OK)
}

func (s *itemStory) readFinal(state CausalContext) { s.add(ItemOp{Node: 1, Got: state}) }

func TestItems(t *testing.T) {
	token := func(n, at uint64) string { return k2v.EncodeToken(crdt.Context{{Node: n, Time: at}}) }
	for name, c := range map[string]struct {
		tell func(s *itemStory)
		want ViolationKind // empty: none
	}{
		"concurrent, then merged": {
			tell: func(s *itemStory) {
				s.write("a", CausalContext{})
				s.write("b", CausalContext{})
				s.write("c", s.read("a", "b"))
				s.read("c")
			},
			want: "",
		},
		"a value vanishes": {
			tell: func(s *itemStory) {
				s.write("a", CausalContext{})
				s.write("b", CausalContext{})
				s.read("b")
			},
			want: ItemLost,
		},
		"a token covered what was not read": {
			tell: func(s *itemStory) {
				s.write("a", CausalContext{})
				seen := s.read("a")
				s.write("b", CausalContext{})
				s.write("c", seen)
				s.read("c")
			},
			want: ItemLost,
		},
		"in the past of the past": {
			tell: func(s *itemStory) {
				s.write("a", CausalContext{})
				s.write("b", s.read("a"))
				s.write("c", s.read("b"))
				s.read("c")
			},
			want: "",
		},
		"conditional writes that saw each other": {
			tell: func(s *itemStory) {
				s.writeIf("a", CausalContext{Deleted: true, At: 1})
				s.writeIf("b", s.read("a"))
				s.write("c", CausalContext{})
				s.writeIf("d", s.read("b", "c"))
			},
			want: "",
		},
		"two conditional writes with one token": {
			tell: func(s *itemStory) {
				s.write("a", CausalContext{})
				seen := s.read("a")
				s.writeIf("b", seen)
				s.writeIf("c", seen)
			},
			want: ItemUnseen,
		},
		"a conditional write that missed a plain one": {
			tell: func(s *itemStory) {
				s.write("a", CausalContext{})
				seen := s.read("a")
				s.write("b", CausalContext{})
				s.writeIf("c", seen)
			},
			want: ItemUnseen,
		},
		"a superseded value is back": {
			tell: func(s *itemStory) {
				s.write("a", CausalContext{})
				s.write("b", s.read("a"))
				s.read("a", "b")
			},
			want: ItemSuperseded,
		},
		"never written": {tell: func(s *itemStory) { s.read("a") }, want: ItemNeverWritten},
		"failed": {
			tell: func(s *itemStory) {
				s.write("a", CausalContext{})
				s.h.Ops[0].Outcome = Failed
				s.read("a")
			},
			want: ItemNeverWritten,
		},
		"deleted": {
			tell: func(s *itemStory) {
				s.write("a", CausalContext{})
				s.write("", s.read("a"))
				s.add(ItemOp{Got: CausalContext{Deleted: true}})
			},
			want: "",
		},
		"deleted, unread": {
			tell: func(s *itemStory) {
				s.write("a", CausalContext{})
				s.write("", CausalContext{})
				s.add(ItemOp{Got: CausalContext{Deleted: true}})
			},
			want: ItemLost,
		},
		"swept": {
			tell: func(s *itemStory) {
				s.write("a", CausalContext{})
				s.sweep()
				s.add(ItemOp{Got: CausalContext{Deleted: true}})
				s.write("b", CausalContext{})
				s.add(ItemOp{Got: CausalContext{Values: []string{"b"}, Deleted: true}})
			},
			want: "",
		},
		"swept, and back": {
			tell: func(s *itemStory) {
				s.write("a", CausalContext{})
				s.sweep()
				s.read("a")
			},
			want: ItemSuperseded,
		},
		"written before a sweep ended, and still there": {
			tell: func(s *itemStory) {
				i := s.h.Begin(0, ItemOp{Key: "k", Write: true, Sweep: true})
				s.write("a", CausalContext{})
				s.h.End(0, i, OK)
				s.write("b", s.add(ItemOp{Got: CausalContext{Values: []string{"a"}, Deleted: true}}))
				s.write("c", CausalContext{})
				s.read("b", "c")
			},
			want: "",
		},
		"written after the sweep, and gone": {
			tell: func(s *itemStory) {
				s.write("a", CausalContext{})
				s.sweep()
				s.write("b", CausalContext{})
				s.add(ItemOp{Got: CausalContext{Deleted: true}})
			},
			want: ItemLost,
		},
		"a later token covers less": {
			tell: func(s *itemStory) {
				s.add(ItemOp{Write: true, Value: "a", Got: CausalContext{Token: token(1, 5)}})
				s.add(ItemOp{Got: CausalContext{Values: []string{"a"}, Token: token(1, 4)}})
			},
			want: ItemTokenStale,
		},
		"a poll misses a write": {
			tell: func(s *itemStory) {
				s.write("a", CausalContext{})
				seen := s.read("a")
				s.write("b", seen)
				s.add(ItemOp{Poll: true, NoChange: true, From: seen})
			},
			want: PollMissed,
		},
		"a poll has seen it": {
			tell: func(s *itemStory) {
				s.write("a", CausalContext{})
				s.add(ItemOp{Poll: true, NoChange: true, From: s.read("a")})
			},
			want: "",
		},
		"nodes differ": {
			tell: func(s *itemStory) {
				s.write("a", CausalContext{})
				s.write("b", CausalContext{})
				s.poll(CausalContext{Values: []string{"a", "b"}, Token: token(1, 9)})
				s.add(ItemOp{Node: 1, Got: CausalContext{Values: []string{"a", "b"}, Token: token(1, 9)}})
				s.add(ItemOp{Node: 2, Got: CausalContext{Values: []string{"a", "b"}, Token: token(1, 8)}})
			},
			want: ItemsDiffer,
		},
		"a poll returned the tombstone before it was collected": {
			tell: func(s *itemStory) {
				s.write("a", CausalContext{})
				s.poll(CausalContext{
					Values: []string{"a"},
					Token:  k2v.EncodeToken(crdt.Context{{Node: crdt.AllNodes, Time: 3}, {Node: 1, Time: 9}}),
				})
				s.add(ItemOp{
					Node: 1,
					Got: CausalContext{
						Values: []string{"a"},
						Token:  k2v.EncodeToken(crdt.Context{{Node: crdt.AllNodes, Time: 5}, {Node: 1, Time: 9}}),
					},
				})
			},
			want: "",
		},
		"a poll lacks a value that its token covers": {
			tell: func(s *itemStory) {
				s.write("a", CausalContext{})
				s.write("b", CausalContext{})
				s.poll(CausalContext{Values: []string{"b"}, Token: token(1, 9)})
				s.add(ItemOp{Node: 1, Got: CausalContext{Values: []string{"a", "b"}, Token: token(1, 9)}})
			},
			want: PollMissed,
		},
		"a poll missed a change": {
			tell: func(s *itemStory) {
				s.write("a", CausalContext{})
				s.poll(CausalContext{Values: []string{"a"}, Token: token(1, 8)})
				s.add(ItemOp{Node: 1, Got: CausalContext{Values: []string{"a"}, Token: token(1, 9)}})
			},
			want: PollMissed,
		},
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

// TestItemsWithTwoReplicas checks that the two limits of a small read quorum are accepted only in their documented
// form. Each history must fail with three replicas.
func TestItemsWithTwoReplicas(t *testing.T) {
	// The value a has the first dot, and b the second.
	a, b := crdt.Dot{Node: 1, Time: 9}, crdt.Dot{Node: 2, Time: 9}
	state := func(values []string, dots ...crdt.Dot) CausalContext {
		return CausalContext{Values: values, Token: k2v.EncodeToken(dots)}
	}
	onlyA := state([]string{"a"}, a)
	onlyB := state([]string{"b"}, b)
	both := state([]string{"a", "b"}, a, b)

	for name, c := range map[string]struct {
		tell     func(s *itemStory)
		accepted bool
	}{
		"a poll drops an unacknowledged value": {
			accepted: true,
			tell: func(s *itemStory) {
				s.writeUnacknowledged("a")
				s.poll(onlyA)
				s.write("b", CausalContext{})
				s.poll(onlyB)
				s.readFinal(both)
			},
		},
		"an unacknowledged value is lost with its store": {
			accepted: true,
			tell: func(s *itemStory) {
				s.writeUnacknowledged("a")
				s.poll(onlyA)
				s.readFinal(CausalContext{})
			},
		},
		"a poll drops the first copy of a retried value": {
			accepted: true,
			tell: func(s *itemStory) {
				s.writeDuring("a", CausalContext{}, func() {
					s.poll(onlyA)
					s.poll(state([]string{"a"}, b))
				})
				s.readFinal(state([]string{"a"}, a, b))
			},
		},
		"a poll drops a value that has been acknowledged since": {tell: func(s *itemStory) {
			s.writeDuring("a", CausalContext{}, func() { s.poll(onlyA) })
			s.write("b", CausalContext{})
			s.poll(onlyB)
			s.readFinal(both)
		}},
		"no poll returns the unacknowledged value": {tell: func(s *itemStory) {
			s.writeUnacknowledged("a")
			s.write("b", CausalContext{})
			s.poll(onlyB)
			s.readFinal(both)
		}},
		"no poll returns the acknowledged value": {tell: func(s *itemStory) {
			s.writeUnacknowledged("a")
			s.poll(onlyA)
			s.write("b", CausalContext{})
			s.poll(CausalContext{})
			s.readFinal(both)
		}},
		"a poll covers a value without returning it": {tell: func(s *itemStory) {
			s.writeUnacknowledged("a")
			s.poll(onlyA)
			s.write("b", CausalContext{})
			s.poll(state([]string{"b"}, a, b))
			s.readFinal(both)
		}},
		"a poll drops another value than the unacknowledged one": {tell: func(s *itemStory) {
			s.writeUnacknowledged("a")
			s.write("b", CausalContext{})
			s.poll(both)
			s.poll(onlyA)
			s.readFinal(both)
		}},
		"a poll misses the deletion of an unacknowledged value": {tell: func(s *itemStory) {
			s.writeUnacknowledged("a")
			s.poll(onlyA)
			s.write("", s.read("a"))
			s.readFinal(CausalContext{})
		}},
		"a second copy outlives its successor": {
			accepted: true,
			tell: func(s *itemStory) {
				s.writeUnacknowledged("a")
				s.write("b", s.read("a"))
				s.read("a", "b")
			},
		},
		"a second copy is there at the end": {tell: func(s *itemStory) {
			s.writeUnacknowledged("a")
			s.write("b", s.read("a"))
			s.poll(both)
			s.readFinal(both)
		}},
		"a value that was read after its acknowledgment outlives its successor": {tell: func(s *itemStory) {
			var early CausalContext
			s.writeDuring("a", CausalContext{}, func() { early = s.read("a") })
			s.write("b", s.read("a"))
			s.write("c", early)
			s.read("a", "b", "c")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			s := &itemStory{}
			c.tell(s)
			for _, s.h.Replicas = range []int{2, 3} {
				found := K2VItems(&s.h)
				if want := c.accepted && s.h.Replicas == 2; (len(found) == 0) != want {
					t.Errorf("%d replicas: found %v, want the history accepted: %v", s.h.Replicas, found, want)
				}
			}
		})
	}
}
