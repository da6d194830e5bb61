package gc

import (
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/job"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/repair"
	"granary/core/store/table/replica"
)

// JobName is the name of the garbage collection job.
const JobName = "gc"

var jobSpec = job.Declare(job.Spec{
	Name:        JobName,
	Unit:        "hash prefixes with garbage",
	CanThrottle: true,
	Speed:       repair.SyncSpeed,
})

// Config holds the dependencies and settings of a Collector.
type Config struct {
	Env      rt.Env
	Clock    *hlc.Clock
	Rows     *replica.Store
	Repair   *repair.Repairer
	Topology repair.Topology
	Endpoint *rpc.Endpoint
	Jobs     *job.Registry
	// MinAge is the minimum age of a closed timestamp; zero disables garbage collection. Interval is the mean
	// time between passes.
	MinAge, Interval time.Duration
}

const (
	// purgePause is the pause between consecutive transactions that purge tombstones.
	purgePause = 10 * time.Millisecond
	// slowdownMax is the largest factor by which failed passes lengthen the interval between passes.
	slowdownMax = 8
	// A round often fails just after a replica has started: the replica may still be catching up, or several may run
	// their overdue rounds at once and supersede each other. It may not stay online for long, so up to returnRetries
	// failed passes are then repeated after about returnRetryInterval.
	returnRetries       = 4
	returnRetryInterval = 3 * time.Minute
)

// Collector purges this node's tombstones up to the purge mark, and coordinates the GC rounds that raise the
// GC watermark.
type Collector struct {
	Config
	job      *job.Job
	failures int // consecutive failed passes

	lock rt.Locker
	// offline holds the replicas that were disconnected when a round of the latest pass failed.
	offline map[rt.NodeID]bool
	// retriesLeft is the number of early retries that remain since one of them has returned, or this node has started.
	retriesLeft int
}

// New returns a node's collector and registers its RPC handlers with the endpoint.
func New(cfg Config) *Collector {
	c := &Collector{
		Config:      cfg,
		lock:        cfg.Env.NewLock(),
		offline:     map[rt.NodeID]bool{},
		retriesLeft: returnRetries,
	}
	if cfg.MinAge > 0 {
		c.job = cfg.Jobs.NewJob(jobSpec)
	}
	rpc.Handle(cfg.Endpoint, methodCloseTimestamp, c.handleCloseTimestamp)
	rpc.Handle(cfg.Endpoint, methodRaiseWatermark, c.handleRaiseWatermark)
	rpc.Handle(cfg.Endpoint, methodExpedite, c.handleExpedite)
	rpc.Handle(cfg.Endpoint, methodConfirmRanges, c.handleConfirmRanges)
	rpc.Handle(cfg.Endpoint, methodDeleteRanges, c.handleDeleteRanges)
	return c
}

// Start starts the periodic collection passes, unless garbage collection is disabled.
func (c *Collector) Start(g *rt.Group) {
	if c.job != nil {
		c.job.StartEvery(g, c.nextInterval, c.runPass)
	}
}

// nextInterval returns the delay before the next pass, with exponential backoff after failures.
func (c *Collector) nextInterval() time.Duration {
	_, every := c.currentSettings()
	backoff := rt.Backoff{Min: every, Max: slowdownMax * every}
	delay := backoff.Delay(c.failures)

	c.lock.Lock()
	defer c.lock.Unlock()
	if c.failures > 0 && c.retriesLeft > 0 {
		c.retriesLeft--
		delay = min(delay, returnRetryInterval)
	}
	return rt.Jitter(c.Env.Rand("table/tombstones"), delay)
}

// OnHeartbeat starts a pass if the last one failed while the sender was offline. A round needs all replicas, and the
// periodic passes would rarely meet one that runs for only part of the day. It does not block.
func (c *Collector) OnHeartbeat(from rt.NodeID) {
	c.lock.Lock()
	defer c.lock.Unlock()
	if c.offline[from] {
		delete(c.offline, from)
		c.retriesLeft = returnRetries
		c.job.Wake()
	}
}

// recordOfflineReplicas makes OnHeartbeat watch for the disconnected replicas of a failed round.
func (c *Collector) recordOfflineReplicas(groups []ReplicaGroup) {
	for _, g := range groups {
		for _, id := range g.Set.Nodes {
			if id == c.Env.Self() || c.Endpoint.Connected(id) {
				continue
			}
			c.lock.Lock()
			c.offline[id] = true
			c.lock.Unlock()
		}
	}
}

