package replica

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"granary/core/lib/kv"
	"granary/core/lib/kv/memkv"
	"granary/core/store/table/rowkey"
	"granary/sim/sched"
)

// Walk returns every row of a table exactly once and in order, for any page size, while neighboring tables
// change.
func TestWalk(t *testing.T) {
	s := sched.New(sched.Options{Seed: 1})
	t.Cleanup(s.Stop)
	env := s.NewEnv([32]byte{1}, "a")
	r := rand.New(rand.NewPCG(1, 23))
	d := newDigestFixture()
	store := memkv.Open(env, memkv.NewDiskImage(), memkv.Options{})
	rows := NewStore(StoreConfig{Env: env, KV: store, Registry: d.registry})
	var want []string
	done := false
	env.Go("walk", func() {
		for i := range 300 {
			pk, sort := []byte{byte(r.IntN(60))}, fmt.Appendf(nil, "%d", i)
			err := store.Update(context.Background(), func(w kv.Writer) error {
				for _, tab := range []*typedTable[mark]{d.first, d.last} {
					d.merge(t, w, tab, pk, sort, mark{Stamp: uint64(i + 1)}, i%2 == 0)
				}
				return nil
			})
			if err != nil {
				t.Error(err)
			}
			want = append(want, string(NewReader(nil, pk).KeyOf(0, sort)))
		}
		slices.Sort(want)
		for _, tab := range []*typedTable[mark]{d.first, d.last} {
			for _, max := range []int{1, 7, 1000} {
				var got []string
				for from, more := []byte(nil), true; more; {
					n := 0
					next, err := tab.Walk(rows, from, max, func(at Address, m mark) {
						n++
						if string(at.Sort) != fmt.Sprint(m.Stamp-1) {
							t.Errorf("row %q has stamp %d", at.Sort, m.Stamp)
						}
						got = append(got, string(NewReader(nil, at.PK).KeyOf(0, at.Sort)))
					})
					if err != nil || n > max {
						t.Fatalf("page of %d rows, at most %d: %v", n, max, err)
					}
					from, more = next, next != nil
				}
				if !slices.Equal(got, want) {
					t.Errorf("pages of %d: %d rows, want %d", max, len(got), len(want))
				}
			}
		}
		for pk := range byte(60) {
			n := 0
			for from, more := []byte(nil), true; more; more = from != nil {
				var err error
				from, err = d.last.WalkUnder(rows, []byte{pk}, from, 3, acceptAll, func(at Address, _ mark) {
					if n++; at.PK[0] != pk {
						t.Errorf("row of partition key %d under %d", at.PK[0], pk)
					}
				})
				if err != nil {
					t.Error(err)
				}
			}
			under := 0
			for _, k := range want {
				if k[rowkey.GroupLen] == pk {
					under++
				}
			}
			if n != under {
				t.Errorf("%d rows under %d, want %d", n, pk, under)
			}
		}
		done = true
	})
	if err := s.RunUntil(1<<62, func() bool { return done }); err != nil {
		t.Fatal(err)
	}
}
