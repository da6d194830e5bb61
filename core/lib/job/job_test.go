package job_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/lib/job"
	"granary/core/rt"
	"granary/sim/sched"
)

// run runs f as a task of a node in a simulated world.
func run(t *testing.T, f func(env rt.Env)) {
	t.Helper()
	s := sched.New(sched.Options{Seed: 1})
	t.Cleanup(s.Stop)
	env := s.NewEnv(rt.NodeID{1}, "a")
	env.Go("test", func() { f(env) })
	if err := s.Run(time.Hour); err != nil {
		t.Fatal(err)
	}
}

// The rate and ETA of a pass exclude pauses, and no counter decreases during a pass.
func TestProgress(t *testing.T) {
	run(t, func(env rt.Env) {
		book := job.NewRegistry(env)
		j := book.NewJob(job.Spec{Name: "scrub", Unit: "blocks"})
		book.NewJob(job.Spec{Name: "audit", Unit: "rows"})
		sleep := func(d time.Duration) { env.Sleep(env.Background(), d) }
		want := func(w job.State) {
			t.Helper()
			w.Name, w.Unit = "scrub", "blocks"
			if got := book.States()[1]; got != w {
				t.Errorf("%+v, want %+v", got, w)
			}
		}
		want(job.State{})
		sleep(time.Second)
		j.BeginPass(100)
		want(job.State{Total: 100})
		sleep(10 * time.Second)
		j.AddDone(20)
		want(job.State{Total: 100, Done: 20, Rate: 2, ETA: 40 * time.Second})
		j.Pause()
		sleep(time.Minute)
		j.SetError(errors.New("disk full"))
		want(job.State{Total: 100, Done: 20, Rate: 2, Paused: true, Error: "disk full"})
		j.Resume()
		j.SetError(nil)
		want(job.State{Total: 100, Done: 20, Rate: 2, ETA: 40 * time.Second})
		j.AddDone(180)
		want(job.State{Total: 200, Done: 200, Rate: 20})
		sleep(time.Hour) // in which there is nothing to do
		want(job.State{Total: 200, Done: 200, Rate: 20})
		j.AddToTotal(100)
		want(job.State{Total: 300, Done: 200, Rate: 20, ETA: 5 * time.Second})
		j.EndPass()
		want(job.State{Total: 300, Done: 300, Rate: 30})
		j.BeginPass(5)
		want(job.State{Total: 5, Passes: 1})
		if book.Find("scrub") != j || book.Find("scrubs") != nil {
			t.Error("found the wrong job")
		}
	})
}

// An estimate beyond the range of a Duration is unknown. Converting it would give a result that depends on the
// processor, and is negative on amd64.
func TestETAOutOfRange(t *testing.T) {
	run(t, func(env rt.Env) {
		registry := job.NewRegistry(env)
		j := registry.NewJob(job.Spec{Name: "scrub", Unit: "blocks"})
		j.BeginPass(10_000_000)
		j.AddDone(1)
		env.Sleep(env.Background(), time.Hour)
		if eta := registry.States()[0].ETA; eta != 0 {
			t.Errorf("the estimate is %v", eta)
		}
	})
}

// Wait on a paused job blocks until the job is resumed or the context is done.
func TestWaitBlocksWhilePaused(t *testing.T) {
	run(t, func(env rt.Env) {
		j := job.NewRegistry(env).NewJob(job.Spec{Name: "scrub", Unit: "blocks"})
		if err := j.WaitWhilePaused(env.Background()); err != nil {
			t.Error(err)
		}
		j.Pause()
		j.Pause()
		ctx, cancel := env.WithTimeout(env.Background(), time.Second)
		defer cancel()
		if err := j.WaitWhilePaused(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%v at a closed gate", err)
		}
		g := rt.NewGroup(env, env.Background())
		var passed time.Duration
		g.Go("waits", func(ctx context.Context) error {
			err := j.WaitWhilePaused(ctx)
			passed = env.Now()
			return err
		})
		env.Sleep(env.Background(), time.Minute)
		j.Resume()
		j.Resume()
		if err := g.Wait(); err != nil || passed != env.Now() {
			t.Errorf("passed at %v, now %v, %v", passed, env.Now(), err)
		}
	})
}

