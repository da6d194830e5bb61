package scenario

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/netsim"
	"granary/sim/check"
	"granary/sim/internal/enumerate"
	"granary/sim/inventory"
	"granary/sim/machine"
	"granary/sim/model/checker"
	"granary/sim/model/driver"
	"granary/sim/sched"
	"granary/sim/world"
)

const (
	bucketName = "bucket"
	// linkDelay is the one-way delay between any two nodes. A round trip and a commit take less than the minimum hedge
	// delay, so a request hedges only because of a fault.
	linkDelay = 5 * time.Millisecond
	// spareCapacity is less than the size of one partition, so that the spare holds none until a node is drained.
	spareCapacity   = 1 << 30
	replicaCapacity = 1 << 40
	// phaseTimeout bounds the virtual time of the setup, the steps and the verification.
	phaseTimeout = 30 * time.Minute

	// purgeTime is enough for garbage collection with gcConfig to purge a tombstone.
	purgeTime = 70 * time.Second
	// retentionPeriod is how long the versions of the subject Locked are retained.
	retentionPeriod = 3 * time.Second
)

var gcConfig = table.GCConfig{WriteMax: 6 * time.Second, ReadMax: 20 * time.Second, Interval: 2 * time.Second}

// readMethod is the RPC method that reads a row.
const readMethod = "table.fetch"

// faultMethods lists the RPC methods at which faults can be placed: those that read, write, copy or collect rows.
var faultMethods = []string{readMethod, "table.write", "table.paxos", "table.resolve_pending", "table.gc_state",
	"table.offer", "table.pull", "table.gc_close", "table.gc_watermark", "k2v.write", "k2v.merge"}

// isPlaceable reports whether faults can be placed at the messages of an RPC method. Generated requests also use blocks
// and registers, so only the membership protocol is exempt for them.
func (s Setup) isPlaceable(method string) bool {
	return slices.Contains(faultMethods, method) || (s.Subject == Model && !strings.HasPrefix(method, "cluster."))
}

// Options configure a run. They do not occur in the text of a scenario.
type Options struct {
	Mutants []string // see sched.Options.Mutants
	// Log, if not nil, receives the log lines of the nodes, and lines for the steps, the messages and the history.
	Log func(sched.LogLine)
}

// Run sets up a cluster, plays the steps of a scenario, heals the faults and checks the outcome. It implements
// enumerate.RunFunc, and is safe for concurrent use.
func (o Options) Run(s enumerate.Scenario) enumerate.Result {
	setup, err := parseSetup(s.Setup)
	if err != nil {
		return enumerate.Result{Scenario: s, Err: fmt.Errorf("setup %q: %w", s.Setup, err)}
	}
	r := &run{
		Setup:  setup,
		Result: enumerate.Result{Scenario: s},
		events: check.EventLog{},
		images: map[*world.Machine]machine.Backup{},
	}
	if r.Err = r.validateSteps(); r.Err != nil {
		return r.Result
	}
	if r.w, r.Err = world.New(r.worldOptions(o)); r.Err != nil {
		return r.Result
	}
	defer r.w.Close()
	r.noise = noise{sched: r.w.Sched, seed: r.Seed, rand: rand.New(rand.NewPCG(r.Seed, 0))}
	r.player = enumerate.NewPlayer(r.w.Cluster, s.Steps, r.perform)
	r.Err = r.runPhases()
	r.Messages = r.player.Messages()
	if o.Log != nil {
		r.logOutcome()
	}
	return r.Result
}

