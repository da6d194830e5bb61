package main

import (
	"context"
	"strconv"
	"time"

	"granary/experiments/internal/baseline/raftlog"
	"granary/netsim"
	"granary/sim/testbed"
)

// The two Raft lock variants: while another client holds the lock, a client either retries or waits in the
// state machine's queue.
const (
	raftTry   = "raft"
	raftQueue = "raft with a queue"
)

// openRaft starts a Raft member in each zone, with the leader in the first zone.
func openRaft(r *run, t netsim.Topology) (*lockService, error) {
	config := testbed.Config{Seed: r.seed, Topology: testbed.OneNodePerZone(t)}
	w, err := testbed.NewCluster(config, raftlog.Options{}.Open)
	if err != nil {
		return nil, err
	}
	on := func(c *lockClient, f func(context.Context, raftlog.Locker) error) error {
		return w.RunOn(w.Machines[c.zone].Name, time.Minute, func(ctx context.Context, s testbed.Store) error {
			return f(ctx, s.(raftlog.Locker))
		})
	}
	return &lockService{
		sched:    w.Sched,
		env:      w.Env,
		do:       w.Do,
		failZone: func(zone int) { w.Crash(w.Machines[zone]) },
		acquire: func(c *lockClient, lock string) (token string, err error) {
			err = on(c, func(ctx context.Context, l raftlog.Locker) error {
				id, err := l.Lock(ctx, lock, r.system == raftQueue)
				if id != 0 {
					token = strconv.FormatUint(id, 10)
				}
				return err
			})
			return token, err
		},
		release: func(c *lockClient, lock, token string) error {
			return on(c, func(ctx context.Context, l raftlog.Locker) error {
				id, err := strconv.ParseUint(token, 10, 64)
				if err != nil {
					return err
				}
				return l.Unlock(ctx, lock, id)
			})
		},
	}, nil
}
