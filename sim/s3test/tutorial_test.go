package s3test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"granary/core/lib/golden"
	"granary/sim/testtier"
)

const tutorialPath = "../../docs/tutorial/test-under-faults.md"

var (
	// listing matches a comment that names a file, and the code block that follows it.
	listing = regexp.MustCompile("(?s)(<!-- file: (\\S+) -->\n```\\w+\n).*?```\n")
	// sweepFailure matches the output of the tutorial's first test.
	sweepFailure = regexp.MustCompile(`(?s)--- FAIL: TestSweep .*?step=reset:1\$'`)
	// timing matches the parts of that output which any change to a protocol may affect.
	timing = regexp.MustCompile(`\d+\.\d+|\d+ms`)
)

func readFile(t *testing.T, path string) string {
	data, err := os.ReadFile(path)
	must(t, err)
	return string(data)
}

func TestTutorialListings(t *testing.T) {
	golden.Check(t, tutorialPath, listing.ReplaceAllStringFunc(readFile(t, tutorialPath), func(block string) string {
		match := listing.FindStringSubmatch(block)
		return match[1] + readFile(t, filepath.Join("testdata", match[2])) + "```\n"
	}))
}

// TestTutorial runs the tutorial's tests before the fix, and the whole sweep and ten seeds after it. check.sh runs
// 500, in another module.
func TestTutorial(t *testing.T) {
	testtier.SkipSlow(t)
	goTest := func(flags ...string) (string, error) {
		args := append([]string{"test", "./testdata/ledger", "-vet=off", "-count=1"}, flags...)
		output, err := exec.Command("go", args...).CombinedOutput()
		return string(output), err
	}

	output, _ := goTest()
	wantText(t, output, "[food rent rent]", "is booked twice", "[rent rent]")
	got, shown := sweepFailure.FindString(output), sweepFailure.FindString(readFile(t, tutorialPath))
	if timing.ReplaceAllString(got, "") != timing.ReplaceAllString(shown, "") {
		t.Errorf("the tutorial must show this output:\n%s", got)
	}

	overlay := filepath.Join(t.TempDir(), "overlay.json")
	const fix = `{"Replace": {"testdata/ledger/ledger.go": "testdata/fixed/ledger.go"}}`
	must(t, os.WriteFile(overlay, []byte(fix), 0o600))
	if output, err := goTest("-overlay", overlay, "-run", "/^(seed=.|step=.*)$"); err != nil {
		t.Errorf("the fixed program: %v\n%s", err, output)
	}
}
