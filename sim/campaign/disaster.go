package campaign

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/core/rt"
	"granary/sim/check"
	"granary/sim/internal/workload"
	"granary/sim/world"
)

const (
	// disasterStream is the random stream that draws a Disaster, and disasterOpsStream draws its clients' operations.
	disasterStream    = 41
	disasterOpsStream = 42
	// lossSpreadTime is the virtual time within which every node accepts a declaration of loss. Nodes wait for two
	// minutes, and start again after a restart.
	lossSpreadTime = 150 * time.Second
	// stepsAfterDeclarations is the number of steps that follow the declarations of loss in recoverySteps.
	stepsAfterDeclarations = 6
)

// Disaster is the last phase of some plans: while clients work, a proper subset of the machines is destroyed. An
// operator then follows "Loss of quorum" in the recovery guide.
type Disaster struct {
	Lost []string `json:"lost"`
	// Delay is the time between the start of the clients and the loss.
	Delay time.Duration `json:"delay"`
	// Each of the next three may name a node. Just before the clients start, Resized gets the given Capacity, so
	// that the loss interrupts a migration. Wiped loses its store and begins to copy it again. Offline stops, and
	// returns only after the loss.
	Resized  string `json:"resized,omitempty"`
	Wiped    string `json:"wiped,omitempty"`
	Offline  string `json:"offline,omitempty"`
	Capacity uint64 `json:"capacity,omitempty"` // in bytes
	// Silence is the time that the operator lets pass before declaring the loss.
	Silence time.Duration `json:"silence"`
	// Everywhere declares the loss on every survivor, and not only on the last one.
	Everywhere bool `json:"everywhere,omitempty"`
	// Restart is the index of the recovery step before which all survivors restart.
	Restart int `json:"restart"`
}

func (d *Disaster) isEnabled() bool { return len(d.Lost) > 0 }

// permitsDisaster reports whether a run reaches the phase of the Disaster, and has both a node to lose and a node to
// keep.
func (c *Config) permitsDisaster() bool {
	hasOwnPhases := c.Mail || len(c.Credentials) > 0 || c.Household.isEnabled() || c.Rollback.isEnabled() ||
		c.Topic == modelTopic || c.Topic == ledgerTopic || c.Topic == spaceTopic
	return !hasOwnPhases && len(c.Nodes) > 1
}

// drawDisaster adds a Disaster to a quarter of the plans that run to their end and have no other ending.
func (c *Config) drawDisaster(r *rand.Rand, o Options) {
	skip := r.IntN(4) > 0 || c.SafetyOnly || c.Erasure.Replacement.Lost != "" || o.NoFaults || o.Ops > 0
	if (skip && !o.Disaster) || !c.permitsDisaster() {
		return
	}
	c.SafetyOnly, c.Erasure.Replacement = false, Replacement{}

	nodes := slices.Clone(c.Nodes)
	r.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	survivors := nodes[:1+min(r.IntN(len(nodes)-1), r.IntN(len(nodes)-1))] // large losses are more interesting
	if c.allBehindNAT(survivors) {
		// Without a relay, the operator has to give up all zones but one.
		zone := survivors[0][0]
		survivors = slices.DeleteFunc(survivors, func(name string) bool { return name[0] != zone })
	}

	d := &c.Disaster
	survives := func(name string) bool { return slices.Contains(survivors, name) }
	d.Lost = slices.DeleteFunc(slices.Clone(c.Nodes), survives)
	d.Delay = time.Duration(r.Int64N(int64(pick(r, []time.Duration{time.Second, 4 * time.Second, 20 * time.Second}))))
	d.Silence = pick(r, []time.Duration{outageDetectionTime, outageDetectionTime, lossSpreadTime})
	d.Everywhere = r.IntN(3) > 0
	d.Restart = r.IntN(1 + len(d.Lost) + stepsAfterDeclarations)
	if len(c.Nodes) > 3 && r.IntN(2) == 0 {
		d.Resized, d.Capacity = pick(r, slices.Concat(c.Nodes, survivors)), pick(r, []uint64{0, resizedCapacity})
	}
	switch r.IntN(4) {
	case 0:
		d.Wiped = pick(r, survivors)
	case 1:
		d.Offline = pick(r, survivors)
	}
}

func (c *Config) allBehindNAT(nodes []string) bool {
	return c.hasNAT() && !slices.ContainsFunc(nodes, func(name string) bool { return !c.Homes[name[0]-'a'].NAT })
}

// disasterRun is the state of a Disaster in progress. Its methods run in a task outside the cluster.
type disasterRun struct {
	*simulation
	Disaster
	random          *rand.Rand
	lost, survivors []*world.Machine
	lostIDs         []rt.NodeID
	nextOpID        uint64

	buckets   []*survivingBucket
	itemSizes []survivingItem
	unsettled []check.Op    // see check.SurvivorsServe
	afterLoss check.History // operations on new keys, for which all guarantees hold
}

