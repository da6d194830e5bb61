// Package paniclog finds panics in the output of real nodes. A node recovers from most panics and a client retries
// the failed request, so a test would not notice them otherwise.
//
// This package is not public API, and may change at any time.
package paniclog

import (
	"fmt"
	"io"
	"regexp"
	"strings"
)

var (
	// panicLine matches a line of rt.ReportPanic, as text or as JSON, and the Go runtime's report of a crash.
	panicLine = regexp.MustCompile(`level=ERROR msg=panic |"level":"ERROR","msg":"panic"|^panic: `)
	// injectedValue matches the value of an rt.InjectedPanic in such a line.
	injectedValue = regexp.MustCompile(`value(=|":)"injected: `)
)

// Check returns an error that quotes the first panic or failed assertion in a node's output. It ignores injected
// panics.
func Check(output string) error {
	for line := range strings.Lines(output) {
		if strings.Contains(line, "panic") && panicLine.MatchString(line) && !injectedValue.MatchString(line) {
			return fmt.Errorf("a node panicked: %s", strings.NewReplacer(`\n`, "\n", `\t`, "\t").Replace(line))
		}
		if strings.Contains(line, "invariant violated; please report") {
			return fmt.Errorf("an assertion failed: %s", line)
		}
	}
	return nil
}

// NewWriter returns a destination for a node's log that passes the errors of Check to fail, such as a test's Error
// method, and discards everything else. Each write must consist of whole lines.
func NewWriter(fail func(...any)) io.Writer { return checkingWriter(fail) }

type checkingWriter func(...any)

func (w checkingWriter) Write(p []byte) (int, error) {
	if err := Check(string(p)); err != nil {
		w(err)
	}
	return len(p), nil
}
