package s3test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"granary/core/s3/auth"
	"granary/core/s3/lifecycle"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/world"
)

const (
	// Bucket is the name of the empty bucket with which a cluster starts.
	Bucket = "bucket"
	// Region is the region that the cluster reports. Clients may name any other.
	Region = "us-east-1"
	// Host is the endpoint for clients that use [Cluster.Transport]. Path-style requests may name any other host too.
	Host = "s3.test"
	// AnyNode stands for a load balancer, which sends each request to a random node among those that are ready.
	AnyNode = -1
)

// calmNode stands for AnyNode without faults.
const calmNode = -2

// Cluster is a simulated cluster. Its methods are safe for concurrent use, but only inside the bubble in which it was
// started, or outside all bubbles if it was started there.
//
// Nodes are numbered from 0, and a method panics if it is given a node that does not exist.
type Cluster struct {
	// AccessKey and SecretKey belong to the owner of [Bucket], who may also create other buckets. Unless [Options] sets
	// them, they are derived from the seed. They protect nothing.
	AccessKey, SecretKey string
	// Seed is the seed of this cluster, from which a test can derive its own random choices.
	Seed uint64

	sim     *simulation
	driver  *driver
	clients atomic.Int64 // the number of transports

	isClosed atomic.Bool
}

// simulation is the state of a cluster. Once the driver has started, only its calls may use the fields, apart from
// options, which never change, history, listeners and isMatching.
type simulation struct {
	*world.World
	options   Options
	history   *history
	listeners *listeners
	random    *rand.Rand

	probabilities      Faults
	nodes              []nodeFaults
	randomFault        *sched.Timer  // begins or ends the random fault of a node; nil if there is none
	earliestRecoveryAt time.Duration // until then, a past fault may affect nodes that look ready
	calmRequests       int           // that have arrived, and have not been answered

	trial      *trial       // the step of a sweep that is running; nil if there is none
	armed      []armedFault // oldest first
	isMatching atomic.Bool  // the simulation is waiting for the match function of an armed fault
	matchErr   error        // the first panic of such a function
}

// New starts a cluster, and closes it when the test ends. If the test has failed by then, it logs the cluster's
// history. Invalid options and the errors of [Cluster.Close] fail the test.
func New(t testing.TB, o Options) (c *Cluster) {
	t.Helper()
	t.Cleanup(func() { // runs after Close, which may fail the test
		if c != nil && t.Failed() {
			c.logHistory(t)
		}
	})
	return startWithCleanup(t, o)
}

func startWithCleanup(t testing.TB, o Options) *Cluster {
	t.Helper()
	c, err := Start(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

// Start is like [New] for code that has no test, such as TestMain. The caller must close the cluster.
//
// Errors: invalid options.
func Start(o Options) (*Cluster, error) {
	if err := o.validate(); err != nil {
		return nil, err
	}
	o = o.withDefaults()

	// The simulation begins in the past, so that the caller does not wait while the nodes form a cluster.
	formingTime := 8*time.Second + 20*time.Duration(o.Nodes)*o.Delay
	epoch := time.Now().Add(-formingTime)
	s, err := newSimulation(o, epoch)
	if err != nil {
		return nil, fmt.Errorf("s3test: start the nodes: %w", err)
	}
	c := &Cluster{Seed: o.Seed, sim: s}
	if err := c.form(formingTime); err != nil {
		s.Close()
		return nil, fmt.Errorf("s3test: form the cluster: %w", err)
	}
	time.Sleep(s.Sched.Now() - time.Since(epoch)) // in case it took longer

	s.history = &history{origin: s.Sched.Now()}
	c.driver = startDriver(s.World, epoch, s.mustFollowClock)
	return c, nil
}

func newSimulation(o Options, epoch time.Time) (s *simulation, err error) {
	s = &simulation{
		options:       o,
		listeners:     &listeners{byNode: map[int]*listener{}, isCrashed: make([]bool, o.Nodes)},
		probabilities: o.Faults,
		nodes:         make([]nodeFaults, o.Nodes),
	}
	between := netsim.Path{Delay: o.Delay, Jitter: o.Delay / 5}
	options := world.DefaultOptions(o.Seed, netsim.UniformTopology("s3test", o.Nodes, 1, between, netsim.Path{}))
	options.Sched.Epoch = epoch.UTC()
	options.Replicas = min(o.Nodes, 3)
	options.Partitions = 16 // enough for nodesMax, and cheaper than the default
	options.GC = table.GCForRequestMax(table.RequestMax)
	options.LifecycleDay = lifecycle.DayLength(o.LifecycleDay)
	options.Region, options.AnyRegion = Region, true
	options.Encrypted = true // so that requests may ask for AES256
	options.Domains = []string{Host}
	options.SigV2 = auth.SigV2Links // as in production, for the presigned URLs of boto3
	options.CheckFreeSpace = s.checkFreeSpace
	if s.World, err = world.New(options); err != nil {
		return nil, err
	}
	s.random = s.Sched.Rand("s3test")
	return s, nil
}

// mustFollowClock reports whether the simulation must advance even without requests. A random crash has to open and
// close the loopback addresses on time, and no request could arrive to end it while they refuse connections.
func (s *simulation) mustFollowClock() bool { return s.randomFault != nil && !s.listeners.isEmpty() }

func (s *simulation) checkFreeSpace(m *world.Machine) error {
	if s.nodes[slices.Index(s.Machines, m)].isFull {
		return replica.ErrFull
	}
	return nil
}

// form joins the nodes, creates the bucket and its key, and runs the simulation at least until the given time.
func (c *Cluster) form(until time.Duration) error {
	s := c.sim
	if err := s.FormCluster(); err != nil {
		return err
	}
	if err := s.Sched.RunUntil(time.Minute, s.allNodesReady); err != nil {
		return err
	}
	key, err := s.MakeBucketFor(Bucket, s.options.AccessKey, s.options.SecretKey)
	if err != nil {
		return err
	}
	c.AccessKey, c.SecretKey = string(key.ID), key.Secret
	return s.Sched.Run(max(until-s.Sched.Now(), 0))
}

// Close stops the cluster and its listeners. Open and later requests fail, and later faults have no effect.
//
// Errors: a node has panicked or violated an assertion, which is a bug in granary; a match function has panicked; an
// address could not listen again after a crash; or a scripted fault has matched no request, so that the test did not
// test what it was meant to. Only the first call reports them.
func (c *Cluster) Close() error {
	if c.isClosed.Swap(true) {
		return nil
	}

	err := c.driver.stop()
	err = errors.Join(err, c.sim.listeners.close())
	for _, fault := range c.sim.armed {
		err = errors.Join(err, fmt.Errorf("s3test: %s was called, but no request has matched it", fault.kind))
	}
	return errors.Join(c.sim.matchErr, err)
}

func (c *Cluster) checkNode(node int) {
	if n := c.sim.options.Nodes; node < 0 || node >= n {
		panic(fmt.Sprintf("s3test: there is no node %d; the nodes are numbered from 0 to %d", node, n-1))
	}
}
