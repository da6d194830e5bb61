package years

import (
	"strings"
	"testing"

	"granary/sim/testtier"
)

func growthOf(t *testing.T, o Options) string {
	t.Helper()
	testtier.SkipSlow(t, "TestYearsFailWithoutGC")
	report, err := Run(o)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join(report.Growth(), "\n")
}

func TestShortYears(t *testing.T) {
	if growth := growthOf(t, Options{Seed: 1, Years: 2, Fortnights: testtier.Repetitions(2, 8)}); growth != "" {
		t.Error(growth)
	}
}

func TestYearsFailWithoutGC(t *testing.T) {
	growth := growthOf(t, Options{Seed: 1, Years: 2, Fortnights: 1, DisableGC: true})
	for _, want := range []string{"block files", "table object", "table k2v item", "table key"} {
		if !strings.Contains(growth, want+" (records) grew") {
			t.Errorf("the growth of %s was not reported:\n%s", want, growth)
		}
	}
}
