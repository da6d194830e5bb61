package hlc_test

import (
	"context"
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/sim/sched"
)

// inSim runs f as a task of a simulated node whose wall clock starts in 2026.
func inSim(t interface {
	Fatal(...any)
	Helper()
}, seed uint64, f func(env *sched.Env)) {
	t.Helper()
	s := sched.New(sched.Options{Seed: seed})
	defer s.Stop()
	env := s.NewEnv(rt.NodeID{1}, "a")
	done := false
	env.Go("test", func() { f(env); done = true })
	if err := s.Run(1000 * time.Hour); err != nil {
		t.Fatal(err)
	}
	if !done {
		t.Fatal("the test's task waits for ever:\n" + s.DescribeTasks())
	}
}

// store is a durable ceiling.
type store struct {
	ceiling hlc.Stamp
	writes  int
	fail    error
	t       interface{ Errorf(string, ...any) }
}

func (s *store) persist(_ context.Context, ceiling hlc.Stamp) error {
	if s.fail != nil {
		return s.fail
	}
	if ceiling <= s.ceiling {
		s.t.Errorf("ceiling went from %v to %v", s.ceiling, ceiling)
	}
	s.ceiling = ceiling
	s.writes++
	return nil
}

// step is one event in the life of a clock.
type step struct {
	what string
	by   time.Duration
}

func genSteps() *rapid.Generator[[]step] {
	return rapid.SliceOfN(rapid.Custom(func(t *rapid.T) step {
		what := rapid.SampledFrom([]string{
			"now", "now", "now", "merge", "jump", "pass", "renew", "fail", "recover", "restart",
		}).Draw(t, "what")
		most := map[string]int64{"merge": 1e11, "jump": 1e14, "pass": 3e10}[what]
		return step{what, time.Duration(rapid.Int64Range(-most, most).Draw(t, "by"))}
	}), 1, 60)
}

// TestTimestampsAreMonotonic checks that timestamps increase, exceed all merged timestamps, and stay below a
// durable ceiling, under arbitrary wall clocks, restarts and store errors.
func TestTimestampsAreMonotonic(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		steps := genSteps().Draw(t, "steps")
		inSim(t, 1, func(env *sched.Env) { checkMonotone(t, env, steps) })
	})
}

func checkMonotone(t *rapid.T, env *sched.Env, steps []step) {
	disk := &store{t: t}
	clock := hlc.New(env, 0, disk.persist)
	var last, merged hlc.Stamp
	for i, step := range steps {
		switch step.what {
		case "now":
			before := hlc.At(env.Wall())
			got, err := clock.Now(env.Background())
			switch {
			case err != nil && disk.fail == nil:
				t.Errorf("step %d: Now: %v", i, err)
			case err != nil: // the store failed, nothing was issued
			case got <= last || got <= merged || got < before || got > disk.ceiling:
				t.Errorf("step %d: Now = %v; last %v, merged %v, wall %v, ceiling %v",
					i, got, last, merged, before, disk.ceiling)
			default:
				last = got
			}
		case "merge":
			merged = max(merged, last.Add(step.by)|0xfffe) // so that the counter soon carries
			clock.Merge(merged)
		case "jump":
			env.SetWallOffset(step.by)
		case "pass":
			_ = env.Sleep(env.Background(), max(step.by, 0))
		case "renew":
			_ = clock.RenewCeiling(env.Background())
		case "fail":
			disk.fail = errors.New("disk full")
		case "recover":
			disk.fail = nil
		case "restart":
			clock, merged = hlc.New(env, disk.ceiling, disk.persist), 0
		}
	}
}

// TestConcurrentNowSharesOneCeilingWrite checks that tasks that reach the ceiling together on a slow store
// get distinct timestamps from a single write.
func TestConcurrentNowSharesOneCeilingWrite(t *testing.T) {
	for seed := range uint64(20) {
		inSim(t, seed, func(env *sched.Env) {
			disk := &store{t: t}
			busy := false
			slow := func(ctx context.Context, ceiling hlc.Stamp) error {
				if busy {
					t.Error("two writes of the ceiling overlap")
				}
				busy = true
				defer func() { busy = false }()
				if err := env.Sleep(ctx, 5*time.Millisecond); err != nil {
					return err
				}
				return disk.persist(ctx, ceiling)
			}
			clock := hlc.New(env, 0, slow)
			seen := map[hlc.Stamp]bool{}
			group := rt.NewGroup(env, env.Background())
			for range 50 {
				group.Go("now", func(ctx context.Context) error {
					s, err := clock.Now(ctx)
					if err != nil || seen[s] {
						t.Errorf("Now = %v, %v; seen %v", s, err, seen[s])
					}
					seen[s] = true
					return nil
				})
			}
			if err := group.Wait(); err != nil {
				t.Error(err)
			}
			if disk.writes != 1 {
				t.Errorf("%d writes of the ceiling, want 1", disk.writes)
			}
		})
	}
}

