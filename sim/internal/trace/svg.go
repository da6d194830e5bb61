package trace

import (
	"cmp"
	"fmt"
	"html"
	"image"
	"slices"
	"strings"
	"time"

	"granary/sim/check"
	"granary/sim/sched"
)

// Sizes of the diagram, in pixels.
const (
	narrowWidth, wideWidth = 960, 1900
	marginLeft             = 60
	marginRight            = 20
	captionHeight          = 30
	laneHeight             = 22 // one operation
	rowGap                 = 84 // below the line of a node
	charWidth, lineHeight  = 7, 13
	tickGap                = 70
	lostLength             = 56 // the height that a lost message covers
)

// Limits on the content of a diagram.
const (
	sparseMax = 100  // up to this many messages, the diagram is narrow and labels them
	drawnMax  = 6000 // the largest messages are drawn
	labelMax  = 44   // characters of a log line
)

const svgHeader = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %[1]d %[2]d" width="%[1]d" height="%[2]d" ` +
	`font-family="sans-serif" font-size="12">
<style>.halo{paint-order:stroke;stroke:white;stroke-width:3px}.request{stroke:teal;marker-end:url(#arrow)}` +
	`.reply{stroke:gray;stroke-dasharray:4 3;marker-end:url(#arrow)}.lost{stroke:red}</style>
<marker id="arrow" viewBox="0 0 8 8" refX="8" refY="4" markerWidth="8" markerHeight="8" orient="auto">` +
	`<path d="M0 1L8 4L0 7z" fill="#444"/></marker>
<rect width="100%%" height="100%%" fill="white"/>
`

const legend = "Bars: operations. Arrows: requests (solid), replies (dashed), lost (red). " +
	"Dots: log lines (hollow: warnings). Orange: faults. Gray: idle, shortened."

// canvas accumulates the SVG of a SpaceTimeDiagram for one time range.
type canvas struct {
	shapes, labels strings.Builder // labels are drawn on top
	*SpaceTimeDiagram
	from, to time.Duration
	shown    []*message
	logged   []sched.LogLine
	bars     []operationBar
	axis     *timeAxis
	width    int
	rowY     map[string]int    // the line of each node; "" is the row of operations that name no node
	occupied []image.Rectangle // areas that hold text
}

// operationBar is a client operation, drawn above the line of its node.
type operationBar struct {
	*check.Op
	index     int
	end       time.Duration
	violation string
	lane      int
	labelX    int
}

// SVG renders the time range from from to to. Each node is a horizontal line, and time runs from left to right.
// Messages are arrows between the lines, and the client operations on keys with violations are bars above them.
// Every element has a tooltip with its details.
func (s *SpaceTimeDiagram) SVG(h *check.History, violations []check.Violation, from, to time.Duration) []byte {
	p := &canvas{SpaceTimeDiagram: s, from: from, to: max(to, from+time.Millisecond), width: narrowWidth}
	p.selectEvents()
	p.selectOperations(h, violations)
	if len(p.shown) > sparseMax {
		p.width = wideWidth
	}
	p.buildAxis()
	bottom := p.layOutRows()
	if len(violations) > 0 {
		p.drawText(8, 18, "crimson", violations[0].String())
	}
	p.drawAxis(bottom)
	p.drawText(8, bottom+38, "gray", legend)
	for _, n := range s.nodes {
		y := p.rowY[n.Name]
		p.drawText(8, y+4, "black", n.Name)
		fmt.Fprintf(&p.shapes, `<path d="M%d %dH%d" stroke="black"/>`+"\n", marginLeft, y, p.width-marginRight)
	}
	p.drawOperations()
	p.drawFaults()
	p.drawLogLines()
	p.drawMessages()
	return []byte(fmt.Sprintf(svgHeader, p.width, bottom+48) + p.shapes.String() + p.labels.String() + "</svg>\n")
}

func (c *canvas) inRange(t time.Duration) bool { return c.from <= t && t <= c.to }

// selectEvents chooses the messages and log lines to draw.
func (c *canvas) selectEvents() {
	for i := range c.messages {
		if m := &c.messages[i]; c.inRange(m.sent) && m.from != m.to {
			c.shown = append(c.shown, m)
		}
	}
	if len(c.shown) > drawnMax {
		slices.SortStableFunc(c.shown, func(a, b *message) int { return cmp.Compare(b.bytes, a.bytes) })
		c.shown = c.shown[:drawnMax]
	}
	for _, l := range c.notes {
		if c.inRange(l.At) && len(c.logged) < drawnMax {
			c.logged = append(c.logged, l)
		}
	}
}

