package health

import (
	"time"

	"granary/core/rt"
)

// startupGracePeriod is how long a starting node waits for its first connection to a peer before it logs the peer
// as offline.
const startupGracePeriod = 15 * time.Second

// peerState is the last logged connection state of a peer.
type peerState struct {
	seen, offline bool          // whether it has ever been connected, and whether it was logged as offline
	since         time.Duration // when it was last connected, or first listed; on the Env.Now clock
}

// logPeerChanges logs the members that have gone offline or returned, and returns their new states.
func (m *Monitor) logPeerChanges(before map[rt.NodeID]peerState) map[rt.NodeID]peerState {
	now, after := m.Env.Now(), make(map[rt.NodeID]peerState, len(before))
	for _, id := range m.Cluster.MemberIDs() {
		p, known := before[id]
		switch {
		case m.Cluster.Reaches(id):
			if p.offline {
				m.Env.Info("a peer is back online", "peer", m.Cluster.Describe(id), "after",
					(now - p.since).Round(time.Second))
			}
			p = peerState{seen: true, since: now}
		case !known:
			p.since = now
		case !p.offline && (p.seen || now-p.since >= startupGracePeriod):
			p.offline = true
			m.Env.Warn("a peer is offline", "peer", m.Cluster.Describe(id), "err", m.Endpoint.ConnectionError(id))
		}
		after[id] = p
	}
	return after
}
