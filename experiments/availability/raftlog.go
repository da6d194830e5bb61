package main

import (
	"context"

	"granary/experiments/internal/baseline/raftlog"
	"granary/netsim"
	"granary/sim/testbed"
)

// openRaftlog starts the Raft baseline with its initial leader in the first zone.
func openRaftlog(p params, t netsim.Topology) (*systemUnderTest, error) {
	w, err := testbed.NewCluster(testbed.Config{Seed: p.seed, Topology: testbed.OneNodePerZone(t)}, raftlog.Open)
	if err != nil {
		return nil, err
	}
	client, leader := w.Machines[clientZone].Name, w.Machines[0]
	value := make([]byte, p.objectSize)
	return &systemUnderTest{
		name:  "raft log",
		sched: w.Sched,
		env:   w.Env,
		run:   w.Do,
		request: func(operation, key string) error {
			return w.RunOn(client, testbed.DefaultTimeout, func(ctx context.Context, s testbed.Store) error {
				if operation == put {
					return s.Put(ctx, key, value)
				}
				_, err := s.Get(ctx, key)
				return err
			})
		},
		failZone:    func() { w.Crash(leader) },
		restoreZone: func() { w.Boot(leader) },
	}, nil
}
