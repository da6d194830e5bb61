package health

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"granary/core/cluster/membership"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// Pings are small, so they still pass a network that drops large packets. After a transfer to a peer has failed, a node
// therefore repeats a small test transfer until one succeeds. The clients' transfers cannot decide the matter, because
// they may cease or move to other replicas, and a warning would then never begin or never end. A node whose transfers
// work sends no tests.

const (
	// transferTestBytes is the size of a test in each direction. It exceeds a jumbo frame.
	transferTestBytes = 12 << 10
	// transferTestInterval is the minimum pause between the tests of one peer.
	transferTestInterval = 5 * time.Second
	// transferTestTimeout ends a test that waits behind other traffic or for a bandwidth limit. A connection that
	// delivers nothing is closed much sooner.
	transferTestTimeout = time.Minute
	// failedTestsMin is the number of consecutive failed tests from which a peer is reported.
	failedTestsMin = 3
	// congestedFailedTestsMin applies instead to tests during which pings were delayed by congestionDelay or more. A
	// slow link that is saturated breaks some connections too, but it lets a test through now and then.
	congestedFailedTestsMin = 20
	congestionDelay         = 150 * time.Millisecond
)

// methodTestTransfer exchanges a few packets of full size with a peer, after a transfer to it has failed.
var methodTestTransfer = rpc.NewMethod[struct{}, struct{}]("health.test_transfer", rpc.Bulk)

// transferState is the result of the test transfers to one peer.
type transferState struct {
	cleared             uint64 // rpc.Endpoint.BulkFailures at the start of the last successful test
	running             bool
	nextAt              time.Duration // on the Env.Now clock
	failures            int           // failed tests since the last successful one
	uncongestedFailures int           // those of them that congestion does not explain
	err                 error         // of the last failed test
}

func (s transferState) keepsFailing() bool {
	return s.uncongestedFailures >= failedTestsMin || s.failures >= congestedFailedTestsMin
}

// startTransferTests starts a test of each connected peer to which a transfer has failed since its last successful
// test. It does not block.
func (m *Monitor) startTransferTests(g *rt.Group) {
	for _, id := range m.Cluster.MemberIDs() {
		failures := m.Endpoint.BulkFailures(id)
		if failures == 0 || !m.Endpoint.Connected(id) {
			continue
		}

		now := m.Env.Now()
		m.transfersMu.Lock()
		state := m.transfers[id]
		isDue := failures != state.cleared && !state.running && now >= state.nextAt
		if isDue {
			state.running = true
			m.transfers[id] = state
		}
		m.transfersMu.Unlock()

		if isDue {
			g.Go("transfer test", func(ctx context.Context) error {
				m.runTransferTest(ctx, id, state)
				return nil
			})
		}
	}
}

// runTransferTest tests a peer once, and stores its next state.
func (m *Monitor) runTransferTest(ctx context.Context, id rt.NodeID, state transferState) {
	ctx, cancel := m.Env.WithTimeout(ctx, transferTestTimeout)
	defer cancel()
	failuresBefore := m.Endpoint.BulkFailures(id)
	err := m.exchangeTestData(ctx, id)

	wasFailing := state.keepsFailing()
	isSlow := ctx.Err() != nil || errors.Is(err, rpc.ErrOverloaded)
	switch {
	case err == nil:
		if wasFailing {
			m.Env.Info("transfers to a peer work again", "peer", m.Cluster.Describe(id))
		}
		state = transferState{cleared: failuresBefore}
	case isSlow || !m.Endpoint.Connected(id):
		// The test proves nothing, and is repeated.
	default:
		state.failures++
		state.err = err
		if rtt := m.Endpoint.Estimate(id).RTT; rtt.Mean+rtt.Dev-rtt.Least < congestionDelay {
			state.uncongestedFailures++
		}
		if !wasFailing && state.keepsFailing() {
			m.Env.Warn("transfers to a connected peer keep failing", "peer", m.Cluster.Describe(id), "err", err)
		}
	}

	state.running, state.nextAt = false, m.Env.Now()+transferTestInterval
	m.transfersMu.Lock()
	defer m.transfersMu.Unlock()
	m.transfers[id] = state
}

func (m *Monitor) exchangeTestData(ctx context.Context, id rt.NodeID) error {
	data := rpc.BytesBody(make([]byte, transferTestBytes))
	_, body, err := methodTestTransfer.CallBody(ctx, m.Endpoint, id, &struct{}{}, data)
	if err != nil {
		return err
	}
	defer body.Close()
	_, err = io.ReadFull(body, make([]byte, transferTestBytes))
	return err
}

func handleTestTransfer(_ context.Context, _ rt.NodeID, _ *struct{}, body io.Reader) (*struct{}, rpc.Body, error) {
	data := make([]byte, transferTestBytes)
	_, err := io.ReadFull(body, data)
	return nil, rpc.BytesBody(data), err
}

// HasFailedTransferTest reports whether the latest conclusive test transfer to some connected peer has failed. It sends
// no messages.
func (m *Monitor) HasFailedTransferTest() bool {
	for _, id := range m.Cluster.MemberIDs() {
		m.transfersMu.Lock()
		state := m.transfers[id]
		m.transfersMu.Unlock()
		if state.failures > 0 && m.Endpoint.Connected(id) {
			return true
		}
	}
	return false
}

// peerFailure is a node's report of a member with which its work keeps failing.
type peerFailure struct {
	Peer rt.NodeID `cbor:"1,keyasint"`
	// OnlySync is set if anti-entropy fails, but transfers are not known to.
	OnlySync bool `cbor:"2,keyasint,omitempty"`
	// Error is the latest error. Only the first failure of each kind in a report has one, because the report should
	// fit into a packet that the faulty network still delivers.
	Error string `cbor:"3,keyasint,omitempty"`
}

// listPeerFailures returns the members to which this node's transfers or anti-entropy keep failing.
func (m *Monitor) listPeerFailures() (list []peerFailure) {
	explained := map[bool]bool{} // by OnlySync
	for _, id := range m.Cluster.MemberIDs() {
		m.transfersMu.Lock()
		state := m.transfers[id]
		m.transfersMu.Unlock()

		failure, err := peerFailure{Peer: id}, state.err
		if !state.keepsFailing() {
			failure.OnlySync, err = true, m.SyncFailure(id)
		}
		if err == nil {
			continue
		}

		if !explained[failure.OnlySync] {
			if call := (*rpc.Error)(nil); !failure.OnlySync && errors.As(err, &call) && call.Cause != nil {
				err = call.Cause // the name of the test's method would not help an operator
			}
			failure.Error, explained[failure.OnlySync] = strings.ToValidUTF8(fmt.Sprintf("%.300s", err), "?"), true
		}
		list = append(list, failure)
	}
	return list
}

// failingLinks returns the failures that the surveyed nodes report about each other.
func (s ClusterSurvey) failingLinks(g connectionGraph) (links []membership.FailingLink) {
	for _, from := range g.nodes {
		for _, f := range s.reports[from].PeerFailures {
			if _, surveyed := g.silent[f.Peer]; surveyed && f.Peer != from {
				links = append(links,
					membership.FailingLink{From: from, To: f.Peer, OnlySync: f.OnlySync, Error: f.Error})
			}
		}
	}
	return links
}
