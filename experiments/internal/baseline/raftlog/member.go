package raftlog

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/sim/testbed"
)

// The timing settings match etcd's.
const (
	tickInterval  = 100 * time.Millisecond // the heartbeat interval
	electionTicks = 10
)

// inboxMax bounds the inbox of a member's task.
const inboxMax = 4096

// member is one replica of the Raft log. It is owned by a single task, which takes its work from inbox. There
// are two exceptions: request tasks read lead and modify attempts, and message tasks modify inFlight, in both
// cases without blocking in between.
type member struct {
	n        *testbed.Node
	raw      *raft.RawNode
	log      *raft.MemoryStorage // a copy of the log in n.KV
	inbox    *rt.Queue[func()]
	state    *stateMachine
	locks    *lockTable
	applied  uint64
	election electionTimer
	lead     uint64 // ID of the last known leader; 0 if there is none
	// pending holds the requests that await a response from this leader, by ID. Every attempt at a read has
	// its own ID, because a retried read is a new read.
	pending        map[uint64]*rt.Future[*response]
	reads          map[uint64]*command
	confirmedReads []raft.ReadState // reads whose index is confirmed but not yet applied
	lastReadID     uint64           // last id given to a read
	attempts       []*leaderCall
	inFlight       []int // number of messages in flight to each member
	electable      bool  // the member campaigns when its election timer expires
}

// Open starts a Raft member on a node. It is a testbed.OpenFunc. With a new log, the member in the first zone
// campaigns immediately.
func Open(n *testbed.Node) (testbed.Store, error) { return openMember(n, true) }

// OpenWithFixedLeader is like Open, but only the member in the first zone ever campaigns. On a slow network,
// another member could otherwise win the first election.
func OpenWithFixedLeader(n *testbed.Node) (testbed.Store, error) {
	return openMember(n, n.MemberIndex() == 0)
}

func openMember(n *testbed.Node, electable bool) (testbed.Store, error) {
	log, fresh, err := loadLog(n)
	if err != nil {
		return nil, err
	}
	m := &member{
		n:         n,
		log:       log,
		inbox:     rt.NewQueue[func()](n.Env, inboxMax),
		state:     newStateMachine(),
		electable: electable,
		locks:     newLockTable(),
		pending:   map[uint64]*rt.Future[*response]{},
		reads:     map[uint64]*command{},
		inFlight:  make([]int, len(n.Members)),
	}
	m.election.reset(n.Env)
	m.raw, err = raft.NewRawNode(&raft.Config{
		ID:              uint64(n.MemberIndex() + 1),
		ElectionTick:    electionTicks,
		HeartbeatTick:   1,
		Storage:         log,
		MaxSizePerMsg:   1 << 20,
		MaxInflightMsgs: 256,
		CheckQuorum:     true,
		PreVote:         true,
		Logger:          quietLogger{},
	})
	if err != nil {
		return nil, err
	}
	m.registerHandlers()
	n.Go("raft", m.run)
	n.Go("raft clock", m.runTicker)
	if fresh && n.MemberIndex() == 0 {
		m.inbox.TryPut(m.campaign)
	}
	return &store{m}, nil
}

// runTicker queues a tick every tickInterval. The phase is random, because real members do not start at the
// same instant.
func (m *member) runTicker(ctx context.Context) error {
	wait := time.Duration(m.n.Env.Rand("raft").Int64N(int64(tickInterval)))
	for {
		if err := m.n.Env.Sleep(ctx, wait); err != nil {
			return err
		}
		wait = tickInterval
		if err := m.inbox.Put(ctx, m.tick); err != nil {
			return err
		}
	}
}

// run executes the inbox in order, and processes the library's Ready state after each item.
func (m *member) run(ctx context.Context) error {
	for {
		f, err := m.inbox.Get(ctx)
		if err != nil {
			return err
		}
		f()
		for m.raw.HasReady() {
			if err := m.handleReady(ctx); err != nil {
				return err
			}
		}
		m.answerReads()
	}
}

