// Package campaign generates, runs and shrinks whole-cluster simulations; a campaign is a run of many seeds.
// A seed yields a [Plan]: a cluster of 3 to 7 nodes, client workloads and faults, as data that can be saved,
// loaded, shrunk and replayed. After all faults are healed, every acknowledged object is read back, and
// package check verifies the clients' histories.
//
// Victims are the nodes of a plan that may lose data or fail permanently. A rare state is a condition that
// the code reports with env.Sometimes. The coverage goals of a campaign are the required rare states and the
// fault kinds, each of which some seed must reach.
//
// This package is not public API, and may change at any time.
package campaign

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/table"
	"granary/sim/check"
	"granary/sim/fault"
	"granary/sim/net"
	"granary/sim/sched"
	"granary/sim/workload"
	"granary/sim/workload/items"
	"granary/sim/workload/wire"
	"granary/sim/world"
)

const (
	// phaseTimeout is the virtual time allowed for the workload, and again for the verification.
	phaseTimeout = 30 * time.Minute
	// workloadDuration is the virtual time after which clients start no more operations. It is needed because
	// clients of a permanently failed node wait a long time for each response.
	workloadDuration = 5 * time.Minute
	// settleTime is the virtual time between healing and verification, enough for a few rounds of
	// anti-entropy.
	settleTime = time.Minute
	// reconnectTime is the virtual time that nodes get to reconnect after the temporary faults heal, before
	// all requests must succeed.
	reconnectTime = 30 * time.Second
	// propagationTime is the virtual time after which every node uses a bucket's new settings.
	propagationTime = 15 * time.Second
	// convergenceInterval is the virtual time between two comparisons of the replicas, and
	// convergenceChecksMax is the maximum number of repetitions.
	convergenceInterval  = 10 * time.Second
	convergenceChecksMax = 30
	// stepBudget bounds porcupine's search for one key, in steps of the model.
	stepBudget = 200_000

	bucketName = "bucket"
	// versionsBucket is the name of the bucket whose clients operate on specific versions.
	versionsBucket = "versions"
)

// Options control which plan is generated from a seed, and which logs and events a run records. The zero
// value selects broad plans.
type Options struct {
	// Replicas, if not 0, selects focused plans with that many replicas, conditional writes and lost stores.
	Replicas int
	// Swarm makes most plans focused: short, with a few workloads and kinds of fault. The other options that
	// shape plans apply only to the remaining, broad plans.
	Swarm bool
	// Focus, if not empty, is one of Topics. Every plan then exercises that feature, and the other options that
	// shape plans are ignored.
	Focus string
	// Disaster ends every plan with a Disaster, not just some. It can be combined with Swarm and Focus, but plans of
	// mail, identities, households and rollbacks have none.
	Disaster bool

	Ops              int           // operations on objects; 0: 300 to 450, and a third fewer on homes
	Span             time.Duration // duration of the phase with clients and faults; 0 means a minute
	Mutants          []string      // mutants (deliberate protocol bugs) to enable
	NoFaults         bool          // inject no faults
	Always           []fault.Kind  // fault kinds to enable in every seed
	PauseAntiEntropy bool          // pause anti-entropy until healing in every seed, not just some
	FastGC           bool          // collect tombstones early in every seed, not just some
	Items            bool          // only K2V clients, and more of them
	// Versions enables bucket versioning in every seed, not just some.
	Versions bool
	Locks    bool // like Versions, with object lock
	Mail     bool // only mail servers and their clients
	// Clocks makes clocks wrong by years in every seed, not just some. It also applies to focused plans.
	Clocks bool
	// Background adds a webhook and a bucket with lifecycle rules; by default only some seeds have them.
	Background bool
	// SmallDisks makes the nodes run out of space in every seed, also with Swarm.
	SmallDisks bool
	// Replication replicates every bucket to an external store. No seed does so by default.
	Replication bool
	// Homes makes the zones homes in every seed, and NoHomes in none. Neither applies to Mail.
	Homes, NoHomes bool
	Log            func(sched.LogLine)
	Observe        func(net.Event) // receives every network event
	Window         [2]uint64       // events to record; see sched.Options
}

// Result is the outcome of a simulation.
type Result struct {
	Seed      uint64
	Plan      *Plan
	Hash      uint64
	Events    uint64
	Virtual   time.Duration
	Ops       int
	Responses workload.ResponseCounts
	// VersionResponses counts the responses to the clients of the versioned bucket.
	VersionResponses workload.ResponseCounts
	Faults           map[fault.Kind]int
	Sometimes        map[string]int
	Violations       []check.Violation
	Unknown          int   // number of keys for which porcupine found no verdict
	Err              error // the run failed, or the checkers disagreed
	History          *check.History
	Items            *check.ItemHistory
	Versions         *check.VersionHistory
	Mail             *check.MailHistory
	Trace            []string      // the events of Options.Window
	Checkpoints      []uint64      // hash checkpoints
	startedAt        time.Duration // virtual time at which the clients and the faults started
}

