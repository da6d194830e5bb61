// Package campaign runs whole simulations. A seed becomes a [Plan]: a cluster of 3 to 7 nodes, workloads and
// faults, as data that can be written, read, made smaller and run again. Checkers judge the history of the
// clients. After everything is healed, every acknowledged object is read again.
package campaign

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/store/bucket"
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
	// limit is the virtual time in which the clients must end, and also the time in which the verification
	// must end.
	limit = 30 * time.Minute
	// work is the virtual time after which clients start no more operations. Clients of a node that is gone
	// for good wait long for every answer.
	work = 5 * time.Minute
	// settle is the virtual time between the healing and the verification: enough for a few rounds of
	// anti-entropy.
	settle = time.Minute
	// grace is the virtual time from the healing of all but the victims until everything must succeed: enough
	// for the nodes to reconnect.
	grace = 30 * time.Second
	// spread is the virtual time after which every node uses a bucket's new settings.
	spread = 15 * time.Second
	// differEvery is the virtual time between two comparisons of the replicas. differLooks is the maximum
	// number of repeated comparisons.
	differEvery = 10 * time.Second
	differLooks = 30
	// stepBudget bounds porcupine's search for one key, in steps of the model.
	stepBudget = 200_000

	bucketName = "bucket"
	// versionsBucket has objects whose versions clients know.
	versionsBucket = "versions"
)

// Options choose what is drawn and what is recorded. Campaigns use the zero value.
type Options struct {
	Ops     int           // operations on objects; 0: 300 to 450
	Span    time.Duration // over which clients work and faults come; 0: a minute
	Mutants []string      // protocol steps to break
	Calm    bool          // no faults
	Always  []fault.Kind  // kinds of faults that every seed has
	Resting bool          // anti-entropy is off until all is healed; by default only in some seeds
	Collect bool          // tombstones are collected soon; by default only in some seeds
	Items   bool          // only K2V clients, and more of them
	// Versions has buckets keep versions; by default only in some seeds.
	Versions bool
	Locks    bool // as Versions; versions are locked, too
	Mail     bool // only mail servers and their clients
	// Background adds a webhook and a bucket with lifecycle rules; by default only some seeds have them.
	Background bool
	Log        func(sched.Line)
	Observe    func(net.Event) // sees every message
	Window     [2]uint64       // events to record; see sched.Options
}

// Result is the outcome of a simulation.
type Result struct {
	Seed    uint64
	Plan    *Plan
	Hash    uint64
	Events  uint64
	Virtual time.Duration
	Ops     int
	Answers workload.Stats
	// VersionAnswers are those to the clients that know versions.
	VersionAnswers workload.Stats
	Faults         map[fault.Kind]int
	Sometimes      map[string]int
	Violations     []check.Violation
	Unknown        int   // number of keys for which porcupine found no verdict
	Err            error // the run failed, or the checkers disagreed
	History        *check.History
	Items          *check.ItemHistory
	Versions       *check.VersionHistory
	Mail           *check.MailHistory
	Trace          []string      // the events of Options.Window
	Checks         []uint64      // hash checkpoints
	begun          time.Duration // when the clients and the faults began
}

// Failed reports whether the simulation found anything wrong.
func (r *Result) Failed() bool { return r.Err != nil || len(r.Violations) > 0 }

// Seed runs the simulation of a seed. The result is a pure function of seed and options.
func Seed(seed uint64, o Options) *Result { return Run(Draw(seed, o), o) }

// Run runs a plan in three phases.
//
//  1. Clients of objects and items work while faults happen.
//  2. All faults heal except for the permanent ones. If the plan has victims, everything asked of the other
//     nodes must succeed, and they must have every acknowledged write.
//  3. All faults heal. The replicas must become equal, and everything is verified through every node.
//     Background work must finish: expiration, garbage collection, notifications and retentions.
//
// The result is a pure function of the plan. Of the options, only those for recording are used.
func Run(p *Plan, o Options) *Result {
	r := &Result{Seed: p.Seed, Plan: p, History: &check.History{},
		Items: &check.ItemHistory{}, Versions: &check.VersionHistory{}, Mail: &check.MailHistory{}}
	options, err := p.world(o)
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
	run := &run{Result: r, w: w, plan: p}
	r.Err = run.all()
	r.Hash, r.Events, r.Virtual = w.Sched.Hash(), w.Sched.EventCount(), w.Sched.Now()
	r.Sometimes, r.Trace, r.Checks = w.Sched.Sometimes(), w.Sched.Events(), w.Sched.Checkpoints()
	r.Ops = len(r.History.Ops) + len(r.Items.Ops) + len(r.Versions.Ops) + len(r.Mail.Ops)
	return r
}

