package crash

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/netsim"
	"granary/netsim/wan"
)

const (
	// detectionTime is how long after the start of a fault the measurement of conditional writes begins.
	detectionTime = 5 * time.Second
	// slowSync is the delay of every sync at a slow replica.
	slowSync = 5 * time.Second
)

// fault is a failure mode that is applied to one node, the victim.
type fault struct {
	name string
	// set enables or disables the fault.
	set func(ctx context.Context, r *networkFaultTest, victim int, on bool) error
	// bounded means that the p99 latency of conditional writes must stay within p99Limit.
	bounded bool
	// throughVictim means that the victim still reaches a quorum, and coordinates one write of each race.
	throughVictim bool
}

// victimLinks lists all links to and from the victim, in the form that dropPackets expects.
var victimLinks = [][2]int{{0, 1}, {0, 2}, {1, 0}, {2, 0}}

// faults lists the faults in execution order. The first provides the reference latency for p99Limit, and
// the last gives the replicas time to converge before they are checked.
var faults = []fault{
	{name: "killed", set: setKilled},
	{name: "silent", set: dropPackets(netsim.TotalLoss, victimLinks), bounded: true},
	{name: "one-way loss", set: dropPackets(netsim.TotalLoss, [][2]int{{1, 0}, {2, 0}}), bounded: true},
	{name: "slow syncs", set: setSlowSyncs, bounded: true},
	{name: "bridge", set: dropPackets(netsim.TotalLoss, [][2]int{{0, 1}, {1, 0}}), throughVictim: true},
	{name: "20 % loss", set: dropPackets(netsim.TotalLoss/5, victimLinks)},
	{name: "none", set: dropPackets(0, nil), throughVictim: true},
}

func setKilled(ctx context.Context, r *networkFaultTest, victim int, on bool) error {
	if on {
		return r.cluster.Nodes[victim].Kill(ctx)
	}
	_, err := r.cluster.Nodes[victim].Restart(ctx)
	return err
}

func setSlowSyncs(ctx context.Context, r *networkFaultTest, victim int, on bool) error {
	if on {
		return delaySyncs(ctx, r.cluster.Nodes[victim], slowSync)
	}
	if err := delaySyncs(ctx, r.cluster.Nodes[victim], 0); err != nil {
		return err
	}
	return harness.Sleep(ctx, slowSync) // wait for the syncs in progress
}

// dropPackets returns a fault that loses packets on links. Each link is a sender and a receiver, as indexes
// of nodes counted from the victim.
func dropPackets(loss netsim.LossRate, links [][2]int) func(context.Context, *networkFaultTest, int, bool) error {
	return func(_ context.Context, r *networkFaultTest, victim int, on bool) error {
		path := healthyPath
		if on {
			path.Loss = loss
		}
		zone := func(i int) string { return r.cluster.Nodes[(victim+i)%len(r.cluster.Nodes)].Zone }
		for _, link := range links {
			err := r.cluster.Network.SetLink(netsim.Link{From: zone(link[0]), To: zone(link[1]), Path: path})
			if err != nil {
				return err
			}
		}
		return nil
	}
}

// healthyPath is the fault-free path between two zones. It drops one packet in a million, because loss cannot
// be enabled later on a network that started without any.
var healthyPath = netsim.Path{Delay: 250 * time.Microsecond, Loss: 1}

// networkFaultTest is a cluster on an emulated network, with its clients.
type networkFaultTest struct {
	Options
	cluster    *cluster.WANCluster
	load       *Load
	versions   *versionLoad
	conditions *conditionalWriteLoad
	webhook    *webhookReceiver
}

// NetworkFaults runs three nodes in network namespaces and applies each entry of faults to one node in turn.
// Meanwhile clients exercise plain objects, versioning, object lock and conditional writes, and a webhook
// receives event notifications. Requests through the other two nodes must succeed, and all histories must
// pass the checkers. It prints the latency of competing conditional writes under each fault.
//
// Errors: errors.ErrUnsupported without root or /dev/net/tun; checker violations; a latency above p99Limit.
func NetworkFaults(ctx context.Context, o Options) (err error) {
	if err := wan.CheckPrivileges(); err != nil {
		return fmt.Errorf("%w: network faults need root and /dev/net/tun: %w", errors.ErrUnsupported, err)
	}
	// Tombstones are collected during the run, so that conditional writes encounter purge marks.
	nodes := cluster.Options{
		Binary: o.Binary,
		Folder: filepath.Join(o.Folder, "network"),
		Env:    []string{"GRANARY_GC_MAX_REQUEST_DURATION=1m"},
	}
	topology := netsim.UniformTopology("crash", 3, 1, healthyPath, netsim.Path{})
	wanCluster, err := cluster.StartOnWAN(ctx, nodes, o.Wan, topology)
	if err != nil {
		return err
	}
	r := &networkFaultTest{Options: o, cluster: wanCluster, webhook: newWebhookReceiver()}
	defer func() { err = errors.Join(err, r.webhook.server.Close(), wanCluster.Close()) }()
	if err := r.prepareLoads(ctx); err != nil {
		return err
	}
	stalls, err := r.runFaults(ctx)
	if err != nil {
		return err
	}
	if err := errors.Join(r.verify(ctx), checkFaultLatencies(stalls)); err != nil {
		return err
	}
	return wanCluster.Stop(ctx)
}

