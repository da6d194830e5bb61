package membership

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"slices"
	"time"

	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// localNode holds what all parts of a Cluster share: the node's identity, its dependencies and its copy of the cluster
// document. Its fields need no lock, because only Open and Start assign them.
type localNode struct {
	config    Config
	env       rt.Env
	store     kv.Store
	uncounted kv.Store // see Config.UncountedStore
	clock     *hlc.Clock
	group     *rt.Group
	storeID   []byte
	endpoint  *rpc.Endpoint // nil before Start
	docs      *documentReplica
}

func newLocalNode(c Config) *localNode {
	return &localNode{
		config:    c,
		env:       c.Env,
		store:     c.Store,
		uncounted: cmp.Or(c.UncountedStore, c.Store),
		clock:     c.Clock,
		group:     c.Group,
		storeID:   c.StoreID,
		docs:      &documentReplica{writeMu: rt.NewMutex(c.Env), lock: c.Env.NewLock()},
	}
}

// signMessage signs message with this node's private key.
func (n *localNode) signMessage(message []byte) []byte {
	return ed25519.Sign(ed25519.NewKeyFromSeed(n.config.Identity.Seed[:]), message)
}

// isReachable reports whether id is this node or is connected to it.
func (n *localNode) isReachable(id rt.NodeID) bool {
	return id == n.env.Self() || (n.endpoint != nil && n.endpoint.Connected(id))
}

// nodeCallResult is the outcome of a call to one node.
type nodeCallResult struct {
	node rt.NodeID
	err  error
}

// callAll calls f concurrently for all nodes. It returns the nodes for which f succeeded, sorted by ID, and
// the joined errors of the rest.
func (n *localNode) callAll(ctx context.Context, nodes []rt.NodeID, f func(context.Context, rt.NodeID) error) (
	succeeded []rt.NodeID, errs error) {
	ctx, cancel := n.endpoint.WithTimeout(ctx, gossipTimeout) // a callee may have to ask other members
	defer cancel()
	results := rt.NewQueue[nodeCallResult](n.env, max(1, len(nodes)))
	for _, id := range nodes {
		n.group.Go("cluster ask", func(context.Context) error {
			results.TryPut(nodeCallResult{id, f(ctx, id)})
			return nil
		})
	}

	for range nodes {
		r, err := results.Get(ctx)
		if err != nil {
			break
		}
		if r.err != nil {
			errs = errors.Join(errs, r.err)
			continue
		}
		succeeded = append(succeeded, r.node)
	}
	slices.SortFunc(succeeded, rt.NodeID.Compare)
	return succeeded, errs
}

// newCluster creates the parts of a Cluster with empty state, and connects them.
func newCluster(config Config) *Cluster {
	env := config.Env
	c := &Cluster{localNode: newLocalNode(config)}
	c.peers = &peerTracker{localNode: c.localNode}
	c.disks = &DiskTracker{env: env, lock: env.NewLock(), states: map[rt.NodeID]DiskState{}}
	c.stragglers = &stragglerTracker{localNode: c.localNode, disks: c.disks, lock: env.NewLock()}
	c.sharedKeys = &sharedKeyDetector{
		localNode:         c.localNode,
		lock:              env.NewLock(),
		storeReplacements: map[rt.NodeID][]time.Duration{},
	}
	c.clocks = newClocks(c.localNode)
	c.rollback = &RollbackDetector{
		localNode:    c.localNode,
		guardOf:      c.guardOf,
		persistClock: c.clocks.persistComplianceClock,
		wake:         env.NewWaiter(),
		compared:     map[rt.NodeID]bool{},
		checked:      map[rt.NodeID]uint64{},
		peers:        map[rt.NodeID]peerStoreRecord{},
		dirty:        map[rt.NodeID]bool{},
	}
	c.gossip = &gossiper{
		localNode:     c.localNode,
		peers:         c.peers,
		clocks:        c.clocks,
		rollback:      c.rollback,
		merge:         c.mergeEncodedDocument,
		recordVersion: func(peer rt.NodeID, version string) { c.upgrader.recordProgramVersion(peer, version) },
		broadcasts:    rt.NewSemaphore(env, broadcastsMax),
		waker:         env.NewWaiter(),
	}
	c.layouts = &LayoutChanger{
		localNode:      c.localNode,
		gossip:         c.gossip,
		updateDocument: c.updateDocument,
		applyMu:        rt.NewMutex(env),
	}
	c.writeFence = &writeFenceRecovery{localNode: c.localNode, layouts: c.layouts, guardOf: c.guardOf}

	c.addMemberParts()
	return c
}

