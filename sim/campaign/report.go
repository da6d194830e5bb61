package campaign

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"

	"granary/sim/check"
	"granary/sim/trace"
)

// reportOpsMax bounds the operations that a report shows for a key.
const reportOpsMax = 40

// WriteReport writes a readable report of the failure, with the command that replays it.
func (r *Result) WriteReport(w io.Writer) {
	fmt.Fprintf(w, "seed %d FAILED: %d nodes, %d operations, %v of virtual time\n", r.Seed,
		len(r.Plan.Config.Nodes), r.Ops, r.Virtual)
	if r.Err != nil {
		fmt.Fprintf(w, "  %v\n", r.Err)
	}
	for i, v := range r.Violations {
		if i == 10 {
			fmt.Fprintf(w, "  and %d more\n", len(r.Violations)-i)
			break
		}
		fmt.Fprintf(w, "  %v\n", v)
	}
	for i, key := range r.ViolatedKeys() {
		if i == 2 {
			break
		}
		lines := slices.Concat(r.History.FormatKeyOps(key), r.Items.FormatKeyOps(key), r.Mail.FormatMailboxOps(key))
		fmt.Fprintf(w, "  history of %q (the last %d of %d):\n", key, min(reportOpsMax, len(lines)), len(lines))
		for _, l := range lines[max(0, len(lines)-reportOpsMax):] {
			fmt.Fprintf(w, "    %s\n", l)
		}
	}
	fmt.Fprintf(w, "  faults:\n")
	for _, e := range r.Plan.Faults {
		fmt.Fprintf(w, "    %v\n", e)
	}
	replay := fmt.Sprintf("go run ./sim/cmd/sim -seed %d%s", r.Seed, r.Plan.Flags)
	if r.Plan.File != "" {
		replay = "go run ./sim/cmd/sim -plan " + r.Plan.File
	}
	if len(r.Plan.Mutants) > 0 {
		replay += fmt.Sprintf(" -mutant %q", strings.Join(r.Plan.Mutants, ","))
	}
	fmt.Fprintf(w, "replay: %s\n", replay)
}

// ReportFile is the name and content of one file in the report on a failed simulation; see ReportFiles.
type ReportFile struct {
	Name string
	Text []byte
}

// ReportFiles reruns a plan with tracing and returns the files of a full failure report: the summary with the
// replay command, the plan, the nodes' log, porcupine's visualization of the first violated key, a space-time
// diagram of the messages and a Perfetto trace. For a mail plan, the history replaces the last three.
func ReportFiles(p *Plan) []ReportFile {
	logs := trace.NewLogTail(reportLogLinesMax)
	space := trace.NewSpaceTimeDiagram(p.Config.Nodes)
	r := Run(p, Options{Log: logs.Add, Observe: space.AddNetEvent})
	var report bytes.Buffer
	r.WriteReport(&report)
	fmt.Fprintln(&report, "or:     go run ./sim/cmd/sim -plan failing.plan")
	files := []ReportFile{{"report.txt", report.Bytes()}, {"failing.plan", []byte(p.String())},
		{"nodes.log", []byte(logs.String())}}
	if p.Config.Mail {
		return append(files, ReportFile{"history.txt", []byte(r.Mail.String())})
	}
	for _, key := range r.ViolatedKeys() {
		// fails for K2V items and for violations without a key
		if page, err := check.RenderKeyHistory(r.History, key); err == nil {
			files = append(files, ReportFile{"history.html", page})
			break
		}
	}
	for _, e := range p.Faults {
		end := r.Virtual
		if e.For > 0 {
			end = r.startedAt + e.At + e.For
		}
		space.AddSpan(trace.Span{Group: "faults", Track: e.On, Name: e.String(), From: r.startedAt + e.At, To: end})
	}
	from, to := r.diagramWindow()
	files = append(files, ReportFile{"space-time.svg", space.SVG(r.History, r.Violations, from, to)})
	if timeline, err := trace.RenderTimeline(r.History, r.Violations, space.Spans(), r.Virtual); err == nil {
		files = append(files, ReportFile{"trace.json", timeline})
	}
	return files
}

// reportLogLinesMax is the maximum number of log lines in a report.
const reportLogLinesMax = 200_000
