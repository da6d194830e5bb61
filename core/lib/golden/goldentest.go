// Package golden compares the output of a test with a golden file. Running the test with -update rewrites the
// file; review the diff before committing it.
//
// This package is not public API, and may change at any time.
package golden

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// Updating reports whether golden files are being rewritten.
func Updating() bool { return *update }

// Check fails the test if got differs from the contents of the golden file at path. With -update it writes
// the file first.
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
		t.Fatalf("%v; run the test with -update to create it", err)
	}
	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("%s (-want +got); run the test with -update to rewrite it:\n%s", path, diff)
	}
}

// CheckEncodings compares samples of a package's hand-written encodings with its file testdata/encodings.hex. A
// sample is named after the function that produces it, such as "Guard.encode", optionally followed by a space and
// the name of a variant. The samples become part of the schema, so that -update cannot change released ones; see
// sim/tools/internal/lint/schema.
func CheckEncodings(t testing.TB, samples map[string][]byte) {
	t.Helper()
	var text strings.Builder
	for _, name := range slices.Sorted(maps.Keys(samples)) {
		fmt.Fprintf(&text, "%s\t%x\n", name, samples[name])
	}
	Check(t, filepath.Join("testdata", "encodings.hex"), text.String())
}

// Must returns the result of an encoder, and panics if it failed.
func Must[T any](result T, err error) T {
	if err != nil {
		panic(err)
	}
	return result
}

// RunScript runs a story file: a script in which lines starting with "> " are commands, lines starting with #
// are comments, and other lines are expected output. It returns the story with the actual output of each
// command, to be passed to [Check].
func RunScript(t testing.TB, path string, run func(command []string) string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var transcript strings.Builder
	for line := range strings.Lines(string(text)) {
		command, ok := strings.CutPrefix(line, "> ")
		if ok || line == "\n" || strings.HasPrefix(line, "#") {
			transcript.WriteString(line)
		}
		if ok {
			transcript.WriteString(run(strings.Fields(command)))
		}
	}
	return transcript.String()
}
