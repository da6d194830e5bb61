package object

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"granary/core/rt"
)

// The methods that replicas serve for reads, plain writes and conditional writes.
const (
	fetchMethod = "table.fetch"
	writeMethod = "table.write"
	paxosMethod = "table.paxos"
)

// requestFault loses or delays some requests of one node, which may include those to itself.
type requestFault struct {
	from *testNode
	// to has the first letters of the receivers' names, and method is a prefix of the methods.
	to, method string
	// first and last select the requests to each receiver, counted from 1. If last is 0, there is no end.
	first, last int
	// holds delays the requests until the fault has ended, instead of losing them.
	holds bool
	// delay, if not 0, delays each request by that time instead.
	delay time.Duration

	ended bool
	seen  map[*testNode]int
}

// inject applies a fault to the requests that arrive from now on. The result ends it.
func (c *testCluster) inject(f requestFault) (end func()) {
	f.seen = map[*testNode]int{}
	c.faults = append(c.faults, &f)
	return func() { f.ended = true }
}

// hits counts a request, and reports whether the fault applies to it.
func (f *requestFault) hits(from rt.NodeID, to *testNode, method string) bool {
	if f.ended || from != f.from.ID || !strings.Contains(f.to, to.Name[:1]) || !strings.HasPrefix(method, f.method) {
		return false
	}
	f.seen[to]++
	return f.seen[to] >= f.first && (f.last == 0 || f.seen[to] <= f.last)
}

// intercept applies the cluster's faults to a request that has arrived at this node.
func (n *testNode) intercept(ctx context.Context, from rt.NodeID, method string,
	handle func(context.Context) error) error {
	misses := func(f *requestFault) bool { return !f.hits(from, n, method) }
	faults := slices.DeleteFunc(slices.Clone(n.c.faults), misses)
	for _, f := range faults {
		if f.delay > 0 {
			if err := n.Env.Sleep(ctx, f.delay); err != nil {
				return err
			}
			continue
		}
		if !f.holds {
			return errors.New("the request was lost")
		}
		for !f.ended {
			if err := n.Env.Sleep(ctx, roundTrip/2); err != nil {
				return err
			}
		}
	}
	return handle(ctx)
}
