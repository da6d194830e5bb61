package trace

import (
	"strings"

	"granary/sim/sched"
)

// LogTail keeps the last lines of a log. The zero value keeps none; use NewLogTail.
type LogTail struct {
	lines []sched.LogLine
	next  int // index of the next line, which is also that of the oldest one when the buffer is full
	total int
}

// NewLogTail returns a LogTail of n lines, at least one.
func NewLogTail(n int) *LogTail { return &LogTail{lines: make([]sched.LogLine, 0, max(n, 1))} }

// Add adds a line. It can be used as sched.Options.Log.
func (t *LogTail) Add(l sched.LogLine) {
	t.total++
	if len(t.lines) < cap(t.lines) {
		t.lines = append(t.lines, l)
		return
	}
	t.lines[t.next] = l
	t.next = (t.next + 1) % len(t.lines)
}

// Dropped returns the number of old log lines that were overwritten because the buffer was full.
func (t *LogTail) Dropped() int { return t.total - len(t.lines) }

// String returns the retained log lines, oldest first. Formatting is deferred until this call, which keeps
// passing runs cheap.
func (t *LogTail) String() string {
	var b strings.Builder
	for i := range t.lines {
		b.WriteString(t.lines[(t.next+i)%len(t.lines)].String())
		b.WriteByte('\n')
	}
	return b.String()
}
