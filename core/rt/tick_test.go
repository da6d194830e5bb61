package rt_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"granary/core/rt"
)

// tickEnv is an Env with a manual clock.
type tickEnv struct {
	rt.Env
	now, tick time.Duration
	random    *rand.Rand
}

func (e *tickEnv) Now() time.Duration     { return e.now }
func (e *tickEnv) Tick() time.Duration    { return e.tick }
func (e *tickEnv) Rand(string) *rand.Rand { return e.random }

func TestUntilTick(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct{ tick, now, d, want time.Duration }{ // in milliseconds
		{tick: 0, now: 7300, d: 1000, want: 1000},
		{tick: 1000, now: 7000, d: 1000, want: 1000},
		{tick: 1000, now: 7300, d: 1000, want: 700},
		{tick: 1000, now: 7999, d: 1000, want: 500},
		{tick: 1000, now: 7999, d: 5000, want: 4001},
		{tick: 1000, now: 7001, d: 2500, want: 1999},
		{tick: 1000, now: 7300, d: 900, want: 900},
	} {
		if got := rt.UntilTick(&tickEnv{now: c.now * ms, tick: c.tick * ms}, c.d*ms); got != c.want*ms {
			t.Errorf("%d: got %v", c, got)
		}
	}
}

func TestJitterOnTickPreservesMean(t *testing.T) {
	const mean, rounds = 2 * time.Second, 1000
	env := &tickEnv{tick: time.Second, random: rand.New(rand.NewPCG(1, 1))}
	var total time.Duration
	for range rounds {
		env.now += 50 * time.Millisecond
		pause := rt.JitterOnTick(env, "test", mean)
		env.now += pause
		total += pause
		if pause < mean/4 || env.now%env.tick != 0 {
			t.Fatalf("a pause of %v ends at %v", pause, env.now)
		}
	}
	if got := total / rounds; (got - mean).Abs() > mean/20 {
		t.Errorf("the mean is %v, want %v", got, mean)
	}
}
