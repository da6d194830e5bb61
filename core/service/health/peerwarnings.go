package health

import (
	"context"
	"encoding/json"
	"time"

	"granary/core/cluster/membership"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

const (
	// peerWarningsWait, plus two round trips, is how long after its request a status may still wait for a peer's
	// warnings. The survey of the same status runs meanwhile, and waits longer for a peer that does not respond.
	peerWarningsWait = 250 * time.Millisecond
	// peerWarningsTimeout limits the request itself, which outlives the status so that the next one has its result.
	peerWarningsTimeout = 10 * time.Second
	// peerWarningsTTL is how long an earlier response can stand in for one that is late.
	peerWarningsTTL = 2 * time.Minute
)

// warningsResponse holds the warnings that rest on a node's own observation.
type warningsResponse struct {
	// JSON encodes Warnings. Their CBOR form is that of the alert ledger, which has only a single text.
	JSON []byte `cbor:"1,keyasint"`
	// IsIncomplete is set if the node has failed to check for some warnings.
	IsIncomplete bool `cbor:"2,keyasint,omitempty"`
}

// methodWarnings asks a node for the warnings that rest on its own observation.
var methodWarnings = rpc.NewMethod[struct{}, warningsResponse]("health.warnings", rpc.Meta)

func (m *Monitor) handleWarnings(ctx context.Context, _ rt.NodeID, _ *struct{}) (*warningsResponse, error) {
	list, incomplete := m.ListOwnWarnings(ctx)
	encoded, err := json.Marshal(list)
	return &warningsResponse{JSON: encoded, IsIncomplete: incomplete != nil}, err
}

// PeerWarnings is the latest that this node knows of the warnings of another one.
type PeerWarnings struct {
	List Warnings
	// IsCurrent is set if List is complete, and is the response to the latest request.
	IsCurrent bool
}

// warningsFetch is the state of the requests to one peer. Its times are on the Env.Now clock.
type warningsFetch struct {
	starts    uint64 // of the peer; a restart ends many warnings
	response  *rt.Future[PeerWarnings]
	waitUntil time.Duration

	latest      Warnings
	latestUntil time.Duration
}

// RequestPeerWarnings starts to fetch the warnings of all connected peers, and returns at once. The caller should
// take its survey next, and then call the returned function. That waits briefly for the missing responses, and returns
// an entry for each peer that was asked.
//
// Cost: one round trip to each peer, unless an earlier request to it is still running.
func (m *Monitor) RequestPeerWarnings() (collect func(context.Context) map[rt.NodeID]PeerWarnings) {
	var peers []rt.NodeID
	fetches := map[rt.NodeID]warningsFetch{}
	if c := m.Cluster.Status(); !c.Removed {
		for _, n := range c.Nodes {
			if n.Connected && !n.Removed && n.ID != m.Env.Self() {
				peers = append(peers, n.ID)
				fetches[n.ID] = m.startWarningsFetch(n)
			}
		}
	}

	return func(ctx context.Context) map[rt.NodeID]PeerWarnings {
		results := map[rt.NodeID]PeerWarnings{}
		for _, id := range peers {
			results[id] = m.awaitWarnings(ctx, fetches[id])
		}
		return results
	}
}

// startWarningsFetch sends a request to a peer, unless one is running. It returns a copy of the peer's state.
func (m *Monitor) startWarningsFetch(n membership.NodeStatus) warningsFetch {
	m.fetchesMu.Lock()
	fetch := m.fetches[n.ID]
	if fetch == nil || fetch.starts != n.Starts {
		fetch = &warningsFetch{starts: n.Starts}
		m.fetches[n.ID] = fetch
	}
	isRunning := fetch.response != nil && !fetch.response.Done()
	if !isRunning {
		fetch.response = rt.NewFuture[PeerWarnings](m.Env)
		fetch.waitUntil = m.Env.Now() + min(peerWarningsWait+2*n.RTT, m.Endpoint.StretchTimeout(reportTimeout, n.ID))
	}
	state := *fetch
	m.fetchesMu.Unlock()

	if !isRunning {
		m.Group.Go("fetch warnings", func(ctx context.Context) error {
			result, err := m.fetchWarnings(ctx, n.ID)
			if err == nil {
				m.fetchesMu.Lock()
				fetch.latest = result.List
				fetch.latestUntil = m.Env.Now() + peerWarningsTTL
				m.fetchesMu.Unlock()
			}
			state.response.Set(result, err)
			return nil
		})
	}
	return state
}

func (m *Monitor) fetchWarnings(ctx context.Context, peer rt.NodeID) (PeerWarnings, error) {
	ctx, cancel := m.Endpoint.WithTimeout(ctx, peerWarningsTimeout, peer)
	defer cancel()
	response, err := methodWarnings.Call(ctx, m.Endpoint, peer, &struct{}{})
	if err != nil {
		return PeerWarnings{}, err
	}

	var list Warnings
	if err := json.Unmarshal(response.JSON, &list); err != nil {
		return PeerWarnings{}, err
	}
	return PeerWarnings{List: list.ObservedBy(peer.String()), IsCurrent: !response.IsIncomplete}, nil
}

// awaitWarnings returns the response to a request or, if that fails or is late, a recent one.
func (m *Monitor) awaitWarnings(ctx context.Context, fetch warningsFetch) PeerWarnings {
	if wait := fetch.waitUntil - m.Env.Now(); wait > 0 && !fetch.response.Done() {
		limited, cancel := m.Env.WithTimeout(ctx, wait)
		_, _ = fetch.response.Get(limited) // the outcome is examined below
		cancel()
	}
	if fetch.response.Done() {
		if result, err := fetch.response.Get(ctx); err == nil {
			return result
		}
	}
	if m.Env.Now() < fetch.latestUntil {
		return PeerWarnings{List: fetch.latest}
	}
	return PeerWarnings{}
}
