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

// BucketsKey is the key under which a store keeps its bucket list. It is excluded from listings.
const BucketsKey = "\x00buckets"

// ErrAbsent is returned by Get for a key that does not exist.
var ErrAbsent = errors.New("no such key")

// Store is the interface that every baseline implements: a single bucket, plus the bucket list. Its methods
// must be called from tasks of the node, and return when their context ends. After any error other than
// ErrAbsent, a write may still take effect, immediately or later.
type Store interface {
	Buckets(ctx context.Context) ([]byte, error)
	List(ctx context.Context) ([]string, error) // sorted
	Get(ctx context.Context, key string) ([]byte, error)
	Put(ctx context.Context, key string, value []byte) error // value must not change afterwards
	Remove(ctx context.Context, key string) error            // removing an absent key is not an error
}

// OpenFunc creates the store of a node, registering its RPC handlers and starting its background tasks. It runs
// in a task of the node.
type OpenFunc func(n *Node) (Store, error)

// Node is one incarnation of a zone's node, from boot to crash.
type Node struct {
	Name     string
	Env      *sched.Env
	Endpoint *rpc.Endpoint
	Engine   *quorum.RoundRunner
	Members  []rt.NodeID // the nodes of all zones, including this one, in zone order
	Disk     *Disk
	group    *rt.Group
}

// MemberIndex returns the index of the node in Members.
func (n *Node) MemberIndex() int {
	for i, id := range n.Members {
		if id == n.Env.Self() {
			return i
		}
	}
	rt.Break("node %s is not a member", n.Name)
	return -1
}

// Go starts a task of the node.
func (n *Node) Go(name string, f func(ctx context.Context) error) { n.group.Go(name, f) }

// Majority returns the number of nodes in a quorum.
func (n *Node) Majority() int { return len(n.Members)/2 + 1 }

// Disk is the state that survives a node crash. Writes are instantaneous, so no change is ever lost. Content
// is defined by the store and is initially nil.
type Disk struct{ Content any }

// RequestTimeout is the client request timeout, for the baselines and for granary alike.
const RequestTimeout = 10 * time.Second