// runPass runs one collection pass and updates the count of consecutive failures.
func (c *Collector) runPass(ctx context.Context) error {
	c.lock.Lock()
	clear(c.offline)
	c.lock.Unlock()

	err := c.CollectOnce(ctx)
	c.failures++
	if err == nil {
		c.failures = 0
		c.lock.Lock()
		c.retriesLeft = 0
		c.lock.Unlock()
	}
	return err
}

// CollectOnce purges the tombstones below the purge marks, and runs a GC round for the hash prefixes that have
// sufficiently old tombstones above the watermark. It then collects the deleted rows of the global tables.
//
// Errors: the errors of failed rounds, which name the unreachable replicas.
func (c *Collector) CollectOnce(ctx context.Context) error {
	minAge, _ := c.currentSettings()
	at := c.Clock.Present().Add(-minAge)
	var due []layout.Prefix
	from := layout.Prefix(0)
	for more := true; more; {
		var aged []replica.PrefixTombstones
		var err error
		if aged, more, err = c.Rows.SummarizeTombstones(from); err != nil {
			return err
		}

		var purgeable []layout.Prefix
		for _, summary := range aged {
			from = summary.Prefix + 1
			if summary.Purgeable {
				purgeable = append(purgeable, summary.Prefix)
			}
			if summary.Oldest > 0 && c.roundIsDue(summary.Prefix, summary.Oldest, at, minAge/4) {
				due = append(due, summary.Prefix)
			}
		}

		if err := errors.Join(c.PurgeTombstones(ctx, purgeable...), c.throttle(ctx, 0)); err != nil {
			return err
		}
	}

	c.job.BeginPass(int64(len(due)))
	var fails []error
	// A failed round does not end the pass, because an unreachable replica affects only its own prefixes.
	for page := range slices.Chunk(due, c.Env.BatchLimit("gc: prefixes per round", prefixesMax)) {
		groups := c.groupByReplicaSet(page)
		if err := c.RunRound(ctx, groups, at); err != nil {
			c.recordOfflineReplicas(groups)
			fails = append(fails, err)
		}
		if err := c.job.WaitWhilePaused(ctx); err != nil {
			return err
		}
	}
	return errors.Join(append(fails, c.collectGlobalRows(ctx, at))...)
}

// PurgeTombstones removes the tombstones of hash prefixes up to their purge marks, in small, throttled
// transactions.
func (c *Collector) PurgeTombstones(ctx context.Context, prefixes ...layout.Prefix) (err error) {
	for next := (replica.PurgeCursor{Prefixes: prefixes}); err == nil && len(next.Prefixes) > 0; {
		var written int64
		began := c.Env.Now()
		if next, written, err = c.Rows.PurgeTombstones(ctx, next); err == nil {
			work := job.Work{Took: c.Env.Now() - began, Yield: job.YieldToClients, Charge: job.ChargeNothing}
			err = errors.Join(c.job.Rest(ctx, work), c.throttle(ctx, written))
		}
	}
	return err
}

func (c *Collector) throttle(ctx context.Context, bytes int64) error {
	if err := c.Env.Sleep(ctx, purgePause); err != nil {
		return err
	}
	return c.job.Rest(ctx, job.Work{Bytes: bytes})
}

// roundIsDue reports whether this node should start a GC round for a hash prefix. The first replica starts
// once the oldest tombstone precedes at by wait, and each further replica waits that much longer, so that
// usually only one replica runs the round.
func (c *Collector) roundIsDue(p layout.Prefix, oldest, at hlc.Stamp, wait time.Duration) bool {
	view, err := c.Topology.View(p)
	isLayoutStable := err == nil && len(view.Live) == 1
	if !isLayoutStable {
		return false
	}
	nodes := view.Live[0].Nodes
	rank := slices.Index(nodes, c.Env.Self())
	if rank < 0 {
		return false
	}
	rank = (rank + int(p>>8)) % len(nodes)
	return oldest <= at.Add(-time.Duration(rank+1)*wait)
}

// groupByReplicaSet groups hash prefixes by replica set, skipping prefixes with a layout migration in
// progress.
func (c *Collector) groupByReplicaSet(prefixes []layout.Prefix) (all []ReplicaGroup) {
	for _, p := range prefixes {
		view, err := c.Topology.View(p)
		isLayoutStable := err == nil && len(view.Live) == 1
		if !isLayoutStable {
			continue
		}
		set := view.Live[0]
		i := slices.IndexFunc(all, func(g ReplicaGroup) bool {
			return g.Set.Version == set.Version && slices.Equal(g.Set.Nodes, set.Nodes)
		})
		if i < 0 {
			i, all = len(all), append(all, ReplicaGroup{Set: set})
		}
		all[i].Prefixes = append(all[i].Prefixes, p)
	}
	return all
}