// Failed reports whether the run ended with an error or a violation.
func (r *Result) Failed() bool { return r.Err != nil || len(r.Violations) > 0 }

// RunSeed generates and runs the plan for a seed. The result is a pure function of the seed and the options.
func RunSeed(seed uint64, o Options) *Result { return Run(DrawPlan(seed, o), o) }

// Run executes a plan in three phases.
//
//  1. Object and K2V clients run while faults are injected.
//  2. The temporary faults heal. If the plan has victims, every request to the other nodes must succeed, and
//     those nodes must return every acknowledged write.
//  3. All faults heal. The replicas must converge, and all data is verified through every node. Background
//     work must finish: expiration, garbage collection, notifications and retentions.
//
// Some plans then end with a [Disaster].
//
// The result is a pure function of the plan. Only the recording options in o are used.
func Run(p *Plan, o Options) *Result {
	r := &Result{Seed: p.Seed, Plan: p, History: &check.History{},
		Items: &check.ItemHistory{}, Versions: &check.VersionHistory{}, Mail: &check.MailHistory{}}
	options, err := p.worldOptions(o)
	if err != nil {
		r.Err = err
		return r
	}
	w, err := world.New(options)
	if err != nil {
		r.Err = err
		return r
	}
	defer w.Close()
	run := &simulation{Result: r, w: w, plan: p}
	r.Err = run.runPhases()
	if run.blocks != nil { // first, because they are usually the cause of the others
		r.Violations = append(run.blocks.Violations, r.Violations...)
	}
	r.Hash, r.Events, r.Virtual = w.Sched.TraceHash(), w.Sched.EventCount(), w.Sched.Now()
	r.Sometimes, r.Trace, r.Checkpoints = w.Sched.RareStateCounts(), w.Sched.RecordedEvents(), w.Sched.HashCheckpoints()
	r.Ops += len(r.History.Ops) + len(r.Items.Ops) + len(r.Versions.Ops) + len(r.Mail.Ops) + len(run.archive.Ops)
	return r
}

// simulation is the state of one execution of a plan.
type simulation struct {
	*Result
	w      *world.World
	plan   *Plan
	faults *world.Faults
	items  *items.Workload
	key    identity.Key
	since  int64 // event number at the start of the last phase

	versionsKey identity.Key // access key of the versioned bucket
	filler      filler

	expiringKey identity.Key // access key of the bucket with lifecycle rules
	expiring    check.VersionHistory
	webhook     flakyWebhook
	lateWebhook flakyWebhook
	destination flakyDestination

	blocks     *world.BlockWatcher // nil unless the plan uses erasure coding
	archiveKey identity.Key
	archive    check.History
}

