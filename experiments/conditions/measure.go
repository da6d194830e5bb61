package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/rt"
	"granary/netsim"
	"granary/sim/sched"
)

const (
	zoneCount = 3
	noFailure = -1 // value of plan.failedZone when no zone fails
	// retryInterval is the mean time between two attempts to acquire a lock held by another client.
	retryInterval = 50 * time.Millisecond
	// thinkTime is the mean pause between two acquisitions by a client that has its own lock.
	thinkTime = 100 * time.Millisecond
	// drainTime is the time allowed after a run for clients to finish their last request.
	drainTime = 2 * time.Minute
)

// runConfig describes the system, clients and failure of one run.
type runConfig struct {
	system     string
	seed       uint64
	clients    int
	shared     bool // all clients contend for one lock; otherwise each has its own
	firstZone  int  // zone of the first client; the others are assigned round-robin
	failedZone int  // zone that fails after the first window and has no clients, or noFailure

	warmUp, window time.Duration
}

// run is one simulation of clients acquiring locks: its configuration and the acquisitions that it recorded.
type run struct {
	runConfig
	acquisitions []acquisition
	ambiguous    int // number of responses with an unknown outcome or a request to retry
}

// acquisition records one successful lock acquisition.
type acquisition struct {
	zone     int
	at       time.Duration // since the end of the warm-up
	latency  time.Duration
	attempts int
}

// lockService is a lock service in its own simulated world.
type lockService struct {
	sched    *sched.Sched
	env      *sched.Env // the clients' environment
	do       func(limit time.Duration, f func(context.Context) error) error
	failZone func(zone int)
	// acquire tries to acquire a lock for a client. It returns the token to pass to release, or "" if another
	// client holds the lock.
	acquire func(c *lockClient, lock string) (token string, err error)
	release func(c *lockClient, lock, token string) error
}

// lockClient repeatedly acquires and releases a lock.
type lockClient struct {
	run    *run
	zone   int
	number int
	rand   *rand.Rand
}

var systems = map[string]func(*run, netsim.Topology) (*lockService, error){
	granary:   openGranary,
	raftTry:   openRaft,
	raftQueue: openRaft,
}

// measure starts the plan's system and runs the clients against it.
func (r *run) measure() error {
	t, err := netsim.Preset("3dc-100ms")
	if err != nil {
		return err
	}
	s, err := systems[r.system](r, t)
	if err != nil {
		return err
	}
	defer s.sched.Stop()
	return r.runClients(s)
}

// runClients runs the plan's clients against s. It returns an error if two clients ever hold the same lock.
func (r *run) runClients(s *lockService) error {
	end := r.warmUp + r.window
	if r.failedZone != noFailure {
		end += r.window
	}
	return s.do(end+drainTime, func(ctx context.Context) error {
		start := s.sched.Now()
		if r.failedZone != noFailure {
			s.sched.After(r.warmUp+r.window, func() { s.failZone(r.failedZone) })
		}
		holders := map[string]*lockClient{}
		g := rt.NewGroup(s.env, ctx)
		for i := range r.clients {
			c := &lockClient{
				run:    r,
				zone:   r.zoneOf(i),
				number: i,
				rand:   s.sched.Rand(fmt.Sprintf("client %d", i)),
			}
			lock := "lock"
			if !r.shared {
				lock = fmt.Sprintf("lock-%d", i)
			}
			g.Go("client", func(ctx context.Context) error {
				for s.sched.Now()-start < end {
					if err := c.acquireAndRelease(ctx, s, lock, start+r.warmUp, holders); err != nil {
						return err
					}
				}
				return nil
			})
		}
		return g.Wait()
	})
}

// zoneOf returns the zone of client i.
func (r *run) zoneOf(i int) int {
	alive := []int{0, 1, 2}
	if r.failedZone != noFailure {
		alive = slices.Delete(alive, r.failedZone, r.failedZone+1)
	}
	return alive[(r.firstZone+i)%len(alive)]
}

// acquireAndRelease acquires a lock, retrying as necessary, and releases it immediately.
func (c *lockClient) acquireAndRelease(ctx context.Context, s *lockService, lock string, zero time.Duration,
	holders map[string]*lockClient) error {
	begin, tries := s.sched.Now(), 1
	token, err := s.acquire(c, lock)
	for ; token == "" && err == nil; tries++ {
		if err = s.env.Sleep(ctx, rt.Jitter(c.rand, retryInterval)); err == nil {
			token, err = s.acquire(c, lock)
		}
	}
	if err != nil {
		return err
	}
	now := s.sched.Now()
	if other := holders[lock]; other != nil {
		return fmt.Errorf("%s is held twice at %v, by the clients %d and %d", lock, now, other.number, c.number)
	}
	holders[lock] = c
	if now >= zero {
		c.run.acquisitions = append(c.run.acquisitions, acquisition{
			zone:     c.zone,
			at:       now - zero,
			latency:  now - begin,
			attempts: tries,
		})
	}
	// Other clients may run now, and must not get the lock.
	if err := s.env.Sleep(ctx, time.Millisecond); err != nil {
		return err
	}
	delete(holders, lock)
	if err := s.release(c, lock, token); err != nil || c.run.shared {
		return err
	}
	return s.env.Sleep(ctx, rt.Jitter(c.rand, thinkTime))
}
