package main

import (
	"context"

	"granary/experiments/baseline/raftlog"
	"granary/experiments/baseline/site"
	"granary/netsim"
	"granary/sim/sched"
)

// openRaftlog starts the Raft baseline with its initial leader in the first zone.
func openRaftlog(p params, t netsim.Topology) (*systemUnderTest, error) {
	w, err := site.New(sched.Options{Seed: p.seed}, t, raftlog.Open)
	if err != nil {
		return nil, err
	}
	value := make([]byte, p.objectSize)
	return &systemUnderTest{
		name: "raft log", sched: w.Sched, env: w.Env, run: w.Do,
		request: func(operation, key string) error {
			return w.RunOnNode(clientZone, site.RequestTimeout, func(ctx context.Context, s site.Store) error {
				if operation == put {
					return s.Put(ctx, key, value)
				}
				_, err := s.Get(ctx, key)
				return err
			})
		},
		failZone:    func() { w.Crash(0) },
		restoreZone: func() { w.Boot(0) },
	}, nil
}
