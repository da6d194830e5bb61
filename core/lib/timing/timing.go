// Package timing records where a client request spends its time.
//
// An endpoint creates a [Record] for each request and puts it into the request's context. Code that waits on
// behalf of the request marks the wait with a [Phase]:
//
//	defer timing.From(ctx).Begin(timing.Queue).End()
//
// A request may be in several phases at once, for example when it reads its body while earlier blocks are
// being stored. Each instant is charged to exactly one of them, the first in the order of the constants, so
// the phases add up to the request's duration.
//
// Source: BatchCommitStats in Pebble.
//
// This package is not public API, and may change at any time.
package timing

import (
	"context"
	"slices"
	"time"

	"granary/core/rt"
)

// Phase is a reason for which a request waits.
type Phase uint8

// The phases, in order of precedence. A wait that can occur inside another one comes first.
const (
	RateLimit  Phase = iota // the client has exceeded its request rate or byte rate
	ClientBody              // waiting for the client to send the request body
	ClientRead              // waiting for the client to read the response
	Poll                    // a long poll waits for a change, as its client requested
	Queue                   // waiting for a buffer or another limited resource of this node
	Uplink                  // waiting for capacity on the link to other zones
	Blocks                  // waiting for replicas to store or return blocks
	Commit                  // waiting for replicas to store metadata
	Metadata                // waiting for replicas to return metadata
	Other                   // no marked wait: computation, local reads, or a paused process
	NumPhases               // the number of phases
)

var phaseNames = [NumPhases]string{"rate_limit", "client_body", "client_read", "poll", "queue", "uplink",
	"blocks", "commit", "metadata", "other"}

// String returns the name of the phase in logs, metrics and the admin API.
func (p Phase) String() string { return phaseNames[p] }

// Instruments provides the clock and the locks for measurements. An rt.Env implements it, but in the simulator
// its methods may switch tasks. The simulator therefore supplies an implementation that never does, so that
// measuring a request does not change the schedule.
type Instruments interface {
	// Now reads a monotonic clock.
	Now() time.Duration
	// NewLock returns a lock for short critical sections.
	NewLock() rt.Locker
}

// Stats is the result of a Record.
type Stats struct {
	// Total is the duration of the request, and equals the sum of Phases.
	Total  time.Duration
	Phases [NumPhases]time.Duration
	// Stall is the longest interval in which no wait began or ended, except in a long poll. StallPhase is
	// the phase to which it was charged.
	Stall      time.Duration
	StallPhase Phase
	// Replica is the replica for which the request waited longest in total. It is zero if the request waited
	// for none. ReplicaWait is the longest single wait for that replica.
	Replica     rt.NodeID
	ReplicaWait time.Duration
}

// LongestPhase returns the phase with the most time.
func (s *Stats) LongestPhase() Phase {
	return Phase(slices.Index(s.Phases[:], slices.Max(s.Phases[:])))
}

// Record accumulates the phases of one request. It is safe for concurrent use, and ignores tasks that outlive
// the request. All methods of a nil Record do nothing.
type Record struct {
	clock Instruments
	lock  rt.Locker

	changedAt time.Duration    // time of the last change of waiting
	waiting   [NumPhases]int32 // number of waits in progress
	finished  bool
	stats     Stats
	replicas  []replicaWait // at most one per member of the cluster
}

// replicaWait sums up the waits for one replica.
type replicaWait struct {
	node           rt.NodeID
	total, longest time.Duration
}

// Start returns the record of a request that begins now.
func Start(in Instruments) *Record {
	return &Record{clock: in, lock: in.NewLock(), changedAt: in.Now()}
}

type recordKey struct{}

// With returns a context whose waits are charged to r. It returns ctx if r is nil.
func With(ctx context.Context, r *Record) context.Context {
	if r == nil {
		return ctx
	}
	return context.WithValue(ctx, recordKey{}, r)
}

// From returns the record in ctx, or nil for work that does not belong to a client request.
func From(ctx context.Context) *Record {
	if ctx == nil { // rt.Forever
		return nil
	}
	r, _ := ctx.Value(recordKey{}).(*Record)
	return r
}

// Wait is a wait in progress.
type Wait struct {
	record *Record
	phase  Phase
}

// Begin marks the start of a wait. The caller must call End on the result exactly once.
func (r *Record) Begin(p Phase) Wait {
	r.addWaiting(p, 1)
	return Wait{r, p}
}

// End marks the end of the wait.
func (w Wait) End() { w.record.addWaiting(w.phase, -1) }

func (r *Record) addWaiting(p Phase, n int32) {
	if r == nil {
		return
	}
	r.lock.Lock()
	if !r.finished {
		r.chargeElapsed()
		r.waiting[p] += n
	}
	r.lock.Unlock()
}

// chargeElapsed charges the time since the last change to the current phase. The caller must hold r.lock.
func (r *Record) chargeElapsed() {
	p := Phase(0)
	for p < Other && r.waiting[p] == 0 {
		p++
	}
	now := r.clock.Now()
	elapsed := now - r.changedAt
	r.changedAt = now
	r.stats.Total += elapsed
	r.stats.Phases[p] += elapsed
	if elapsed > r.stats.Stall && p != Poll {
		r.stats.Stall, r.stats.StallPhase = elapsed, p
	}
}

// Now reads the record's clock, for use with AddReplicaWait. It returns 0 for a nil Record.
func (r *Record) Now() time.Duration {
	if r == nil {
		return 0
	}
	return r.clock.Now()
}

// AddReplicaWait records that the request has been blocked on a replica from the time since until now. If that
// wait continues earlier ones for the same call, first is the start of the earliest; otherwise it equals since.
func (r *Record) AddReplicaWait(node rt.NodeID, first, since time.Duration) {
	if r == nil {
		return
	}
	r.lock.Lock()
	defer r.lock.Unlock()
	now := r.clock.Now()
	if r.finished || now == since {
		return
	}
	i := slices.IndexFunc(r.replicas, func(w replicaWait) bool { return w.node == node })
	if i < 0 {
		i, r.replicas = len(r.replicas), append(r.replicas, replicaWait{node: node})
	}
	w := &r.replicas[i]
	w.total, w.longest = w.total+now-since, max(w.longest, now-first)
}

// Finish ends the record and returns its result. Waits that are still in progress count until now.
func (r *Record) Finish() Stats {
	if r == nil {
		return Stats{}
	}
	r.lock.Lock()
	defer r.lock.Unlock()
	if !r.finished {
		r.finished = true
		r.chargeElapsed()
		var most time.Duration
		for _, w := range r.replicas {
			if w.total > most {
				most = w.total
				r.stats.Replica = w.node
				r.stats.ReplicaWait = w.longest
			}
		}
	}
	return r.stats
}
