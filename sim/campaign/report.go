package campaign

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"

	"granary/sim/check"
	"granary/sim/explore"
)

// Report returns the description of the run from which an explore.Recorder draws it.
func (r *Result) Report() *explore.Report {
	return &explore.Report{
		Seed:       r.Seed,
		Nodes:      len(r.Plan.Config.Nodes),
		Ops:        r.Ops,
		Faults:     r.Plan.Faults,
		Start:      r.startedAt,
		End:        r.Virtual,
		Err:        r.Err,
		Violations: r.Violations,
		History:    r.History,
		KeyOps: func(key string) []string {
			for _, v := range r.Violations {
				if v.Key == key && len(r.Model.Ops) > 0 {
					return r.Model.Describe(v)
				}
			}
			return slices.Concat(r.History.FormatKeyOps(key), r.Items.FormatKeyOps(key), r.Mail.FormatMailboxOps(key))
		},
	}
}

// WriteReport writes a readable report of the failure, with the command that replays it. It saves
// porcupine's pictures in a temporary directory, which the report names.
func (r *Result) WriteReport(w io.Writer) {
	r.WriteSummary(w)
	fmt.Fprint(w, check.SavePictures(r.Violations...))
}

// WriteSummary is like WriteReport, but saves no pictures.
func (r *Result) WriteSummary(w io.Writer) {
	replay := fmt.Sprintf("go run ./sim/cmd/sim -seed %d%s", r.Seed, r.Plan.Flags)
	if r.Plan.File != "" {
		replay = "go run ./sim/cmd/sim -plan " + r.Plan.File
	}
	if len(r.Plan.Mutants) > 0 {
		replay += fmt.Sprintf(" -mutant %q", strings.Join(r.Plan.Mutants, ","))
	}
	fmt.Fprintf(w, "%vreplay: %s\n", r.Report(), replay)
}

// ReportFiles reruns a plan with tracing and returns the files of a full failure report: the summary with the
// replay command, the plan, the files of explore.Recorder and, for a mail plan, the history.
func ReportFiles(p *Plan) explore.Files {
	t, _ := p.Config.buildTopology() // Run reports an invalid topology
	recorder := explore.NewRecorder(t.Nodes)
	r := Run(p, Options{Log: recorder.Log, Observe: recorder.Observe})
	var report bytes.Buffer
	r.WriteSummary(&report)
	fmt.Fprintln(&report, "or:     go run ./sim/cmd/sim -plan failing.plan")
	files := recorder.Files(r.Report())
	files["report.txt"], files["failing.plan"] = report.Bytes(), []byte(p.String())
	if p.Config.Mail {
		files["history.txt"] = []byte(r.Mail.String())
	}
	return files
}
