package table

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/table/internal/conditional"
	"granary/core/store/table/replica"
	"granary/sim/testtier"
)

// paxosCluster is a testCluster in which a test decides the fate of each Paxos message. Its nodes run no jobs and no
// read repair, which the protocol must not depend on, and which would hide a broken rule.
type paxosCluster struct {
	*testCluster
	a, b, c *testNode
	faults  map[paxosLink]messageFate
	// preemptions counts the messages with the fate preempted.
	preemptions int
}

// paxosLink identifies the messages of one phase from a coordinator to a replica.
type paxosLink struct {
	from, to rt.NodeID
	phase    replica.Phase
}

type messageFate int

const (
	delivered messageFate = iota
	lost                  // the call fails, and the replica never sees it
	replyLost             // the call fails after the replica has processed it
	held                  // the call waits until its fate changes
	preempted             // the replica answers as if it had promised a higher ballot
)

var allPhases = []replica.Phase{replica.Prepare, replica.Accept, replica.FastAccept, replica.Learn}

func newPaxosCluster(t *testing.T, mutant string) *paxosCluster {
	testtier.SkipSlow(t)
	c := &paxosCluster{testCluster: newTestCluster(t, 0, false, mutant), faults: map[paxosLink]messageFate{}}
	c.a = c.nodes[0]
	c.b = c.nodes[1]
	c.c = c.nodes[2]
	c.openConnections()
	for _, n := range c.nodes {
		n.tables.coordinator = n.tables.newCoordinator(faultyReplicas{rowReplicas{n.tables}, c, n})
		c.do(n, func(context.Context) { n.tables.backgroundReads.TryAcquire(backgroundReadsMax) })
	}
	return c
}

// set determines the fate of a coordinator's messages to the named replicas, such as "bc".
func (c *paxosCluster) set(fate messageFate, from *testNode, to string, phases ...replica.Phase) {
	for _, n := range c.nodes {
		for _, phase := range phases {
			if strings.Contains(to, n.Name[:1]) {
				c.faults[paxosLink{from: from.ID, to: n.ID, phase: phase}] = fate
			}
		}
	}
}

// heal delivers all held and future messages, and lets the requests in progress finish.
func (c *paxosCluster) heal() {
	clear(c.faults)
	c.Run(replica.WriteTimeout)
}

type faultyReplicas struct {
	conditional.Replicas
	cluster *paxosCluster
	from    *testNode
}

func (r faultyReplicas) Call(ctx context.Context, to rt.NodeID, req *replica.PaxosRequest) (*replica.FetchResponse,
	error) {
	link := paxosLink{from: r.from.ID, to: to, phase: req.Phase}
	for r.cluster.faults[link] == held {
		if err := r.from.Env.Sleep(ctx, roundTrip/2); err != nil {
			return nil, err
		}
	}

	switch r.cluster.faults[link] {
	case delivered:
		return r.Replicas.Call(ctx, to, req)
	case preempted:
		r.cluster.preemptions++
		return &replica.FetchResponse{}, nil
	case replyLost:
		_, _ = r.Replicas.Call(ctx, to, req)
	}
	return nil, errors.New("the connection was reset")
}

// writeOutcome is the result of a conditional write that runs in the background.
type writeOutcome struct {
	err error // errRunning until the write returns
}

var errRunning = errors.New("the write has not returned")

// failed reports whether the write has promised that it never takes effect.
func (o *writeOutcome) failed() bool {
	return o.err != nil && o.err != errRunning && !errors.Is(o.err, quorum.ErrUnknown)
}

// start begins a write, and runs the cluster until the write's messages have arrived, or a fault has blocked it for two
// seconds. The write ends at its decision, which is all that most rules are about, and at which versions 0.1 to 0.3
// acknowledge it.
func (c *paxosCluster) start(n *testNode, w ConditionalWrite) *writeOutcome {
	o := &writeOutcome{err: errRunning}
	n.Env.Go("write", func() { _, o.err = n.tables.DecideIf(n.Env.Background(), w) })
	for waited := time.Duration(0); o.err == errRunning && waited < 2*time.Second; waited += roundTrip {
		c.Run(roundTrip)
	}
	c.Run(roundTrip)
	return o
}

// take starts a write that gives the lock to holder if expect has it.
func (c *paxosCluster) take(n *testNode, holder, expect byte) *writeOutcome {
	return c.start(n, n.lockWrite(holder, expect, uint16(holder)<<8|uint16(expect)))
}

// resolve has a node recover the pending write of the lock, as its job would.
func (c *paxosCluster) resolve(n *testNode) (err error) {
	c.do(n, func(ctx context.Context) {
		err = n.tables.coordinator.Resolve(ctx, []replica.RowQuery{lockRow}, func() {})
	})
	c.Run(time.Second)
	return err
}

// read returns the lock as a node reads it. The level Eventual returns the node's own row.
func (c *paxosCluster) read(n *testNode, level Consistency) (l lock) {
	c.T.Helper()
	c.do(n, func(ctx context.Context) {
		f, err := n.tables.FetchRow(ctx, lockRow, "lock", ReadOptions{Consistency: level})
		if err == nil {
			defer f.Close()
			l, _, err = DecodeRow(f, n.locks, lockRow.Sort)
		}
		c.require(err)
	})
	return l
}

// tryRead reads the lock at a node for the sake of its side effects. The read may fail.
func (c *paxosCluster) tryRead(n *testNode) {
	c.do(n, func(ctx context.Context) {
		ctx, cancel := n.Env.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		_, _ = n.holder(ctx, ReadAfterWrite)
	})
	c.Run(roundTrip)
}

func (c *paxosCluster) raisePurgeMark(mark hlc.Stamp, at ...*testNode) {
	for _, n := range at {
		c.do(n, func(ctx context.Context) {
			c.require(n.tables.Store.AdoptPurgeMark(ctx, layout.PrefixOf(markPK), mark))
		})
	}
}

// require fails the test if a step fails that does not depend on the rule under test.
func (c *paxosCluster) require(err error) {
	c.T.Helper()
	if err != nil {
		c.T.Errorf("a step of the scenario failed: %v", err)
	}
}