// run is a running simulation.
type run struct {
	*Result
	w      *world.World
	plan   *Plan
	faults *fault.Injector
	items  *items.Run
	key    bucket.Key
	since  int64 // event number at the start of the last phase

	versionsKey bucket.Key // of the bucket with versions

	expiringKey bucket.Key // of the bucket with lifecycle rules
	expiring    check.VersionHistory
	webhook     webhook
}

func (r *run) all() error {
	if err := r.w.Form(); err != nil {
		return fmt.Errorf("form the cluster: %w", err)
	}
	if r.plan.Config.Mail {
		return r.mail()
	}
	var err error
	if r.key, err = r.w.MakeBucket(bucketName); err != nil {
		return fmt.Errorf("make the bucket: %w", err)
	}
	if err := r.level(); err != nil {
		return fmt.Errorf("set the bucket's level: %w", err)
	}
	if err := r.versioned(); err != nil {
		return fmt.Errorf("keep versions: %w", err)
	}
	if err := r.configureBackgroundWork(); err != nil {
		return fmt.Errorf("configure lifecycle rules and notifications: %w", err)
	}
	r.begun = r.w.Sched.Now()
	r.faults = fault.Start(r.w, r.plan.Faults)
	err = r.w.Do(limit, r.work)
	r.Faults = r.faults.Counts()
	if err != nil {
		return fmt.Errorf("workload: %w", err)
	}
	r.faults.Heal()
	r.webhook.healed = true
	if err := r.live(); err != nil {
		return fmt.Errorf("without %v: %w", r.plan.Config.Victims, err)
	}
	if err := r.heal(); err != nil {
		return err
	}
	if err := scrubAndSettle(r.w, r.settle()); err != nil {
		return err
	}
	if err := r.rest(); err != nil {
		return fmt.Errorf("after everything was healed: %w", err)
	}
	return r.judge()
}

// heal ends all faults, and waits until all nodes are in sync with one layout.
func (r *run) heal() error {
	r.faults.HealAll()
	r.w.Wake()
	settled := func() bool { return !r.faults.Busy() && r.w.Settled() }
	if err := r.w.Sched.RunUntil(limit, settled); err != nil {
		return fmt.Errorf("the layout change does not complete after the healing:%s\n%w", r.w.Progress(), err)
	}
	return nil
}

// level sets the consistency level of the bucket, and waits until all nodes know it.
func (r *run) level() error {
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
	return r.w.Sched.Run(spread)
}

// versioned has both buckets keep versions, if the plan has operations on them.
func (r *run) versioned() (err error) {
	if len(r.plan.Versions) == 0 {
		return nil
	}
	if r.versionsKey, err = r.w.MakeBucket(versionsBucket); err != nil {
		return err
	}
	return errors.Join(r.w.SetVersioning(bucketName, bucket.Versioned),
		r.w.SetVersioning(versionsBucket, bucket.Versioned), r.w.SetObjectLock(versionsBucket))
}

// clockError returns how wrong the clocks of most nodes may be at once. If that is so when a version is
// locked, nobody can tell how long it is until the date.
func (p *Plan) clockError() time.Duration {
	wrong := map[string]bool{}
	for _, e := range p.Faults {
		if e.Kind == fault.Clock || e.Kind == fault.ClockJumps {
			wrong[e.On] = true
		}
	}
	if 2*len(wrong) < len(p.Config.Nodes)-len(p.Config.Gateways) {
		return 0
	}
	return hlc.SkewMax
}

