package repair

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/merkle"
	"granary/core/store/table/rowkey"
)

const (
	// syncInterval is the mean time between this node's anti-entropy sessions. Each session is with one peer.
	syncInterval = 5 * time.Second
	// hintedSyncInterval replaces syncInterval while a peer is known to have missed a write.
	hintedSyncInterval = time.Second
	// unchangedSyncInterval is the minimum time between sessions with a peer while the shared rows do not change.
	unchangedSyncInterval = time.Minute
	// sessionTimeMax limits the duration of an anti-entropy session with one peer. An unfinished session is
	// resumed later.
	sessionTimeMax = time.Minute
)

// sessionBackoff is the delay before a partner is tried again after failed sync sessions.
var sessionBackoff = rt.Backoff{Min: 2 * time.Second, Max: 30 * time.Second}

// AntiEntropyJob is the name of the job that syncs this node's rows with each peer in turn.
const AntiEntropyJob = "anti-entropy"

var antiEntropySpec = job.Declare(job.Spec{
	Name:        AntiEntropyJob,
	Unit:        "partitions compared with their other replicas",
	CanThrottle: true,
	Speed:       SyncSpeed,
})

// errSessionTimeLimit interrupts an anti-entropy session that has run for sessionTimeMax.
var errSessionTimeLimit = errors.New("session time limit reached")

// antiEntropy continuously syncs this node's rows with the other replicas, one peer at a time.
// Source: Dynamo.
type antiEntropy struct {
	r    *Repairer
	job  *job.Job
	lock rt.Locker
	// hinted is the set of peers that missed a write. failed holds the backoff state of peers after failed
	// sessions.
	hinted    map[rt.NodeID]bool
	failed    map[rt.NodeID]peerBackoff
	remaining []rt.NodeID // peers not yet visited in the current pass
	lastErr   error       // result of the last session
	// caughtUp is the set of peers with which a session has finished since they were last offline. behind maps any
	// other peer to the one of the two nodes that is known to lack rows, if any.
	caughtUp map[rt.NodeID]bool
	behind   map[rt.NodeID]rt.NodeID
	stalls   map[rt.NodeID]syncStall // see Repairer.SyncFailure

	// matched holds the latest session with each peer, if it found no difference. Only the job's task uses it.
	matched map[rt.NodeID]matchedSession
	// timedOut is set if the last session reached its time limit. Only the job's task uses it.
	timedOut bool
}

// matchedSession records when a peer had the same rows as this node, and their digest.
type matchedSession struct {
	at   time.Duration
	rows merkle.Digest
	// ranges are the key ranges that rows covers, and changes is Store.DigestChanges from before it was last computed.
	ranges  []rowkey.Range
	changes uint64
}

type peerBackoff struct {
	failures int
	until    time.Duration
}

func newAntiEntropy(r *Repairer, jobs *job.Registry) *antiEntropy {
	j := jobs.NewJob(antiEntropySpec)
	return &antiEntropy{
		r:        r,
		job:      j,
		lock:     r.Env.NewLock(),
		hinted:   map[rt.NodeID]bool{},
		caughtUp: map[rt.NodeID]bool{},
		behind:   map[rt.NodeID]rt.NodeID{},
		failed:   map[rt.NodeID]peerBackoff{},
		matched:  map[rt.NodeID]matchedSession{},
		stalls:   map[rt.NodeID]syncStall{},
	}
}

// nextInterval returns the delay before the next anti-entropy session.
func (e *antiEntropy) nextInterval() time.Duration {
	mean := syncInterval
	if e.anyHinted() {
		mean = hintedSyncInterval
	}
	return rt.JitterOnTick(e.r.Env, "table/anti-entropy", mean)
}

// syncNextPeer runs an anti-entropy session with the next peer. If every peer is backing off, it returns the
// previous error, so that the job continues to report it.
func (e *antiEntropy) syncNextPeer(ctx context.Context) error {
	shared := e.r.sharedRangesByPeer()
	peer, ok := e.choosePeer(shared)
	e.timedOut = false
	if !ok {
		return e.lastErr
	}

	hinted := e.takeHint(peer) // a write missed during the session adds a new hint
	if hinted {
		delete(e.matched, peer)
	}

	err := e.syncWithPeer(ctx, peer, shared[peer])
	e.timedOut = errors.Is(err, errSessionTimeLimit)
	if (hinted && err != nil) || e.timedOut {
		e.addHint(peer)
	}
	if e.timedOut {
		err = nil
	}
	if err == nil {
		e.job.AddDone(int64(shared[peer].partitions))
	}
	return e.recordResult(peer, err)
}

