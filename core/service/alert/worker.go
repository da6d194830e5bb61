package alert

import (
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/service/health"
	"granary/core/store/bucket"
)

// tickInterval is how often a node examines its own warnings, its peers and the undelivered changes.
const tickInterval = 5 * time.Second

// Members lists the nodes of the cluster. *membership.Cluster implements it.
type Members interface {
	// MemberIDs returns the members that have not been removed, in ascending order.
	MemberIDs() []rt.NodeID
	// Reaches reports whether a node is this node or is connected to it.
	Reaches(rt.NodeID) bool
}

// Config holds the dependencies of a Worker. All fields are required.
type Config struct {
	Env      rt.Env
	KV       kv.Store
	Files    *bucket.ClusterStore // its replicated files store the destinations
	Members  Members
	Endpoint *rpc.Endpoint
	Group    *rt.Group
	Sender   Sender
	NodeName string
	// IsPaused reports whether the worker must not start yet.
	IsPaused func() bool
	// LocalWarnings returns the warnings that rest on this node's own observation. It must be cheap.
	// StatusWarnings also returns the warnings about the cluster, and may contact other nodes. After an error,
	// either list is incomplete.
	LocalWarnings, StatusWarnings func(context.Context) (health.Warnings, error)
}

// Worker observes warnings and delivers alerts on one node. It is safe for concurrent use.
type Worker struct {
	Config

	lock    rt.Locker // guards the fields below
	running bool
	wake    rt.Waiter // ends the wait for the next tick; nil until the worker has run
	ledger  ledger
	// unsaved is set if the ledger differs from the stored one, and unpublished if it has changes by this node
	// that were not yet offered to the peers.
	unsaved, unpublished bool
	outboxes             map[outboxKey]*outbox
	// failedTests holds the error of each destination whose last message from this node was a test that failed.
	failedTests map[Destination]error
}

// New returns a node's Worker and registers its RPC handler with the endpoint.
func New(c Config) *Worker {
	w := &Worker{Config: c, lock: c.Env.NewLock(), outboxes: map[outboxKey]*outbox{}}
	w.failedTests = map[Destination]error{}
	rpc.Handle(c.Endpoint, methodSync, w.handleSync)
	return w
}

// StartIfConfigured starts the worker's task if a destination exists and the task is not running. The node calls
// it every few seconds. The task ends when the last destination is removed.
//
// Cost: one read of the local store.
func (w *Worker) StartIfConfigured() {
	destinations, err := w.Destinations()
	if err != nil || len(destinations) == 0 || w.IsPaused() { // an error appears in the status; see Warnings
		return
	}
	w.lock.Lock()
	start := !w.running
	if start {
		w.running, w.wake = true, w.Env.NewWaiter()
	}
	wake := w.wake
	w.lock.Unlock()
	if start {
		w.Group.Keep("alerts", func(ctx context.Context) error { return w.run(ctx, destinations, wake) })
	}
}

func (w *Worker) run(ctx context.Context, destinations []Destination, wake rt.Waiter) error {
	w.loadLedger()
	o := &observer{Worker: w}
	for len(destinations) > 0 {
		if o.updatePeers() {
			w.syncLedger(ctx, o.peers)
			o.observe(ctx)
			// Replicate a change before it is delivered, so that its end is reported even if this node is lost.
			w.saveLedger(ctx)
			w.syncLedger(ctx, o.peers)
			w.startDeliveries(destinations, o)
		}
		err := wake.ParkFor(ctx, rt.UntilTick(w.Env, tickInterval))
		if err != nil && !errors.Is(err, rt.ErrTimeout) {
			return nil
		}
		if latest, err := w.Destinations(); err == nil { // otherwise the disk has failed: keep the known ones
			destinations = latest
		}
	}

	// Nobody keeps the records current from now on, so a later destination must not receive them.
	w.lock.Lock()
	w.ledger = ledger{}
	w.unsaved = true
	w.outboxes = map[outboxKey]*outbox{}
	w.lock.Unlock()

	w.saveLedger(ctx)
	w.lock.Lock()
	defer w.lock.Unlock()
	w.running = false
	return nil
}

// updatePeers refreshes the lists of members and peers, and this node's rank among them. It reports whether this
// node is a member.
func (o *observer) updatePeers() bool {
	o.members = o.Members.MemberIDs()
	reachable := slices.DeleteFunc(slices.Clone(o.members), func(id rt.NodeID) bool { return !o.Members.Reaches(id) })
	rank := slices.Index(reachable, o.Env.Self())
	if rank < 0 {
		return false
	}

	promoted, changed := rank == 0 && o.rank != 0, len(reachable)-1 != len(o.peers)
	var peers []peer
	for _, id := range slices.Delete(reachable, rank, rank+1) {
		p := peer{id: id, pull: true}
		if i := slices.IndexFunc(o.peers, func(p peer) bool { return p.id == id }); i >= 0 {
			p.push, p.pull = o.peers[i].push, o.peers[i].pull || promoted
		} else {
			changed = true
		}
		peers = append(peers, p)
	}

	o.peers, o.rank = peers, rank
	now := o.Env.Now()
	if changed || o.unsettledUntil == 0 {
		o.unsettledUntil = now + holdDown
	}
	if rank == 0 {
		o.surveyUntil = now + handOverTime
	}
	return true
}