// versionsClients are those of the bucket with versions.
func (r *run) versionsClients() workload.Config {
	c := r.clients()
	c.Bucket, c.Key = versionsBucket, auth.KeyID(r.versionsKey.ID)
	c.Secret = auth.Secret(r.versionsKey.Secret)
	return c
}

func (r *run) settle() time.Duration {
	if d := r.plan.Config.Settle; d > 0 {
		return d
	}
	return settle
}

func (r *run) clients() workload.Config {
	return workload.Config{Sched: r.w.Sched, Env: r.w.Env, Serve: r.w.Serve, Nodes: len(r.w.Machines),
		Bucket: bucketName, Region: world.Region, Key: auth.KeyID(r.key.ID),
		Secret: auth.Secret(r.key.Secret), Silent: r.plan.Config.Silent, Level: r.plan.Config.Level,
		Link: wire.Link{Delay: time.Millisecond}, History: r.History}
}

// work runs the clients under faults.
func (r *run) work(context.Context) error {
	r.items = items.Start(items.Config{Sched: r.w.Sched, Env: r.w.Env, Serve: r.w.ServeK2V,
		Nodes: len(r.w.Machines), Bucket: bucketName, Region: world.Region, Key: auth.KeyID(r.key.ID),
		Secret: auth.Secret(r.key.Secret), Link: wire.Link{Delay: time.Millisecond}, Seed: r.plan.Seed,
		Steps: r.plan.Items, Until: r.begun + work, History: r.Items})
	g := rt.NewGroup(r.w.Env, r.w.Env.Background())
	g.Go("objects", func(context.Context) error {
		c := r.clients()
		c.Until = r.begun + work
		r.Answers = workload.Run(c, objects(r.plan.Ops))
		return nil
	})
	g.Go("items", func(context.Context) error { r.items.Do(); return nil })
	g.Go("versions", func(context.Context) error {
		if len(r.plan.Versions) > 0 {
			c := r.versionsClients()
			c.Until = r.begun + work
			r.VersionAnswers = workload.RunVersions(c, r.Versions, objects(r.plan.Versions))
		}
		return nil
	})
	if len(r.plan.Expiring) > 0 {
		g.Go("expiring", func(context.Context) error {
			c := r.expiringClients()
			c.Until = r.begun + work
			workload.RunVersions(c, &r.expiring, objects(r.plan.Expiring))
			return nil
		})
	}
	return g.Wait()
}

// live is the phase without the victims.
func (r *run) live() error {
	if len(r.plan.Config.Victims) == 0 || len(r.plan.Ops) == 0 {
		return nil
	}
	if err := r.w.Sched.Run(grace); err != nil {
		return err
	}
	if r.waits() {
		r.w.Env.Sometimes("a change of the layout waits for those who are gone", true)
		return nil
	}
	c := r.clients()
	c.At = r.plan.Config.core()
	var since int64
	err := r.w.Do(limit, func(context.Context) error {
		since = r.History.Tick()
		workload.Run(c, objects(r.plan.Late))
		workload.Verify(c)
		return nil
	})
	r.Violations = append(r.Violations, check.Alive(r.History, since)...)
	r.Violations = append(r.Violations, check.Durable(r.History, since)...)
	return err
}

