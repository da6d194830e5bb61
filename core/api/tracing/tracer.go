// Package tracing reports where S3 and K2V requests spend their time. It writes the slow-request log, and serves
// the live trace of a cluster's requests.
//
// Every request is timed (see package timing), but a node keeps completed requests only while somebody reads the
// trace. It keeps them in a ring of fixed size, and readers follow the ring with a cursor. A node therefore has
// no state per reader, and a slow reader loses entries, and is told so, instead of delaying requests.
//
// This package is not public API, and may change at any time.
package tracing

import (
	"time"

	"granary/core/api/audit"
	"granary/core/lib/rpc"
	"granary/core/lib/timing"
	"granary/core/rt"
)

// Cluster describes the members of the cluster. *membership.Cluster implements it.
type Cluster interface {
	// MemberIDs returns the IDs of the members, including this node.
	MemberIDs() []rt.NodeID
	// Describe returns a node's name and zone.
	Describe(rt.NodeID) string
}

// Config holds the dependencies and settings of a Tracer. Env, Cluster and Endpoint are required.
type Config struct {
	Env      rt.Env
	Cluster  Cluster
	Endpoint *rpc.Endpoint
	// Name is this node's name in the trace.
	Name string
	// Instruments times the requests. If nil, Env is used.
	Instruments timing.Instruments
	// SlowThreshold is the delay from which a request is logged as slow. 0 disables the slow-request log.
	SlowThreshold time.Duration
}

// Tracer times the requests of one node. It is safe for concurrent use. A nil Tracer times nothing.
type Tracer struct {
	Config
	ring ring
}

// New returns a Tracer, and registers its RPC handler.
func New(c Config) *Tracer {
	if c.Instruments == nil {
		c.Instruments = c.Env
	}
	t := &Tracer{Config: c, ring: ring{env: c.Env, lock: c.Env.NewLock()}}
	rpc.Handle(c.Endpoint, methodRead, t.handleRead)
	return t
}

// StartRequest returns the record of a request that begins now.
func (t *Tracer) StartRequest() *timing.Record {
	if t == nil {
		return nil
	}
	return timing.Start(t.Instruments)
}

// FinishRequest ends the record of a completed request, and sets the duration in its audit log entry. It logs
// the request if it was slow, and adds it to the live trace if that has a reader.
func (t *Tracer) FinishRequest(record *timing.Record, e *audit.Entry) {
	if t == nil {
		return
	}
	stats := record.Finish()
	e.DurationMillis = toMillis(stats.Total)
	if cause, slow := classifySlow(&stats, e.Received+e.Sent, t.SlowThreshold); slow {
		t.logSlowRequest(e, &stats, cause)
	}
	t.ring.add(e, &stats)
}

// toMillis converts a duration to milliseconds, with a resolution of one microsecond.
func toMillis(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
