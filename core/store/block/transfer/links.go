package transfer

import (
	"errors"
	"sync/atomic"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// Links holds all estimates of the distance, speed and responsiveness of other nodes. They influence which nodes
// are asked and when, but never whether a write is durable.
type Links struct {
	env        rt.Env
	topology   Topology
	endpoint   *rpc.Endpoint
	group      *rt.Group
	uplink     *uplinkWindow
	uploadTurn atomic.Uint64 // rotates the zone that receives an upload

	lock    rt.Locker // guards the following fields
	sources map[rt.NodeID]*sourceStats
	targets map[rt.NodeID]*sendTarget
}

func newLinks(c Config) *Links {
	return &Links{env: c.Env, topology: c.Topology, endpoint: c.Endpoint, group: c.Group,
		uplink: newUplinkWindow(c.Env, c.Endpoint), lock: c.Env.NewLock(),
		sources: map[rt.NodeID]*sourceStats{}, targets: map[rt.NodeID]*sendTarget{}}
}

// LinkClass describes the position of a node relative to this node's uplink.
type LinkClass uint8

// The classes of links.
const (
	Near    LinkClass = iota // not known to be behind the uplink
	Remote                   // connected, and behind the uplink
	Offline                  // in another zone, and not connected
)

// Classify returns the class of the link to each node.
func (l *Links) Classify(nodes []rt.NodeID) []LinkClass {
	classes := make([]LinkClass, len(nodes))
	for i, id := range nodes {
		switch {
		case !l.topology.SameZone(id) && !l.endpoint.Connected(id):
			classes[i] = Offline
		case l.isRemote(id):
			classes[i] = Remote
		}
	}
	return classes
}

// transferTimeout extends a timeout by the time that size bytes may take on the slowest link to one of the nodes.
func (l *Links) transferTimeout(nodes []rt.NodeID, base time.Duration, size int64) time.Duration {
	timeout := base
	for _, id := range nodes {
		if size > smallBlockMax && id != l.env.Self() {
			timeout = max(timeout, l.endpoint.ExtendTimeout(id, base, size))
		}
	}
	return timeout
}

// ReconnectedAmong returns the nodes that failed because they were down, and are connected now. The transfer of a block
// can take so long that one replica returns and another one stops in the meantime, as in a rolling restart.
func (l *Links) ReconnectedAmong(failures []quorum.ReplicaFailure) (nodes []rt.NodeID) {
	for _, f := range failures {
		wasDown := errors.Is(f.Err, rpc.ErrUnreachable) || errors.Is(f.Err, rpc.ErrBackoff)
		if wasDown && l.endpoint.Connected(f.Node) {
			nodes = append(nodes, f.Node)
		}
	}
	return nodes
}

// useStripes reports whether a block should be transferred to or from peer in n stripes. It opens missing
// connections in the background. rate returns the known bottleneck in the transfer's direction, or 0: a single
// connection soon fills a slow link.
func (l *Links) useStripes(peer rt.NodeID, n int, rate func(rt.NodeID) int64) bool {
	if n <= 1 {
		return false
	}
	rtt, ok := l.endpoint.RTT(peer)
	return ok && rtt.Least >= farRTT && rpc.ParallelConnsHelp(rtt.Least, rate(peer)) &&
		l.endpoint.EnsureParallelConns(peer, n) >= n
}

// IsFar reports whether a node is so distant that it pays to save round trips to it.
func (l *Links) IsFar(peer rt.NodeID) bool {
	rtt, ok := l.endpoint.RTT(peer)
	return ok && rtt.Least >= farRTT
}

// isRemote reports whether a node is known to be behind this node's uplink.
func (l *Links) isRemote(id rt.NodeID) bool {
	rtt, ok := l.endpoint.RTT(id)
	return ok && rtt.Least >= remoteRTT && !l.topology.SameZone(id)
}
