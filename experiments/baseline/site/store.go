package site

import (
	"context"
	"errors"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/sim/sched"
)

// BucketsKey is the key of a store's list of buckets. Listings leave it out.
const BucketsKey = "\x00buckets"

// ErrAbsent is returned by Get for a key that does not exist.
var ErrAbsent = errors.New("no such key")

// Store is the interface of every baseline: one bucket, and the list of buckets. Its methods are called by
// tasks of the node, and end with their context. After an error other than ErrAbsent, a write may take
// effect, now or later.
type Store interface {
	Buckets(ctx context.Context) ([]byte, error)
	List(ctx context.Context) ([]string, error) // sorted
	Get(ctx context.Context, key string) ([]byte, error)
	Put(ctx context.Context, key string, value []byte) error // value must not change afterwards
	Remove(ctx context.Context, key string) error            // absent keys may be removed
}

// Open makes the store of a node, in a task of the node: it registers handlers and starts background tasks.
type Open func(n *Node) (Store, error)

// Node is one incarnation of a site's node.
type Node struct {
	Name     string
	Env      *sched.Env
	Endpoint *rpc.Endpoint
	Engine   *quorum.Engine
	Members  []rt.NodeID // the nodes of all sites, including this one, in the order of the sites
	Disk     *Disk
	group    *rt.Group
}

// Self returns the index of the node in Members.
func (n *Node) Self() int {
	for i, id := range n.Members {
		if id == n.Env.Self() {
			return i
		}
	}
	rt.Break("node %s is no member", n.Name)
	return -1
}

// Go starts a task of the node.
func (n *Node) Go(name string, f func(ctx context.Context) error) { n.group.Go(name, f) }

// Majority is the size of a quorum.
func (n *Node) Majority() int { return len(n.Members)/2 + 1 }

// Disk is the state that survives a crash of the node: every change, since a change takes no time. The store
// defines its content; it is nil at first.
type Disk struct{ Content any }

// Deadline bounds a request, also one of a granary client.
const Deadline = 10 * time.Second
