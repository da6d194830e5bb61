package node

import (
	"slices"
	"time"

	"granary/core/cluster/vmpause"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// createPauseDetector creates the detector for pauses of virtual machines, and connects it to pings and hellos.
func (n *Node) createPauseDetector(c Config, hooks *rpc.Hooks) {
	n.pauseDetector = vmpause.New(vmpause.Config{
		Env:           c.Env,
		Run:           max(n.storeID.Nonce, 1),
		Describe:      n.cluster.Describe,
		Restart:       c.RestartAfterPause,
		LimitResetsAt: c.PauseLimitResetsAt,
	})

	// The holder of a join token can connect too, and must not be able to restart the node.
	isMember := func(id rt.NodeID) bool { return slices.Contains(n.cluster.MemberIDs(), id) }

	hooks.OnPing = func(from rt.NodeID, piggyback []byte, sentAt time.Duration) {
		if state, err := n.pings.decodePayload(piggyback); err == nil && state.Run != 0 {
			n.pauseDetector.RecordPing(from, state.Run, sentAt)
		}
	}
	hooks.Hello = n.pauseDetector.EncodeReport
	hooks.OnHello = func(from rt.NodeID, attachment []byte) error {
		if !isMember(from) {
			return nil
		}
		return n.pauseDetector.CheckReport(from, attachment)
	}
}

// KnowsClockOf reports whether n has a reading of the clock of peer's current run, and could thus report a pause.
func (n *Node) KnowsClockOf(peer *Node) bool {
	return n.pauseDetector.HasReading(peer.env.Self(), peer.pauseDetector.Run())
}

// IsConnectedTo reports whether n has a connection on which it can send rows to a peer.
func (n *Node) IsConnectedTo(peer rt.NodeID) bool { return n.endpoint.Connected(peer) }