// errRecoveryEnds ends a recovery early in the cases for which the guide promises no more.
var errRecoveryEnds = errors.New("the recovery cannot continue")

// checkDisaster runs the plan's Disaster on a healthy, idle cluster.
func (sim *simulation) checkDisaster() error {
	if !sim.plan.Config.Disaster.isEnabled() {
		return nil
	}
	d := &disasterRun{
		simulation: sim,
		Disaster:   sim.plan.Config.Disaster,
		nextOpID:   firstDisasterOpID,
		random:     rand.New(rand.NewPCG(sim.plan.Seed, disasterOpsStream)),
	}
	for _, m := range sim.w.Machines {
		if slices.Contains(d.Lost, m.Name) {
			d.lost, d.lostIDs = append(d.lost, m), append(d.lostIDs, m.ID)
		} else {
			d.survivors = append(d.survivors, m)
		}
	}
	if len(d.lost) == 0 || len(d.survivors) == 0 {
		return nil // shrinking has removed them
	}
	sim.w.StopWatchingBlocks()
	switch err := sim.w.Do(2*phaseTimeout, d.run); {
	case errors.Is(err, errRecoveryEnds):
		return nil
	case err != nil:
		return fmt.Errorf("after the loss of %v:%s\n%w", d.Lost, sim.w.DescribeMigration(), err)
	}
	return d.awaitFullRedundancy()
}

func (d *disasterRun) run(ctx context.Context) error {
	ctx, cancel := d.w.Env.WithTimeout(ctx, phaseTimeout)
	defer cancel()
	if err := d.awaitStrayRowsDropped(ctx); err != nil {
		return err
	}
	if err := d.storeData(ctx); err != nil {
		return fmt.Errorf("store data: %w", err)
	}
	if err := d.weakenCluster(ctx); err != nil {
		return fmt.Errorf("weaken the cluster: %w", err)
	}
	if err := d.destroyUnderLoad(ctx); err != nil {
		return fmt.Errorf("destroy the machines: %w", err)
	}

	for i, step := range d.recoverySteps() {
		if i == d.Restart {
			for _, m := range d.survivors {
				d.w.Restart(m, m.Env)
			}
		}
		err := d.awaitSurvivorsUp(ctx)
		if err == nil {
			err = step(ctx)
		}
		if err != nil {
			return fmt.Errorf("recovery step %d: %w", i, err)
		}
		if len(d.Violations) > 0 {
			return errRecoveryEnds
		}
	}
	return nil
}

// recoverySteps returns the operator's steps, and the checks between them.
func (d *disasterRun) recoverySteps() (steps []func(context.Context) error) {
	steps = append(steps, d.waitInSilence)
	for _, id := range d.lostIDs {
		steps = append(steps, func(ctx context.Context) error { return d.declareLost(ctx, id) })
	}
	return append(steps, d.awaitDeclarations, d.checkService, d.joinNewMachines,
		func(ctx context.Context) error { return d.w.ApplyLayoutWith(ctx, d.lost[0]) },
		d.finishMigration, d.checkService)
}

// await waits until a condition holds, for at most limit.
func (d *disasterRun) await(ctx context.Context, limit time.Duration, what string, holds func() bool) error {
	for deadline := d.w.Sched.Now() + limit; !holds(); {
		if d.w.Sched.Now() > deadline || d.w.Env.Sleep(ctx, time.Second) != nil {
			return fmt.Errorf("waited in vain for %s", what)
		}
	}
	return nil
}

func (d *disasterRun) awaitSurvivorsUp(ctx context.Context) error {
	return d.await(ctx, time.Minute, "the survivors to start", func() bool {
		return !slices.ContainsFunc(d.survivors, (*world.Machine).Down)
	})
}

// awaitStrayRowsDropped waits until the earlier migrations have left no rows on the survivors. A write in flight
// can reach a former replica after it has dropped the partition. That node removes the row at its next periodic search
// or start, so the row must not count as data that survives the loss.
func (d *disasterRun) awaitStrayRowsDropped(ctx context.Context) error {
	return d.await(ctx, livenessLimit+time.Minute, "former replicas to drop their rows", func() bool {
		return !slices.ContainsFunc(d.survivors, func(m *world.Machine) bool {
			_, stray, err := m.CountRows()
			return stray > 0 || err != nil
		})
	})
}

