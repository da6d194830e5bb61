package vmpause

import (
	"errors"
	"testing"
	"time"

	"granary/core/rt"
	"granary/sim/sched"
)

// testNode is a node whose clocks a test sets by hand.
type testNode struct {
	rt.Env
	*Detector
	clock    time.Duration
	date     time.Time
	restarts int
}

func (n *testNode) Now() time.Duration { return n.clock }
func (n *testNode) Wall() time.Time    { return n.date }

func (n *testNode) start(limitResetsAt time.Time) {
	n.clock = time.Second
	n.Detector = New(Config{
		Env:           n,
		Run:           uint64(1 + n.restarts),
		Describe:      rt.NodeID.Short,
		LimitResetsAt: limitResetsAt,
		Restart: func(next time.Time) {
			n.restarts++
			n.start(next)
		},
	})
}

func (n *testNode) ping(peer *testNode) { peer.RecordPing(n.Self(), n.Run(), n.clock) }

func (n *testNode) connect(peer *testNode) error {
	return n.CheckReport(peer.Self(), peer.EncodeReport(n.Self()))
}

func newPair(t *testing.T) (node, peer *testNode) {
	s := sched.New(sched.Options{})
	t.Cleanup(s.Stop)
	node = &testNode{Env: s.NewEnv(rt.NodeID{1}, "node"), date: time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)}
	peer = &testNode{Env: s.NewEnv(rt.NodeID{2}, "peer")}
	node.start(time.Time{})
	peer.start(time.Time{})
	return node, peer
}

func TestOnlyLostTimeCountsAsPause(t *testing.T) {
	for _, c := range []struct {
		name  string
		event func(node, peer *testNode)
		want  error
	}{
		{"a pause", func(_, peer *testNode) { peer.clock += 3 * time.Second }, ErrPaused},
		{"a ping follows the pause", func(node, peer *testNode) {
			peer.clock += time.Minute
			node.ping(peer)
		}, ErrPaused},
		{"a pause after a year", func(node, peer *testNode) {
			node.clock, peer.clock = 8760*time.Hour, 8760*time.Hour
			node.ping(peer)
			peer.clock += 3 * time.Second
		}, ErrPaused},
		{"a pause of the peer", func(node, _ *testNode) { node.clock += time.Hour }, nil},
		{"a partition with a slewing clock", func(node, peer *testNode) {
			node.clock += 11 * time.Hour
			peer.clock += 12 * time.Hour
		}, nil},
		{"a restart", func(node, peer *testNode) {
			peer.clock += time.Hour
			node.cfg.Restart(time.Time{})
		}, nil},
		{"a restart, and a ping", func(node, peer *testNode) {
			peer.clock += time.Hour
			node.cfg.Restart(time.Time{})
			node.ping(peer)
		}, nil},
	} {
		node, peer := newPair(t)
		node.ping(peer)
		c.event(node, peer)
		if err := node.connect(peer); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, err, c.want)
		}
	}
}

func TestPeerCannotKeepNodeRestarting(t *testing.T) {
	node, liar := newPair(t)
	for _, step := range []struct {
		elapsed time.Duration
		want    int
	}{{0, 5}, {30 * time.Minute, 0}, {30 * time.Minute, 1}, {72 * time.Hour, 5}, {-8760 * time.Hour, 5}} {
		node.date = node.date.Add(step.elapsed)
		before := node.restarts
		var last error
		for range 100 {
			node.ping(liar)
			liar.clock += time.Hour
			last = node.connect(liar)
		}
		if got := node.restarts - before; got != step.want || last != nil {
			t.Errorf("%v later: %d restarts, want %d; the last connection got %v", step.elapsed, got, step.want, last)
		}
	}
}
