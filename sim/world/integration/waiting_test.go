package integration

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/node"
	"granary/core/store/block/repair"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/netsim"
	"granary/sim/net"
	"granary/sim/testtier"
	"granary/sim/world"
)

// waitingCost is the work of a cluster that has no clients, and whose status and metrics are polled.
type waitingCost struct {
	state                                   string
	reads, commits, writes, messages, bytes int
	digestReads                             int // not included in reads
	tombstoneReads                          int // included in reads
	requests                                int // to receivers outside the cluster, which the meter does not count
}

const waitingPollInterval = 30 * time.Second

// readGaugeSources makes the calls to the node from which the daemon computes its gauges for each scrape of /metrics.
// A simulated node has no such endpoint.
func readGaugeSources(ctx context.Context, n *node.Node) error {
	_ = n.ReadyForClients()
	n.Health().LocalSpace(ctx)
	_, surveyErr := n.Health().Survey(ctx)
	_, delayedErr := n.Buckets().Cluster().DelayedRequests()
	_, _, reportErr := n.Verifier().LatestReports()
	_, backupErr := n.BackupLog().Destinations()
	buckets, err := n.Buckets().Search(bucket.SearchQuery{Limit: 100})
	for _, b := range buckets {
		_, _, usageErr := n.Objects().LocalUsage(b.ID)
		err = errors.Join(err, usageErr)
	}
	return errors.Join(err, surveyErr, delayedErr, reportErr, backupErr)
}

// newWaitingMeter instruments a world. The result measures its work for a period, during which it polls the gauges
// and the status of each node.
func newWaitingMeter(o *world.Options, period time.Duration) func(c *client, state string) waitingCost {
	var messages, bytes int
	o.Net.Observe = func(e net.Event) { messages, bytes = messages+min(len(e.Data), 1), bytes+len(e.Data) }
	activity := countStoreActivity(o)
	return func(c *client, state string) waitingCost {
		activity.reset()
		messages, bytes = 0, 0
		for range period / waitingPollInterval {
			for at, m := range c.w.Machines {
				for _, path := range []string{"/v1/status", "/v1/jobs", "/v1/usage"} {
					answerOf[any](c.from(at), "GET", path, "")
				}
				c.onNode(m, readGaugeSources)
			}
			c.w.mustRun(c.t, waitingPollInterval)
		}
		return waitingCost{
			state:          state,
			reads:          activity.reads - activity.digestReads,
			digestReads:    activity.digestReads,
			commits:        activity.updates,
			writes:         len(activity.written),
			messages:       messages,
			bytes:          bytes,
			tombstoneReads: activity.tombstoneReads,
		}
	}
}

// measureWaitingCosts moves some blocks from one node to another, and measures each state in which that has to wait.
func measureWaitingCosts(t *testing.T, blocks int) (costs []waitingCost) {
	const blockSize = 1024
	o := world.DefaultOptions(1,
		netsim.UniformTopology("near", 2, 1, netsim.Path{Delay: time.Millisecond}, netsim.Path{}))
	o.Replicas = 1
	o.Gateways = []string{"b1"}
	o.Sched.Seed = 3 // only the last disk is probed, so the first goes offline only if a request meets it in time
	o.Partitions = 16
	o.GC = table.GCForRequestMax(12 * time.Hour)
	o.GC.Interval = time.Minute // also the interval of handovers
	o.BlockSize = blockSize
	o.ExtraDisks = 1
	o.Sched.Tick = time.Second
	meter := newWaitingMeter(&o, 4*time.Minute)
	w, c := withBucket(t, o)
	from, to := w.Machines[0], w.Machines[1]

	measure := func(state string, settle time.Duration) {
		w.mustRun(t, settle)
		costs = append(costs, meter(c, state))
		t.Logf("%d blocks: %+v", blocks, costs[len(costs)-1])
	}

	c.store("large", blocks*blockSize)
	measure("idle", time.Minute)

	to.Node.Jobs().Find(repair.ResyncJob).Pause()
	c.moveRole(from, to)
	measure("migrating", time.Minute)

	limitBlocks(to, 100_000)
	to.Node.Jobs().Find(repair.ResyncJob).Resume()
	w.mustSettle(t, 1)
	measure("full", 4*time.Minute)

	from.Disk.Dead = true
	from.DisconnectLastDisk()
	limitBlocks(to, 0)
	measure("without a disk", 5*time.Minute)
	if n, err := to.Node.BlockRepair().CountUnavailable(); n < int64(blocks)*9/10 || err != nil {
		t.Fatalf("%d of %d blocks are unavailable: %v", n, blocks, err)
	}

	// The probes alone would need longer than this.
	w.Kill(from)
	from.Disk.Dead, from.LastDisk().Dead = false, false
	w.BootIfDown(from)
	w.mustRun(t, 5*time.Minute)
	kept, moved := len(from.Disk.Files())+len(from.LastDisk().Files()), len(to.Disk.Files())+len(to.LastDisk().Files())
	if kept > 0 || moved != blocks {
		t.Errorf("%d of %d blocks have moved, and the former replica keeps %d", moved, blocks, kept)
	}
	return costs
}

// A node that is idle, migrating, full or without a disk does the same work however many blocks are waiting.
func TestWaitingCostsTheSameAtAnySize(t *testing.T) {
	testtier.SkipSlow(t)
	const few, many = 500, 2000 // just below one and four pages of a probe
	small, large := measureWaitingCosts(t, few), measureWaitingCosts(t, many)
	for i, s := range small {
		l := large[i]
		// The allowance is below the cost of a single pass over the additional blocks.
		compare := func(what string, small, large, allowance int) {
			if large > small+allowance {
				t.Errorf("%s: %d %s with %d blocks, but %d with %d", s.state, small, what, few, large, many)
			}
		}
		compare("reads", s.reads, l.reads, many-few-1)
		compare("written keys", s.writes, l.writes, 20)
		compare("commits", s.commits, l.commits, s.commits/5)
		compare("messages", s.messages, l.messages, s.messages/10)
		compare("bytes sent", s.bytes, l.bytes, 30*(many-few))
	}
}
