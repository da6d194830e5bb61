package trace

import (
	"time"

	"granary/netsim"
	"granary/sim/net"
	"granary/sim/sched"
)

// recordsMax is the maximum number of messages, and of log lines, in a SpaceTimeDiagram; later ones are not
// recorded.
const recordsMax = 400_000

// SpaceTimeDiagram collects the messages between nodes, their log lines and the faults for a space-time diagram.
// Pings and other control messages of the RPC layer are left out.
type SpaceTimeDiagram struct {
	nodes    []netsim.Node
	messages []message
	notes    []sched.LogLine
	flows    map[flowID]*messageMatcher
	spans    []Span
}

// message records the data of one Write on a connection.
type message struct {
	content
	from, to      string
	sent, arrived time.Duration
	bytes         int64
	end           int64 // stream offset just past the message's last byte
	delivered     bool
}

// flowID is one direction of a connection.
type flowID struct {
	conn uint64
	from string
}

// messageMatcher counts the bytes sent and delivered in one direction of a connection, to determine when each
// message arrives.
type messageMatcher struct {
	frames          frameScanner
	sent, delivered int64
	inFlight        []int // indexes of undelivered messages, oldest first
	closed          bool  // the receiver has closed its end, so that it never reads what still arrives
}

// clientFinishedBytes is the size of the handshake flight that precedes the dialer's data; see package net.
const clientFinishedBytes = 800

// NewSpaceTimeDiagram returns an empty diagram that shows the nodes in the given order.
func NewSpaceTimeDiagram(nodes []netsim.Node) *SpaceTimeDiagram {
	return &SpaceTimeDiagram{nodes: nodes, flows: map[flowID]*messageMatcher{}}
}

// AddNetEvent records a network event. It can be used as net.Options.Observe.
func (s *SpaceTimeDiagram) AddNetEvent(e net.Event) {
	id := flowID{e.Conn, e.From}
	switch e.Kind {
	case net.Open:
		frames := frameScanner{methods: map[uint32]string{}}
		s.flows[id] = &messageMatcher{frames: frames, delivered: -clientFinishedBytes}
		s.flows[flowID{e.Conn, e.To}] = &messageMatcher{frames: frames}
	case net.Send:
		f := s.flows[id]
		if f == nil || len(s.messages) >= recordsMax {
			return
		}
		f.sent += e.Bytes
		if c := f.frames.scan(e.Data); !c.isControl() {
			f.inFlight = append(f.inFlight, len(s.messages))
			s.messages = append(s.messages, message{
				content: c,
				from:    e.From,
				to:      e.To,
				sent:    e.At,
				bytes:   e.Bytes,
				end:     f.sent,
			})
		}
	case net.Close, net.Reset:
		if f := s.flows[flowID{e.Conn, e.To}]; f != nil {
			f.closed = true
		}
	case net.Deliver:
		f := s.flows[id]
		if f == nil || f.closed {
			return
		}
		f.delivered += e.Bytes
		for len(f.inFlight) > 0 && s.messages[f.inFlight[0]].end <= f.delivered {
			m := &s.messages[f.inFlight[0]]
			m.arrived, m.delivered = e.At, true
			f.inFlight = f.inFlight[1:]
		}
	}
}

// AddLogLine marks a log line on the line of its node. Lines at the debug level are left out, and those above
// the info level have their text only in a tooltip.
func (s *SpaceTimeDiagram) AddLogLine(l sched.LogLine) {
	if l.Level != "debug" && len(s.notes) < recordsMax {
		s.notes = append(s.notes, l)
	}
}

// AddSpan adds a span, such as a fault, to the diagram. The span's track is a node, a zone, or "*" for all
// nodes.
func (s *SpaceTimeDiagram) AddSpan(span Span) { s.spans = append(s.spans, span) }

// Spans returns the time intervals added with AddSpan, in the order they were added.
func (s *SpaceTimeDiagram) Spans() []Span { return s.spans }
