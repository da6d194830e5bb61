//go:build linux

package scale

import (
	"strings"
	"testing"
)

func TestTargets(t *testing.T) {
	rows := []row{{current, 10, "rate", "900"}, {current, 20, "rate", "400"}, {before, 20, "rate", "100"},
		{garage, 10, "rate", "800"}, {current, 20, "syncs", "0"}, {before, 20, "syncs", "0"}}
	for _, c := range []struct {
		target          target
		result, verdict string
	}{
		{target: target{"rate", atLeast, 4, before}, result: "4", verdict: verdictMet},
		{target: target{"rate", atMost, 3, before}, result: "4", verdict: verdictMissed},
		{target: target{"rate", atLeast, 1, garage}, result: "0.5 (20 objects against 10)", verdict: verdictMissed},
		{target: target{"rate", atMost, 400, ""}, result: "400", verdict: verdictMet},
		{target: target{"syncs", atMost, 1, before}, result: "NaN",
			verdict: verdictMissed}, // a device that counts no flushes
		{target: target{"syncs", atMost, 1, garage}, result: "", verdict: verdictUnknown},
		{target: target{"errors", atMost, 0, ""}, result: "", verdict: verdictUnknown},
	} {
		if result, verdict := c.target.evaluate(rows); result != c.result || verdict != c.verdict {
			t.Errorf("%v: got %q, %q, want %q, %q", c.target, result, verdict, c.result, c.verdict)
		}
	}
}

func TestRepeatedTrialKeepsOtherSystems(t *testing.T) {
	d := &resultsDir{path: t.TempDir()}
	const rate = "catch-up" + perSecond
	for _, r := range []row{{current, 1, rate, "500"}, {before, 1, rate, "100"}, {current, 1, rate, "300"}} {
		if err := d.replaceRows("catch-up", r.system, []row{r}); err != nil {
			t.Fatal(err)
		}
	}
	if rows, err := d.readRows("catch-up"); err != nil || len(rows) != 2 {
		t.Errorf("got %v, %v, want one row per system", rows, err)
	}
	if err := d.writePage([]string{"catch-up"}); err == nil || !strings.HasSuffix(err.Error(), "3, want at least 4") {
		t.Errorf("got %v, want a missed target", err)
	}
}
