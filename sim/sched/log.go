package sched

import (
	"fmt"
	"strings"
	"time"
)

// LogLine is a log record of a simulated node.
type LogLine struct {
	At    time.Duration
	Node  string
	Task  string
	Level string
	Msg   string
	KV    []any
}

// String renders the line as text.
func (l LogLine) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%12v %-10s %-18s %-5s %s", l.At, l.Node, l.Task, l.Level, l.Msg)
	for i := 0; i+1 < len(l.KV); i += 2 {
		fmt.Fprintf(&b, " %v=%v", l.KV[i], l.KV[i+1])
	}
	return b.String()
}

func (e *Env) emitLog(level, msg string, kv []any) {
	if e.dead || e.s.opts.Log == nil {
		return
	}
	l := LogLine{At: e.s.now, Node: e.name, Level: level, Msg: msg, KV: kv}
	if t := e.s.cur; t != nil {
		l.Task = t.name
	}
	e.s.opts.Log(l)
}

// Debug passes a debug-level line to Options.Log, if that is set.
func (e *Env) Debug(msg string, kv ...any) { e.emitLog("debug", msg, kv) }

// Info passes an info-level line to Options.Log, if that is set.
func (e *Env) Info(msg string, kv ...any) { e.emitLog("info", msg, kv) }

// Warn passes a warning to Options.Log, if that is set.
func (e *Env) Warn(msg string, kv ...any) { e.emitLog("warn", msg, kv) }

// Error passes an error-level line to Options.Log, if that is set. It does not fail the run.
func (e *Env) Error(msg string, kv ...any) { e.emitLog("error", msg, kv) }

// Count implements rt.Meter by adding to a run-wide counter.
func (e *Env) Count(name string, delta float64, _ ...string) {
	if !e.dead {
		e.s.counters[name] += delta
	}
}

// Gauge implements rt.Meter. The simulator discards gauges.
func (e *Env) Gauge(string, float64, ...string) {}

// Observe implements rt.Meter. The simulator discards observations.
func (e *Env) Observe(string, float64, ...string) {}
