package cli

import (
	"bytes"
	"context"
	"strings"
	"testing"
)

// TestComplete checks shell completion of commands, flags and enum values. Names and files are left to the
// shell.
func TestComplete(t *testing.T) {
	for typed, want := range map[string]string{
		"buc":                           "bucket",
		"bucket c":                      "create consistency cors",
		"--data bucket lay":             "layout", // here "bucket" is the value of --data
		"--data=x -d y --json lay":      "layout",
		"bucket create --ow":            "--owner",
		"bucket create photos --j":      "--json",
		"bucket add --ow":               "--owner",
		"bucket create ":                "",
		"server --dev --data ":          "",
		"bucket consistency photos mon": "monotonic",
		"token create x --scope a":      "admin",
		"comp":                          "",
		"no such command ":              "",
	} {
		var out, errOut bytes.Buffer
		args := append([]string{"complete", "--"}, strings.Split(typed, " ")...)
		code := Main(context.Background(), Invocation{Args: args, Out: &out, Err: &errOut})
		var got []string
		for line := range strings.Lines(out.String()) {
			word, _, _ := strings.Cut(line, "\t")
			got = append(got, word)
		}
		if code != 0 || strings.Join(got, " ") != want || errOut.Len() > 0 {
			t.Errorf("granary %s: exit %d, %q, want %q; %s", typed, code, got, want, &errOut)
		}
	}
}

// TestManual checks that the man page documents commands and flags, and omits hidden commands.
func TestManual(t *testing.T) {
	page := ManPage()
	for _, want := range []string{
		`.SS "granary bucket create <name>"`, `.SS "granary server"`, `.B \-\-s3\-listen=ADDR`,
		`.B \-h, \-\-help`,
	} {
		if !strings.Contains(page, want) {
			t.Errorf("the manual has no %s", want)
		}
	}
	if strings.Contains(page, "granary complete") {
		t.Error("the manual has a hidden command")
	}
}