func (r *simulation) runPhases() error {
	if err := r.w.FormCluster(); err != nil {
		return fmt.Errorf("form the cluster: %w", err)
	}
	if r.plan.Config.Mail {
		return r.runMail()
	}
	if len(r.plan.Config.Credentials) > 0 {
		return r.runIdentity()
	}
	if r.plan.Config.Household.isEnabled() {
		return r.runHousehold()
	}
	if r.plan.Config.Rollback.isEnabled() {
		return r.runRollback()
	}
	var err error
	if r.key, err = r.w.MakeBucket(bucketName); err != nil {
		return fmt.Errorf("make the bucket: %w", err)
	}
	if err := r.setConsistency(); err != nil {
		return fmt.Errorf("set the bucket's level: %w", err)
	}
	if err := r.enableVersioning(); err != nil {
		return fmt.Errorf("keep versions: %w", err)
	}
	if err := r.configureBackgroundWork(); err != nil {
		return fmt.Errorf("configure lifecycle rules and notifications: %w", err)
	}
	if err := r.configureErasure(); err != nil {
		return fmt.Errorf("configure erasure coding: %w", err)
	}
	if err := r.fillDisks(); err != nil {
		return fmt.Errorf("fill the disks: %w", err)
	}
	r.startedAt = r.w.Sched.Now()
	r.faults = r.w.InjectFaults(r.plan.Faults)
	for _, change := range r.plan.Config.Erasure.Changes {
		r.faults.ChangeCode(change.At, change.Code)
	}
	if span := r.plan.Config.Span; span > 0 {
		r.w.Sched.After(span, r.faults.HealTemporary)
	}
	stopWatching := r.watchMissingCopies()
	err = r.w.Do(phaseTimeout, r.runWorkload)
	r.Faults = r.faults.Counts()
	if err != nil {
		return fmt.Errorf("workload: %w", err)
	}
	if err := r.checkNoFutureStamps(); err != nil {
		return err
	}
	if r.plan.Config.SafetyOnly {
		return r.checkSafetyOnly()
	}
	r.faults.HealTemporary()
	r.webhook.healed, r.destination.healed = true, true
	if err := r.checkWhileVictimsDown(); err != nil {
		return fmt.Errorf("without %v: %w", r.plan.Config.Victims, err)
	}
	if err := r.healAll(); err != nil {
		return err
	}
	if err := scrubAndSettle(r.w, r.settleDuration()); err != nil {
		return err
	}
	stopWatching()
	if err := r.emptyDisks(); err != nil {
		return fmt.Errorf("empty the disks: %w", err)
	}
	if err := r.verifyAfterHealing(); err != nil {
		return fmt.Errorf("after everything was healed: %w", err)
	}
	r.checkNoDuplicates()
	r.Violations = slices.Concat(r.Violations, check.Durable(r.History, r.since), check.OpsSucceed(r.History, r.since))
	if err := r.checkHistory(); err != nil || len(r.Violations) > 0 {
		return err
	}
	if err := r.checkAddressChange(); err != nil {
		return fmt.Errorf("after all addresses have changed: %w", err)
	}
	return r.checkDisaster()
}

// healAll ends all faults and waits until all nodes are in sync with the same layout.
func (r *simulation) healAll() error {
	r.faults.HealAll()
	r.w.ResumeAntiEntropy()
	settled := func() bool { return !r.faults.OperatorBusy() && r.w.LayoutSettled() }
	if err := r.w.Sched.RunUntil(phaseTimeout, settled); err != nil {
		return fmt.Errorf("the layout change does not complete after the healing:%s\n%w", r.w.DescribeMigration(), err)
	}
	return nil
}

// setConsistency sets the main bucket's consistency level and waits for it to reach all nodes.
func (r *simulation) setConsistency() error {
	if r.plan.Config.Level == "" {
		return nil
	}
	level, err := table.ParseConsistency(string(r.plan.Config.Level))
	if err != nil {
		return err
	}
	if err := r.w.SetConsistency(bucketName, level); err != nil {
		return err
	}
	return r.w.Sched.Run(propagationTime)
}

// enableVersioning creates the versioned bucket and enables versioning on both buckets, if the plan has
// operations on versions.
func (r *simulation) enableVersioning() (err error) {
	if len(r.plan.Versions) == 0 {
		return nil
	}
	if r.versionsKey, err = r.w.MakeBucket(versionsBucket); err != nil {
		return err
	}
	return errors.Join(r.w.SetVersioning(bucketName, bucket.Versioned),
		r.w.SetVersioning(versionsBucket, bucket.Versioned), r.w.EnableObjectLock(versionsBucket))
}

// medianClockErrorMax returns the error that the plan's faults may cause in the cluster's median clock. If most clocks
// are wrong when a version is locked, the cluster cannot know the true time until the retention date.
func (p *Plan) medianClockErrorMax() time.Duration {
	wrong, plausible := map[string]bool{}, false
	for _, e := range p.Faults {
		if e.Kind == fault.ClockSkew || e.Kind == fault.ClockJumps {
			wrong[e.On] = true
			plausible = plausible || time.Duration(e.Amount).Abs() < year // an error of years excuses nothing
		}
	}
	if !plausible || 2*len(wrong) < len(p.Config.Nodes)-len(p.Config.Gateways) {
		return 0
	}
	return hlc.SkewMax
}

// versionsClientConfig returns the client configuration for the versioned bucket.
func (r *simulation) versionsClientConfig() workload.Config {
	c := r.clientConfig()
	c.Bucket, c.Key = versionsBucket, auth.KeyID(r.versionsKey.ID)
	c.Secret = auth.Secret(r.versionsKey.Secret)
	return c
}

func (r *simulation) settleDuration() time.Duration {
	if d := r.plan.Config.Settle; d > 0 {
		return d
	}
	return settleTime
}

func (r *simulation) clientConfig() workload.Config {
	return workload.Config{Sched: r.w.Sched, Env: r.w.Env, Serve: r.w.ServeS3, Nodes: len(r.w.Machines),
		Bucket: bucketName, Region: world.Region, Key: auth.KeyID(r.key.ID),
		Secret: auth.Secret(r.key.Secret), Silent: r.plan.Config.Silent, Level: r.plan.Config.Level,
		Link: wire.Link{Delay: time.Millisecond}, History: r.History}
}

