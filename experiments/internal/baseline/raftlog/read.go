package raftlog

import (
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3"

	"granary/core/rt"
)

// ReadMode is the way in which members serve reads.
type ReadMode string

const (
	// IndexReads get an index from the leader after a round of heartbeats (ReadIndex), and wait until their own member
	// has applied it. They are etcd's default.
	IndexReads ReadMode = "index"
	// LeaseReads get their index at once from a leader that has a lease, and otherwise like IndexReads. They are
	// linearizable unless a monotonic clock stops or drifts by more than a tenth.
	LeaseReads ReadMode = "lease"
	// LocalReads return the state of the client's own member, which may be stale.
	LocalReads ReadMode = "local"
)

// leaseDuration counts from the sending of heartbeats that a majority has answered. A follower grants no vote for
// electionTicks after a heartbeat, the first of which may come at once. The library's own lease is not used, because
// it outlasts that promise by up to an election timeout.
//
// Source: Ongaro, "Consensus: bridging theory and practice", 2014, section 6.4.1.
const leaseDuration = (electionTicks - 2) * tickInterval

// readBatch holds the reads that one round of heartbeats confirms.
type readBatch struct {
	reads  []*rt.Future[*response]
	sentAt time.Duration
}

// startRead gives a read its index under the lease, or adds it to the next batch.
func (m *member) startRead(f *rt.Future[*response]) {
	if m.readMode == LeaseReads && m.n.Env.Now() < m.leaseEnd {
		f.Set(&response{Index: m.applied}, nil)
		return
	}
	m.newReads = append(m.newReads, f)
}

// requestReadIndex starts a round of heartbeats for the new reads. The log up to the resulting index contains every
// write that was acknowledged before they began.
func (m *member) requestReadIndex() {
	m.lastBatchID++
	m.readBatches[m.lastBatchID] = readBatch{m.newReads, m.n.Env.Now()}
	m.newReads = nil
	if m.raw.BasicStatus().RaftState != raft.StateLeader { // a later message of the same batch has deposed it
		m.abandonReads()
		return
	}
	m.raw.ReadIndex(binary.BigEndian.AppendUint64(nil, m.lastBatchID))
}

// answerReads completes the batches whose read index has been applied, each of which also renews the lease.
func (m *member) answerReads() {
	for len(m.confirmedReads) > 0 && m.confirmedReads[0].Index <= m.applied {
		id := binary.BigEndian.Uint64(m.confirmedReads[0].RequestCtx)
		m.confirmedReads = m.confirmedReads[1:]
		batch, isCurrent := m.readBatches[id]
		if !isCurrent {
			continue
		}
		delete(m.readBatches, id)
		m.leaseEnd = batch.sentAt + leaseDuration
		for _, r := range batch.reads {
			r.Set(&response{Index: m.applied}, nil)
		}
	}
}

// abandonReads ends the lease, and lets the clients retry their reads at another leader.
func (m *member) abandonReads() {
	for _, id := range slices.Sorted(maps.Keys(m.readBatches)) {
		for _, r := range m.readBatches[id].reads {
			r.Set(&response{NotLeader: true}, nil)
		}
	}
	clear(m.readBatches)
	m.leaseEnd = 0
}
