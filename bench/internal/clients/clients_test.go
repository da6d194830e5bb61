//go:build linux

package clients

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Every client and suite has a row for its result in the documentation.
func TestPageHasRows(t *testing.T) {
	text, err := os.ReadFile(filepath.Join("../../..", resultsPage))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range TrialLabels() {
		if !strings.Contains(string(text), "\n| "+name+" |") {
			t.Errorf("%s has no row for %s", resultsPage, name)
		}
	}
}

// A test is counted once even if it is reported twice, and is not counted if it has subtests.
func TestParseTestOutput(t *testing.T) {
	got := parseTestOutput(`
--- FAIL: TestAll (0.01s)
    --- PASS: TestAll/one (0.00s)
    --- FAIL: TestAll/two (0.00s)
--- PASS: TestAll/two
s3fs/tests/test_s3fs.py::test_glob[a b] PASSED   [ 10%]
s3fs/tests/test_s3fs.py::test_move FAILED        [ 20%]
test aws::tests::signing ... ok
test aws::tests::tagging ... FAILED
`)
	want := map[string]bool{
		"TestAll/one": true,
		"TestAll/two": false,
		"s3fs/tests/test_s3fs.py::test_glob[a b]": true,
		"s3fs/tests/test_s3fs.py::test_move":      false,
		"aws::tests::signing":                     true,
		"aws::tests::tagging":                     false,
	}
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// A run fails on a new failure, and on a listed failure that now passes or no longer runs.
func TestCheckResults(t *testing.T) {
	known := map[string]string{"tags": "tags", "versions": "versions", "gone": "tags"}
	err := checkAgainstKnownFailures(map[string]bool{"tags": false, "versions": true, "put": true, "get": false}, known)
	want := "get fails\ngone did not run, but is listed in known.txt\nversions passes, but is listed in known.txt"
	if err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}

// A run fails on a difference from Dovecot that is not listed exactly, and on a listed difference that no
// longer occurs.
func TestDifferences(t *testing.T) {
	const dovecot = "> list\na\nb\n> count\n2\n"
	const named = "A reason.\n> mutt: count\n- 2\n+ 3\n> curl: list\n- a\n"
	for _, c := range []struct{ name, granary, named, want string }{
		{name: "equal", granary: dovecot, want: ""},
		{name: "named", granary: "> list\na\nb\n> count\n3\n", named: named, want: ""},
		{name: "not named", granary: "> list\na\nb\n> count\n3\n", want: "> mutt: count\n- 2\n+ 3\n"},
		{
			name:    "named otherwise",
			granary: "> list\na\nb\n> count\n4\n",
			named:   named,
			want:    "> mutt: count\n- 2\n+ 4\n",
		},
		{name: "gone", granary: dovecot, named: named, want: "no longer occurs:\n> mutt: count"},
		{name: "no reason", granary: dovecot, named: "> curl: list\n- a\n", want: "no reason"},
		{name: "twice", granary: "> list\na\na\nb\n> count\n2\n", want: "> mutt: list\n+ a\n"},
		{name: "order", granary: "> list\nb\na\n> count\n2\n", want: "> mutt: list\n- a\n- b\n+ b\n+ a\n"},
		{name: "ends early", granary: "> list\na\nb\n", want: "section 2"},
	} {
		err := checkKnownDifferences("mutt", diffOutputs("mutt", dovecot, c.granary), c.named)
		if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: got %v, want %q", c.name, err, c.want)
		}
	}
}
