package explore

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"granary/netsim"
	"granary/sim/check"
	"granary/sim/fault"
	"granary/sim/internal/trace"
	"granary/sim/net"
	"granary/sim/sched"
)

// Limits of a report.
const (
	violationsMax = 10
	keysMax       = 2
	keyOpsMax     = 40 // operations listed per key
	logLinesMax   = 200_000
	// A diagram shows up to diagramOpsMax operations that lead to the violation, within diagramSpanMax.
	diagramOpsMax  = 8
	diagramSpanMax = time.Minute
)

// Report describes a failed simulation.
type Report struct {
	Seed       uint64
	Nodes, Ops int
	Faults     []fault.Event
	Start, End time.Duration // virtual times at which the faults were scheduled, and at which the run ended
	Err        error
	Violations []check.Violation
	History    *check.History
	// KeyOps formats the operations on a key, one per line; nil means History.FormatKeyOps.
	KeyOps func(key string) []string
}

// String returns the violations, the operations on the first violated keys, and the faults.
func (r *Report) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "seed %d FAILED: %d nodes, %d operations, %v of virtual time\n", r.Seed, r.Nodes, r.Ops,
		r.End.Round(time.Millisecond))
	if r.Err != nil {
		fmt.Fprintf(&b, "  %v\n", r.Err)
	}
	for i, v := range r.Violations {
		if i == violationsMax {
			fmt.Fprintf(&b, "  and %d more\n", len(r.Violations)-i)
			break
		}
		fmt.Fprintf(&b, "  %v\n", v)
	}
	keys, format := r.violatedKeys(), r.KeyOps
	if format == nil {
		format = r.History.FormatKeyOps
	}
	for _, key := range keys[:min(len(keys), keysMax)] {
		lines := format(key)
		fmt.Fprintf(&b, "  history of %q (the last %d of %d):\n", key, min(keyOpsMax, len(lines)), len(lines))
		for _, l := range lines[max(0, len(lines)-keyOpsMax):] {
			fmt.Fprintf(&b, "    %s\n", l)
		}
	}
	fmt.Fprintf(&b, "  faults:\n")
	for _, e := range r.Faults {
		fmt.Fprintf(&b, "    %v\n", e)
	}
	return b.String()
}

// violatedKeys returns the keys with violations, sorted.
func (r *Report) violatedKeys() []string {
	keys := map[string]bool{}
	for _, v := range r.Violations {
		keys[v.Key] = true
	}
	return slices.Sorted(maps.Keys(keys))
}

// diagramWindow returns the time range of the space-time diagram. It ends with the first operation that reveals
// a violation or, if there is none, with the run.
func (r *Report) diagramWindow() (from, to time.Duration) {
	from, to = r.Start, r.End
	ops := r.History.Ops
	for _, v := range r.Violations {
		if v.Op < 0 || v.Op >= len(ops) || ops[v.Op].Key != v.Key { // the index may refer to another history
			continue
		}
		if to = ops[v.Op].ReturnedAt; ops[v.Op].Return == check.Never {
			to = ops[v.Op].CalledAt + 10*time.Second
		}
		for i, n := v.Op, 0; i >= 0 && n < diagramOpsMax; i-- {
			if ops[i].Key == v.Key {
				from, n = ops[i].CalledAt, n+1
			}
		}
		if v.By >= 0 && v.By < len(ops) {
			from = min(from, ops[v.By].CalledAt)
		}
		break
	}
	margin := min((to-from)/20, 20*time.Millisecond)
	return max(from-margin, to-diagramSpanMax, 0), to + margin
}

// Recorder collects the log and the messages of one run. Recording does not change the course of the run.
type Recorder struct {
	log     *trace.LogTail
	diagram *trace.SpaceTimeDiagram
}

// NewRecorder returns a Recorder for a cluster with the given nodes.
func NewRecorder(nodes []netsim.Node) *Recorder {
	return &Recorder{trace.NewLogTail(logLinesMax), trace.NewSpaceTimeDiagram(nodes)}
}

// Log records a log line. Use it as sched.Options.Log.
func (rec *Recorder) Log(l sched.LogLine) {
	rec.log.Add(l)
	rec.diagram.AddLogLine(l)
}

// Observe records a network event. Use it as net.Options.Observe.
func (rec *Recorder) Observe(e net.Event) { rec.diagram.AddNetEvent(e) }

// Files maps the names of the files of a report to their content.
type Files map[string][]byte

// Files renders the recorded run, which r describes. It may be called once. The files are the nodes' log
// (nodes.log), a space-time diagram (space-time.svg), a Perfetto trace (trace.json) and porcupine's picture of
// each history that it has rejected (history.html, history-2.html and so on).
func (rec *Recorder) Files(r *Report) Files {
	files := Files{"nodes.log": []byte(rec.log.String())}
	maps.Insert(files, check.RenderPictures(r.Violations))
	for _, v := range r.Violations { // the history of a key also helps with the violations of other checkers
		if files["history.html"] != nil {
			break
		}
		if page, err := check.RenderKeyHistory(r.History, v.Key); err == nil { // fails for keys of other histories
			files["history.html"] = page
		}
	}
	for _, e := range r.Faults {
		span := trace.Span{Group: "faults", Track: e.On, Name: e.String(), From: r.Start + e.At, To: r.End}
		if e.For > 0 {
			span.To = span.From + e.For
		}
		rec.diagram.AddSpan(span)
	}
	from, to := r.diagramWindow()
	files["space-time.svg"] = rec.diagram.SVG(r.History, r.Violations, from, to)
	if timeline, err := trace.RenderTimeline(r.History, r.Violations, rec.diagram.Spans(), r.End); err == nil {
		files["trace.json"] = timeline
	}
	return files
}

// WriteDir writes the files to a directory, which it creates if necessary.
func (f Files) WriteDir(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil { //det:ok the run has ended
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(f)) {
		if err := os.WriteFile(filepath.Join(dir, name), f[name], 0o644); err != nil { //det:ok the run has ended
			return err
		}
	}
	return nil
}
