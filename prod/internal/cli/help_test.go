package cli

import (
	"strings"
	"testing"
)

// commandOutput runs a command that must succeed without a server, and returns its output.
func commandOutput(t *testing.T, command string) string {
	t.Helper()
	var out strings.Builder
	if code := Main(t.Context(), Invocation{Args: strings.Fields(command), Out: &out, Err: &out}); code != 0 {
		t.Fatalf("granary %s: exit %d: %s", command, code, &out)
	}
	return out.String()
}

func TestHelpAndVersionShortcuts(t *testing.T) {
	for shortcut, command := range map[string]string{
		"":                  "--help",
		"help":              "--help",
		"help layout apply": "layout apply --help",
		"--version":         "version",
		"--version --json":  "version --json",
	} {
		if got, want := commandOutput(t, shortcut), commandOutput(t, command); got != want || got == "" {
			t.Errorf("granary %s prints\n%s\nwant the output of granary %s:\n%s", shortcut, got, command, want)
		}
	}
}
