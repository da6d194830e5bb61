package study

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/rt"
	bucketstore "granary/core/store/bucket"
	"granary/core/store/table"
	"granary/sim/disk"
	"granary/sim/fault"
	"granary/sim/machine"
	"granary/sim/sched"
	"granary/sim/testbed"
	"granary/sim/wire"
	"granary/sim/world"
)

const (
	// clientDelay is the one-way delay between a simulated client and its node. Without it, a local read would take no
	// time, and a client in a closed loop would stop the clock.
	clientDelay = 50 * time.Microsecond
	// settleTime is the pause between the start of a cluster and its first request.
	settleTime = 10 * time.Second
	// nodeCapacity is the capacity of a storage node until a layout change, in bytes.
	nodeCapacity = 10 << 30
	// codedClass is a storage class whose objects are erasure-coded.
	codedClass = "STANDARD_IA"
)

// simulation is a target in the simulator.
type simulation struct {
	*machine.Cluster
	*variant
	store      *testbed.Cluster // nil for granary
	world      *world.World     // nil for other systems
	s3         wire.S3Client
	pingRandom *rand.Rand
}

// simulate performs one run in the simulator.
func simulate(ctx context.Context, v *variant, seed uint64) (r *run, err error) {
	s := &simulation{variant: v}
	config := testbed.Config{Seed: seed, Topology: v.network, Bystanders: v.bystanders}
	if v.open == nil {
		err = s.startGranary(seed)
	} else if s.store, err = testbed.NewCluster(config, v.open); err == nil {
		defer s.store.Close()
		s.Cluster = s.store.Cluster
		s.Net.Model().HoldRates()
	}
	if s.world != nil {
		defer s.Close()
	}
	if err != nil {
		return nil, fmt.Errorf("start the cluster: %w", err)
	}
	s.pingRandom = s.Sched.Rand("study/pings")
	err = s.Do(v.Warmup.Duration+v.Duration.Duration+24*time.Hour, func(context.Context) (err error) {
		s.sleep(settleTime)
		r, err = measure(ctx, s, v, seed)
		return err
	})
	return r, err
}

// startGranary forms a cluster with the bucket. Unlike in world.DefaultOptions, its processors and disks take time.
func (s *simulation) startGranary(seed uint64) (err error) {
	o := world.DefaultOptions(seed, s.network)
	o.Bystanders = s.bystanders
	o.Sched = sched.Options{Seed: seed, CPU: sched.MeasuredCPU(), Tick: time.Second, Mutants: s.System.Mutants}
	o.Disk, o.Compress = disk.SSDTiming(), true
	o.Replicas, o.Code = s.System.Replicas, s.System.Code
	o.Gateways, o.Capacity = s.System.Gateways, nodeCapacity
	o.WatchDisks = slices.ContainsFunc(s.plan, func(e fault.Event) bool {
		return e.Kind == fault.HungDisk || e.Kind == fault.FrozenDisk
	})
	if s.world, err = world.New(o); err != nil {
		return err
	}
	s.Cluster = s.world.Cluster
	s.Net.Model().HoldRates()
	if err := s.world.FormCluster(); err != nil {
		return err
	}

	key, err := s.world.MakeBucket(bucket)
	if err != nil {
		return err
	}
	s.s3 = s.world.S3Client(key, s.Timeout.Duration)
	s.s3.Client.Link = wire.Link{Delay: clientDelay, Window: 4 << 20}
	if o.Code != "" {
		err = s.world.WithBucket(bucket, func(ctx context.Context, to *bucketstore.Store, b bucketstore.Bucket) error {
			return to.SetStorageClass(ctx, b, codedClass)
		})
	}
	if err != nil || s.System.Consistency == "" {
		return err
	}
	level, _ := table.ParseConsistency(s.System.Consistency) // checkSystem has accepted it
	return s.world.SetConsistency(bucket, level)
}

func (s *simulation) now() time.Duration { return s.Sched.Now() }

func (s *simulation) sleep(d time.Duration) {
	if d > 0 {
		s.Env.Sleep(s.Env.Background(), d) // this context never ends
	}
}

func (s *simulation) spawn(task func()) (wait func()) {
	g := rt.NewGroup(s.Env, s.Env.Background())
	g.Go("client", func(context.Context) error { task(); return nil })
	return func() { g.Wait() } // the task returns no error
}