// prepareLoads creates the buckets, and a webhook at the loopback address of every node.
func (t *networkFaultTest) prepareLoads(ctx context.Context) (err error) {
	if !HasFailpoints(t.cluster.Nodes[0]) {
		return fmt.Errorf("%s cannot delay its syncs: build it with -tags failpoints", t.Binary)
	}
	for _, n := range t.cluster.Nodes {
		err := t.cluster.Network.RunInNamespace(n.Name, func() error {
			listener, err := net.Listen("tcp", webhookAddress)
			if err == nil {
				go t.webhook.server.Serve(listener)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	if t.load, err = NewLoad(ctx, t.cluster.Cluster, t.Seed, networkPace); err != nil {
		return err
	}
	if t.versions, err = newVersionLoad(ctx, t.load); err != nil {
		return err
	}
	if t.conditions, err = newConditionalWriteLoad(ctx, t.load); err != nil {
		return err
	}
	return t.webhook.subscribe(ctx, t.cluster.Nodes[0], loadBucket, versionBucket)
}

// networkPace is the pause between two operations of a client. It leaves enough CPU time on a small machine
// for latencies to reflect the protocol.
const networkPace = 50 * time.Millisecond

// runFaults injects each fault in turn under load, and returns the latency of conditional writes under each.
func (t *networkFaultTest) runFaults(ctx context.Context) (stalls []faultLatency, err error) {
	defer t.load.Start(ctx)()
	defer t.versions.start(ctx)()
	defer t.conditions.start(ctx)()
	t.Logf("competing conditional writes, from %v after each fault begins:", detectionTime)
	for i, f := range faults {
		s, err := t.runFault(ctx, f, (i+int(t.Seed%3))%3)
		if err != nil {
			return nil, fmt.Errorf("fault %q: %w", f.name, err)
		}
		stalls = append(stalls, s)
		t.Logf("  %s", s.formatLine(stalls[0]))
	}
	return stalls, nil
}

// runFault starts a fault, measures conditional writes, ends the fault, and waits for the victim to recover.
func (t *networkFaultTest) runFault(ctx context.Context, f fault, victim int) (s faultLatency, err error) {
	t.load.outages.markDown(victim)
	defer t.load.outages.markUp()
	if err := f.set(ctx, t, victim, true); err != nil {
		return s, err
	}
	through := [2]int{(victim + 1) % 3, (victim + 2) % 3}
	if f.throughVictim {
		through[1] = victim
	}
	s = faultLatency{fault: f.name, bounded: f.bounded}
	if s.latency, s.writes, err = t.conditions.measureRaces(ctx, through, detectionTime, t.Window); err != nil {
		return s, err
	}
	if err := f.set(ctx, t, victim, false); err != nil {
		return s, err
	}
	if err := t.cluster.WaitConnected(ctx); err != nil {
		return s, err
	}
	return s, t.cluster.WaitReady(ctx)
}

// verify checks all histories. The clients must have stopped.
func (t *networkFaultTest) verify(ctx context.Context) error {
	errs := []error{
		t.webhook.awaitAllEvents(ctx, t.load.clients[0], loadBucket, false),
		t.webhook.awaitAllEvents(ctx, t.load.clients[0], versionBucket, true),
		t.load.Verify(ctx), t.versions.verify(ctx), t.conditions.verify(),
	}
	t.Logf("objects: %s", t.load.Summary())
	t.Logf("versions: %s", t.versions.summary())
	t.Logf("conditions: %s", t.conditions.summary())
	t.Logf("webhook: %d events of objects, %d of versions", len(t.webhook.eventsOf(loadBucket)),
		len(t.webhook.eventsOf(versionBucket)))
	if n, first := t.load.Failures(); n > 0 {
		errs = append(errs, fmt.Errorf("%d operations through healthy nodes failed, the first %w", n, first))
	}
	return errors.Join(errs...)
}
