package repair

import (
	"maps"
	"slices"
	"time"

	"granary/core/rt"
)

// catchUpTimeMin is how long a session must last before its rows count as a backlog, and not as writes in flight.
const catchUpTimeMin = 2 * time.Second

// NodesCatchingUp returns the nodes, possibly including this one, that are known to have missed writes during an
// outage and have not finished an anti-entropy session since. It omits what this node cannot keep up to date, because
// the peer is offline or the job is paused. It does not block.
func (r *Repairer) NodesCatchingUp() (nodes []rt.NodeID) {
	e := r.antiEntropy
	e.lock.Lock()
	behind := maps.Clone(e.behind)
	e.lock.Unlock()
	if len(behind) == 0 || e.job.State().Paused {
		return nil
	}

	shared := r.sharedRangesByPeer()
	for _, peer := range sortedNodes(behind) {
		if shared[peer] != nil && r.Endpoint.Connected(peer) && !slices.Contains(nodes, behind[peer]) {
			nodes = append(nodes, behind[peer])
		}
	}
	return nodes
}

// trackCatchUp updates the knowledge of who is behind from a running or ended session that began at the given time.
//
// A hint for an offline peer shows at once that it is behind, but hints do not survive a restart. The first session
// after a start or an outage therefore counts too: the side that receives more rows is behind.
func (e *antiEntropy) trackCatchUp(s *syncSession, began time.Duration) {
	isConnected := e.r.Endpoint.Connected(s.peer)
	e.lock.Lock()
	defer e.lock.Unlock()
	switch {
	case s.finished: // skipped rows have warnings of their own
		e.caughtUp[s.peer] = true
		delete(e.behind, s.peer)
	case !isConnected:
		delete(e.caughtUp, s.peer)
	case e.caughtUp[s.peer] || e.r.Env.Now()-began < catchUpTimeMin:
	case s.stats.Sent > s.stats.Received:
		e.behind[s.peer] = s.peer
	case s.stats.Received > s.stats.Sent:
		e.behind[s.peer] = e.r.Env.Self()
	}
}