// run is the state of one execution of a scenario.
type run struct {
	Setup
	enumerate.Result
	w      *world.World
	player *enumerate.Player
	noise  noise
	client client
	events check.EventLog
	// driver and history replace the client for the subject Model.
	driver  *driver.Driver
	history *checker.History

	images  map[*world.Machine]machine.Backup
	damaged []*world.Machine // machines that have ever lost or rolled back their store
	drained *world.Machine
	// writesLost is set once so many stores were lost that acknowledged writes may be gone.
	writesLost bool
	// refusesEvents is set while the webhook fails.
	refusesEvents bool
	// rejoining lists a machine once for each loss of its store after which it has not yet joined the cluster again.
	rejoining []*world.Machine
	// lasting is set while a fault lasts that only healing ends.
	lasting bool
	// lastFaultAt is the virtual time of the latest fault or repair.
	lastFaultAt time.Duration
	// backgroundTasks counts the requests and operator's commands in progress.
	backgroundTasks int
}

func (r *run) worldOptions(o Options) world.Options {
	topology := netsim.UniformTopology("scenario", r.Replicas+1, 1, netsim.Path{Delay: linkDelay}, netsim.Path{})
	for i := range topology.Nodes {
		topology.Nodes[i].Name, topology.Zones[i].Name = nodeNames[i:i+1], "zone-"+nodeNames[i:i+1]
		topology.Nodes[i].Zone = topology.Zones[i].Name
	}
	options := world.DefaultOptions(1+r.Seed, topology)
	options.Sched.Mutants, options.Sched.Log = o.Mutants, o.Log
	options.Replicas, options.Capacities = r.Replicas, map[string]uint64{r.spareName(): spareCapacity}
	options.Capacity = replicaCapacity
	options.Partitions = 4 // the cost of a layout change grows with their number
	options.CommitLatency, options.GC = time.Millisecond, gcConfig
	if r.Subject == Item && r.MoreKeys > 0 {
		// Noise can delay a conditional write until its deadline, and the watermark must not pass its value.
		options.GC.WriteMax = replica.WriteTimeout + time.Second
	}
	if r.Subject == Model {
		options.BlockSize, options.LifecycleDay = generatedBlockSize, generatedDay
	}
	options.PingInterval = 1500 * time.Millisecond // the longest allowed, because pings dominate the cost of waiting
	options.Intercept = r.interceptCall
	if r.PreviousLevel {
		options.FeatureLevel = membership.LevelMin
	}
	return options
}

func (r *run) interceptCall(ctx context.Context, from rt.NodeID, to *world.Machine, method string,
	handle func(context.Context) error) error {
	placeable := r.isPlaceable(method)
	i := slices.IndexFunc(r.w.Machines, func(m *world.Machine) bool { return m.ID == from })
	if (!placeable && len(r.noise.rules) == 0) || i < 0 { // a node that joins calls with the identity of its token
		return handle(ctx)
	}
	caller := r.w.Machines[i]
	call := enumerate.Call{Method: method, From: caller.Name, To: to.Name}
	return r.noise.intercept(ctx, call, to.Env, func(ctx context.Context) error {
		if !placeable {
			return handle(ctx)
		}
		return r.player.Intercept(ctx, caller.Machine, to.Machine, method, handle)
	})
}

func (r *run) runPhases() error {
	if r.Subject == Model {
		return r.runModelPhases()
	}
	if err := r.createBucket(); err != nil {
		return fmt.Errorf("set up the cluster: %w", err)
	}
	if err := r.w.Do(phaseTimeout, r.writeInitialState); err != nil {
		return fmt.Errorf("write the initial state: %w", err)
	}
	if err := r.w.Do(phaseTimeout, r.playAndRecover); err != nil || r.Failed() {
		return err
	}
	return r.w.Do(phaseTimeout, r.verify)
}

