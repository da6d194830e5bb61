package trace

import (
	"strings"

	"granary/sim/sched"
)

// Tail keeps the last lines of a log. The zero value keeps none; use NewTail.
type Tail struct {
	lines []sched.LogLine
	next  int // index of the next line, which is also that of the oldest one when the buffer is full
	total int
}

// NewTail returns a Tail of n lines, at least one.
func NewTail(n int) *Tail { return &Tail{lines: make([]sched.LogLine, 0, max(n, 1))} }

// Add adds a line. It can be used as sched.Options.Log.
func (t *Tail) Add(l sched.LogLine) {
	t.total++
	if len(t.lines) < cap(t.lines) {
		t.lines = append(t.lines, l)
		return
	}
	t.lines[t.next] = l
	t.next = (t.next + 1) % len(t.lines)
}

// Dropped returns the number of lines that were dropped.
func (t *Tail) Dropped() int { return t.total - len(t.lines) }

// String returns the retained log lines, oldest first. Formatting is deferred until this call, which keeps
// passing runs cheap.
func (t *Tail) String() string {
	var b strings.Builder
	for i := range t.lines {
		b.WriteString(t.lines[(t.next+i)%len(t.lines)].String())
		b.WriteByte('\n')
	}
	return b.String()
}
