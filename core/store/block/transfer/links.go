package transfer

import (
	"errors"
	"sync/atomic"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/link"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// Links applies the estimates of package link to blocks, and tracks the blocks in flight on each link. It
// influences which nodes are asked and when, but never whether a write is durable.
type Links struct {
	Config
	uplink     *uplinkWindow
	uploadTurn atomic.Uint64 // rotates the zone that receives an upload

	lock    rt.Locker // guards the following fields
	sources map[sourceKey]*sourceStats
	targets map[rt.NodeID]*sendTarget
}

func newLinks(c Config) *Links {
	return &Links{
		Config:  c,
		uplink:  newUplinkWindow(c.Env, c.Endpoint),
		lock:    c.Env.NewLock(),
		sources: map[sourceKey]*sourceStats{},
		targets: map[rt.NodeID]*sendTarget{},
	}
}

// HasSingleReplica reports whether the cluster keeps only one copy of each block.
func (l *Links) HasSingleReplica() bool {
	view, err := l.Topology.View(0)
	return err == nil && len(view.Targets()) == 1
}

// LinkClass combines a node's link.Class with the state of its connection, for planning a write.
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
		case !l.Topology.SameZone(id) && !l.Endpoint.Connected(id):
			classes[i] = Offline
		case l.isRemote(id):
			classes[i] = Remote
		}
	}
	return classes
}

// transferTimeout extends a timeout by the time that size bytes may take on the slowest link to one of the nodes. A
// node's first transfers do not know the rate yet, but a long round trip already shows that the link is full.
func (l *Links) transferTimeout(nodes []rt.NodeID, base time.Duration, size int64) time.Duration {
	timeout := base
	for _, id := range nodes {
		if size > smallBlockMax && id != l.Env.Self() {
			extended := l.Endpoint.Estimate(id).ExtendTimeout(base, size)
			timeout = max(timeout, extended, l.Endpoint.StretchTimeout(base, id))
		}
	}
	return timeout
}

// ReconnectedAmong returns the nodes that failed because they were down, and are connected now. The transfer of a block
// can take so long that one replica returns and another one stops in the meantime, as in a rolling restart.
func (l *Links) ReconnectedAmong(failures []quorum.ReplicaFailure) (nodes []rt.NodeID) {
	for _, f := range failures {
		wasDown := errors.Is(f.Err, rpc.ErrUnreachable) || errors.Is(f.Err, rpc.ErrBackoff)
		if wasDown && l.Endpoint.Connected(f.Node) {
			nodes = append(nodes, f.Node)
		}
	}
	return nodes
}

func (l *Links) isRemote(id rt.NodeID) bool { return l.Endpoint.Estimate(id).Class == link.Remote }

// responseTimeout returns the time within which all the nodes normally begin to respond.
func (l *Links) responseTimeout(nodes ...rt.NodeID) time.Duration {
	return l.Topology.HedgeDelay(nodes) + hedgeSlack
}

// isUnresponsive reports whether a node's response to a liveness probe is late by at least grace.
func (l *Links) isUnresponsive(id rt.NodeID, grace time.Duration) bool {
	silence := l.Endpoint.Estimate(id).Silence
	return silence > 0 && silence >= l.responseTimeout(id)+grace
}