// createBucket forms the cluster, and creates the bucket and its client.
func (r *run) createBucket() error {
	if err := r.w.FormCluster(); err != nil {
		return err
	}
	key, err := r.w.MakeBucket(bucketName)
	if err != nil {
		return err
	}
	if r.ReadAfterWrite {
		err = r.w.SetConsistency(bucketName, table.ReadAfterWrite)
	} else if r.PreviousLevel {
		err = r.w.SetConsistency(bucketName, table.Monotonic)
	}
	if r.Subject == Versioned || r.listsVersions() {
		err = errors.Join(err, r.w.SetVersioning(bucketName, bucket.Versioned))
	}
	if r.Subject == Locked {
		err = errors.Join(err, r.w.EnableObjectLock(bucketName))
	}
	if r.Subject != Item {
		err = errors.Join(err, r.addWebhook())
	}
	if spare := r.w.Machines[r.Replicas]; holdsPartition(spare) {
		return fmt.Errorf("the spare %s holds a partition", spare.Name)
	}
	r.client = r.newClient(key)
	return errors.Join(err, r.w.Sched.Run(2*time.Second)) // until all nodes have the settings and a lease
}

func holdsPartition(m *world.Machine) (holds bool) {
	m.Node.Cluster().EachView(func(_, _ layout.Prefix, v migration.View) {
		holds = holds || slices.Contains(v.Targets(), m.ID)
	})
	return holds
}

// writeInitialState brings the keys into the state of the setup, and takes the first images.
func (r *run) writeInitialState(ctx context.Context) error {
	send := func(request string, keys ...int) {
		for _, key := range keys {
			r.client.send(r.writeFor(request, key), 0, key)
		}
		r.sleep(ctx, deliveryPause) // until all replicas have the write
	}
	if r.State != Missing {
		send(create, r.keys()...)
	}
	r.takeImages(ctx, r.w.Machines[:r.Replicas])
	if r.State == Expired {
		r.sleep(ctx, retentionPeriod+time.Second) // the compliance clocks agree only to within a round trip
	}
	if r.State == Purging || r.State == Purged {
		send(remove, r.keys()...)
		replicas := r.w.Machines[:r.Replicas]
		somePurged := func() bool { return slices.ContainsFunc(replicas, r.hasNoTombstones) }
		if !r.await(ctx, purgeTime, 200*time.Millisecond, somePurged) || (r.State == Purged && !r.awaitPurge(ctx)) {
			return fmt.Errorf("tombstones remain after %v", purgeTime)
		}
	}

	// Garbage collection is idle without a tombstone, which a bucket in use always has.
	send(create, otherKey)
	send(remove, otherKey)
	if failed := r.client.failedSince(0); failed != "" {
		return errors.New(failed)
	}
	return nil
}

// awaitPurge waits until no store has a tombstone, unless faults prevent that, and reports whether none has.
func (r *run) awaitPurge(ctx context.Context) bool {
	return r.await(ctx, purgeTime, gcConfig.Interval, func() bool {
		return !slices.ContainsFunc(r.w.Machines, func(m *world.Machine) bool { return !r.hasNoTombstones(m) })
	})
}

// hasNoTombstones reports whether a machine is up and has no tombstones.
func (r *run) hasNoTombstones(m *world.Machine) bool {
	if m.Down() {
		return false
	}
	found, err := inventory.HasTombstone(m.Node.Tables().Store)
	r.w.Sched.Fail(err)
	return !found
}

// sleep lets virtual time pass in a task outside the cluster, whose context never ends.
func (r *run) sleep(ctx context.Context, d time.Duration) { _ = r.w.Env.Sleep(ctx, d) }

// await waits until a condition holds, for at most limit, and reports whether it does.
func (r *run) await(ctx context.Context, limit, interval time.Duration, holds func() bool) bool {
	for deadline := r.w.Sched.Now() + limit; !holds(); r.sleep(ctx, interval) {
		if r.w.Sched.Now() >= deadline {
			return false
		}
	}
	return true
}

func (r *run) logOutcome() {
	if r.client != nil {
		for _, line := range r.client.describeHistory() {
			r.w.Env.Info("history: " + line)
		}
	}
	if r.history != nil {
		for i, op := range r.history.Ops {
			r.w.Env.Info(fmt.Sprintf("history: #%d %v", i, op))
		}
	}
	for _, e := range r.events[bucketName] {
		r.w.Env.Info(fmt.Sprintf("event: %+v", e))
	}
}
