package repair

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/job"
	"granary/core/rt"
)

const (
	// syncEvery is the mean time between two sync sessions of this node, with one partner after another.
	syncEvery = 5 * time.Second
	// hintedEvery is that time while a partner is known to have missed a write.
	hintedEvery = time.Second
	// roundMax is the longest sync session with one partner. It continues after the others had theirs.
	roundMax = time.Minute
)

// sessionBackoff is the delay before a partner is tried again after failed sync sessions.
var sessionBackoff = rt.Backoff{Min: 2 * time.Second, Max: 30 * time.Second}

// AntiEntropyJob is the name of the job that syncs with one partner after another.
const AntiEntropyJob = "anti-entropy"

// errRoundOver ends a sync session after roundMax.
var errRoundOver = errors.New("round over")

// antiEntropy compares this node's rows with those of its partners, one after another, for ever.
// Source: Dynamo.
type antiEntropy struct {
	r    *Repairer
	job  *job.Job
	lock rt.Locker
	// hinted has the partners that missed a write; failed, those whose last sessions failed.
	hinted map[rt.NodeID]bool
	failed map[rt.NodeID]failure
	rounds []rt.NodeID // partners still to come in this pass
	last   error       // of the last session
}

type failure struct {
	times int
	until time.Duration
}

func newAntiEntropy(r *Repairer, jobs *job.Registry) *antiEntropy {
	return &antiEntropy{r: r, job: jobs.New(AntiEntropyJob, "partitions compared with their other replicas"),
		lock: r.env.NewLock(), hinted: map[rt.NodeID]bool{}, failed: map[rt.NodeID]failure{}}
}

// pause is the time to the next sync session.
func (e *antiEntropy) pause() time.Duration {
	mean := syncEvery
	if e.anyHinted() {
		mean = hintedEvery
	}
	return rt.Jitter(e.r.env.Rand("table/anti-entropy"), mean)
}

// round syncs with the next partner. While none is ready, the last error stays that of the job.
func (e *antiEntropy) round(ctx context.Context) error {
	shared := e.r.partners()
	peer, ok := e.next(shared)
	if !ok {
		return e.last
	}
	hinted := e.forget(peer) // writes missed from here on give a new hint
	err := e.sync(ctx, peer, shared[peer])
	if hinted && err != nil || errors.Is(err, errRoundOver) {
		e.hint(peer)
	}
	if errors.Is(err, errRoundOver) {
		err = nil
	}
	if err == nil {
		e.job.Add(int64(shared[peer].partitions))
	}
	return e.recordResult(peer, err)
}

// sync makes what this node and a partner share equal, for up to roundMax.
func (e *antiEntropy) sync(ctx context.Context, peer rt.NodeID, shared *share) error {
	over := e.r.env.Now() + roundMax
	throttle := e.r.Throttle(e.job)
	pace := func(ctx context.Context, bytes int) error {
		if e.r.env.Now() > over {
			return errRoundOver
		}
		return throttle(ctx, bytes)
	}
	done, err := e.r.Sync(ctx, peer, shared.ranges, migration.Source{}, pace)
	e.count(done)
	return err
}

func (e *antiEntropy) count(s Stats) {
	env := e.r.env
	env.Count("table_entropy_rounds_total", float64(s.Rounds))
	env.Count("table_entropy_bytes_total", float64(s.Bytes))
	env.Count("table_entropy_rows_total", float64(s.Received), "to", "this node")
	env.Count("table_entropy_rows_total", float64(s.Sent), "to", "others")
	env.Sometimes("anti-entropy brought a row", s.Received > 0)
	env.Sometimes("anti-entropy sent a row", s.Sent > 0)
}

// next chooses a partner: one that missed a write, else the next of this pass. It skips those whose pause
// after a failure lasts.
func (e *antiEntropy) next(shared map[rt.NodeID]*share) (peer rt.NodeID, ok bool) {
	e.lock.Lock()
	defer e.lock.Unlock()
	ready := func(n rt.NodeID) bool { return shared[n] != nil && e.ready(n) }
	for _, n := range ordered(e.hinted) {
		if ready(n) {
			e.r.env.Sometimes("anti-entropy after a hint", true)
			return n, true
		}
	}
	if len(e.rounds) == 0 {
		e.pass(shared)
	}
	for len(e.rounds) > 0 {
		n := e.rounds[0]
		e.rounds = e.rounds[1:]
		if ready(n) {
			return n, true
		}
	}
	return peer, false
}

// pass begins a pass over all partners, in random order.
func (e *antiEntropy) pass(shared map[rt.NodeID]*share) {
	total := 0
	e.rounds = ordered(shared)
	for _, n := range e.rounds {
		total += shared[n].partitions
	}
	e.r.env.Rand("table/anti-entropy").Shuffle(len(e.rounds), func(i, j int) {
		e.rounds[i], e.rounds[j] = e.rounds[j], e.rounds[i]
	})
	e.job.Begin(int64(total))
}

// ordered returns the nodes of a map, ordered by id.
func ordered[V any](m map[rt.NodeID]V) []rt.NodeID {
	return slices.SortedFunc(maps.Keys(m), rt.NodeID.Compare)
}

// recordResult remembers how a session ended, and returns its error with the partner's name.
func (e *antiEntropy) recordResult(peer rt.NodeID, err error) error {
	e.lock.Lock()
	defer e.lock.Unlock()
	if e.last = err; err == nil {
		delete(e.failed, peer)
		return nil
	}
	f := e.failed[peer]
	f.until = e.r.env.Now() + sessionBackoff.Delay(f.times)
	f.times++
	e.failed[peer] = f
	e.last = fmt.Errorf("sync with %s: %w", e.r.topology.Describe(peer), err)
	return e.last
}

// ready reports whether a partner's pause is over. Call it under the lock.
func (e *antiEntropy) ready(peer rt.NodeID) bool { return e.failed[peer].until <= e.r.env.Now() }