// workloadDeadline returns the virtual time after which clients start no more operations.
func (r *simulation) workloadDeadline() time.Duration {
	if span := r.plan.Config.Span; span > 0 {
		return r.startedAt + span + restartTime
	}
	return r.startedAt + workloadDuration
}

// runWorkload runs all clients while faults are injected.
func (r *simulation) runWorkload(context.Context) error {
	g := rt.NewGroup(r.w.Env, r.w.Env.Background())
	itemsConfig := items.Config{Sched: r.w.Sched, Env: r.w.Env, Serve: r.w.ServeK2V,
		Nodes: len(r.w.Machines), Bucket: bucketName, Region: world.Region, Key: auth.KeyID(r.key.ID),
		Secret: auth.Secret(r.key.Secret), Link: wire.Link{Delay: time.Millisecond}, Seed: r.plan.Seed,
		Steps: r.plan.Items, Until: r.workloadDeadline(), History: r.Items}
	if !r.plan.Config.Focused || len(r.plan.Items) > 0 {
		r.items = items.Start(itemsConfig)
	}
	g.Go("objects", func(context.Context) error {
		c := r.clientConfig()
		c.Until, c.Timeout = r.workloadDeadline(), r.plan.Config.ClientTimeout
		r.Responses = workload.Run(c, newWorkloadPlan(r.plan.Ops))
		return nil
	})
	if r.items != nil {
		g.Go("items", func(context.Context) error { r.items.RunClients(); return nil })
	}
	g.Go("versions", func(context.Context) error {
		if len(r.plan.Versions) > 0 {
			c := r.versionsClientConfig()
			c.Until, c.Timeout = r.workloadDeadline(), r.plan.Config.ClientTimeout
			r.VersionResponses = workload.RunVersions(c, r.Versions, newWorkloadPlan(r.plan.Versions))
		}
		return nil
	})
	if len(r.plan.Archive) > 0 {
		g.Go("archive", func(context.Context) error {
			c := r.archiveClientConfig()
			c.Until, c.Timeout = r.workloadDeadline(), r.plan.Config.ClientTimeout
			workload.Run(c, newWorkloadPlan(r.plan.Archive))
			return nil
		})
	}
	if len(r.plan.Expiring) > 0 {
		g.Go("expiring", func(context.Context) error {
			c := r.expiringClientConfig()
			c.Until, c.Timeout = r.workloadDeadline(), r.plan.Config.ClientTimeout
			workload.RunVersions(c, &r.expiring, newWorkloadPlan(r.plan.Expiring))
			return nil
		})
	}
	return g.Wait()
}

// checkWhileVictimsDown checks that the healthy nodes serve all requests and return every acknowledged write
// while the victims, the nodes with permanent faults, have not recovered.
func (r *simulation) checkWhileVictimsDown() error {
	if len(r.plan.Config.Victims) == 0 || len(r.plan.Ops) == 0 {
		return nil
	}
	if err := r.w.Sched.Run(reconnectTime); err != nil {
		return err
	}
	if !r.survivorsCanConnect() {
		r.w.Env.Sometimes("every open port is among the victims", true)
		return nil
	}
	if r.migrationNeedsVictims() {
		r.w.Env.Sometimes("a change of the layout waits for those who are gone", true)
		return nil
	}
	c := r.clientConfig()
	c.Reachable = r.plan.Config.nonVictimIndexes()
	var since int64
	err := r.w.Do(phaseTimeout, func(context.Context) error {
		since = r.History.Tick()
		if r.plan.Config.SmallDisks.Capacity == 0 { // a full cluster cannot free space without the victims
			workload.Run(c, newWorkloadPlan(r.plan.Late))
		}
		workload.ReadBackAll(c)
		return nil
	})
	r.Violations = append(r.Violations, check.OpsSucceed(r.History, since)...)
	r.Violations = append(r.Violations, check.Durable(r.History, since)...)
	return err
}

