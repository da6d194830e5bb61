package crash

import (
	"net"
	"path/filepath"
	"testing"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/proctest"
	"granary/netsim"
	"granary/netsim/wan"
)

const (
	// detectionTime is how long after the start of a fault the measurement of conditional writes begins.
	detectionTime = 5 * time.Second
	// measurementTime is how long it lasts.
	measurementTime = 15 * time.Second
	// slowSync is the delay of every sync at a slow replica.
	slowSync = 5 * time.Second
)

// fault is a failure mode that is applied to one node, the victim.
type fault struct {
	name string
	// set enables or disables the fault.
	set func(t *networkFaultTest, victim int, on bool)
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

func setKilled(t *networkFaultTest, victim int, on bool) {
	if on {
		t.Must(t.cluster.Nodes[victim].Kill(t.Context()))
		return
	}
	t.Get(t.cluster.Nodes[victim].Restart(t.Context()))
}

func setSlowSyncs(t *networkFaultTest, victim int, on bool) {
	if on {
		t.Must(delaySyncs(t.Context(), t.cluster.Nodes[victim], slowSync))
		return
	}
	t.Must(delaySyncs(t.Context(), t.cluster.Nodes[victim], 0))
	t.Sleep(slowSync) // wait for the syncs in progress
}

// dropPackets returns a fault that loses packets on links. Each link is a sender and a receiver, as indexes
// of nodes counted from the victim.
func dropPackets(loss netsim.LossRate, links [][2]int) func(*networkFaultTest, int, bool) {
	return func(t *networkFaultTest, victim int, on bool) {
		path := healthyPath
		if on {
			path.Loss = loss
		}
		zone := func(i int) string { return t.cluster.Nodes[(victim+i)%len(t.cluster.Nodes)].Zone }
		for _, link := range links {
			t.Must(t.cluster.Network.SetLink(netsim.Link{From: zone(link[0]), To: zone(link[1]), Path: path}))
		}
	}
}

// healthyPath is the fault-free path between two zones. It drops one packet in a million, because loss cannot
// be enabled later on a network that started without any.
var healthyPath = netsim.Path{Delay: 250 * time.Microsecond, Loss: 1}

// networkFaultTest is a cluster on an emulated network, with its clients.
type networkFaultTest struct {
	*proctest.T
	cluster    *cluster.WANCluster
	load       *Load
	versions   *versionLoad
	conditions *conditionalWriteLoad
	webhook    *webhookReceiver
}

// TestNetwork runs three nodes in network namespaces and applies each entry of faults to one node in turn.
// Meanwhile clients exercise plain objects, versioning, object lock and conditional writes, and a webhook
// receives event notifications. Requests through the other two nodes must succeed, and all histories must
// pass the checkers. It prints the latency of competing conditional writes under each fault, which p99Limit bounds.
func TestNetwork(test *testing.T) {
	t := &networkFaultTest{T: proctest.Start(test), webhook: newWebhookReceiver()}
	defer t.webhook.server.Close()
	// Tombstones are collected during the run, so that conditional writes encounter purge marks.
	t.cluster = startOnWAN(t.T, netsim.UniformTopology("crash", 3, 1, healthyPath, netsim.Path{}),
		"GRANARY_GC_MAX_REQUEST_DURATION=1m")
	t.prepareLoads()
	t.Check(checkFaultLatencies(t.runFaults()))

	ctx := t.Context()
	t.Check(t.webhook.awaitAllEvents(ctx, t.load.clients[0], loadBucket, false))
	t.Check(t.webhook.awaitAllEvents(ctx, t.load.clients[0], versionBucket, true))
	t.Check(t.versions.verify(ctx))
	t.Check(t.conditions.verify())
	t.Log("versions:", t.versions.summary())
	t.Log("conditions:", t.conditions.summary())
	t.Logf("webhook: %d events of objects, %d of versions", len(t.webhook.eventsOf(loadBucket)),
		len(t.webhook.eventsOf(versionBucket)))
	verifyAndStop(t.T, t.load)
}

// startOnWAN starts a node in a network namespace for each node of a topology. It needs bin/wan, which make builds.
func startOnWAN(t *proctest.T, topology netsim.Topology, env ...string) *cluster.WANCluster {
	skipIfUnsupported(t, wan.CheckPrivileges())
	return t.Own(cluster.StartOnWAN(t.Context(), t.Options(env...), t.Get(filepath.Abs("bin/wan")), topology))
}

// prepareLoads creates the buckets, and a webhook at the loopback address of every node.
func (t *networkFaultTest) prepareLoads() {
	if !HasFailpoints(t.cluster.Nodes[0]) {
		t.Fatalf("%s cannot delay its syncs: build it with -tags failpoints", t.Binary)
	}
	for _, n := range t.cluster.Nodes {
		t.Must(t.cluster.Network.RunInNamespace(n.Name, func() error {
			listener, err := net.Listen("tcp", webhookAddress)
			if err == nil {
				go t.webhook.server.Serve(listener)
			}
			return err
		}))
	}
	ctx := t.Context()
	t.load = t.Get(NewLoad(ctx, t.cluster.Cluster, t.Seed, networkPace))
	t.versions = t.Get(newVersionLoad(ctx, t.load))
	t.conditions = t.Get(newConditionalWriteLoad(ctx, t.load))
	t.Must(t.webhook.subscribe(ctx, t.cluster.Nodes[0], loadBucket, versionBucket))
}

// networkPace is the pause between two operations of a client. It leaves enough CPU time on a small machine
// for latencies to reflect the protocol.
const networkPace = 50 * time.Millisecond

// runFaults injects each fault in turn under load, and returns the latency of conditional writes under each.
func (t *networkFaultTest) runFaults() (stalls []faultLatency) {
	defer t.load.Start(t.Context())()
	defer t.versions.start(t.Context())()
	defer t.conditions.start(t.Context())()
	t.Logf("competing conditional writes, from %v after each fault begins:", detectionTime)
	for i, f := range faults {
		stalls = append(stalls, t.runFault(f, (i+int(t.Seed%3))%3))
		t.Log(stalls[i].formatLine(stalls[0]))
	}
	return stalls
}

// runFault starts a fault, measures conditional writes, ends the fault, and waits for the victim to recover.
func (t *networkFaultTest) runFault(f fault, victim int) faultLatency {
	t.load.outages.markDown(victim)
	defer t.load.outages.markUp()
	f.set(t, victim, true)
	through := [2]int{(victim + 1) % 3, (victim + 2) % 3}
	if f.throughVictim {
		through[1] = victim
	}
	latency, writes, err := t.conditions.measureRaces(t.Context(), through, detectionTime, measurementTime)
	if err != nil {
		t.Fatalf("fault %q: %v", f.name, err)
	}
	f.set(t, victim, false)
	t.Must(t.cluster.WaitConnected(t.Context()))
	t.Must(t.cluster.WaitReady(t.Context()))
	return faultLatency{fault: f.name, bounded: f.bounded, latency: latency, writes: writes}
}
