package raftlog

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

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

// firstLeaderTicks is the head start of Options.Leader, which must connect to its peers and win two rounds of votes.
const firstLeaderTicks = 100

// inboxMax bounds the inbox of a member's task.
const inboxMax = 4096

// member is one replica of the Raft log. It is owned by a single task, which takes its work from inbox. There
// are two exceptions: request tasks read lead and the applied state and modify attempts, and streams replace the
// outboxes of peers, in both cases without blocking in between.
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
	peers    []peer
	// pending holds the writes that await a response from this leader, by ID.
	pending  map[uint64]*rt.Future[*response]
	attempts []*leaderCall
	// nextApplication is set, and replaced, when applied has grown.
	nextApplication *rt.Future[empty]

	readMode       ReadMode
	newReads       []*rt.Future[*response] // that no round of heartbeats covers yet
	readBatches    map[uint64]readBatch    // by ID
	lastBatchID    uint64
	confirmedReads []raft.ReadState // batches whose index is confirmed but not yet applied
	leaseEnd       time.Duration
	votesFrom      time.Duration // until then, a lease from before this member's restart may be valid
}

// Options configure the members. The zero value has IndexReads, and the first member as the leader.
type Options struct {
	Reads ReadMode
	// Leader is the index of the member that leads a new log. After a failure, any member may take over.
	Leader int
}

// Open starts a Raft member on a node. It is a testbed.OpenFunc.
func (o Options) Open(n *testbed.Node) (testbed.Store, error) {
	log, fresh, err := loadLog(n)
	if err != nil {
		return nil, err
	}
	m := &member{
		n:           n,
		log:         log,
		inbox:       rt.NewQueue[func()](n.Env, inboxMax),
		state:       newStateMachine(),
		locks:       newLockTable(),
		pending:     map[uint64]*rt.Future[*response]{},
		readMode:    o.Reads,
		readBatches: map[uint64]readBatch{},
	}
	m.nextApplication = rt.NewFuture[empty](n.Env)
	m.election.reset(n.Env)
	switch {
	case fresh && n.MemberIndex() == o.Leader:
		m.inbox.TryPut(m.campaign)
	case fresh:
		m.election.timeoutTicks += firstLeaderTicks
	case o.Reads == LeaseReads:
		m.votesFrom = n.Env.Now() + electionTicks*tickInterval
	}
	m.raw, err = raft.NewRawNode(&raft.Config{
		ID:              uint64(n.MemberIndex() + 1),
		ElectionTick:    electionTicks,
		HeartbeatTick:   1,
		Storage:         log,
		MaxSizePerMsg:   1 << 20,
		MaxInflightMsgs: 512,
		CheckQuorum:     true,
		PreVote:         true,
		Logger:          quietLogger{},
	})
	if err != nil {
		return nil, err
	}
	m.registerHandlers()
	m.startStreams()
	n.Go("raft", m.run)
	n.Go("raft clock", m.runTicker)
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

// run executes the inbox in order. All items that are waiting form a batch, which shares one commit and one round of
// heartbeats.
func (m *member) run(ctx context.Context) error {
	for {
		f, err := m.inbox.Get(ctx)
		if err != nil {
			return err
		}
		f()
		for range m.inbox.Len() {
			next, _ := m.inbox.TryGet() // no other task takes items
			next()
		}
		if len(m.newReads) > 0 {
			m.requestReadIndex()
		}
		for m.raw.HasReady() {
			if err := m.handleReady(ctx); err != nil {
				return err
			}
		}
		m.answerReads()
	}
}

// handleReady processes one raft.Ready in the required order: persist, send, apply. As in etcd, a leader replicates
// entries while it writes them to its own disk.
func (m *member) handleReady(ctx context.Context) error {
	r := m.raw.Ready()
	var afterCommit []*raftpb.Message
	for _, msg := range r.Messages {
		if msg.GetType() == raftpb.MsgApp || msg.GetType() == raftpb.MsgHeartbeat {
			m.sendMessage(msg)
		} else {
			afterCommit = append(afterCommit, msg)
		}
	}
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
	for _, msg := range afterCommit {
		m.sendMessage(msg)
	}
	for _, e := range r.CommittedEntries {
		if err := m.applyEntry(e); err != nil {
			return err
		}
	}
	if len(r.CommittedEntries) > 0 {
		m.nextApplication.Set(empty{}, nil)
		m.nextApplication = rt.NewFuture[empty](m.n.Env)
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
	m.abandonReads()
	for _, t := range m.attempts {
		t.cancel()
	}
	m.attempts = nil
}

// receiveMessage passes a message from another member to the Raft library.
func (m *member) receiveMessage(msg *raftpb.Message) {
	term := m.raw.BasicStatus().GetTerm()
	switch msg.GetType() {
	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap:
		if msg.GetTerm() >= term {
			m.election.reset(m.n.Env)
		}
	case raftpb.MsgVote, raftpb.MsgPreVote:
		if m.n.Env.Now() < m.votesFrom {
			return
		}
		if msg.GetType() == raftpb.MsgVote && msg.GetTerm() > term {
			m.election.reset(m.n.Env)
		}
	}
	// The library refuses only messages that are outdated.
	_ = m.raw.Step(msg)
}
