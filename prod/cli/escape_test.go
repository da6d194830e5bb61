package cli

import (
	"errors"
	"strings"
	"testing"
)

// TestOutputIsEscaped checks that control characters in names never reach the terminal through tables, plain
// lines or errors, and cannot add table rows or columns.
func TestOutputIsEscaped(t *testing.T) {
	const name, escaped = "é\x1b[1m\r\u009b\u202e\xff", `é\x1b[1m\r\u009b\u202e\xff`
	var out strings.Builder
	a := &app{Invocation: Invocation{Out: &out, Err: &out}}
	table := a.newTable("KEY")
	table.addRow(name + "\n\t")
	table.flush("")
	a.printf("key\t%s\n", name)
	a.printError(errors.New(name))
	want := "KEY\n" + escaped + `\n\t` + "\nkey\t" + escaped + "\ngranary: " + escaped + "\n"
	if out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}
