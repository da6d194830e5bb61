package cli

import (
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"granary/core/s3/policy"
	"granary/sim/testtier"
)

var (
	codeOf     = regexp.MustCompile("(?ms)^ *```.*?```|^    [^\n]*|`[^`\n]+`")
	commandsIn = regexp.MustCompile("(?m)\\bgranary ([a-z0-9][a-z0-9-]*(?: [^`#|<>&);\\\\\n]*)?)")
	// incomplete are errors of commands that a page names without their arguments.
	incomplete = regexp.MustCompile(`^expected |^missing flags|must be one of|got "EOL"`)
	// formatConstants are the strings of the on-disk format, of the output and of fstab that resemble commands.
	formatConstants = regexp.MustCompile(`/granary ext4|` +
		`granary (data folder|disk [234]|is ready:)|` +
		`"granary (values|data|data chacha20-poly1305|data key 1|public test constant/SSE-C)"`)
)

// TestPages checks that every granary command in the documentation parses, and is listed in the help.
func TestPages(t *testing.T) {
	testtier.SkipSlow(t)
	pages, err := filepath.Glob("../../../docs/*/*.md")
	if err != nil {
		t.Fatal(err)
	}
	pages = slices.DeleteFunc(pages, func(path string) bool { return path == commandsPage }) // see TestExamples
	seen := map[string]bool{}
	for _, path := range append(pages, "../../../README.md", "../../../SECURITY.md", "../../../CONTRIBUTING.md") {
		page, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, code := range codeOf.FindAllString(string(page), -1) {
			if strings.HasPrefix(strings.TrimSpace(code), "```console") { // the output names commands within sentences
				code = strings.Join(transcriptCommand.FindAllString(code, -1), "\n")
			}
			for _, m := range commandsIn.FindAllStringSubmatch(formatConstants.ReplaceAllString(code, ""), -1) {
				command, _, _ := strings.Cut(strings.TrimPrefix(m[1], "granary "), ", ")
				if seen[command] {
					continue
				}
				seen[command] = true
				// A parser remembers the flags of earlier commands, so it cannot be shared.
				parser := new(commandGrammar).newParser(Invocation{Out: io.Discard, Err: io.Discard})
				parsed, err := parser.Parse(strings.Fields(command))
				if err == nil && isHiddenCommand(parsed.Selected()) {
					t.Errorf("%s: the help hides granary %s", filepath.Base(path), command)
				}
				if err != nil && !incomplete.MatchString(err.Error()) {
					t.Errorf("%s: granary %s: %v", filepath.Base(path), command, err)
				}
			}
		}
	}
	if len(seen) < 50 {
		t.Errorf("%d commands in the documentation", len(seen))
	}
}

func isHiddenCommand(n *kong.Node) bool { return n != nil && (n.Hidden || isHiddenCommand(n.Parent)) }

// TestPolicies checks that the policies in docs/how-to/access-control.md are valid.
func TestPolicies(t *testing.T) {
	page, err := os.ReadFile("../../../docs/how-to/access-control.md")
	if err != nil {
		t.Fatal(err)
	}
	policies := regexp.MustCompile(`(?s)--policy '(.*?)'`).FindAllSubmatch(page, -1)
	for _, p := range policies {
		if _, err := policy.Parse("photos", string(p[1])); err != nil {
			t.Errorf("%s: %v", p[1], err)
		}
	}
	if len(policies) == 0 {
		t.Error("no policy on the page")
	}
}
