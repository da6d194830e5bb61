package cli

import (
	"io"
	"reflect"
	"regexp"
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

// TestFormerNamesAreHiddenAliases checks that renamed commands and flags still parse under their former
// names, and that neither the help nor the manual shows those names.
func TestFormerNamesAreHiddenAliases(t *testing.T) {
	parse := func(command string) (g commandGrammar, selected string) {
		ctx, err := g.newParser(Invocation{Out: io.Discard, Err: io.Discard}).Parse(strings.Fields(command))
		if err != nil {
			t.Fatalf("granary %s: %v", command, err)
		}
		return g, ctx.Command()
	}
	shown := ManPage() + commandOutput(t, "help") + commandOutput(t, "help bucket")
	for former, current := range map[string]string{
		"site publish pages blog --delete": "website publish pages blog --delete",
		"bucket copy-to photos --off":      "bucket replicate photos --off",
		"bucket source photos --off":       "bucket read-through photos --off",
		"refusals":                         "denied-requests",
		"init --sites 2":                   "init --zones 2",
	} {
		got, gotCommand := parse(former)
		want, wantCommand := parse(current)
		if gotCommand != wantCommand || !reflect.DeepEqual(got, want) {
			t.Errorf("granary %s does not parse as granary %s", former, current)
		}
		shown += commandOutput(t, former+" --help")
	}
	formerName := regexp.MustCompile(`\(site\)|copy\\?-to|\(source\)|refusals|-sites`)
	if name := formerName.FindString(shown); name != "" {
		t.Errorf("the help or the manual shows the former name %s", name)
	}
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
