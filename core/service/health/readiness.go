package health

import (
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/layout/outage"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// ComparisonWindow is how long a peer's answer about its quorums stays valid, and also how long a node's own deficit
// must have been unchanged before the two are compared. DESIGN.md, "Readiness", explains why these must be equal.
const ComparisonWindow = 3 * measureInterval

// ErrPeerHasMoreQuorums means that clients should use another node. Its text names no node, because the readiness
// check is unauthenticated.
var ErrPeerHasMoreQuorums = errors.New("this node cannot reach enough replicas of some data that another node " +
	"serves: see granary status")

type quorumsResponse struct {
	// IsServing is set if the node is ready, apart from the comparison of quorums.
	IsServing bool `cbor:"1,keyasint,omitempty"`
	// Deficit is the result of Monitor.countQuorumDeficit.
	Deficit int `cbor:"2,keyasint,omitempty"`
}

// methodQuorums asks a node whether it serves requests, and how many quorums it lacks.
var methodQuorums = rpc.NewMethod[struct{}, quorumsResponse]("health.quorums", rpc.Meta)

// quorumComparison decides whether a node yields its clients to a peer. Times are on the Env.Now clock.
type quorumComparison struct {
	deficit   int
	changedAt time.Duration
	answers   map[rt.NodeID]quorumsAnswer
}

type quorumsAnswer struct {
	quorumsResponse
	askedAt time.Duration
}

// setDeficit must be called with every deficit that the node reports to a peer.
func (c *quorumComparison) setDeficit(deficit int, now time.Duration) {
	if deficit != c.deficit {
		c.deficit = deficit
		c.changedAt = now
	}
}

func (c *quorumComparison) recordAnswer(peer rt.NodeID, answer quorumsAnswer) {
	if c.answers == nil {
		c.answers = map[rt.NodeID]quorumsAnswer{}
	}
	if answer.askedAt >= c.answers[peer].askedAt {
		c.answers[peer] = answer
	}
}

func (c *quorumComparison) yieldsTo(peer rt.NodeID, now time.Duration) bool {
	answer := c.answers[peer]
	isAnswerValid := answer.IsServing && now-answer.askedAt < ComparisonWindow
	haveOwnAnswersExpired := now-c.changedAt >= ComparisonWindow
	return isAnswerValid && haveOwnAnswersExpired && answer.Deficit < c.deficit
}

// countQuorumDeficit counts the partitions that this node cannot read, plus those that it cannot write. The result is
// scaled to layout.PartitionsMax partitions, so that nodes with different layout versions can compare theirs.
func (m *Monitor) countQuorumDeficit() (deficit int) {
	isMissing := func(q outage.QuorumRequirement) bool { return !q.Set.HasWriteQuorum(q.Eligible) }
	hasSpace := func(rt.NodeID) bool { return true } // a full node refuses the writes of all nodes alike
	partitions := m.Cluster.Routing().QuorumRequirements(m.Cluster.Reaches, hasSpace).Partitions
	for _, p := range partitions {
		if isMissing(p.Read) {
			deficit++
		}
		if slices.ContainsFunc(p.Write, isMissing) {
			deficit++
		}
	}
	return deficit * layout.PartitionsMax / max(1, len(partitions))
}

func (m *Monitor) updateQuorumDeficit() int {
	deficit := m.countQuorumDeficit()
	m.comparisonMu.Lock()
	defer m.comparisonMu.Unlock()
	m.comparison.setDeficit(deficit, m.Env.Now())
	return deficit
}

// mayLackQuorumsOfPeers reports whether any peer could have more quorums. None can if this node reaches all members.
func (m *Monitor) mayLackQuorumsOfPeers() bool {
	isDisconnected := func(id rt.NodeID) bool { return !m.Cluster.Reaches(id) }
	return slices.ContainsFunc(m.Cluster.MemberIDs(), isDisconnected) && m.updateQuorumDeficit() > 0
}

func (m *Monitor) handleQuorums(context.Context, rt.NodeID, *struct{}) (*quorumsResponse, error) {
	return &quorumsResponse{
		IsServing: m.IsServing(),
		Deficit:   m.updateQuorumDeficit(),
	}, nil
}

// startQuorumQueries asks each connected peer for its deficit in a task of g, if this node lacks a quorum.
func (m *Monitor) startQuorumQueries(g *rt.Group) {
	if !m.mayLackQuorumsOfPeers() {
		return
	}
	for _, peer := range m.ConnectedMembers() {
		if peer != m.Env.Self() {
			g.Go("compare quorums", func(ctx context.Context) error {
				m.queryQuorums(ctx, peer)
				return nil
			})
		}
	}
}

func (m *Monitor) queryQuorums(ctx context.Context, peer rt.NodeID) {
	ctx, cancel := m.Env.WithTimeout(ctx, ComparisonWindow)
	defer cancel()
	askedAt := m.Env.Now()
	resp, err := methodQuorums.Call(ctx, m.Endpoint, peer, &struct{}{})
	if err != nil {
		return // the previous answer expires by itself
	}
	m.comparisonMu.Lock()
	defer m.comparisonMu.Unlock()
	m.comparison.recordAnswer(peer, quorumsAnswer{*resp, askedAt})
}

// CheckQuorums returns ErrPeerHasMoreQuorums if a connected peer serves requests and lacks fewer quorums than this
// node. It never fails on all serving nodes at once. It sends no message and does not block.
func (m *Monitor) CheckQuorums() error {
	if !m.mayLackQuorumsOfPeers() {
		return nil
	}
	peers := m.ConnectedMembers()
	m.comparisonMu.Lock()
	defer m.comparisonMu.Unlock()
	for _, peer := range peers {
		if m.comparison.yieldsTo(peer, m.Env.Now()) {
			return ErrPeerHasMoreQuorums
		}
	}
	return nil
}