func (s *simulation) send(node int, operation, key string, value []byte) ([]byte, error) {
	if s.store != nil {
		return s.sendToStore(s.Machines[node].Name, operation, key, value)
	}
	if s.world.Machines[node].Down() {
		return nil, testbed.ErrDown
	}
	method, path, query := formatS3Request(operation, key)
	req := wire.Request{Method: method, Target: strings.TrimSuffix(path+"?"+query, "?")}
	if value != nil {
		req.Body, req.Length = bytes.NewReader(value), int64(len(value))
	}
	resp, content, err := s.s3.Fetch(node, req)
	if err == nil {
		err = checkStatus(method, resp.Status)
	}
	if err != nil {
		return nil, err
	}
	return content, nil
}

func (s *simulation) sendToStore(node, operation, key string, value []byte) ([]byte, error) {
	s.sleep(clientDelay)
	defer s.sleep(clientDelay)
	var content []byte
	err := s.store.RunOn(node, s.Timeout.Duration, func(ctx context.Context, store testbed.Store) (err error) {
		switch deleter, canDelete := store.(testbed.Deleter); {
		case operation == get || operation == head:
			content, err = store.Get(ctx, key)
		case operation == put:
			err = store.Put(ctx, key, value)
		case canDelete:
			err = deleter.Delete(ctx, key)
		default:
			s.Sched.Fail(fmt.Errorf("the clients delete keys, but %T is not a testbed.Deleter", store))
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return content, nil
}

func (s *simulation) ping(from, to string) error {
	deadline := s.now() + pingTimeout
	for range 2 {
		arrival, isDelivered, err := s.Net.Model().Send(s.now(), from, to, pingSize, s.pingRandom.Uint64)
		if err != nil || !isDelivered || arrival > deadline {
			s.sleep(deadline - s.now())
			return cmp.Or(err, context.DeadlineExceeded)
		}
		s.sleep(arrival - s.now())
		from, to = to, from
	}
	return nil
}

func (s *simulation) synchronize(seed uint64, position time.Duration) error {
	s.Net.Model().Synchronize(s.now(), seed, position)
	return nil
}

func (s *simulation) startFaults(plan []fault.Event) (check func() error) {
	var injector *fault.Injector
	if s.world != nil {
		injector = s.world.InjectFaults(plan).Injector
	} else {
		injector = fault.Start(s.Cluster, plan, nil)
	}
	// granary's injector skips a loss of data that the cluster could not survive, which would falsify the report.
	return func() error {
		planned := map[fault.Kind]int{}
		for _, e := range plan {
			if planned[e.Kind]++; planned[e.Kind] > injector.Counts()[e.Kind] {
				return fmt.Errorf("a fault %s did not take effect, because it was unsafe or too late", e.Kind)
			}
		}
		return nil
	}
}

func (s *simulation) changeLayout(changes []fault.Event) error {
	first := s.world.Machines[0]
	return s.world.WithCluster(s.Env.Background(), first, func(ctx context.Context, c *membership.Cluster) error {
		for _, e := range changes {
			m := s.MachineNamed(e.On)
			role := layout.Role{Node: m.ID, Zone: layout.ZoneName(m.Zone), Capacity: uint64(e.Amount) << 30}
			if err := c.LayoutChanger().StageRole(ctx, role); err != nil {
				return err
			}
		}
		_, err := c.LayoutChanger().ApplyStaged(ctx)
		return err
	})
}

func (s *simulation) isLayoutStable() bool {
	first := s.world.Machines[0]
	return !first.Down() && !first.Node.Cluster().Layouts().Migrating()
}

func (s *simulation) countZoneBytes() (map[string]int64, error) {
	sent := map[string]int64{}
	for _, zone := range s.topology.Zones {
		traffic, err := s.Net.Model().Traffic(zone.Name)
		if err != nil {
			return nil, err
		}
		sent[zone.Name] = traffic.Sent
	}
	return sent, nil
}

func (s *simulation) countStoredBytes() (total int64, err error) {
	for _, m := range s.Machines {
		total += m.Disk.UsedBytes()
	}
	return total, nil
}