// TestRenewKeepsNowFast: with RenewCeiling running, only the first call of Now waits for the store.
func TestRenewKeepsNowFast(t *testing.T) {
	inSim(t, 3, func(env *sched.Env) {
		disk := &store{t: t}
		renewing := false
		persist := func(ctx context.Context, ceiling hlc.Stamp) error {
			if !renewing && disk.writes > 0 {
				t.Error("Now wrote the ceiling")
			}
			return disk.persist(ctx, ceiling)
		}
		clock := hlc.New(env, 0, persist)
		for passed := time.Duration(0); passed < time.Hour; passed += hlc.RenewInterval {
			renewing = true
			if err := clock.RenewCeiling(env.Background()); err != nil {
				t.Error(err)
			}
			renewing = false
			for range 3 {
				if _, err := clock.Now(env.Background()); err != nil {
					t.Error(err)
				}
			}
			_ = env.Sleep(env.Background(), hlc.RenewInterval)
		}
		if most := int(2 * time.Hour / hlc.CeilingStep); disk.writes > most {
			t.Errorf("%d writes in an hour, want at most %d", disk.writes, most)
		}
	})
}

func TestErrors(t *testing.T) {
	inSim(t, 1, func(env *sched.Env) {
		full := errors.New("disk full")
		disk := &store{t: t, fail: full}
		clock := hlc.New(env, 0, disk.persist)
		s, err := clock.Now(env.Background())
		if !errors.Is(err, full) || !strings.Contains(err.Error(), "store ceiling") {
			t.Errorf("Now = %v, %v; want the store's error", s, err)
		}
		disk.fail = nil
		clock.Merge(hlc.StampMax - 1)
		if s, err := clock.Now(env.Background()); s != hlc.StampMax || err != nil {
			t.Errorf("Now = %v, %v; want the last stamp", s, err)
		}
		for range 2 {
			if s, err := clock.Now(env.Background()); !errors.Is(err, hlc.ErrExhausted) {
				t.Errorf("Now = %v, %v; want ErrExhausted", s, err)
			}
			clock.Merge(math.MaxUint64)
			_ = clock.RenewCeiling(env.Background())
		}
	})
}

// TestMergeBoundedLimitsSkew checks that a timestamp advances the clock only if it is within SkewMax of the
// wall clock or of a majority's timestamp. Earlier messages do not extend that limit.
func TestMergeBoundedLimitsSkew(t *testing.T) {
	inSim(t, 1, func(env *sched.Env) {
		st := &store{t: t}
		clock := hlc.New(env, 0, st.persist)
		wall := hlc.At(env.Wall())
		majority := wall.Add(time.Hour)
		for _, tt := range []struct{ stamp, want hlc.Stamp }{
			{stamp: wall.Add(-time.Hour), want: wall.Add(-time.Hour)},
			{stamp: wall.Add(hlc.SkewMax + time.Second), want: wall.Add(-time.Hour)},
			{stamp: wall.Add(hlc.SkewMax), want: wall.Add(hlc.SkewMax)},
			{stamp: wall, want: wall.Add(hlc.SkewMax)},
			{stamp: wall.Add(hlc.SkewMax + time.Second), want: wall.Add(hlc.SkewMax)},
			{stamp: majority, want: majority},
			{stamp: majority.Add(hlc.SkewMax), want: majority.Add(hlc.SkewMax)},
			{stamp: majority.Add(hlc.SkewMax + time.Second), want: majority.Add(hlc.SkewMax)},
			{stamp: math.MaxUint64, want: majority.Add(hlc.SkewMax)},
		} {
			if tt.stamp == majority {
				clock.Merge(majority)
			}
			if clock.MergeBounded(tt.stamp); clock.Last() != tt.want {
				t.Errorf("after %v: %v, want %v", tt.stamp, clock.Last(), tt.want)
			}
		}
		if got := clock.Reached(); got != majority {
			t.Errorf("reached %v, want %v", got, majority)
		}
	})
}