// weakenCluster applies Wiped, Resized and Offline.
func (d *disasterRun) weakenCluster(ctx context.Context) error {
	if err := d.w.DiscardStaged(ctx); err != nil {
		return err
	}
	if m := d.machineNamed(d.Wiped); m != nil && len(d.w.Inviters(m)) > 0 {
		d.w.Crash(m)
		d.w.LoseStore(m)
		d.w.Boot(m)
		// The clients' keys must survive, and a node has them once it holds a lease.
		if err := errors.Join(d.w.Rejoin(ctx, m), d.await(ctx, time.Minute, "a lease", m.HoldsLease)); err != nil {
			return err
		}
	}
	if m := d.machineNamed(d.Resized); m != nil {
		ctx, cancel := d.w.Env.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		_ = d.w.Resize(ctx, m, d.Capacity) // fails if too few storage nodes would remain
	}
	if m := d.machineNamed(d.Offline); m != nil {
		d.w.Kill(m)
	}
	return nil
}

// destroyUnderLoad destroys the machines while clients write.
func (d *disasterRun) destroyUnderLoad(ctx context.Context) error {
	var recent check.History
	c := d.viaRunningNodes(d.clientConfig(), &recent)
	c.Until = d.w.Sched.Now() + d.Delay
	g := rt.NewGroup(d.w.Env, ctx)
	g.Go("clients", func(context.Context) error {
		workload.Run(c, d.drawOps(d.Delay+time.Second, "-old", "-recent"))
		return nil
	})
	err := d.w.Env.Sleep(ctx, d.Delay)
	for _, m := range d.lost {
		d.w.Destroy(m)
	}
	for _, m := range d.survivors {
		d.w.BootIfDown(m)
	}
	err = errors.Join(err, g.Wait())

	// A conditional write may survive as a proposal, which is not a row yet. During a migration, a write may survive
	// only on a former replica, which is not asked if a new one is in sync.
	d.unsettled = slices.DeleteFunc(recent.Ops, func(op check.Op) bool { return op.Condition == "" && d.Resized == "" })
	return err
}

// waitInSilence checks that survivors without a quorum do not start to serve by themselves.
func (d *disasterRun) waitInSilence(ctx context.Context) error {
	if err := d.w.Env.Sleep(ctx, d.Silence); err != nil {
		return err
	}
	survives := func(id rt.NodeID) bool { return !slices.Contains(d.lostIDs, id) }
	for _, m := range d.survivors {
		l := m.Node.Cluster().Layouts()
		hasQuorum := l.Layout.Voters().HasReadQuorum(survives) ||
			(l.Migrating() && l.Before.Voters().HasReadQuorum(survives))
		if !hasQuorum && m.HoldsLease() {
			d.report(check.ServedWithoutQuorum, "%s holds a lease %v after the loss", m.Name, d.Silence)
		}
	}
	return d.recordSurvivingData()
}

func (d *disasterRun) declareLost(ctx context.Context, id rt.NodeID) error {
	for _, m := range slices.Backward(d.survivors) {
		err := d.w.WithCluster(ctx, m, func(ctx context.Context, c *membership.Cluster) error {
			return c.MarkNodeLost(ctx, id)
		})
		if err != nil || !d.Everywhere {
			return err
		}
	}
	return nil
}

// awaitDeclarations waits until every survivor has accepted the loss.
func (d *disasterRun) awaitDeclarations(ctx context.Context) error {
	err := d.await(ctx, lossSpreadTime+reconnectTime, "the declarations to spread", func() bool {
		return !slices.ContainsFunc(d.survivors, func(m *world.Machine) bool { return !m.KnowsLost(d.lostIDs) })
	})
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(d.survivors, func(m *world.Machine) bool {
		l := m.Node.Cluster().Layouts()
		return l.Layout.IsStorageNode(m.ID) || (l.Before != nil && l.Before.IsStorageNode(m.ID))
	}) {
		d.w.Env.Sometimes("only gateways survived", true)
		return errRecoveryEnds
	}
	if d.Resized != "" { // until now, former replicas were entitled to drop the partitions that they had handed over
		return d.recordSurvivingData()
	}
	return nil
}

func (d *disasterRun) joinNewMachines(ctx context.Context) error {
	for _, m := range d.lost {
		if len(d.w.Inviters(m)) == 0 { // all survivors are behind NAT, at a feature level without reversed joins
			return errRecoveryEnds
		}
		if err := d.w.JoinNewMachine(ctx, m); err != nil {
			return fmt.Errorf("join %s: %w", m.Name, err)
		}
	}
	return nil
}

// finishMigration waits for the migration to the new machines, and removes the lost nodes.
func (d *disasterRun) finishMigration(ctx context.Context) error {
	if err := d.await(ctx, livenessLimit, "the migration", d.w.LayoutSettled); err != nil {
		return err
	}
	for _, id := range d.lostIDs {
		if err := d.w.RemoveMember(ctx, id); err != nil {
			return fmt.Errorf("remove a lost node: %w", err)
		}
	}
	d.w.Env.Sometimes("a cluster was rebuilt from one node", len(d.survivors) == 1)
	return nil
}
