package app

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
	a := &App{Invocation: Invocation{Out: &out, Err: &out}}
	table := a.NewTable("KEY")
	table.AddRow(name + "\n\t")
	table.Flush("")
	a.Printf("key\t%s\n", name)
	a.PrintError(errors.New(name))
	want := "KEY\n" + escaped + `\n\t` + "\nkey\t" + escaped + "\ngranary: " + escaped + "\n"
	if out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}