// selectOperations chooses the operations on keys with violations.
func (c *canvas) selectOperations(h *check.History, violations []check.Violation) {
	keys, bad := map[string]bool{}, map[int]string{}
	for _, v := range violations {
		keys[v.Key], bad[v.Op] = true, v.Text
	}
	for i := range h.Ops {
		bar := operationBar{Op: &h.Ops[i], index: i, end: h.Ops[i].ReturnedAt, violation: bad[i]}
		if bar.Return == check.Never {
			bar.end = c.to
		}
		if keys[bar.Key] && bar.CalledAt <= c.to && bar.end >= c.from {
			c.bars = append(c.bars, bar)
		}
	}
}

// buildAxis creates the time axis. A period counts as idle if it is three times as long as a typical message.
func (c *canvas) buildAxis() {
	times := []time.Duration{c.from, c.to}
	var flights []time.Duration
	for _, m := range c.shown {
		if times = append(times, m.sent); m.delivered {
			times, flights = append(times, m.arrived), append(flights, m.arrived-m.sent)
		}
	}
	for _, l := range c.logged {
		times = append(times, l.At)
	}
	for _, b := range c.bars {
		times = append(times, b.CalledAt, b.end)
	}
	for _, s := range c.spans {
		times = append(times, s.From, s.To)
	}
	idle := 20 * time.Millisecond
	if slices.Sort(flights); len(flights) > 0 {
		idle = max(idle, 3*flights[len(flights)/2])
	}
	times = slices.DeleteFunc(times, func(t time.Duration) bool { return !c.inRange(t) })
	c.axis = newTimeAxis(times, idle, marginLeft, float64(c.width-marginRight))
}

// layOutRows puts each operation into the lowest free lane above its node, and places the nodes' lines. It
// returns the y coordinate below the last row.
func (c *canvas) layOutRows() int {
	laneEnds := map[string][]int{}
	for i := range c.bars {
		b := &c.bars[i]
		labelWidth := charWidth * len([]rune(b.label()))
		b.labelX = min(c.axis.x(b.CalledAt)+3, c.width-labelWidth)
		ends := laneEnds[b.Node]
		if b.lane = slices.IndexFunc(ends, func(end int) bool { return end <= b.labelX-3 }); b.lane < 0 {
			b.lane, ends = len(ends), append(ends, 0)
		}
		ends[b.lane] = max(c.axis.x(b.end), b.labelX+labelWidth)
		laneEnds[b.Node] = ends
	}
	y := captionHeight + laneHeight*len(laneEnds[""])
	c.rowY = map[string]int{"": y}
	for _, n := range c.nodes {
		y += laneHeight*len(laneEnds[n.Name]) + 8
		c.rowY[n.Name] = y
		y += rowGap
	}
	return y - rowGap/2
}

// label returns a short description of the operation and its result.
func (b *operationBar) label() string {
	s := fmt.Sprintf("#%d %s", b.index, b.Kind)
	switch {
	case b.Kind == check.Put && b.Value != 0:
		s += " " + b.Value.String()
	case b.Outcome == check.OK && b.Absent:
		s += " → absent"
	case b.Outcome == check.OK && b.Value != 0:
		s += " → " + b.Value.String()
	}
	if b.Outcome != check.OK {
		s += ": " + b.Outcome.String()
	}
	return s
}

// textArea returns the area of a text whose baseline starts at x, y.
func textArea(x, y int, text string) image.Rectangle {
	return image.Rect(x, y-lineHeight+2, x+charWidth*len([]rune(text)), y+2)
}

func (c *canvas) drawText(x, y int, color, text string) {
	c.occupied = append(c.occupied, textArea(x, y, text))
	fmt.Fprintf(&c.labels, `<text class="halo" x="%d" y="%d" fill="%s">%s</text>`+"\n", x, y, color,
		html.EscapeString(text))
}

// drawLabel draws text at the first of the given baselines at which it covers no other text, or not at all.
func (c *canvas) drawLabel(x int, color, text string, ys ...int) {
	x = min(x, c.width-textArea(0, 0, text).Dx())
	for _, y := range ys {
		if !slices.ContainsFunc(c.occupied, textArea(x, y, text).Overlaps) {
			c.drawText(x, y, color, text)
			return
		}
	}
}

// drawAxis shades the shortened periods, and writes the times of some events.
func (c *canvas) drawAxis(bottom int) {
	lastTick := -tickGap
	for i, t := range c.axis.times {
		x := c.axis.x(t)
		if c.axis.shortenedBefore(i) {
			before := c.axis.times[i-1]
			fmt.Fprintf(&c.shapes, `<rect x="%d" y="%d" width="%d" height="%d" fill="#eee"><title>%v</title></rect>`+
				"\n", c.axis.x(before), captionHeight, x-c.axis.x(before), bottom-captionHeight,
				(t - before).Round(time.Millisecond))
		}
		if x >= lastTick+tickGap && x+tickGap <= c.width+marginRight {
			lastTick = x
			fmt.Fprintf(&c.shapes, `<path d="M%d %dv6" stroke="gray"/>`+"\n", x, bottom)
			c.drawText(x-3, bottom+18, "gray", fmt.Sprintf("%.3fs", t.Seconds()))
		}
	}
}

