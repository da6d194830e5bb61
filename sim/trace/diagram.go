package trace

import (
	"fmt"
	"html"
	"slices"
	"strings"
	"time"

	"granary/sim/check"
	"granary/sim/net"
)

// messagesMax is the maximum number of messages in a SpaceTimeDiagram; later messages are not recorded.
const messagesMax = 400_000

// SpaceTimeDiagram collects the messages between nodes for a space-time diagram. Each node is a horizontal line, with
// time running from left to right. Delivered messages are slanted lines, and lost messages are crosses.
type SpaceTimeDiagram struct {
	nodes    []string
	messages []message
	flows    map[flowID]*messageMatcher
	spans    []Span
}

// message records the data of one Write on a connection.
type message struct {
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
	sent, delivered int64
	inFlight        []int // indexes of undelivered messages, oldest first
}

// clientFinishedBytes is the size of the handshake flight that precedes the dialer's data; see package net.
const clientFinishedBytes = 800

// NewSpaceTimeDiagram returns an empty diagram that shows the nodes in the given order.
func NewSpaceTimeDiagram(nodes []string) *SpaceTimeDiagram {
	return &SpaceTimeDiagram{nodes: nodes, flows: map[flowID]*messageMatcher{}}
}

// AddNetEvent records a network event. It can be used as net.Options.Observe.
func (s *SpaceTimeDiagram) AddNetEvent(e net.Event) {
	id := flowID{e.Conn, e.From}
	switch e.Kind {
	case net.Open:
		s.flows[id] = &messageMatcher{delivered: -clientFinishedBytes}
		s.flows[flowID{e.Conn, e.To}] = &messageMatcher{}
	case net.Send:
		f := s.flows[id]
		if f == nil || len(s.messages) >= messagesMax {
			return
		}
		f.sent += e.Bytes
		f.inFlight = append(f.inFlight, len(s.messages))
		s.messages = append(s.messages, message{from: e.From, to: e.To, sent: e.At, bytes: e.Bytes,
			end: f.sent})
	case net.Deliver:
		f := s.flows[id]
		if f == nil {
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

// AddSpan adds a span, such as a fault, to the diagram. The span's track is a node name, a zone (the first
// letter of its nodes' names) or "*" for all nodes.
func (s *SpaceTimeDiagram) AddSpan(span Span) { s.spans = append(s.spans, span) }

// Spans returns the time intervals added with AddSpan, in the order they were added.
func (s *SpaceTimeDiagram) Spans() []Span { return s.spans }

// Sizes of the diagram, in pixels.
const (
	width, left   = 1600, 90
	rowHeight     = 90
	clientsHeight = 150
	drawnMax      = 6000 // maximum number of messages in a diagram; the largest are drawn
)

// canvas accumulates the SVG of a SpaceTimeDiagram for one time range.
type canvas struct {
	strings.Builder
	diagram  *SpaceTimeDiagram
	from, to time.Duration
	clients  []int
}

// SVG renders the time range from from to to, including the client operations on keys that have violations.
func (s *SpaceTimeDiagram) SVG(h *check.History, violations []check.Violation, from, to time.Duration) []byte {
	p := &canvas{diagram: s, from: from, to: max(to, from+time.Millisecond)}
	height := clientsHeight + rowHeight*len(s.nodes) + 40
	fmt.Fprintf(p, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" `+
		`font-size="11"><rect width="100%%" height="100%%" fill="white"/>`+"\n", width+20, height)
	for i, name := range s.nodes {
		fmt.Fprintf(p, `<text x="4" y="%d">%s</text>`+
			`<line x1="%d" x2="%d" y1="%d" y2="%d" stroke="black"/>`+"\n",
			p.nodeY(name)+4, html.EscapeString(name), left, width, p.rowY(i), p.rowY(i))
	}
	p.drawTicks(height)
	p.drawFaults()
	p.drawOperations(h, violations)
	p.drawMessages()
	p.WriteString("</svg>\n")
	return []byte(p.String())
}

func (p *canvas) rowY(i int) int { return clientsHeight + rowHeight*i + rowHeight/2 }

func (p *canvas) nodeY(node string) int { return p.rowY(slices.Index(p.diagram.nodes, node)) }

func (p *canvas) timeX(t time.Duration) int {
	t = min(max(t, p.from), p.to)
	return left + int(int64(t-p.from)*(width-left)/int64(p.to-p.from))
}

func (p *canvas) drawTicks(height int) {
	for i := range 11 {
		t := p.from + (p.to-p.from)*time.Duration(i)/10
		fmt.Fprintf(p, `<text x="%d" y="%d" fill="gray">%v</text>`+"\n", p.timeX(t), height-8,
			t.Round(time.Millisecond))
	}
}

// drawFaults draws a bar for the duration of each fault on every affected node.
func (p *canvas) drawFaults() {
	for _, s := range p.diagram.spans {
		if s.To < p.from || s.From > p.to {
			continue
		}
		for i, node := range p.diagram.nodes {
			if s.Track != "*" && s.Track != node && s.Track != node[:1] {
				continue
			}
			fmt.Fprintf(p, `<rect x="%d" y="%d" width="%d" height="16" fill="orange" fill-opacity="0.4">`+
				`<title>%[4]s</title></rect><text x="%[1]d" y="%[5]d" fill="chocolate">%[4]s</text>`+"\n",
				p.timeX(s.From), p.rowY(i)-20, max(p.timeX(s.To)-p.timeX(s.From), 2), html.EscapeString(s.Name),
				p.rowY(i)-8)
		}
	}
}

// drawOperations draws the operations on keys with violations above the nodes, one line per client.
func (p *canvas) drawOperations(h *check.History, violations []check.Violation) {
	keys, bad := map[string]bool{}, map[int]string{}
	for _, f := range violations {
		keys[f.Key], bad[f.Op] = true, f.Text
	}
	for i := range h.Ops {
		op := &h.Ops[i]
		if !keys[op.Key] || op.CalledAt > p.to || op.Return < check.Never && op.ReturnedAt < p.from {
			continue
		}
		line := slices.Index(p.clients, op.Client)
		if line < 0 {
			line = len(p.clients)
			p.clients = append(p.clients, op.Client)
		}
		colour, end := "steelblue", op.ReturnedAt
		if op.Return == check.Never {
			end = p.to
		}
		if bad[i] != "" {
			colour = "crimson"
		}
		fmt.Fprintf(p, `<rect x="%d" y="%d" width="%d" height="9" fill="%s" fill-opacity="0.7">`+
			`<title>%s</title></rect>`+"\n", p.timeX(op.CalledAt), 4+11*(line%12),
			max(p.timeX(end)-p.timeX(op.CalledAt), 2), colour,
			html.EscapeString(fmt.Sprintf("#%d %s %s", i, op, bad[i])))
	}
}

func (p *canvas) drawMessages() {
	var drawn []*message
	for i := range p.diagram.messages {
		m := &p.diagram.messages[i]
		if m.sent <= p.to && m.sent >= p.from && m.from != m.to {
			drawn = append(drawn, m)
		}
	}
	if len(drawn) > drawnMax {
		slices.SortStableFunc(drawn, func(a, b *message) int { return int(b.bytes - a.bytes) })
		drawn = drawn[:drawnMax]
	}
	for _, m := range drawn {
		if !m.delivered {
			fmt.Fprintf(p, `<text x="%d" y="%d" fill="red">×`+
				`<title>%d bytes to %s never came</title></text>`+"\n",
				p.timeX(m.sent), p.nodeY(m.from)+4, m.bytes, html.EscapeString(m.to))
			continue
		}
		fmt.Fprintf(p, `<line x1="%d" y1="%d" x2="%d" y2="%d" stroke="teal" stroke-opacity="0.5">`+
			`<title>%d bytes, %v to %v</title></line>`+"\n", p.timeX(m.sent), p.nodeY(m.from), p.timeX(m.arrived),
			p.nodeY(m.to), m.bytes, m.sent, m.arrived)
	}
}
