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

// Job is the name of the job that collects garbage.
const Job = "gc"

// Config has what the garbage collection of a node needs.
type Config struct {
	Env      rt.Env
	Clock    *hlc.Clock
	Rows     *replica.Store
	Repair   *repair.Repairer
	Topology repair.Topology
	Endpoint *rpc.Endpoint
	Jobs     *job.Registry
	// Keep is the least age of a closed timestamp, and Every the mean time between two passes. Keep 0:
	// tombstones stay.
	Keep, Every time.Duration
}

const (
	// purgePause is the pause between two transactions that remove tombstones.
	purgePause = 10 * time.Millisecond
	// slowdownMax is the largest factor by which failed passes lengthen the interval between passes.
	slowdownMax = 8
)

// Collector removes this node's tombstones up to the purge mark, and starts the GC rounds that raise the
// watermark.
type Collector struct {
	Config
	job   *job.Job
	fails int // passes in a row that failed
}

// New returns a node's collector, and registers its methods with the endpoint.
func New(cfg Config) *Collector {
	c := &Collector{Config: cfg}
	if cfg.Keep > 0 {
		c.job = cfg.Jobs.New(Job, "hash prefixes with garbage")
	}
	rpc.Handle(cfg.Endpoint, methodClose, c.handleClose)
	rpc.Handle(cfg.Endpoint, methodRaise, c.handleRaise)
	rpc.Handle(cfg.Endpoint, methodHurry, c.handleHurry)
	return c
}

// Start begins the passes, unless tombstones stay.
func (c *Collector) Start(g *rt.Group) {
	if c.job != nil {
		c.job.StartEvery(g, c.pause, c.collect)
	}
}

// pause returns the time to the next pass. It doubles while passes fail.
func (c *Collector) pause() time.Duration {
	_, every := c.limits()
	backoff := rt.Backoff{Min: every, Max: slowdownMax * every}
	return rt.Jitter(c.Env.Rand("table/tombstones"), backoff.Delay(c.fails))
}

// collect makes a pass, and counts failures in a row.
func (c *Collector) collect(ctx context.Context) error {
	err := c.Pass(ctx)
	if c.fails++; err == nil {
		c.fails = 0
	}
	return err
}

// Pass removes the tombstones up to the purge marks, and makes a GC round for the prefixes with old ones
// above the watermark.
//
// Errors: those of the rounds. They name the replicas that are away.
func (c *Collector) Pass(ctx context.Context) error {
	keep, _ := c.limits()
	at := c.Clock.Wall().Add(-keep)
	var due []layout.Prefix
	from := layout.Prefix(0)
	for more := true; more; {
		var aged []replica.Aged
		var err error
		if aged, more, err = c.Rows.Tombstones(from); err != nil {
			return err
		}
		for _, one := range aged {
			from = one.Prefix + 1
			if one.Purge {
				if err := c.Purge(ctx, one.Prefix); err != nil {
					return err
				}
			}
			if one.Oldest > 0 && c.due(one.Prefix, one.Oldest, at, keep/4) {
				due = append(due, one.Prefix)
			}
		}
		if err := c.rest(ctx); err != nil {
			return err
		}
	}
	c.job.Begin(int64(len(due)))
	var fails []error
	for page := range slices.Chunk(due, prefixesMax) {
		if err := c.Round(ctx, c.groups(page), at); err != nil {
			fails = append(fails, err)
		}
		if err := c.job.Wait(ctx); err != nil {
			return err
		}
	}
	return errors.Join(fails...)
}

// Purge removes the tombstones of a prefix up to its purge mark, in small transactions with pauses.
func (c *Collector) Purge(ctx context.Context, p layout.Prefix) error {
	next, err := c.Rows.Purge(ctx, p, nil)
	for err == nil && next != nil {
		if err = c.rest(ctx); err == nil {
			next, err = c.Rows.Purge(ctx, p, next)
		}
	}
	return errors.Join(err, c.rest(ctx))
}

func (c *Collector) rest(ctx context.Context) error {
	if err := c.Env.Sleep(ctx, purgePause); err != nil {
		return err
	}
	return c.job.Wait(ctx)
}

// due reports whether this node should start a GC round for a prefix: the oldest tombstone is older than a
// stamp by the given time. Each further replica waits as long again, so that usually one starts the round.
func (c *Collector) due(p layout.Prefix, oldest, at hlc.Stamp, wait time.Duration) bool {
	view, err := c.Topology.View(p)
	if err != nil || len(view.Live) != 1 {
		return false
	}
	nodes := view.Live[0].Nodes
	place := slices.Index(nodes, c.Env.Self())
	if place < 0 {
		return false
	}
	place = (place + int(p>>8)) % len(nodes)
	return oldest <= at.Add(-time.Duration(place+1)*wait)
}

// groups groups prefixes by their replica sets.
func (c *Collector) groups(prefixes []layout.Prefix) (all []Group) {
	for _, p := range prefixes {
		view, err := c.Topology.View(p)
		if err != nil || len(view.Live) != 1 {
			continue
		}
		set := view.Live[0]
		i := slices.IndexFunc(all, func(g Group) bool {
			return g.Set.Version == set.Version && slices.Equal(g.Set.Nodes, set.Nodes)
		})
		if i < 0 {
			i, all = len(all), append(all, Group{Set: set})
		}
		all[i].Prefixes = append(all[i].Prefixes, p)
	}
	return all
}