// waits reports whether a layout change cannot finish without the victims. That is so if too few of the other
// nodes hold the data that the layout gives them: fewer than a read quorum of all storing nodes, or of the
// replicas of some partition.
func (r *run) waits() bool {
	var newest membership.Status
	var set layout.Set
	whole := map[rt.NodeID]bool{}
	for _, i := range r.plan.Config.core() {
		m := r.w.Machines[i]
		if m.Down() {
			continue
		}
		c := m.Node.Cluster()
		if v, err := c.GlobalView(); err == nil && v.Live[len(v.Live)-1].Version >= set.Version {
			set, newest = v.Live[len(v.Live)-1], c.Status()
		}
		whole[m.ID] = m.Whole()
	}
	if !set.Reads(func(id rt.NodeID) bool { return whole[id] }) {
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

// rest compares the replicas, verifies everything, and waits for the background work.
func (r *run) rest() error {
	differ, err := r.differ() // before the verification, whose reads repair rows
	if err != nil {
		return err
	}
	r.Violations = append(r.Violations, differ...)
	err = r.w.Do(limit, func(context.Context) error {
		r.since, _ = workload.Verify(r.clients())
		if len(r.plan.Versions) > 0 {
			since := workload.VerifyVersions(r.versionsClients(), r.Versions)
			r.Violations = append(r.Violations, check.Versions(r.Versions, since)...)
			r.Violations = append(r.Violations, check.Locked(r.Versions, r.plan.clockError())...)
		}
		lost, err := r.items.End()
		r.Violations = append(r.Violations, lost...)
		return err
	})
	if err != nil {
		return err
	}
	steps := []func() error{r.awaitExpiration, r.sound, r.awaitUsageAndEvents, r.awaitRetentions}
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// differ compares the replicas. Garbage collection goes on meanwhile, so a difference counts only if it is
// still there after some rounds of anti-entropy.
func (r *run) differ() (left []check.Violation, err error) {
	for look := 0; ; look++ {
		replicas, err := r.w.Replicas()
		if err != nil {
			return nil, err
		}
		left = check.Converged(replicas)
		if len(left) == 0 || look == differLooks {
			return left, nil
		}
		if err := r.w.Sched.Run(differEvery); err != nil {
			return nil, err
		}
	}
}

// staysConsistent has the harmful faults after which a check must still find nothing. A lost store is empty,
// rotten rows are repaired, and an old image has everything that was synced.
var staysConsistent = map[fault.Kind]bool{fault.LostStore: true, fault.RowRot: true, fault.SetBack: true}

// sound checks the data of every node, as granary check does. Damaged blocks are excused, since nothing has
// repaired them; damaged rows are not.
func (r *run) sound() error {
	unsound, err := r.w.Check()
	for _, v := range unsound {
		harmed := slices.ContainsFunc(r.plan.Faults, func(e fault.Event) bool {
			return e.Kind.Harms() && !staysConsistent[e.Kind] && v.Key == "store of "+e.On
		})
		if !harmed {
			r.Violations = append(r.Violations, v)
		}
	}
	if err != nil {
		return err
	}
	left, err := leaks(r.w)
	r.Violations = append(r.Violations, left...)
	return err
}

func (r *run) judge() error {
	verdict, err := check.Agree(r.History, stepBudget)
	r.Violations = slices.Concat(r.Violations, verdict.Violations, check.Durable(r.History, r.since),
		check.Alive(r.History, r.since), check.Items(r.Items))
	r.Unknown = len(verdict.Report.Unknown)
	if err != nil {
		return err
	}
	back, unknown, err := check.Registers(r.History, stepBudget)
	r.Violations = append(r.Violations, back...)
	r.Unknown += unknown
	if err != nil {
		return err
	}
	broken, unknown := check.Conditions(r.History, stepBudget)
	r.Violations = append(r.Violations, broken...)
	r.Unknown += unknown
	if len(verdict.Report.Illegal) > 0 && len(verdict.Violations) == 0 {
		return errors.New("porcupine found a violation that the direct checker did not")
	}
	return nil
}

// window returns the period that a picture shows: around the first violation, at most half a minute.
func (r *Result) window() (from, to time.Duration) {
	from, to = r.begun, r.Virtual
	for _, v := range r.Violations {
		if v.Op < 0 || v.Op >= len(r.History.Ops) {
			continue
		}
		op := &r.History.Ops[v.Op]
		from, to = op.CalledAt, op.ReturnedAt
		if op.Return == check.Forever {
			to = from + 10*time.Second
		}
		if v.By >= 0 {
			from = min(from, r.History.Ops[v.By].CalledAt)
		}
		break
	}
	return max(from-time.Second, to-30*time.Second, 0), to + time.Second
}

// Keys returns the keys with violations, sorted.
func (r *Result) Keys() []string {
	keys := map[string]bool{}
	for _, v := range r.Violations {
		keys[v.Key] = true
	}
	return slices.Sorted(maps.Keys(keys))
}
