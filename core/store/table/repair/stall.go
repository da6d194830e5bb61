package repair

import (
	"errors"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

const (
	// Anti-entropy with a peer keeps failing once stallSessionsMin consecutive sessions, spanning at least
	// stallDurationMin, have failed without any progress.
	stallSessionsMin = 3
	stallDurationMin = 2 * time.Minute
	// stallMemory is how long a failure counts if no session follows it, for example because the job was paused.
	stallMemory = 15 * time.Minute
)

// syncStall is a series of anti-entropy sessions with a connected peer that failed without any progress.
type syncStall struct {
	sessions    int
	first, last time.Duration // when the sessions ended, on the Env.Now clock
	err         error         // of the last session
}

// recordProgress extends or ends the stall of a peer after a session.
func (e *antiEntropy) recordProgress(s *syncSession, err error) {
	// A finished session may have skipped some rows. That is no fault of the pair: a row that is damaged on every
	// replica would otherwise keep all nodes from being restarted.
	madeProgress := s.finished || s.stats.Received+s.stats.Sent > 0
	isSlow := errors.Is(err, errSessionTimeLimit) || errors.Is(err, rpc.ErrOverloaded)
	hasOwnWarning := errors.Is(err, replica.ErrFull) || !e.r.Endpoint.Connected(s.peer)
	now := e.r.Env.Now()

	e.lock.Lock()
	defer e.lock.Unlock()
	if madeProgress || isSlow || hasOwnWarning {
		delete(e.stalls, s.peer)
		return
	}
	stall, ok := e.stalls[s.peer]
	if !ok {
		stall.first = now
	}
	stall.sessions++
	stall.last, stall.err = now, err
	e.stalls[s.peer] = stall
}

// SyncFailure returns the latest error of anti-entropy with a connected peer, if its sessions have failed for two
// minutes without transferring a row. Otherwise it returns nil. It does not block.
func (r *Repairer) SyncFailure(peer rt.NodeID) error {
	e, now := r.antiEntropy, r.Env.Now()
	e.lock.Lock()
	defer e.lock.Unlock()
	stall := e.stalls[peer]
	isPersistent := stall.sessions >= stallSessionsMin && stall.last-stall.first >= stallDurationMin
	if isPersistent && now-stall.last < stallMemory {
		return stall.err
	}
	return nil
}
