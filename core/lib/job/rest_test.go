package job_test

import (
	"errors"
	"testing"
	"time"

	"granary/core/lib/job"
	"granary/core/rt"
)

func TestRest(t *testing.T) {
	const ms, speed = time.Millisecond, 1 << 20
	toClients := func(took time.Duration) job.Work { return job.Work{Took: took, Yield: job.YieldToClients} }
	for _, tc := range []struct {
		name       string
		work       job.Work
		idle, busy time.Duration // the rest without clients and with them
	}{
		{"bytes", job.Work{Bytes: speed / 8, Took: time.Minute}, 125 * ms, 125 * ms},
		{"small item", job.Work{Bytes: speed / 8, Charge: job.ChargeItem}, 125 * ms, 250 * ms},
		{"large item", job.Work{Bytes: speed, Charge: job.ChargeItem}, time.Second, time.Second},
		{"long rest", job.Work{Bytes: 61 * speed}, 61 * time.Second, 61 * time.Second},
		{"if busy", job.Work{Bytes: speed, Charge: job.ChargeIfBusy}, 0, time.Second},
		{"no charge", job.Work{Bytes: speed, Charge: job.ChargeNothing}, 0, 0},
		{"short step", toClients(10 * ms), 0, 30 * ms},
		{"stalled step", toClients(time.Minute), 0, time.Second},
		{"both", job.Work{Bytes: speed / 8, Took: 10 * ms, Yield: job.YieldToClients}, 125 * ms, 155 * ms},
		{"congestion", job.Work{Took: time.Second, Yield: job.YieldToAll}, 9 * time.Second, 9 * time.Second},
		{"stall in congestion", job.Work{Took: time.Hour, Yield: job.YieldToAll}, 3 * time.Minute, 3 * time.Minute},
	} {
		run(t, func(env rt.Env) {
			jobs := job.NewRegistry(env)
			j := jobs.NewJob(job.Spec{Name: "scrub", CanThrottle: true, Speed: speed})
			for _, want := range []time.Duration{tc.idle, tc.busy} {
				began := env.Now()
				err := j.Rest(env.Background(), tc.work)
				if got := env.Now() - began; err != nil || got != want {
					t.Errorf("%s: rested for %v with the error %v, want %v", tc.name, got, err, want)
				}
				jobs.NoteClientRequest()
			}
		})
	}
}

// An operator who has set too low a limit must be able to correct it without a restart.
func TestNewSpeedLimitEndsRest(t *testing.T) {
	run(t, func(env rt.Env) {
		j := job.NewRegistry(env).NewJob(job.Spec{Name: "scrub", CanThrottle: true, Speed: 1000})
		env.Spawn("operator", func() {
			if err := errors.Join(env.Sleep(env.Background(), time.Minute), j.SetSpeedLimit(0)); err != nil {
				t.Error(err)
			}
		})

		for _, want := range []time.Duration{time.Minute, 0} {
			began := env.Now()
			err := j.Rest(env.Background(), job.Work{Bytes: 1 << 20})
			if got := env.Now() - began; err != nil || got < want || got > want+5*time.Second {
				t.Errorf("rested for %v with the error %v, want about %v", got, err, want)
			}
		}
	})
}

func TestSpeedLimitRequiresCanThrottle(t *testing.T) {
	run(t, func(env rt.Env) {
		j := job.NewRegistry(env).NewJob(job.Spec{Name: "snapshot"})
		if err := j.SetSpeedLimit(1000); !errors.Is(err, job.ErrCannotThrottle) || j.State().Speed != 0 {
			t.Errorf("the limit is %d, with the error %v", j.State().Speed, err)
		}
		if err := j.SetSpeedLimit(0); err != nil {
			t.Errorf("removing the limit: %v", err)
		}
	})
}
