package raftlog

import (
	"go.etcd.io/raft/v3"

	"granary/core/rt"
)

// electionTimer counts the ticks since a member last heard from a leader. It replaces the library's timer,
// whose timeouts come from crypto/rand. The library is ticked only on the leader, where it sends heartbeats
// and counts the responses.
type electionTimer struct {
	ticks        int
	timeoutTicks int // ticks before an election; redrawn on each reset, between electionTicks and twice that
}

func (t *electionTimer) reset(env rt.Env) {
	t.ticks, t.timeoutTicks = 0, electionTicks+env.Rand("raft").IntN(electionTicks)
}

// tick advances the library's clock on the leader, and the election timer on other members.
func (m *member) tick() {
	if m.raw.BasicStatus().RaftState == raft.StateLeader {
		m.election.reset(m.n.Env)
		m.raw.Tick()
		if m.readMode == LeaseReads {
			m.requestReadIndex()
		}
		return
	}
	m.election.ticks++
	if m.election.ticks == electionTicks {
		_ = m.raw.ForgetLeader() // from now on this member grants pre-votes
	}
	if m.election.ticks >= m.election.timeoutTicks {
		m.campaign()
	}
}

func (m *member) campaign() {
	m.election.reset(m.n.Env)
	_ = m.raw.Campaign()
}

// quietLogger is a raft.Logger that discards all messages except fatal errors, which stop the member.
type quietLogger struct{}

func (quietLogger) Debug(...any)            {}
func (quietLogger) Debugf(string, ...any)   {}
func (quietLogger) Error(...any)            {}
func (quietLogger) Errorf(string, ...any)   {}
func (quietLogger) Info(...any)             {}
func (quietLogger) Infof(string, ...any)    {}
func (quietLogger) Warning(...any)          {}
func (quietLogger) Warningf(string, ...any) {}

func (quietLogger) Fatal(v ...any)                 { rt.Break("raft: %v", v) }
func (quietLogger) Fatalf(format string, v ...any) { rt.Break("raft: "+format, v...) }
func (quietLogger) Panic(v ...any)                 { rt.Break("raft: %v", v) }
func (quietLogger) Panicf(format string, v ...any) { rt.Break("raft: "+format, v...) }
