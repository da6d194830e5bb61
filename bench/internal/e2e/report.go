package e2e

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
)

// stepReport prints the result of each step and keeps the totals. It is not safe for concurrent use.
type stepReport struct {
	out                     io.Writer
	began                   time.Time
	passed, failed, skipped int
	failedSteps             []string // names of failed steps
	clients                 []string // one entry per client: its name and result
}

func newStepReport(out io.Writer) *stepReport { return &stepReport{out: out, began: time.Now()} }

// printHeading prints a heading.
func (r *stepReport) printHeading(format string, args ...any) {
	fmt.Fprintf(r.out, "\n"+format+"\n", args...)
}

// runStep calls f, prints PASS or FAIL with the step's name and duration, and reports whether it passed.
func (r *stepReport) runStep(name string, f func() error) bool {
	began := time.Now()
	err := f()
	took := time.Since(began).Seconds()
	if err != nil {
		r.failed++
		r.failedSteps = append(r.failedSteps, name)
		fmt.Fprintf(r.out, "FAIL    %6.2f s  %s\n", took, name)
		fmt.Fprintf(r.out, "        %s\n", strings.ReplaceAll(strings.TrimSpace(err.Error()), "\n", "\n        "))
		return false
	}
	r.passed++
	fmt.Fprintf(r.out, "PASS    %6.2f s  %s\n", took, name)
	return true
}

// skipStep prints and counts a step that cannot run on this machine.
func (r *stepReport) skipStep(name, why string) {
	r.skipped++
	fmt.Fprintf(r.out, "not checked:      %s: %s\n", name, why)
}

// printNote prints an informational line.
func (r *stepReport) printNote(format string, args ...any) {
	fmt.Fprintf(r.out, "                  "+format+"\n", args...)
}

// runClientSteps calls f, which runs the steps of one client, and records for the summary whether all of them
// passed.
func (r *stepReport) runClientSteps(name string, f func()) {
	before := r.failed
	f()
	verdict := "passed"
	if r.failed > before {
		verdict = "failed"
	}
	r.clients = append(r.clients, name+" "+verdict)
}

// skipClient records a client that is not installed.
func (r *stepReport) skipClient(name string) {
	r.skipStep(name, "absent, not on the PATH")
	r.clients = append(r.clients, name+" absent")
}

// addTotals adds the results of another report to the summary.
func (r *stepReport) addTotals(other *stepReport) {
	r.passed += other.passed
	r.failed += other.failed
	r.skipped += other.skipped
	r.failedSteps = append(r.failedSteps, other.failedSteps...)
	r.clients = append(r.clients, other.clients...)
}

// printSummary prints the summary, with the totals alone on its last line. It returns an error if a step failed or
// none ran.
func (r *stepReport) printSummary() error {
	fmt.Fprintf(r.out, "\nclients: %s\ntook %.0f s\n", strings.Join(r.clients, ", "), time.Since(r.began).Seconds())
	for _, name := range r.failedSteps {
		fmt.Fprintf(r.out, "failed: %s\n", name)
	}
	line := fmt.Sprintf("%d passed, %d failed", r.passed, r.failed)
	if r.skipped > 0 {
		line += fmt.Sprintf(", %d skipped", r.skipped)
	}
	fmt.Fprintln(r.out, line)
	if r.failed > 0 || r.passed == 0 {
		return errors.New("the tests did not pass")
	}
	return nil
}
