package raftlog

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/encoding/protodelim"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

// As in etcd, a member reads two endless streams of messages from each peer. Appends must stay in order, because the
// library answers a gap by sending the log again. The other messages have their own connection, so that a large append
// does not delay heartbeats.
const (
	appendStream = iota
	controlStream
	streamCount
)

var streamMethods = [streamCount]rpc.Method[empty, empty]{
	appendStream:  rpc.NewMethod[empty, empty]("raftlog.appends", rpc.Bulk),
	controlStream: rpc.NewMethod[empty, empty]("raftlog.control", rpc.Meta),
}

// outboxMax is the number of messages that may wait for one stream. Further ones are dropped.
const outboxMax = 4096

// peer holds what a member has sent to another one.
type peer struct {
	outboxes [streamCount]*rt.Queue[*raftpb.Message] // closed while the stream is broken
	wasRead  [streamCount]bool
	probe    logPosition // of the last probe that had entries
}

type logPosition struct{ term, index uint64 }

// startStreams serves the streams to all peers, and reads theirs.
func (m *member) startStreams() {
	m.peers = make([]peer, len(m.n.Members))
	for stream, method := range streamMethods {
		rpc.HandleBody(m.n.Endpoint, method,
			func(ctx context.Context, from rt.NodeID, _ *empty, _ io.Reader) (*empty, rpc.Body, error) {
				return nil, rpc.ReaderBody(&outboxReader{ctx: ctx, outbox: m.openOutbox(from, stream)}), nil
			})
		for i, id := range m.n.Members {
			m.peers[i].outboxes[stream] = rt.NewQueue[*raftpb.Message](m.n.Env, outboxMax)
			if i == m.n.MemberIndex() {
				continue
			}
			m.n.Go("raft stream", func(ctx context.Context) error {
				for {
					_ = m.readStream(ctx, method, id) // Raft tolerates lost messages
					if err := m.n.Env.Sleep(ctx, tickInterval); err != nil {
						return err
					}
				}
			})
		}
	}
}

// openOutbox returns the queue for a new stream to a peer, and ends the previous stream. The first stream also gets
// the messages that were sent before the peer had connected.
func (m *member) openOutbox(to rt.NodeID, stream int) *rt.Queue[*raftpb.Message] {
	p := &m.peers[slices.Index(m.n.Members, to)]
	previous, wasRead := p.outboxes[stream], p.wasRead[stream]
	p.wasRead[stream] = true
	if !wasRead {
		return previous
	}
	next := rt.NewQueue[*raftpb.Message](m.n.Env, outboxMax)
	p.outboxes[stream] = next
	previous.Close()
	return next
}

// readStream passes the messages of a peer to the member's task, until the stream fails.
func (m *member) readStream(ctx context.Context, method rpc.Method[empty, empty], from rt.NodeID) error {
	_, body, err := method.CallBody(ctx, m.n.Endpoint, from, &empty{}, rpc.Body{})
	if err != nil {
		return err
	}
	defer body.Close()
	decoder := protodelim.UnmarshalOptions{MaxSize: -1} // the library limits the size
	for r := bufio.NewReader(body); ; {
		msg := new(raftpb.Message)
		if err := decoder.UnmarshalFrom(r, msg); err != nil {
			return err
		}
		if err := m.inbox.Put(ctx, func() { m.receiveMessage(msg) }); err != nil {
			return err
		}
	}
}

// sendMessage queues a message for its stream. Delivery is not guaranteed.
func (m *member) sendMessage(msg *raftpb.Message) {
	p, stream := &m.peers[msg.GetTo()-1], controlStream
	if msg.GetType() == raftpb.MsgApp {
		stream = appendStream
		m.emptyRepeatedProbe(p, msg)
	}
	if !p.outboxes[stream].TryPut(msg) && stream == appendStream {
		m.inbox.TryPut(func() { m.raw.ReportUnreachable(msg.GetTo()) })
	}
}

// emptyRepeatedProbe removes the entries from an append that repeats the previous probe. While the library looks for
// the end of a follower's log, it sends up to 1 MiB after each response to a heartbeat, and each batch of reads causes
// a heartbeat. The copies would fill the link, and delay the very response that ends the search.
func (m *member) emptyRepeatedProbe(p *peer, msg *raftpb.Message) {
	if len(msg.GetEntries()) == 0 {
		return
	}
	m.raw.WithProgress(func(id uint64, _ raft.ProgressType, progress tracker.Progress) {
		if id != msg.GetTo() || progress.State != tracker.StateProbe {
			return
		}
		position := logPosition{msg.GetTerm(), msg.GetIndex()}
		if position == p.probe {
			msg.Entries = nil
		}
		p.probe = position
	})
}

// outboxReader is the body of a stream. Each read returns a batch of all messages that are waiting.
type outboxReader struct {
	ctx     context.Context
	outbox  *rt.Queue[*raftpb.Message]
	encoded bytes.Buffer
}

// Read implements io.Reader.
func (r *outboxReader) Read(p []byte) (int, error) {
	for r.encoded.Len() == 0 || (r.encoded.Len() < len(p) && r.outbox.Len() > 0) {
		msg, err := r.outbox.Get(r.ctx)
		if err != nil {
			return 0, err
		}
		if _, err := protodelim.MarshalTo(&r.encoded, msg); err != nil {
			return 0, err
		}
	}
	return r.encoded.Read(p)
}

// Close implements io.Closer.
func (r *outboxReader) Close() error {
	r.outbox.Close()
	return nil
}
