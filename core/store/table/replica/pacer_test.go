package replica

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/lib/kv/memkv"
	"granary/core/rt"
	"granary/sim/sched"
)

// manualClock lets a test pass time inside a transaction, as a read from a disk does.
type manualClock struct {
	rt.Env
	now time.Duration
}

func (c *manualClock) Now() time.Duration { return c.now }

func TestBatchSizesFollowTheDisk(t *testing.T) {
	s := sched.New(sched.Options{})
	defer s.Stop()
	env := s.NewEnv(rt.NodeID{1}, "node")
	for _, tt := range []struct {
		name      string
		congested bool
		itemTime  time.Duration
		items     int
		want      []int
	}{
		{"no congestion", false, time.Second, 1000, []int{1000}},
		{"cached rows", true, time.Millisecond, 400, []int{8, 32, 128, 128, 104}},
		{"three seeks", true, 30 * time.Millisecond, 120, []int{8, 32, 50, 30}},
		{"overloaded disk", true, time.Second, 32, []int{8, 8, 8, 8}},
	} {
		clock := &manualClock{Env: env}
		var sizes []int
		for from, to := range (Pacer{Env: clock, Congested: tt.congested}).Batches(tt.items) {
			sizes = append(sizes, to-from)
			clock.now += time.Duration(to-from) * tt.itemTime
		}
		if !slices.Equal(sizes, tt.want) {
			t.Errorf("%s: batches of %v, want %v", tt.name, sizes, tt.want)
		}
	}
}

func withManualClock(t *testing.T, f func(context.Context, *Store, *manualClock)) {
	s := sched.New(sched.Options{})
	defer s.Stop()
	env := s.NewEnv(rt.NodeID{1}, "node")
	clock, done := &manualClock{Env: env}, false
	env.Go("test", func() {
		f(env.Background(), NewStore(StoreConfig{
			Env:      clock,
			Registry: &Registry{},
			KV:       memkv.Open(env, memkv.NewDiskImage(), memkv.Options{}),
		}), clock)
		done = true
	})
	if err := s.RunUntil(time.Minute, func() bool { return done }); err != nil {
		t.Fatal(err)
	}
}

// Slow changes take several transactions, and each checks its premise again.
func TestSlowUpdateIsSliced(t *testing.T) {
	withManualClock(t, func(ctx context.Context, s *Store, clock *manualClock) {
		errFenced := errors.New("fenced")
		var changed, starts []int
		admit := func(kv.Reader) error {
			starts = append(starts, len(changed))
			if len(starts) == 3 {
				return errFenced
			}
			return nil
		}
		err := s.UpdateInSlices(ctx, 10, admit, func(_ func([]byte) *Tx, i int) error {
			changed = append(changed, i)
			clock.now += sliceTime / 2
			return nil
		})
		if err != errFenced || !slices.Equal(starts, []int{0, 4, 8}) || changed[len(changed)-1] != 7 {
			t.Errorf("transactions began at %v and changed %v: %v", starts, changed, err)
		}
	})
}

// A purge ends its transaction in time, but always makes progress.
func TestSlowPurgeIsSliced(t *testing.T) {
	withManualClock(t, func(ctx context.Context, s *Store, clock *manualClock) {
		s.complianceClock = func() time.Duration { // it is read along with the state of each prefix
			clock.now += sliceTime
			return 0
		}
		next, _, err := s.PurgeTombstones(ctx, PurgeCursor{Prefixes: []layout.Prefix{1, 2, 3}})
		if err != nil || !slices.Equal(next.Prefixes, []layout.Prefix{2, 3}) {
			t.Errorf("prefixes %v remain: %v", next.Prefixes, err)
		}
	})
}
