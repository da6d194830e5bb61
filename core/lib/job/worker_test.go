package job_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"granary/core/lib/job"
	"granary/core/rt"
)

// steps starts a worker whose nth step does the nth thing. It returns when each step ran, in seconds.
func steps(env rt.Env, j *job.Job, do ...func() (time.Duration, error)) (at *[]int) {
	at = new([]int)
	j.Start(rt.NewGroup(env, env.Background()), func(context.Context) (time.Duration, error) {
		*at = append(*at, int(env.Now()/time.Second))
		return do[min(len(*at), len(do))-1]()
	})
	return at
}

// A worker idles for the time that its step returns, and backs off further after each consecutive error.
func TestWorkerIdlesAndBacksOff(t *testing.T) {
	full := errors.New("disk full")
	rest := func(d time.Duration) func() (time.Duration, error) {
		return func() (time.Duration, error) { return d, nil }
	}
	fail := func() (time.Duration, error) { return 0, full }
	boom := func() (time.Duration, error) { panic(rt.InjectedPanic("boom")) }
	soon := func() (time.Duration, error) { return time.Second, full }
	run(t, func(env rt.Env) {
		j := job.NewRegistry(env).NewJob(job.Spec{Name: "scrub", Unit: "blocks"})
		at := steps(env, j, rest(0), rest(5*time.Second), fail, fail, boom, fail, fail, fail, rest(0),
			fail, soon, rest(job.Idle))
		env.Sleep(env.Background(), 6*time.Second)
		if s := j.State(); s.Error != full.Error() {
			t.Errorf("%+v after a failed step", s)
		}
		env.Sleep(env.Background(), 30*time.Minute)
		want := []int{0, 0, 5, 15, 35, 75, 155, 275, 395, 395, 405, 406}
		if !slices.Equal(*at, want) || j.State().Error != "" {
			t.Errorf("steps at %v, want %v; %+v", *at, want, j.State())
		}
	})
}

// Wake ends the idle time, but neither an error backoff nor an operator's pause.
func TestWake(t *testing.T) {
	run(t, func(env rt.Env) {
		j := job.NewRegistry(env).NewJob(job.Spec{Name: "scrub", Unit: "blocks"})
		at := steps(env, j, func() (time.Duration, error) { return job.Idle, nil },
			func() (time.Duration, error) { return time.Hour, nil },
			func() (time.Duration, error) { return 0, errors.New("disk full") },
			func() (time.Duration, error) { return job.Idle, nil })
		second := func() { env.Sleep(env.Background(), time.Second) }
		for range 4 {
			second()
			j.Wake()
		}
		env.Sleep(env.Background(), time.Minute)
		j.Pause()
		j.Wake()
		second()
		j.Wake()
		second()
		j.Resume()
		second()
		if want := []int{0, 1, 2, 12, 12, 66, 66}; !slices.Equal(*at, want) {
			t.Errorf("steps at %v, want %v", *at, want)
		}
	})
}

// A periodic worker waits one interval before each pass, including the first.
func TestStartEvery(t *testing.T) {
	run(t, func(env rt.Env) {
		j := job.NewRegistry(env).NewJob(job.Spec{Name: "scrub", Unit: "blocks"})
		var at []time.Duration
		j.StartEvery(rt.NewGroup(env, env.Background()), func() time.Duration { return time.Minute },
			func(context.Context) error { at = append(at, env.Now()); return errors.New("disk full") })
		env.Sleep(env.Background(), 150*time.Second)
		if want := []time.Duration{time.Minute, 2 * time.Minute}; !slices.Equal(at, want) {
			t.Errorf("passes at %v, want %v", at, want)
		}
	})
}