// handleReady processes one raft.Ready in the required order: persist, send, apply.
func (m *member) handleReady(ctx context.Context) error {
	r := m.raw.Ready()
	if r.MustSync {
		if err := m.n.KV.Update(ctx, func(tx kv.Writer) error { return saveReady(tx, &r) }); err != nil {
			return err
		}
	}
	if r.HardState != nil && !raft.IsEmptyHardState(r.HardState) {
		if err := m.log.SetHardState(r.HardState); err != nil {
			return err
		}
	}
	if err := m.log.Append(r.Entries); err != nil {
		return err
	}
	for _, msg := range r.Messages {
		if err := m.sendMessage(msg); err != nil {
			return err
		}
	}
	for _, e := range r.CommittedEntries {
		if err := m.applyEntry(e); err != nil {
			return err
		}
	}
	m.confirmedReads = append(m.confirmedReads, r.ReadStates...)
	if r.SoftState != nil {
		m.setLeader(r.SoftState.Lead)
	}
	m.raw.Advance(r)
	return nil
}

// applyEntry applies a committed entry and completes the request that waits for it at this member.
func (m *member) applyEntry(e *raftpb.Entry) error {
	m.applied = e.GetIndex()
	if len(e.GetData()) == 0 { // the first entry of a new leader
		return nil
	}
	var c command
	if err := codec.Unmarshal(e.GetData(), &c); err != nil {
		return fmt.Errorf("entry %d: %w", e.GetIndex(), err)
	}
	if c.Verb.isLockOp() {
		m.locks.apply(c, m.respondTo)
		return nil
	}
	m.state.apply(c)
	m.respondTo(c.ID, &response{})
	return nil
}

// respondTo completes the pending request with the given ID, if there is one.
func (m *member) respondTo(id uint64, a *response) {
	if f := m.pending[id]; f != nil {
		delete(m.pending, id)
		f.Set(a, nil)
	}
}

// answerReads completes the reads whose read index has been applied.
func (m *member) answerReads() {
	for len(m.confirmedReads) > 0 && m.confirmedReads[0].Index <= m.applied {
		id := binary.BigEndian.Uint64(m.confirmedReads[0].RequestCtx)
		m.confirmedReads = m.confirmedReads[1:]
		if c := m.reads[id]; c != nil {
			delete(m.reads, id)
			m.respondTo(id, m.state.read(c))
		}
	}
}

// setLeader records the current leader. Requests to the previous leader are cancelled so that they are
// retried.
func (m *member) setLeader(lead uint64) {
	if lead == m.lead {
		return
	}
	m.lead = lead
	for _, id := range slices.Sorted(maps.Keys(m.pending)) {
		m.respondTo(id, &response{NotLeader: true})
	}
	clear(m.reads)
	for _, t := range m.attempts {
		t.cancel()
	}
	m.attempts = nil
}

// message carries an encoded raftpb.Message between members.
type message struct {
	Bytes []byte `cbor:"1,keyasint"`
}

// sendMessage sends a Raft message in the background. Delivery is not guaranteed.
func (m *member) sendMessage(msg *raftpb.Message) error {
	bytes, err := proto.Marshal(msg)
	if err != nil {
		return err
	}
	to := int(msg.GetTo() - 1)
	if m.inFlight[to] >= inFlightMax {
		m.raw.ReportUnreachable(msg.GetTo())
		return nil
	}
	m.inFlight[to]++
	m.n.Go("raft message", func(ctx context.Context) error {
		ctx, cancel := m.n.Env.WithTimeout(ctx, messageTimeout)
		defer cancel()
		_, err := stepMethodFor(len(bytes)).Call(ctx, m.n.Endpoint, m.n.Members[to], &message{Bytes: bytes})
		m.inFlight[to]--
		if err != nil {
			m.inbox.TryPut(func() { m.raw.ReportUnreachable(uint64(to + 1)) })
		}
		return nil
	})
	return nil
}

// receiveMessage passes a message from another member to the Raft library.
func (m *member) receiveMessage(msg *raftpb.Message) {
	term := m.raw.BasicStatus().GetTerm()
	switch msg.GetType() {
	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap:
		if msg.GetTerm() >= term {
			m.election.reset(m.n.Env)
		}
	case raftpb.MsgVote:
		if msg.GetTerm() > term {
			m.election.reset(m.n.Env)
		}
	}
	// The library refuses only messages that are outdated.
	_ = m.raw.Step(msg)
}