// TestHorizon checks that one member can advance the horizon by at most SkewMax, and that a timestamp at the
// horizon can be exceeded a millisecond later.
func TestHorizon(t *testing.T) {
	inSim(t, 1, func(env *sched.Env) {
		st := &store{t: t}
		clock := hlc.New(env, 0, st.persist)
		before := clock.Horizon()
		clock.MergeBounded(before)
		clock.MergeBounded(clock.MergeLimit())
		clock.MergeBounded(clock.MergeLimit())
		if moved := clock.Horizon().Sub(before); moved > hlc.SkewMax {
			t.Errorf("moved by %v", moved)
		}
		last := clock.Horizon()
		_ = env.Sleep(env.Background(), time.Millisecond)
		next, err := clock.NowAfter(env.Background(), last)
		if err != nil || next <= last || next > clock.Horizon() {
			t.Errorf("after %v: %v, %v; at most %v", last, next, err, clock.Horizon())
		}
	})
}

// TestAfter checks that the result exceeds the head, and that only a head within SkewMax advances the clock.
func TestAfter(t *testing.T) {
	inSim(t, 1, func(env *sched.Env) {
		st := &store{t: t}
		clock := hlc.New(env, 0, st.persist)
		for _, ahead := range []time.Duration{-time.Hour, 0, hlc.SkewMax / 2, 24 * time.Hour} {
			head := hlc.At(env.Wall()).Add(ahead)
			stamp, err := clock.NowAfter(env.Background(), head)
			if err != nil || stamp <= head {
				t.Errorf("after %v: %v, %v", head, stamp, err)
			}
			next, err := clock.Now(env.Background())
			if far := ahead > hlc.SkewMax; err != nil || (next > head) == far {
				t.Errorf("after a head %v ahead: %v, %v", ahead, next, err)
			}
		}
		for _, head := range []hlc.Stamp{hlc.StampMax, math.MaxUint64} {
			if s, err := clock.NowAfter(env.Background(), head); !errors.Is(err, hlc.ErrExhausted) {
				t.Errorf("after %v: %v, %v", head, s, err)
			}
		}
	})
}

// TestCorrection checks that timestamps follow the corrected wall clock and never decrease.
func TestCorrection(t *testing.T) {
	inSim(t, 1, func(env *sched.Env) {
		st := &store{t: t}
		clock := hlc.New(env, 0, st.persist)
		last := hlc.Stamp(0)
		for _, d := range []time.Duration{-time.Hour, 0, time.Hour, -time.Hour, 2 * time.Hour, 0} {
			clock.SetComparison(hlc.Comparison{Corrected: env.Wall().Add(d - env.Now())})
			if got, want := clock.Wall(), hlc.At(env.Wall().Add(d)); got != want {
				t.Errorf("corrected by %v: %v, want %v", d, got, want)
			}
			stamp, err := clock.Now(env.Background())
			if err != nil || stamp <= last || stamp < clock.Wall() {
				t.Errorf("corrected by %v: %v after %v, %v", d, stamp, last, err)
			}
			last = stamp
		}
	})
}

// TestRestartsDoNotAccumulateSkew restarts communicating nodes in turn, five per second. Their timestamps
// must stay within about one CeilingStep of the wall clock; replicas would reject them beyond SkewMax.
func TestRestartsDoNotAccumulateSkew(t *testing.T) {
	inSim(t, 1, func(env *sched.Env) {
		var disks [3]store
		var clocks [3]*hlc.Clock
		for i := range clocks {
			disks[i].t, clocks[i] = t, hlc.New(env, 0, disks[i].persist)
		}
		for restart := range 100 {
			i := restart % len(clocks)
			clocks[i] = hlc.New(env, disks[i].ceiling, disks[i].persist)
			stamp, err := clocks[i].Now(env.Background())
			for _, c := range clocks {
				c.MergeBounded(stamp)
				err = errors.Join(err, c.RenewCeiling(env.Background()))
			}
			if lead := stamp.Sub(hlc.At(env.Wall())); err != nil || lead > hlc.CeilingStep+time.Second {
				t.Errorf("restart %d: a stamp is %v ahead; %v", restart, lead, err)
				return
			}
			_ = env.Sleep(env.Background(), 200*time.Millisecond)
		}
	})
}
