// Package golden compares the output of a test with a golden file. The flag -update of the test rewrites
// the file; review the difference before you commit it.
package golden

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// Updating reports whether golden files are being rewritten.
func Updating() bool { return *update }

// Check fails the test if text differs from that of a file, which it makes first with -update.
func Check(t testing.TB, path, got string) {
	t.Helper()
	if *update {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatalf("%v; the flag -update makes it", err)
	}
	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("%s (-want +got); the flag -update rewrites it:\n%s", path, diff)
	}
}

// Replay runs the commands of a story, which are the lines that begin with "> ". It returns the story with
// the output that they have now, for [Check]. Comments begin with #.
func Replay(t testing.TB, path string, run func(command []string) string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var told strings.Builder
	for line := range strings.Lines(string(text)) {
		command, ok := strings.CutPrefix(line, "> ")
		if ok || line == "\n" || strings.HasPrefix(line, "#") {
			told.WriteString(line)
		}
		if ok {
			told.WriteString(run(strings.Fields(command)))
		}
	}
	return told.String()
}