// migrationNeedsVictims reports whether a layout migration cannot finish without the victims. That is the
// case if the non-victims that are in sync form less than a read quorum, either of all storage nodes or of
// some partition's replicas.
func (r *simulation) migrationNeedsVictims() bool {
	var newest membership.Status
	var set layout.QuorumSet
	inSync := map[rt.NodeID]bool{}
	for _, i := range r.plan.Config.nonVictimIndexes() {
		m := r.w.Machines[i]
		if m.Down() {
			continue
		}
		c := m.Node.Cluster()
		if v, err := c.GlobalView(); err == nil && v.Live[len(v.Live)-1].Version >= set.Version {
			set, newest = v.Live[len(v.Live)-1], c.Status()
		}
		inSync[m.ID] = m.InSync()
	}
	if !set.HasReadQuorum(func(id rt.NodeID) bool { return inSync[id] }) {
		return true
	}
	if newest.Before == nil {
		return false
	}
	for copies, partitions := range newest.Copies {
		if copies < newest.Before.Params.ReadQuorum() && partitions > 0 {
			return true
		}
	}
	return false
}

// verifyAfterHealing compares the replicas, reads back all data and waits for background work to finish.
func (r *simulation) verifyAfterHealing() error {
	if err := r.checkNoFutureStamps(); err != nil {
		return err
	}
	differ, err := r.awaitConvergence() // first, because the verification triggers read repair
	if err != nil {
		return err
	}
	r.Violations = append(r.Violations, differ...)
	err = r.w.Do(phaseTimeout, func(context.Context) error {
		r.since, _ = workload.ReadBackAll(r.clientConfig())
		if len(r.plan.Versions) > 0 {
			since := workload.ReadBackVersions(r.versionsClientConfig(), r.Versions)
			r.Violations = append(r.Violations, check.VersionLifetimes(r.Versions, since)...)
			r.Violations = append(r.Violations, check.ObjectLocksHold(r.Versions, r.plan.medianClockErrorMax())...)
		}
		if r.items == nil {
			return nil
		}
		lost, err := r.items.Verify()
		r.Violations = append(r.Violations, lost...)
		return err
	})
	if err != nil {
		return err
	}
	steps := []func() error{r.awaitExpiration, r.checkIntegrity, r.awaitUsageAndEvents, r.awaitLateWebhook,
		r.awaitReplication, r.checkRetentionsExpire, r.checkErasure}
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// awaitConvergence compares the replicas. Because garbage collection is still running, a difference counts
// only if it persists for several rounds of anti-entropy.
func (r *simulation) awaitConvergence() (left []check.Violation, err error) {
	for attempt := 0; ; attempt++ {
		replicas, err := r.w.ReplicaSnapshots()
		if err != nil {
			return nil, err
		}
		left = check.ReplicasConverged(replicas)
		if len(left) == 0 || attempt == convergenceChecksMax {
			return left, nil
		}
		if err := r.w.Sched.Run(convergenceInterval); err != nil {
			return nil, err
		}
	}
}

// staysConsistent is the set of destructive faults after which the integrity check must still pass: a lost
// store is empty, corrupt rows are repaired, and an old image contains all data that was synced.
var staysConsistent = map[fault.Kind]bool{fault.LostStore: true, fault.RowRot: true, fault.Rollback: true}

// checkIntegrity runs "granary check" on every node and then checks for leaked rows and blocks. It ignores
// the findings on nodes whose blocks a fault has damaged, because those blocks may not have been repaired
// yet.
func (r *simulation) checkIntegrity() error {
	found, err := r.w.CheckIntegrity()
	for _, v := range found {
		harmed := slices.ContainsFunc(r.plan.Faults, func(e fault.Event) bool {
			return e.Kind.Destructive() && !staysConsistent[e.Kind] && v.Key == "store of "+e.On
		})
		if !harmed {
			r.Violations = append(r.Violations, v)
		}
	}
	if err != nil {
		return err
	}
	left, err := awaitNoLeaks(r.w)
	r.Violations = append(r.Violations, left...)
	return err
}

func (r *simulation) checkHistory() error {
	verdict, err := check.CrossCheck(r.History, stepBudget)
	r.Violations = slices.Concat(r.Violations, verdict.Violations, check.K2VItems(r.Items))
	r.Unknown = len(verdict.Report.Unknown)
	if err != nil {
		return err
	}
	archived, err := check.CrossCheck(&r.archive, stepBudget)
	if r.Violations = append(r.Violations, archived.Violations...); err != nil {
		return err
	}
	back, unknown, err := check.MonotonicReads(r.History, stepBudget)
	r.Violations = append(r.Violations, back...)
	r.Unknown += unknown
	if err != nil {
		return err
	}
	broken, unknown := check.ConditionalWrites(r.History, stepBudget)
	r.Violations = append(r.Violations, broken...)
	r.Unknown += unknown
	if len(verdict.Report.Illegal) > 0 && len(verdict.Violations) == 0 {
		return errors.New("porcupine found a violation that the direct checker did not")
	}
	return nil
}
