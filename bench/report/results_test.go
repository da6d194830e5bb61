package report

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

// exampleResults returns results that have been saved and loaded.
func exampleResults(t *testing.T) *Results {
	r, path := &Results{}, filepath.Join(t.TempDir(), "new", "data.csv")
	Trial{r, "s", Before, 20}.Record("discarded", 1)
	Trial{r, "s", Current, 10}.Record("rate", 900)
	Trial{r, "s", Before, 0}.DiscardEarlier()
	for _, rate := range []float64{400, 9000, 300} {
		Trial{r, "s", Current, 20}.RecordAll(Values{"rate": rate, "syncs": 0})
	}
	Trial{r, "s", Garage, 10}.Record("rate", 800)
	Trial{r, "s", Before, 20}.RecordAll(Values{"rate": 100, "syncs": 0})
	err := r.Save(path)
	if err == nil {
		r, err = Load(path)
	}
	if err != nil {
		t.Fatal(err)
	}
	r.SizeName = "objects"
	return r
}

func TestTargetsJudgeTheMedianAtTheLastSize(t *testing.T) {
	r := exampleResults(t)
	for target, want := range map[Target]string{
		AtMost("rate", 400):                   "<nil>",
		AtLeast("rate", 401):                  "s: rate: 400, want at least 401",
		AtLeast("rate", 4).Times(Before):      "<nil>",
		AtMost("rate", 3).Times(Before):       "s: rate, relative to before: 4, want at most 3",
		AtLeast("rate", 1).Times(Garage):      "0.5 (20 objects against 10), want at least 1",
		AtMost("syncs", 1).Times(Before):      "NaN, want at most 1", // a device that counts no flushes
		AtLeast("syncs", 1).Times(Garage):     "<nil>",
		AtLeast("discarded", 1).Times(Before): "<nil>",
	} {
		if got := fmt.Sprint(r.CheckTargets("s", []Target{target})); !strings.HasSuffix(got, want) {
			t.Errorf("%v: got %q, want %q", target, got, want)
		}
	}
}

func TestTables(t *testing.T) {
	r := exampleResults(t)
	got := r.FormatSection("s", "", []Target{AtMost("errors", 0)})
	for _, want := range []string{
		"| errors |  | at most 0 | not measured |\n",
		"| objects | 20 | 20 | 10 |\n| rate | 400 (300 to 9000) | 100 | 800 |\n| syncs | 0 | 0 |  |\n",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("want %q in\n%s", want, got)
		}
	}
}