// syncWithPeer syncs the key ranges that this node shares with a peer, for at most sessionTimeMax.
func (e *antiEntropy) syncWithPeer(ctx context.Context, peer rt.NodeID, shared *sharedRanges) error {
	session := matchedSession{at: e.r.Env.Now(), ranges: shared.ranges, changes: e.r.Rows.DigestChanges()}
	last, ok := e.matched[peer]
	matchedRecently := ok && session.at-last.at < unchangedSyncInterval && e.r.Endpoint.Connected(peer)

	// Computing the digest reads a record for each of up to 65,536 hash prefixes, which an idle node should avoid.
	isSameRange := func(a, b rowkey.Range) bool { return bytes.Equal(a.Lo, b.Lo) && bytes.Equal(a.Hi, b.Hi) }
	if matchedRecently && last.changes == session.changes && slices.EqualFunc(last.ranges, shared.ranges, isSameRange) {
		return nil
	}
	err := e.r.store.View(func(snap kv.Reader) error {
		for _, at := range shared.ranges {
			session.rows = session.rows.Add(e.r.Rows.MerkleView(snap).Digest(at))
		}
		return nil
	})
	if err != nil {
		return err
	}

	// Two replicas that were equal can differ only if one of them has changed. That one starts a session, which
	// repairs both, so the other has no need to ask. It still does occasionally, as the peer's job may be paused.
	if matchedRecently && last.rows == session.rows {
		session.at = last.at
		e.matched[peer] = session
		return nil
	}
	delete(e.matched, peer)

	deadline := session.at + sessionTimeMax
	throttle := e.r.Throttle(e.job)
	running := &syncSession{r: e.r, peer: peer}
	running.pace = func(ctx context.Context, bytes int) error {
		e.trackCatchUp(running, session.at)
		if e.r.Env.Now() > deadline {
			return errSessionTimeLimit
		}
		return throttle(ctx, bytes)
	}
	done, err := running.run(ctx, shared.ranges)
	e.trackCatchUp(running, session.at)
	e.recordProgress(running, err)
	e.recordStats(done)
	if err == nil && done.Received+done.Sent == 0 {
		e.matched[peer] = session
	}
	return err
}

func (e *antiEntropy) recordStats(s SyncStats) {
	env := e.r.Env
	env.Count("anti_entropy_rounds_total", float64(s.Rounds))
	env.Count("anti_entropy_bytes_total", float64(s.Bytes))
	env.Count("anti_entropy_rows_total", float64(s.Received), "direction", "received")
	env.Count("anti_entropy_rows_total", float64(s.Sent), "direction", "sent")
	env.Sometimes("anti-entropy brought a row", s.Received > 0)
	env.Sometimes("anti-entropy sent a row", s.Sent > 0)
}

// choosePeer returns a peer that missed a write or, failing that, the next peer of the current pass. It skips
// peers that are backing off. After a session that timed out it ignores the hints, or that session's peer would get
// every turn until it has caught up.
func (e *antiEntropy) choosePeer(shared map[rt.NodeID]*sharedRanges) (peer rt.NodeID, ok bool) {
	e.lock.Lock()
	defer e.lock.Unlock()
	ready := func(n rt.NodeID) bool { return shared[n] != nil && e.backoffElapsed(n) }
	for _, n := range sortedNodes(e.hinted) {
		if ready(n) && !e.timedOut {
			e.r.Env.Sometimes("anti-entropy after a hint", true)
			return n, true
		}
	}

	if len(e.remaining) == 0 {
		e.startPass(shared)
	}
	for len(e.remaining) > 0 {
		n := e.remaining[0]
		e.remaining = e.remaining[1:]
		if ready(n) {
			return n, true
		}
	}
	return peer, false
}

// startPass starts a new anti-entropy pass over all peers, in random order.
func (e *antiEntropy) startPass(shared map[rt.NodeID]*sharedRanges) {
	total := 0
	e.remaining = sortedNodes(shared)
	for _, n := range e.remaining {
		total += shared[n].partitions
	}
	e.r.Env.Rand("table/anti-entropy").Shuffle(len(e.remaining), func(i, j int) {
		e.remaining[i], e.remaining[j] = e.remaining[j], e.remaining[i]
	})
	e.job.BeginPass(int64(total))
}

// sortedNodes returns the keys of m, sorted by node ID.
func sortedNodes[V any](m map[rt.NodeID]V) []rt.NodeID {
	return slices.SortedFunc(maps.Keys(m), rt.NodeID.Compare)
}

// recordResult updates a peer's backoff after a session, and returns the session's error with the peer's name
// added.
func (e *antiEntropy) recordResult(peer rt.NodeID, err error) error {
	e.lock.Lock()
	defer e.lock.Unlock()
	e.lastErr = err
	if err == nil {
		delete(e.failed, peer)
		return nil
	}
	f := e.failed[peer]
	f.until = e.r.Env.Now() + sessionBackoff.Delay(f.failures)
	f.failures++
	e.failed[peer] = f
	e.lastErr = fmt.Errorf("sync with %s: %w", e.r.Topology.Describe(peer), err)
	return e.lastErr
}

// backoffElapsed reports whether a peer may be contacted again. The caller must hold e.lock.
func (e *antiEntropy) backoffElapsed(peer rt.NodeID) bool {
	return e.failed[peer].until <= e.r.Env.Now()
}
