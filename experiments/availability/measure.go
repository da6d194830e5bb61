package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"granary/bench/parallel"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/testbed"
)

// The operations that are measured.
const (
	get = "GET"
	put = "PUT"
)

// clientZone is the index of the client's zone. Zone 0 is the zone that fails.
const clientZone = 1

// readKeys is the number of objects that are created in advance for the GET requests.
const readKeys = 10

// requestSample records the timing and outcome of one request.
type requestSample struct {
	system, operation string
	start, latency    time.Duration
	answered          bool // the request succeeded within testbed.DefaultTimeout
}

// systemUnderTest is a system under test, in its own simulated world.
type systemUnderTest struct {
	name        string
	sched       *sched.Sched
	env         *sched.Env // the client's environment
	run         func(limit time.Duration, f func(context.Context) error) error
	request     func(operation, key string) error
	failZone    func() // crashes all machines of the first zone
	restoreZone func()
}

// settleTime is the pause between creating the initial objects and starting the measurement.
const settleTime = 10 * time.Second

// measureAll performs one run per seed. Runs share no state, so they execute in parallel.
func measureAll(p params) ([][]requestSample, error) {
	runs := make([][]requestSample, p.seeds)
	return runs, parallel.PerCPU(len(runs), func(i int) (err error) {
		q := p
		q.seed += uint64(i)
		runs[i], err = measureSystems(q)
		return err
	})
}

// measureSystems runs the workload on each system and returns all samples.
func measureSystems(p params) ([]requestSample, error) {
	t, err := netsim.Preset(p.topology)
	if err != nil {
		return nil, err
	}
	var samples []requestSample
	for _, open := range []func(params, netsim.Topology) (*systemUnderTest, error){openGranary, openRaftlog} {
		s, err := open(p, t)
		if err != nil {
			return nil, err
		}
		fresh, err := s.runWorkload(p)
		s.sched.Stop()
		if err != nil {
			return nil, fmt.Errorf("%s: %w", s.name, err)
		}
		samples = append(samples, fresh...)
	}
	return samples, nil
}

// runWorkload sends requests on a fixed schedule, without waiting for earlier responses, while the first zone
// fails and recovers.
func (s *systemUnderTest) runWorkload(p params) ([]requestSample, error) {
	var samples []requestSample
	err := s.run(time.Hour, func(ctx context.Context) error {
		for i := range readKeys {
			for _, operation := range []string{put, get} { // opens the connections
				if err := s.request(operation, fmt.Sprintf("kept-%d", i)); err != nil {
					return err
				}
			}
		}
		if err := s.env.Sleep(ctx, settleTime); err != nil {
			return err
		}
		zero := s.sched.Now()
		s.sched.After(p.failAt, s.failZone)
		s.sched.After(p.recoverAt, s.restoreZone)
		begin := func(operation, key string) {
			s.env.Go("request", func() {
				x := requestSample{system: s.name, operation: operation, start: s.sched.Now() - zero}
				err := s.request(operation, key)
				x.latency, x.answered = s.sched.Now()-zero-x.start, err == nil
				samples = append(samples, x)
			})
		}
		for i := 0; s.sched.Now()-zero < p.duration; i++ {
			begin(get, fmt.Sprintf("kept-%d", i%readKeys))
			begin(put, fmt.Sprintf("fresh-%d", i))
			if err := s.env.Sleep(ctx, p.interval); err != nil {
				return err
			}
		}
		return s.env.Sleep(ctx, testbed.DefaultTimeout+time.Second)
	})
	slices.SortFunc(samples, func(a, b requestSample) int {
		return cmp.Or(cmp.Compare(a.operation, b.operation), cmp.Compare(a.start, b.start))
	})
	return samples, err
}
