package cli

import (
	"errors"
	"strings"
	"testing"
)

// TestOutputIsEscaped: control characters in names reach the terminal neither in tables, nor in lines, nor in
// errors. In a table they cannot add rows or columns either.
func TestOutputIsEscaped(t *testing.T) {
	const name, escaped = "é\x1b[1m\r\u009b\u202e\xff", `é\x1b[1m\r\u009b\u202e\xff`
	var out strings.Builder
	a := &app{World: World{Out: &out, Err: &out}}
	table := a.table("KEY")
	table.row(name + "\n\t")
	table.end("")
	a.printf("key\t%s\n", name)
	a.printError(errors.New(name))
	want := "KEY\n" + escaped + `\n\t` + "\nkey\t" + escaped + "\ngranary: " + escaped + "\n"
	if out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}
