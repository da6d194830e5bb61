package testtier

import (
	"flag"
	"strconv"
	"testing"
)

var _ = flag.Bool("update", false, "stands for the flag of the tests that have golden files")

// fakeTest records whether it was skipped.
type fakeTest struct {
	testing.TB
	name    string
	skipped bool
}

func (f *fakeTest) Name() string         { return f.name }
func (f *fakeTest) Skipf(string, ...any) { f.skipped = true }

func setFlag(t *testing.T, name, value string) {
	old := flag.Lookup(name).Value.String()
	t.Cleanup(func() { flag.Set(name, old) })
	if err := flag.Set(name, value); err != nil {
		t.Fatal(err)
	}
}

func TestSkipSlow(t *testing.T) {
	for _, c := range []struct {
		name, test, run string
		update, skipped bool
	}{
		{name: "plain go test", test: "TestSlow", skipped: true},
		{name: "subtest", test: "TestSlow/TestQuick", skipped: true},
		{name: "all tests", test: "TestSlow", run: "."},
		{name: "one test", test: "TestSlow", run: "^TestSlow$"},
		{name: "golden files", test: "TestSlow", update: true},
		{name: "exception", test: "TestQuick"},
		{name: "subtest of an exception", test: "TestQuick/case"},
		{name: "benchmark", test: "BenchmarkSlow"},
		{name: "fuzz target", test: "FuzzSlow/seed#0"},
	} {
		t.Run(c.name, func(t *testing.T) {
			setFlag(t, "test.run", c.run)
			setFlag(t, "update", strconv.FormatBool(c.update))
			f := &fakeTest{TB: t, name: c.test}
			if SkipSlow(f, "TestQuick"); f.skipped != c.skipped {
				t.Errorf("skipped = %v, want %v", f.skipped, c.skipped)
			}
		})
	}
}