func (c *canvas) drawOperations() {
	for _, b := range c.bars {
		fill, stroke := "#dbe9f6", "steelblue"
		if b.violation != "" {
			fill, stroke = "#fbd5da", "crimson"
		}
		x, y := c.axis.x(b.CalledAt), c.rowY[b.Node]-laneHeight*(b.lane+1)
		fmt.Fprintf(&c.shapes, `<rect x="%d" y="%d" width="%d" height="17" rx="3" fill="%s" stroke="%s">`+
			`<title>%s</title></rect>`+"\n", x, y, max(c.axis.x(b.end)-x, 2), fill, stroke,
			html.EscapeString(fmt.Sprintf("#%d %s %s", b.index, b.Op, b.violation)))
		c.drawText(b.labelX, y+13, "black", b.label())
	}
}

// drawFaults draws a band for the duration of each fault on every affected node.
func (c *canvas) drawFaults() {
	for _, s := range c.spans {
		for _, n := range c.nodes {
			if s.To < c.from || s.From > c.to || (s.Track != "*" && s.Track != n.Name && s.Track != n.Zone) {
				continue
			}
			x, y := c.axis.x(s.From), c.rowY[n.Name]
			fmt.Fprintf(&c.shapes, `<rect x="%d" y="%d" width="%d" height="8" fill="orange" fill-opacity="0.6">`+
				`<title>%s</title></rect>`+"\n", x, y-4, max(c.axis.x(s.To)-x, 2), html.EscapeString(s.Name))
			c.drawLabel(x, "#b45309", s.Name, y+18, y+18+lineHeight, y+18+2*lineHeight)
		}
	}
}

func (c *canvas) drawLogLines() {
	for _, l := range c.logged {
		y, onNode := c.rowY[l.Node]
		if !onNode {
			continue
		}
		x, text := c.axis.x(l.At), logText(l)
		fill := "white"
		if l.Level == "info" {
			fill = "black"
		}
		fmt.Fprintf(&c.shapes, `<circle cx="%d" cy="%d" r="3.5" fill="%s" stroke="black"><title>%v %s</title>`+
			"</circle>\n", x, y, fill, l.At, html.EscapeString(text))
		if len(c.logged) <= sparseMax && l.Level == "info" {
			if runes := []rune(text); len(runes) > labelMax {
				text = string(runes[:labelMax-1]) + "…"
			}
			c.drawLabel(x, "black", text, y+18, y+18+lineHeight, y+18+2*lineHeight)
		}
	}
}

// drawMessages draws an arrow for each message. One that never arrives ends in a cross, and one that arrives
// after the time range ends at the edge.
func (c *canvas) drawMessages() {
	for _, m := range c.shown {
		x1 := c.axis.x(m.sent)
		y1 := c.rowY[m.from]
		x2 := c.axis.x(m.arrived)
		y2 := c.rowY[m.to]
		class, title := "request", fmt.Sprintf("%s: %d bytes, %v to %v", &m.content, m.bytes, m.sent, m.arrived)
		if len(m.responses) > 0 {
			class = "reply"
		}
		switch {
		case !m.delivered:
			class, title = "lost", fmt.Sprintf("%s: %d bytes to %s never came", &m.content, m.bytes, m.to)
			x2, y2 = x1+lostLength*rowGap/max(y2-y1, y1-y2, 1), y1+lostLength*cmp.Compare(y2, y1)
			fmt.Fprintf(&c.shapes, `<path d="M%d %dl8 8m0-8l-8 8" class="lost"/>`+"\n", x2-4, y2-4)
		case m.arrived > c.to:
			y2 = y1 + int(int64(y2-y1)*int64(c.to-m.sent)/int64(m.arrived-m.sent))
		}
		fmt.Fprintf(&c.shapes, `<line x1="%d" y1="%d" x2="%d" y2="%d" class="%s"><title>%s</title></line>`+"\n",
			x1, y1, x2, y2, class, html.EscapeString(title))
		if len(c.shown) <= sparseMax && len(m.requests) > 0 && y1 != y2 {
			dy := min(max((y2-y1)*3/4, -60), 60)
			c.drawLabel(x1+(x2-x1)*dy/(y2-y1)+8, "teal", m.requests[0], y1+dy+4)
		}
	}
}

// logText returns the message of a log line with its keys and values.
func logText(l sched.LogLine) string {
	text := l.Msg
	for i := 0; i+1 < len(l.KV); i += 2 {
		text += fmt.Sprintf(" %v=%v", l.KV[i], l.KV[i+1])
	}
	return text
}
