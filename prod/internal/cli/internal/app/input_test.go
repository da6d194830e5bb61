package app

import (
	"strings"
	"testing"
)

// TestPromptsReadOneLineEach checks that each prompt consumes one line of a pipe, and that passwords keep
// their spaces.
func TestPromptsReadOneLineEach(t *testing.T) {
	a := &App{}
	a.In = strings.NewReader(" pässword \r\n token \nlast")
	for _, c := range []struct {
		read func(string) (string, error)
		want string
	}{{read: a.readSecretLine, want: " pässword "}, {read: a.ReadTrimmedSecret, want: "token"},
		{read: a.readSecretLine, want: "last"},
		{read: a.readSecretLine}} {
		if got, err := c.read("line"); got != c.want || (err != nil) != (c.want == "") {
			t.Errorf("%q, %v; want %q", got, err, c.want)
		}
	}
}
