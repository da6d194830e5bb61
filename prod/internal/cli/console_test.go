package cli

import (
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"granary/sim/testtier"
)

// TestConsoleCommands checks that every command shown in the console parses, up to its first interpolated
// value.
func TestConsoleCommands(t *testing.T) {
	testtier.SkipSlow(t)
	files, _ := filepath.Glob("../../../core/api/console/static/*.js")
	valueFlag := regexp.MustCompile(`--(scope|code) $`) // its value is interpolated
	shown, seen := regexp.MustCompile("command`granary ([^`$]*)"), 0
	for _, name := range files {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range shown.FindAllStringSubmatch(string(text), -1) {
			seen++
			words := strings.Fields(valueFlag.ReplaceAllString(m[1], ""))
			_, err := new(commandGrammar).newParser(Invocation{Out: io.Discard, Err: io.Discard}).Parse(words)
			if err != nil && !incomplete.MatchString(err.Error()) {
				t.Errorf("%s: granary %s: %v", filepath.Base(name), m[1], err)
			}
		}
	}
	if seen < 30 {
		t.Errorf("%d commands in the console", seen)
	}
}
