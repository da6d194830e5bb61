package cli

import (
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"granary/sim/testtier"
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
		"help bucket add":   "bucket create --help",
		"undelete --help":   "help restore",
		"--version":         "version",
		"--version --json":  "version --json",
	} {
		if got, want := commandOutput(t, shortcut), commandOutput(t, command); got != want || got == "" {
			t.Errorf("granary %s prints\n%s\nwant the output of granary %s:\n%s", shortcut, got, command, want)
		}
	}
}

func TestFirstPageFitsOnAScreen(t *testing.T) {
	lines := slices.Collect(strings.Lines(commandOutput(t, "help")))
	if len(lines) > 40 {
		t.Errorf("the first page has %d lines, want at most 40", len(lines))
	}
	for _, line := range lines {
		if len(strings.TrimRight(line, "\n")) > 80 {
			t.Errorf("this line is wider than 80 columns: %s", line)
		}
	}
}

// The examples cover most commands, and the other lines use synonyms and names of commands as arguments.
func TestPartialGrammarParsesLikeTheWhole(t *testing.T) {
	testtier.SkipSlow(t)
	lines := []string{"-c file -d status bucket list", "bucket add key", "show", "undelete bucket", "object-lock"}
	for _, list := range examples {
		lines = append(lines, list[0].args)
	}
	for _, line := range lines {
		describe := func(command *kong.Context, err error) (text string) {
			if err != nil {
				return err.Error()
			}
			for _, f := range command.Flags() {
				text += fmt.Sprint(f.Name, "=", reflect.Indirect(f.Target), " ")
			}
			return fmt.Sprint(text, commandPath(command.Selected()), command.Selected().Summary())
		}
		got := describe(new(commandGrammar).parse(Invocation{}, strings.Fields(line)))
		want := describe(new(commandGrammar).parseWithSynonyms(Invocation{}, strings.Fields(line)))
		if got != want {
			t.Errorf("granary %s: got %s, want %s", line, got, want)
		}
	}
}

// TestExamples checks that every example parses as the command that shows it, and that each command on the first page
// has one.
func TestExamples(t *testing.T) {
	testtier.SkipSlow(t)
	for path, list := range examples {
		for _, e := range list {
			parser := new(commandGrammar).newParser(Invocation{Out: io.Discard, Err: io.Discard})
			parsed, err := parser.Parse(strings.Fields(e.args))
			if err != nil {
				t.Errorf("granary %s: %v", e.args, err)
			} else if got := commandPath(parsed.Selected()); got != path {
				t.Errorf("granary %s is an example of %s, but runs %s", e.args, path, got)
			}
		}
	}

	root := new(commandGrammar).newParser(Invocation{}).Model.Node
	for _, section := range firstPage {
		for _, name := range section.commands {
			if name != "restore" && len(listExamples(findSubcommand(root, name))) == 0 {
				t.Errorf("granary %s is on the first page, but has no example", name)
			}
		}
	}
	for _, way := range restoreGuide {
		for _, path := range way.commands {
			if len(examples[path]) == 0 {
				t.Errorf("granary restore names %s, which has no example", path)
			}
		}
	}
}

func TestSynonyms(t *testing.T) {
	root := new(commandGrammar).newParser(Invocation{}).Model.Node
	addSynonyms(root)
	resolve := func(words string) *kong.Node {
		n := root
		for word := range strings.FieldsSeq(words) {
			if n != nil {
				n = findSubcommand(n, word)
			}
		}
		return n
	}

	for typed, want := range map[string]string{
		"bucket add":       "bucket create",
		"bucket remove":    "bucket delete",
		"key show":         "key info",
		"layout status":    "layout show",
		"scrub info":       "scrub status",
		"alert create":     "alert add",
		"mail user delete": "mail user remove",
		"webhook add":      "webhook set",

		// These verbs mean different things here.
		"group add":    "group add",
		"group create": "group create",
		"group remove": "group remove",
		"group delete": "group delete",
		"policy add":   "",
		"key set":      "",
	} {
		got := ""
		if n := resolve(typed); n != nil {
			got = commandPath(n)
		}
		if got != want {
			t.Errorf("granary %s selects %q, want %q", typed, got, want)
		}
	}
	for path := range commandSynonyms {
		if resolve(path) == nil {
			t.Errorf("granary %s has synonyms, but does not exist", path)
		}
	}
}
