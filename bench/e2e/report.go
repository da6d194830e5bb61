package e2e

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
)

// report prints the result of each step and keeps the totals. It is not safe for concurrent use.
type report struct {
	out                     io.Writer
	began                   time.Time
	passed, failed, skipped int
	failedSteps             []string // names of failed steps
	clients                 []string // one entry per client: its name and result
}

func newReport(out io.Writer) *report { return &report{out: out, began: time.Now()} }

// printHeading prints a heading.
func (r *report) printHeading(format string, args ...any) {
	fmt.Fprintf(r.out, "\n"+format+"\n", args...)
}

// step runs one step and reports whether it passed.
func (r *report) step(name string, f func() error) bool {
	began := time.Now()
	err := f()
	took := time.Since(began).Seconds()
	if err != nil {
		r.failed++
		r.failedSteps = append(r.failedSteps, name)
		fmt.Fprintf(r.out, "FAIL    %6.2f s  %s\n", took, name)
		fmt.Fprintf(r.out, "        %s\n", strings.ReplaceAll(strings.TrimSpace(err.Error()), "\n",
			"\n        "))
		return false
	}
	r.passed++
	fmt.Fprintf(r.out, "PASS    %6.2f s  %s\n", took, name)
	return true
}

// skip records a step that cannot run here.
func (r *report) skip(name, why string) {
	r.skipped++
	fmt.Fprintf(r.out, "SKIP              %s: %s\n", name, why)
}

// note prints an informational line.
func (r *report) note(format string, args ...any) {
	fmt.Fprintf(r.out, "                  "+format+"\n", args...)
}

// runClient runs the steps of one client, and records its verdict.
func (r *report) runClient(name string, f func()) {
	before := r.failed
	f()
	verdict := "passed"
	if r.failed > before {
		verdict = "failed"
	}
	r.clients = append(r.clients, name+" "+verdict)
}

// skipClient records a client that is not installed.
func (r *report) skipClient(name string) {
	r.skip(name, "absent, not on the PATH")
	r.clients = append(r.clients, name+" absent")
}

// close prints the summary, with the totals alone on its last line. It returns an error if a step failed or
// none ran.
func (r *report) close() error {
	fmt.Fprintf(r.out, "\nclients: %s\ntook %.0f s\n", strings.Join(r.clients, ", "),
		time.Since(r.began).Seconds())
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
