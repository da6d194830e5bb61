package job_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/lib/job"
	"granary/core/rt"
)

// restartRegistry returns the registry of the process that follows that of r after a downtime.
func restartRegistry(t *testing.T, env rt.Env, r *job.Registry, downtime time.Duration) *job.Registry {
	raw, err := r.EncodeSchedule()
	env.Sleep(env.Background(), downtime)
	next := job.NewRegistry(env)
	if raw != nil {
		err = next.LoadSchedule(raw)
	}
	if err != nil {
		t.Error(err)
	}
	return next
}

// A job with a period of 20 minutes runs in processes that last 8. Only a failed pass is repeated after every start.
func TestPeriodContinuesAcrossRestarts(t *testing.T) {
	for want, result := range map[string]error{
		"[5m0s 25m0s 50m0s]":                   nil,
		"[5m0s 14m0s 23m0s 32m0s 41m0s 50m0s]": errors.New("a replica is offline"),
	} {
		var passes []time.Duration
		run(t, func(env rt.Env) {
			jobs := job.NewRegistry(env)
			for range 6 {
				process := rt.NewGroup(env, env.Background())
				j := jobs.NewJob(job.Spec{Name: "gc", Unit: "rows"})
				j.StartEvery(process, func() time.Duration { return 20 * time.Minute },
					func(context.Context) error {
						passes = append(passes, env.Now().Round(time.Second))
						return result
					})
				env.Sleep(env.Background(), 8*time.Minute)
				process.Cancel()
				jobs = restartRegistry(t, env, jobs, time.Minute)
			}
		})
		if fmt.Sprint(passes) != want {
			t.Errorf("with the result %v, the passes ran at %v, want %s", result, passes, want)
		}
	}
}

// The countdowns that end first survive a restart, and ignore the downtime.
func TestCountdownCountsRunningTime(t *testing.T) {
	run(t, func(env rt.Env) {
		jobs := job.NewRegistry(env)
		for minutes := range 300 {
			jobs.StartCountdown(fmt.Sprint(minutes), time.Duration(minutes)*time.Minute)
		}
		jobs.StopCountdown("20")
		env.Sleep(env.Background(), 10*time.Minute)
		jobs = restartRegistry(t, env, jobs, 30*time.Minute)

		for name, want := range map[string]string{
			"5":   "0s true",
			"15":  "5m0s true",
			"20":  "0s false",
			"256": "4h6m0s true",
			"257": "0s false",
		} {
			if got := fmt.Sprint(jobs.ReadCountdown(name)); got != want {
				t.Errorf("countdown of %s minutes: %s, want %s", name, got, want)
			}
		}
	})
}
