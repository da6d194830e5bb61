package baseline

import (
	"context"
	"fmt"
	"slices"
	"time"

	"granary/bench/parallel"
	"granary/bench/s3lat"
	"granary/experiments/internal/baseline/fourround"
	"granary/experiments/internal/baseline/lockstore"
	"granary/experiments/internal/baseline/raftlog"
	"granary/netsim"
	"granary/sim/testbed"
)

// System is a baseline store together with the zone from which its client sends requests.
type System struct {
	Name       string
	Open       testbed.OpenFunc
	ClientZone int // index of the zone in the topology
}

// RaftSystems returns the Raft store with reads by ReadIndex and by lease, each with a client in the first zone, which
// has the leader, and with a client in the second.
func RaftSystems() []System {
	index, lease := raftlog.Options{}.Open, raftlog.Options{Reads: raftlog.LeaseReads}.Open
	return []System{
		{"Raft ReadIndex, leader's zone", index, 0},
		{"Raft ReadIndex, another zone", index, 1},
		{"Raft lease, leader's zone", lease, 0},
		{"Raft lease, another zone", lease, 1},
	}
}

// Systems returns all baselines.
func Systems() []System {
	return append(RaftSystems(), System{"lockstore", lockstore.Open, 0}, System{"fourround", fourround.Open, 0})
}

// planTimeout bounds the virtual time of a plan.
const planTimeout = 24 * time.Hour

// Measure runs the plans on each system and returns the rows ordered by system, then by plan. The simulations
// are independent and run in parallel, and the result depends only on the arguments. The baselines do not
// stream, so there are no first-byte or last-byte rows.
func Measure(seed uint64, t netsim.Topology, systems []System, plans []s3lat.Plan) ([]s3lat.Row, error) {
	rows := make([][]s3lat.Row, len(systems)*len(plans))
	err := parallel.PerCPU(len(rows), func(i int) (err error) {
		s, p := systems[i/len(plans)], plans[i%len(plans)]
		if rows[i], err = s.measurePlan(seed, t, p); err != nil {
			return fmt.Errorf("%s, %d bytes: %w", s.Name, p.Size, err)
		}
		return nil
	})
	return slices.Concat(rows...), err
}

func (s System) measurePlan(seed uint64, t netsim.Topology, p s3lat.Plan) ([]s3lat.Row, error) {
	w, err := testbed.NewCluster(testbed.Config{Seed: seed, Topology: testbed.OneNodePerZone(t)}, s.Open)
	if err != nil {
		return nil, err
	}
	defer w.Close()
	c := &client{Cluster: w, node: w.Machines[s.ClientZone].Name, value: make([]byte, p.Size)}
	round, err := s3lat.NearestZoneRTT(t, c.node)
	if err != nil {
		return nil, err
	}
	bound, err := s3lat.QuorumLatencyBound(t, c.node, len(w.Machines)/2+1)
	if err != nil {
		return nil, err
	}
	var times s3lat.Latencies
	err = w.Do(planTimeout, func(ctx context.Context) (err error) {
		err = c.runOnNode(func(ctx context.Context, store testbed.Store) error {
			return store.Put(ctx, bucketsKey, []byte("bench"))
		})
		if err == nil {
			w.Net.Model().Synchronize(w.Sched.Now(), seed, 0)
			times, err = s3lat.Measure(ctx, c, w.Env.Sleep, p)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	delete(times, s3lat.GetFirstByte)
	delete(times, s3lat.PutLastByte)
	like := s3lat.RowKey{Source: s3lat.Simulated, System: s.Name, Topology: t.Name}
	return times.SummaryRows(like, p, round, bound), nil
}

// bucketsKey is the key whose value stands for the list of buckets.
const bucketsKey = "\x00buckets"

// lister is implemented by every baseline. List returns all keys, sorted.
type lister interface {
	List(ctx context.Context) ([]string, error)
}

// unlockedReader is implemented by a baseline that reads the list of buckets more cheaply than an object.
type unlockedReader interface {
	GetUnlocked(ctx context.Context, key string) ([]byte, error)
}

// client adapts a baseline store to s3lat.Store.
type client struct {
	*testbed.Cluster
	node  string
	value []byte
}

func (c *client) runOnNode(f func(context.Context, testbed.Store) error) error {
	return c.RunOn(c.node, testbed.DefaultTimeout, f)
}

// Do performs an S3 operation as a direct call to the baseline store, and returns its latency in virtual
// time.
func (c *client) Do(_ context.Context, op s3lat.Operation, key string, size int64) (s3lat.Timing, error) {
	start := c.Sched.Now()
	err := c.runOnNode(func(ctx context.Context, s testbed.Store) (err error) {
		switch op {
		case s3lat.ListBuckets:
			get := s.Get
			if u, ok := s.(unlockedReader); ok {
				get = u.GetUnlocked
			}
			_, err = get(ctx, bucketsKey)
		case s3lat.ListObjects:
			_, err = s.(lister).List(ctx)
		case s3lat.PutObject:
			err = s.Put(ctx, key, c.value[:size])
		case s3lat.RemoveObject:
			err = s.(testbed.Deleter).Delete(ctx, key)
		case s3lat.GetObject:
			var value []byte
			if value, err = s.Get(ctx, key); err == nil && int64(len(value)) != size {
				err = fmt.Errorf("%d bytes of %q, want %d", len(value), key, size)
			}
		default:
			err = fmt.Errorf("operation %q is not a request", op)
		}
		return err
	})
	return s3lat.Timing{Total: c.Sched.Now() - start}, err
}
