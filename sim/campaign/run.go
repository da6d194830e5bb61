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
	"cmp"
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
	"granary/sim/internal/workload"
	"granary/sim/internal/workload/items"
	"granary/sim/model/checker"
	"granary/sim/net"
	"granary/sim/sched"
	"granary/sim/wire"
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
	// mail, identities, households, rollbacks, ledgers, space and the model have none, and neither has a single node.
	Disaster bool
	// TinyLimits sets Config.TinyLimits in every plan, not just some. It can be combined with all other options.
	TinyLimits bool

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
	// MailFormat, if not 0, is the format of the account in every mail seed.
	MailFormat int
	// Clocks makes clocks wrong by years in every seed, not just some. It also applies to focused plans.
	Clocks bool
	// Background adds a webhook and a bucket with lifecycle rules; by default only some seeds have them.
	Background bool
	// SmallDisks makes the nodes run out of space in every seed, also with Swarm.
	SmallDisks bool
	// Replication replicates every bucket to an external store. No seed does so by default.
	Replication bool
	// NoCongestion omits the fault.Congestion that some seeds have by default.
	NoCongestion bool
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
	Model            *checker.History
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
	r := &Result{
		Seed:     p.Seed,
		Plan:     p,
		History:  &check.History{RepeatsWrites: p.Config.Operators.PreviousLevel},
		Model:    &checker.History{},
		Items:    &check.ItemHistory{Replicas: p.Config.Replicas},
		Versions: &check.VersionHistory{},
		Mail:     &check.MailHistory{},
	}
	options, err := p.worldOptions(o)
	if err != nil {
		r.Err = err
		return r
	}
	run := &simulation{
		Result: r,
		plan:   p,
		calls:  callDelayer{LateCalls: p.Config.LateCalls, referenceDelayMax: p.Config.ReferenceDelayMax},
	}
	if p.Config.delaysCalls() {
		options.Intercept = run.calls.intercept
	}
	w, err := world.New(options)
	if err != nil {
		r.Err = err
		return r
	}
	defer w.Close()
	run.w = w
	exposure := w.WatchExposure()
	r.Err = run.runPhases()
	r.Violations = append(exposure.Violations, r.Violations...)
	if run.blocks != nil { // first, because they are usually the cause of the others
		r.Violations = append(run.blocks.Violations, r.Violations...)
	}
	r.Hash = w.Sched.TraceHash()
	r.Events = w.Sched.EventCount()
	r.Virtual = w.Sched.Now()
	r.Sometimes = w.Sched.RareStateCounts()
	r.Trace = w.Sched.RecordedEvents()
	r.Checkpoints = w.Sched.HashCheckpoints()
	r.Ops += len(r.History.Ops) + len(r.Items.Ops) + len(r.Versions.Ops) + len(r.Mail.Ops) + len(run.archive.Ops) +
		len(r.Model.Ops)
	return r
}

