package bucketworker

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/merkle"
)

const (
	// signalInterval is the pause after a message to a peer, during which further signals accumulate.
	signalInterval = 250 * time.Millisecond
	signalTimeout  = 5 * time.Second
	// signalRetryPeriod is how long signals are kept for a peer without a connection. By then the peer has noticed
	// the interruption too, so its Epoch changes when it reconnects.
	signalRetryPeriod = time.Minute
	// signalBucketsMax is the number of buckets in one message.
	signalBucketsMax = 4096
)

// Epoch is a value that changes whenever a node's assignments or the settings of a bucket may have changed,
// or a signal may have been lost. The zero value differs from the epoch of any member of a cluster.
type Epoch struct {
	Topology uint64
	Settings merkle.Digest
}

// Watcher lets a worker leave idle buckets alone. A bucket has no new work as long as it is not signaled and the
// epoch stays the same. *Signals implements it.
type Watcher interface {
	// OnSignal registers a function that is called for each signaled bucket, and that must not block. Call it
	// before the node starts.
	OnSignal(func(bucket.BucketID))
	// Epoch returns the current epoch. Read it before the state that it stands for.
	Epoch() (Epoch, error)
}

// Signals announces new work in a bucket to all of the bucket's replicas.
//
// Every node that stores a change sends a signal, because the assigned node may have missed the write, and need
// not be a replica of the bucket's K2V index. Every replica receives it, because nodes may disagree about the
// assignment. Signals are not durable: a crash or a long partition changes the Epoch of the receivers instead.
type Signals struct {
	SignalsConfig
	listeners []func(bucket.BucketID)

	lock rt.Locker
	// unsent has an entry, which may be empty, for each peer for which sendSignals is running.
	unsent map[rt.NodeID]map[bucket.BucketID]bool
}

// SignalsConfig holds the dependencies of Signals. All fields are required.
type SignalsConfig struct {
	Env      rt.Env
	Cluster  *membership.Cluster
	Buckets  *bucket.Store
	Endpoint *rpc.Endpoint
	Group    *rt.Group
}

type signalRequest struct {
	Buckets []bucket.BucketID `cbor:"1,keyasint"`
}

// methodSignal informs a replica of buckets that they have changes for webhooks or bucket replication.
var methodSignal = rpc.NewMethod[signalRequest, struct{}]("assignment.signal", rpc.Meta)

// NewSignals returns a node's Signals and registers its RPC handler.
func NewSignals(c SignalsConfig) *Signals {
	s := &Signals{SignalsConfig: c, lock: c.Env.NewLock(), unsent: map[rt.NodeID]map[bucket.BucketID]bool{}}
	rpc.Handle(c.Endpoint, methodSignal, s.handleSignal)
	return s
}

// OnSignal implements Watcher.
func (s *Signals) OnSignal(f func(bucket.BucketID)) { s.listeners = append(s.listeners, f) }

// Epoch implements Watcher.
func (s *Signals) Epoch() (Epoch, error) {
	settings, err := s.Buckets.SettingsDigest()
	return Epoch{s.Cluster.TopologyEpoch(), settings}, err
}

// Signal announces that this node has committed a change for the consumers of a bucket. It does not block.
func (s *Signals) Signal(b bucket.BucketID) {
	s.callListeners(b)
	view, err := s.Cluster.View(model.HashPrefixOf(b))
	if err != nil {
		return // a node without a layout is not part of any write quorum
	}
	for _, peer := range view.Targets() {
		if peer != s.Env.Self() && s.enqueue(peer, b) {
			s.Group.Keep("signal buckets", func(ctx context.Context) error { return s.sendSignals(ctx, peer) })
		}
	}
}

// enqueue adds signals for a peer, and reports whether the caller must start sendSignals.
func (s *Signals) enqueue(peer rt.NodeID, buckets ...bucket.BucketID) (first bool) {
	s.lock.Lock()
	defer s.lock.Unlock()
	first = s.unsent[peer] == nil
	if first {
		s.unsent[peer] = map[bucket.BucketID]bool{}
	}
	for _, b := range buckets {
		s.unsent[peer][b] = true
	}
	return first
}

// dequeue removes and returns the signals for a peer. If there are none, sendSignals must end.
func (s *Signals) dequeue(peer rt.NodeID) []bucket.BucketID {
	s.lock.Lock()
	defer s.lock.Unlock()
	all := slices.SortedFunc(maps.Keys(s.unsent[peer]), func(a, b bucket.BucketID) int {
		return bytes.Compare(a[:], b[:])
	})
	clear(s.unsent[peer])
	if len(all) == 0 {
		delete(s.unsent, peer)
	}
	return all
}

// sendSignals sends signals to a peer until none are left.
func (s *Signals) sendSignals(ctx context.Context, peer rt.NodeID) error {
	connectedAt := s.Env.Now()
	for all := s.dequeue(peer); len(all) > 0 && ctx.Err() == nil; all = s.dequeue(peer) {
		if s.Endpoint.Connected(peer) {
			connectedAt = s.Env.Now()
		}
		for batch := range slices.Chunk(all, s.Env.BatchLimit("signals: buckets per message", signalBucketsMax)) {
			call, cancel := s.Endpoint.WithTimeout(ctx, signalTimeout, peer)
			_, err := methodSignal.Call(call, s.Endpoint, peer, &signalRequest{batch})
			cancel()
			if err != nil && s.Env.Now()-connectedAt < signalRetryPeriod {
				s.enqueue(peer, batch...)
			}
		}
		_ = s.Env.Sleep(ctx, signalInterval)
	}
	return nil
}

func (s *Signals) handleSignal(_ context.Context, _ rt.NodeID, req *signalRequest) (*struct{}, error) {
	for _, b := range req.Buckets {
		s.callListeners(b)
	}
	return &struct{}{}, nil
}

func (s *Signals) callListeners(b bucket.BucketID) {
	for _, f := range s.listeners {
		f(b)
	}
}
