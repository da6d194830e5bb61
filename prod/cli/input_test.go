package cli

import (
	"strings"
	"testing"
)

// TestPromptsReadOneLineEach checks that each prompt consumes one line of a pipe, and that passwords keep
// their spaces.
func TestPromptsReadOneLineEach(t *testing.T) {
	a := &app{}
	a.In = strings.NewReader(" pässword \r\n token \nlast")
	for _, c := range []struct {
		read func(string) (string, error)
		want string
	}{{a.readSecretLine, " pässword "}, {a.readTrimmedSecret, "token"}, {a.readSecretLine, "last"},
		{a.readSecretLine, ""}} {
		if got, err := c.read("line"); got != c.want || (err != nil) != (c.want == "") {
			t.Errorf("%q, %v; want %q", got, err, c.want)
		}
	}
}