// Overlapping tasks share a pass, and the next one begins once all of them have finished.
func TestAddBacklog(t *testing.T) {
	run(t, func(env rt.Env) {
		j := job.NewRegistry(env).NewJob(job.Spec{Name: "compaction", Unit: "bytes"})
		j.AddBacklog(5)
		j.AddDone(2)
		j.AddBacklog(4)
		if s := j.State(); s.Passes != 0 || s.Done != 2 || s.Total != 9 {
			t.Errorf("with two tasks: %+v", s)
		}
		j.AddDone(7)
		j.AddBacklog(3)
		if s := j.State(); s.Passes != 1 || s.Done != 0 || s.Total != 3 {
			t.Errorf("after both: %+v", s)
		}
	})
}

// Concurrent tasks share the job's speed limit. A new limit applies from the next call.
func TestPace(t *testing.T) {
	run(t, func(env rt.Env) {
		j := job.NewRegistry(env).NewJob(job.Spec{Name: "scrub", Unit: "blocks", CanThrottle: true, Speed: 1000})
		j.BeginPass(8)
		took := func(tasks int, bytes int64) time.Duration {
			began := env.Now()
			g := rt.NewGroup(env, env.Background())
			for range tasks {
				g.Go("mover", func(ctx context.Context) error { return j.Rest(ctx, job.Work{Bytes: bytes}) })
			}
			if err := g.Wait(); err != nil {
				t.Error(err)
			}
			return env.Now() - began
		}
		for _, tt := range []struct {
			speed, bytes int64
			want         time.Duration
		}{
			{speed: 1000, bytes: 500, want: 2 * time.Second},
			{speed: 2000, bytes: 500, want: time.Second},
			{speed: 0, bytes: 1 << 40, want: 0},
			{speed: 3, bytes: 1, want: 1333332 * time.Microsecond},
		} {
			j.SetSpeedLimit(tt.speed)
			if got := took(4, tt.bytes); got != tt.want {
				t.Errorf("4 times %d bytes at %d/s took %v, want %v", tt.bytes, tt.speed, got, tt.want)
			}
		}
		if s := j.State(); s.Bytes != 4<<40+4004 || s.BytesRate == 0 || s.Speed != 3 {
			t.Errorf("%+v", s)
		}
		j.AddToTotal(2)
		if s := j.State(); s.Total != 10 {
			t.Errorf("%+v", s)
		}
	})
}

func TestETAOfResumedPass(t *testing.T) {
	run(t, func(env rt.Env) {
		j := job.NewRegistry(env).NewJob(job.Spec{Name: "scrub", Unit: "blocks"})
		j.ResumePass(900, 1000)
		env.Sleep(env.Background(), 10*time.Second)
		j.AddDone(10)
		if s := j.State(); s.Done != 910 || s.Rate != 1 || s.ETA != 90*time.Second {
			t.Errorf("%+v", s)
		}
	})
}

// The estimate from the remaining work excludes pauses, and begins anew with new work.
func TestETAFromRemainingWork(t *testing.T) {
	run(t, func(env rt.Env) {
		j := job.NewRegistry(env).NewJob(job.Spec{Name: "verify", Unit: "objects"})
		for _, step := range []struct{ remaining, seconds int64 }{{100, 0}, {90, 9}, {0, 0}, {50, 0}, {25, 1}} {
			j.Pause()
			env.Sleep(env.Background(), time.Minute)
			j.Resume()
			env.Sleep(env.Background(), time.Second)
			j.SetRemainingWork(step.remaining)
			if eta := j.State().ETA; eta != time.Duration(step.seconds)*time.Second {
				t.Errorf("%+v: the estimate is %v", step, eta)
			}
		}
	})
}