// simulation is the state of one execution of a plan.
type simulation struct {
	*Result
	w      *world.World
	plan   *Plan
	faults *world.Faults
	calls  callDelayer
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

func (sim *simulation) runPhases() error {
	if err := sim.w.FormCluster(); err != nil {
		return fmt.Errorf("form the cluster: %w", err)
	}
	if sim.plan.Config.Topic == modelTopic {
		return sim.runModel()
	}
	if sim.plan.Config.Topic == ledgerTopic {
		return sim.runLedger()
	}
	if sim.plan.Config.Topic == spaceTopic {
		return sim.runSpace()
	}
	if sim.plan.Config.Mail {
		return sim.runMail()
	}
	if len(sim.plan.Config.Credentials) > 0 {
		return sim.runIdentity()
	}
	if sim.plan.Config.Household.isEnabled() {
		return sim.runHousehold()
	}
	if sim.plan.Config.Rollback.isEnabled() {
		return sim.runRollback()
	}
	var err error
	if sim.key, err = sim.w.MakeBucket(bucketName); err != nil {
		return fmt.Errorf("make the bucket: %w", err)
	}
	if err := sim.setConsistency(); err != nil {
		return fmt.Errorf("set the bucket's level: %w", err)
	}
	if err := sim.enableVersioning(); err != nil {
		return fmt.Errorf("keep versions: %w", err)
	}
	if err := sim.configureBackgroundWork(); err != nil {
		return fmt.Errorf("configure lifecycle rules and notifications: %w", err)
	}
	if err := sim.configureErasure(); err != nil {
		return fmt.Errorf("configure erasure coding: %w", err)
	}
	if err := sim.fillDisks(); err != nil {
		return fmt.Errorf("fill the disks: %w", err)
	}
	sim.startedAt = sim.w.Sched.Now()
	sim.faults = sim.w.InjectFaults(sim.plan.Faults)
	for _, change := range sim.plan.Config.Erasure.Changes {
		sim.faults.ChangeCode(change.At, change.Code)
	}
	if span := sim.plan.Config.Span; span > 0 {
		sim.w.Sched.After(span, sim.faults.HealTemporary)
	}
	stopWatching := sim.watchMissingCopies()
	restoreLinks := sim.scheduleLinkChanges()
	err = sim.w.Do(phaseTimeout, sim.runWorkload)
	restoreLinks()
	sim.Faults = sim.faults.Counts()
	if err != nil {
		return fmt.Errorf("workload: %w", err)
	}
	if err := sim.checkNoFutureStamps(); err != nil {
		return err
	}
	if sim.plan.Config.SafetyOnly {
		return sim.checkSafetyOnly()
	}
	sim.faults.HealTemporary()
	sim.webhook.healed, sim.destination.healed = true, true
	if err := sim.checkWhileVictimsDown(); err != nil {
		return fmt.Errorf("without %v: %w", sim.plan.Config.Victims, err)
	}
	if err := sim.healAll(); err != nil {
		return err
	}
	if err := scrubAndSettle(sim.w, sim.settleDuration()); err != nil {
		return err
	}
	stopWatching()
	if err := sim.checkLastingHang(); err != nil {
		return fmt.Errorf("with a disk that hangs: %w", err)
	}
	if err := sim.emptyDisks(); err != nil {
		return fmt.Errorf("empty the disks: %w", err)
	}
	if err := sim.verifyAfterHealing(); err != nil {
		return fmt.Errorf("after everything was healed: %w", err)
	}
	sim.checkNoDuplicates()
	sim.Violations = slices.Concat(sim.Violations, check.Durable(sim.History, sim.since),
		check.OpsSucceed(sim.History, sim.since))
	if err := sim.checkHistory(); err != nil || len(sim.Violations) > 0 {
		return err
	}
	if err := sim.checkAddressChange(); err != nil {
		return fmt.Errorf("after all addresses have changed: %w", err)
	}
	if err := sim.checkRelayReplacement(); err != nil {
		return fmt.Errorf("replace the only node with an open port: %w", err)
	}
	if err := sim.checkBrokenLinks(); err != nil {
		return fmt.Errorf("with a broken link: %w", err)
	}
	return sim.checkDisaster()
}

// healAll ends all faults and waits until all nodes are in sync with the same layout.
func (sim *simulation) healAll() error {
	sim.faults.HealAll()
	sim.w.ResumeAntiEntropy()
	settled := func() bool { return !sim.faults.OperatorBusy() && sim.w.LayoutSettled() }
	if err := sim.w.Sched.RunUntil(phaseTimeout, settled); err != nil {
		return fmt.Errorf("the layout change does not complete after the healing:%s\n%w",
			sim.w.DescribeMigration(), err)
	}
	return sim.confirmRecovery()
}

// confirmRecovery resumes lifecycle rules and replication if a restore or the loss of a node has paused them.
func (sim *simulation) confirmRecovery() error {
	if !sim.w.AwaitsConfirmation() {
		return nil
	}
	if err := sim.w.Do(phaseTimeout, sim.w.ConfirmRecovery); err != nil {
		return fmt.Errorf("confirm the recovery: %w", err)
	}
	return nil
}

// setConsistency sets the main bucket's consistency level and waits for it to reach all nodes.
func (sim *simulation) setConsistency() error {
	if sim.plan.Config.Level == "" {
		return nil
	}
	level, err := table.ParseConsistency(string(sim.plan.Config.Level))
	if err != nil {
		return err
	}
	if err := sim.w.SetConsistency(bucketName, level); err != nil {
		return err
	}
	return sim.w.Sched.Run(propagationTime)
}

// promisedLevel returns the consistency level that holds for the main bucket throughout the run.
func (c *Config) promisedLevel() check.ConsistencyLevel {
	if c.Operators.PreviousLevel {
		return cmp.Or(c.Level, check.ReadAfterWrite)
	}
	return cmp.Or(c.Level, check.Monotonic)
}

// enableVersioning creates the versioned bucket and enables versioning on both buckets, if the plan has
// operations on versions.
func (sim *simulation) enableVersioning() (err error) {
	if len(sim.plan.Versions) == 0 {
		return nil
	}
	if sim.versionsKey, err = sim.w.MakeBucket(versionsBucket); err != nil {
		return err
	}
	return errors.Join(sim.w.SetVersioning(bucketName, bucket.Versioned),
		sim.w.SetVersioning(versionsBucket, bucket.Versioned), sim.w.EnableObjectLock(versionsBucket))
}

// medianClockErrorMax returns the error that the plan's faults may cause in the cluster's median clock. If most clocks
// are wrong when a version is locked, the cluster cannot know the true time until the retention date.
func (p *Plan) medianClockErrorMax() time.Duration {
	wrong, plausible := map[string]bool{}, false
	for _, e := range p.Faults {
		if e.Kind == fault.ClockSkew || e.Kind == fault.ClockJumps || e.Kind == fault.VMPause {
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
func (sim *simulation) versionsClientConfig() workload.Config {
	c := sim.clientConfig()
	c.Bucket, c.Key = versionsBucket, auth.KeyID(sim.versionsKey.ID)
	c.Secret = auth.Secret(sim.versionsKey.Secret)
	return c
}

func (sim *simulation) settleDuration() time.Duration {
	if d := sim.plan.Config.Settle; d > 0 {
		return d
	}
	return settleTime
}

func (sim *simulation) clientConfig() workload.Config {
	return workload.Config{
		Sched:   sim.w.Sched,
		Env:     sim.w.Env,
		Serve:   sim.w.ServeS3,
		Nodes:   len(sim.w.Machines),
		Bucket:  bucketName,
		Region:  world.Region,
		Key:     auth.KeyID(sim.key.ID),
		Secret:  auth.Secret(sim.key.Secret),
		Silent:  sim.plan.Config.Silent,
		Level:   sim.plan.Config.promisedLevel(),
		Link:    wire.Link{Delay: time.Millisecond},
		History: sim.History,
	}
}

// workloadDeadline returns the virtual time after which clients start no more operations.
func (sim *simulation) workloadDeadline() time.Duration {
	if span := sim.plan.Config.Span; span > 0 {
		return sim.startedAt + span + restartTime
	}
	return sim.startedAt + workloadDuration
}

// runWorkload runs all clients while faults are injected.
func (sim *simulation) runWorkload(context.Context) error {
	g := rt.NewGroup(sim.w.Env, sim.w.Env.Background())
	itemsConfig := items.Config{
		Sched:   sim.w.Sched,
		Env:     sim.w.Env,
		Serve:   sim.w.ServeK2V,
		Nodes:   len(sim.w.Machines),
		Bucket:  bucketName,
		Region:  world.Region,
		Key:     auth.KeyID(sim.key.ID),
		Secret:  auth.Secret(sim.key.Secret),
		Link:    wire.Link{Delay: time.Millisecond},
		Seed:    sim.plan.Seed,
		Steps:   sim.plan.Items,
		Until:   sim.workloadDeadline(),
		History: sim.Items,
	}
	itemsConfig.Updates = sim.plan.Config.ItemUpdates
	if !sim.plan.Config.Focused || len(sim.plan.Items) > 0 || itemsConfig.Updates > 0 {
		sim.items = items.Start(itemsConfig)
	}
	g.Go("objects", func(context.Context) error {
		c := sim.clientConfig()
		c.Until, c.Timeout = sim.workloadDeadline(), sim.plan.Config.ClientTimeout
		if sim.plan.Config.Topic == linksTopic {
			c.OnGiveUp = sim.reportGiveUp
		}
		sim.Responses = workload.Run(c, newWorkloadPlan(sim.plan.Ops))
		return nil
	})
	if sim.items != nil {
		g.Go("items", func(context.Context) error { sim.items.RunClients(); return nil })
	}
	g.Go("versions", func(context.Context) error {
		if len(sim.plan.Versions) > 0 {
			c := sim.versionsClientConfig()
			c.Until, c.Timeout = sim.workloadDeadline(), sim.plan.Config.ClientTimeout
			sim.VersionResponses = workload.RunVersions(c, sim.Versions, newWorkloadPlan(sim.plan.Versions))
		}
		return nil
	})
	if len(sim.plan.Archive) > 0 {
		g.Go("archive", func(context.Context) error {
			c := sim.archiveClientConfig()
			c.Until, c.Timeout = sim.workloadDeadline(), sim.plan.Config.ClientTimeout
			workload.Run(c, newWorkloadPlan(sim.plan.Archive))
			return nil
		})
	}
	if len(sim.plan.Expiring) > 0 {
		g.Go("expiring", func(context.Context) error {
			c := sim.expiringClientConfig()
			c.Until, c.Timeout = sim.workloadDeadline(), sim.plan.Config.ClientTimeout
			workload.RunVersions(c, &sim.expiring, newWorkloadPlan(sim.plan.Expiring))
			return nil
		})
	}
	return g.Wait()
}

// checkWhileVictimsDown checks that the healthy nodes serve all requests and return every acknowledged write
// while the victims, the nodes with permanent faults, have not recovered.
func (sim *simulation) checkWhileVictimsDown() error {
	if len(sim.plan.Config.Victims) == 0 || len(sim.plan.Ops) == 0 {
		return nil
	}
	if err := sim.w.Sched.Run(reconnectTime); err != nil {
		return err
	}
	if !sim.survivorsCanConnect() {
		sim.w.Env.Sometimes("every open port is among the victims", true)
		return nil
	}
	if sim.migrationNeedsVictims() {
		sim.w.Env.Sometimes("a change of the layout waits for those who are gone", true)
		return nil
	}
	c := sim.clientConfig()
	c.Reachable = sim.plan.Config.nonVictimIndexes()
	var since int64
	err := sim.w.Do(phaseTimeout, func(context.Context) error {
		since = sim.History.Tick()
		if sim.plan.Config.SmallDisks.Capacity == 0 { // a full cluster cannot free space without the victims
			workload.Run(c, newWorkloadPlan(sim.plan.Late))
		}
		workload.ReadBackAll(c)
		return nil
	})
	sim.Violations = append(sim.Violations, check.OpsSucceed(sim.History, since)...)
	sim.Violations = append(sim.Violations, check.Durable(sim.History, since)...)
	return err
}

// migrationNeedsVictims reports whether a layout migration cannot finish without the victims. That is the
// case if the non-victims that are in sync form less than a read quorum, either of all storage nodes or of
// some partition's replicas.
func (sim *simulation) migrationNeedsVictims() bool {
	var newest membership.Status
	var set layout.QuorumSet
	inSync := map[rt.NodeID]bool{}
	for _, i := range sim.plan.Config.nonVictimIndexes() {
		m := sim.w.Machines[i]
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
func (sim *simulation) verifyAfterHealing() error {
	if err := sim.checkNoFutureStamps(); err != nil {
		return err
	}
	differ, err := sim.w.AwaitReplicas(nil) // first, because the verification triggers read repair
	if err != nil {
		return err
	}
	sim.Violations = append(sim.Violations, differ...)
	err = sim.w.Do(phaseTimeout, func(context.Context) error {
		sim.since, _ = workload.ReadBackAll(sim.clientConfig())
		if len(sim.plan.Versions) > 0 {
			since := workload.ReadBackVersions(sim.versionsClientConfig(), sim.Versions)
			sim.Violations = append(sim.Violations, check.VersionLifetimes(sim.Versions, since)...)
			sim.Violations = append(sim.Violations,
				check.ObjectLocksHold(sim.Versions, sim.plan.medianClockErrorMax())...)
		}
		if sim.items == nil {
			return nil
		}
		lost, err := sim.items.Verify()
		sim.Violations = append(sim.Violations, lost...)
		return err
	})
	if err != nil {
		return err
	}
	steps := []func() error{sim.awaitExpiration, sim.checkIntegrity, sim.awaitUsageAndEvents, sim.awaitLateWebhook,
		sim.awaitReplication, sim.checkRetentionsExpire, sim.checkErasure, sim.awaitNoLossReported}
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// awaitConvergence compares the rows of the replicas. It takes the place of World.AwaitReplicas after a loss that
// exceeds the redundancy. Because garbage collection is still running, a difference counts only if it persists for
// several rounds of anti-entropy.
func (sim *simulation) awaitConvergence() (left []check.Violation, err error) {
	for attempt := 0; ; attempt++ {
		replicas, err := sim.w.ReplicaSnapshots()
		if err != nil {
			return nil, err
		}
		left = check.ReplicasConverged(replicas)
		if len(left) == 0 || attempt == convergenceChecksMax {
			return left, nil
		}
		if err := sim.w.Sched.Run(convergenceInterval); err != nil {
			return nil, err
		}
	}
}

// staysConsistent is the set of destructive faults after which the integrity check must still pass: a lost
// store is empty, corrupt rows are repaired, an old image contains all data that was synced, and a restore compares
// its snapshot with the disks.
var staysConsistent = map[fault.Kind]bool{
	fault.LostStore:       true,
	fault.RowRot:          true,
	fault.Rollback:        true,
	fault.RestoreSnapshot: true,
}

// checkIntegrity runs "granary check" on every node and then checks for leaked rows and blocks. It ignores
// the findings on nodes whose blocks a fault has damaged, because those blocks may not have been repaired
// yet.
func (sim *simulation) checkIntegrity() error {
	found, err := sim.w.CheckIntegrity()
	for _, v := range found {
		harmed := slices.ContainsFunc(sim.plan.Faults, func(e fault.Event) bool {
			return e.Kind.Destructive() && !staysConsistent[e.Kind] && v.Key == "store of "+e.On
		})
		if !harmed {
			sim.Violations = append(sim.Violations, v)
		}
	}
	if err != nil {
		return err
	}
	left, err := sim.w.AwaitNoLeaks()
	sim.Violations = append(sim.Violations, left...)
	sim.checkScrubFindings()
	return err
}

// checkScrubFindings reports the mismatches that the row scrub has repaired, which the other checks no longer see.
// Content may be left without a row if a node regains a partition between two batches of dropping it, or if a transfer
// is interrupted between the content and the row. A campaign's data takes several batches or messages only with tiny
// limits. No row may ever lose its content.
func (sim *simulation) checkScrubFindings() {
	s := sim.w.Sched
	mismatches := s.Counter("table_part_mismatches_total")

	v := check.Violation{Kind: check.Inconsistent, Op: -1, By: -1, Key: "rows"}
	switch {
	case s.RareStateCounts()["scrub found a row without its content"] > 0:
		v.Text = "the scrub found rows without their content"
	case mismatches > 0 && !sim.plan.Config.TinyLimits:
		v.Text = fmt.Sprintf("the scrub found %v pieces of content without a row", mismatches)
	default:
		return
	}
	sim.Violations = append(sim.Violations, v)
}

func (sim *simulation) checkHistory() error {
	verdict, err := check.CrossCheck(sim.History, stepBudget)
	sim.Violations = slices.Concat(sim.Violations, verdict.Violations, check.K2VItems(sim.Items))
	sim.Unknown = len(verdict.Report.Unknown)
	if err != nil {
		return err
	}
	archived, err := check.CrossCheck(&sim.archive, stepBudget)
	if sim.Violations = append(sim.Violations, archived.Violations...); err != nil {
		return err
	}
	for _, h := range []*check.History{sim.History, &sim.archive} {
		back, unknown, err := check.MonotonicReads(h, stepBudget)
		sim.Violations = append(sim.Violations, back...)
		sim.Unknown += unknown
		if err != nil {
			return err
		}
	}
	broken, unknown := check.ConditionalWrites(sim.History, stepBudget)
	sim.Violations = append(sim.Violations, broken...)
	sim.Unknown += unknown
	if len(verdict.Report.Illegal) > 0 && len(verdict.Violations) == 0 {
		return errors.New("porcupine found a violation that the direct checker did not")
	}
	return nil
}