// addMemberParts creates the parts that verify, remove, admit and upgrade members.
func (c *Cluster) addMemberParts() {
	c.consents = &removalConsents{
		localNode: c.localNode,
		gossip:    c.gossip,
		lock:      c.env.NewLock(),
		given:     map[[2]rt.NodeID]time.Duration{},
	}
	c.filter = &gossipFilter{
		localNode:       c.localNode,
		peers:           c.peers,
		consents:        c.consents,
		startGossip:     c.gossip.startGossip,
		acceptedVersion: c.layouts.acceptedVersion,
		lock:            c.env.NewLock(),
		claims:          map[rt.NodeID]unconfirmedClaims{},
		introduced:      map[rt.NodeID]newMemberCount{},
	}
	c.remover = &Remover{
		localNode:      c.localNode,
		gossip:         c.gossip,
		consents:       c.consents,
		updateDocument: c.updateDocument,
		reassign:       c.layouts.reassignRemovedNodes,
		inProgress:     map[rt.NodeID]bool{},
		notified:       map[rt.NodeID]bool{},
	}
	c.inviter = &Inviter{
		localNode:      c.localNode,
		peers:          c.peers,
		gossip:         c.gossip,
		updateDocument: c.updateDocument,
		tokens:         map[rt.NodeID]issuedToken{},
	}
	c.joiner = &Joiner{
		localNode:      c.localNode,
		clocks:         c.clocks,
		gossip:         c.gossip,
		updateDocument: c.updateDocument,
		mergeDocument:  c.mergeDocument,
		announceSelf:   c.AnnounceSelf,
		joinMu:         rt.NewMutex(c.env),
		routeOverrides: map[rt.NodeID]rpc.Route{},
	}
	c.upgrader = &Upgrader{
		localNode:      c.localNode,
		gossip:         c.gossip,
		updateDocument: c.updateDocument,
		isGossipPeer:   c.joiner.isGossipPeer,
		lock:           c.env.NewLock(),
		versions:       map[rt.NodeID]string{},
	}
}

// Disks returns the part that holds the disk states of the members.
func (c *Cluster) Disks() *DiskTracker { return c.disks }

// IsFull reports whether a member is known to have no room for new data.
func (c *Cluster) IsFull(id rt.NodeID) bool { return c.disks.DiskStateOf(id).Full() }

// Clocks returns the part that compares and persists the clocks.
func (c *Cluster) Clocks() *Clocks { return c.clocks }

// RollbackDetector returns the part that detects stores that were rolled back.
func (c *Cluster) RollbackDetector() *RollbackDetector { return c.rollback }

// LayoutChanger returns the part that stages and applies layout changes.
func (c *Cluster) LayoutChanger() *LayoutChanger { return c.layouts }

// Remover returns the part that removes members.
func (c *Cluster) Remover() *Remover { return c.remover }

// Inviter returns the part that issues join tokens.
func (c *Cluster) Inviter() *Inviter { return c.inviter }

// Joiner returns the part that connects this node to a cluster.
func (c *Cluster) Joiner() *Joiner { return c.joiner }

// Upgrader returns the part that raises the feature level.
func (c *Cluster) Upgrader() *Upgrader { return c.upgrader }
