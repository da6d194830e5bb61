package cli

import (
	"strings"
	"testing"
)

// TestLines: each question takes one line of a pipe, and a password keeps its spaces.
func TestLines(t *testing.T) {
	a := &app{}
	a.In = strings.NewReader(" pässword \r\n token \nlast")
	for _, c := range []struct {
		read func(string) (string, error)
		want string
	}{{a.readLine, " pässword "}, {a.readWord, "token"}, {a.readLine, "last"}, {a.readLine, ""}} {
		if got, err := c.read("line"); got != c.want || (err != nil) != (c.want == "") {
			t.Errorf("%q, %v; want %q", got, err, c.want)
		}
	}
}
