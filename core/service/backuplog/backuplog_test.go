package backuplog

import (
	"slices"
	"strconv"
	"testing"
	"time"
)

func TestOverdue(t *testing.T) {
	for _, tt := range []struct {
		name      string
		intervals []int // hours between runs
		want      int   // hours after the last run
	}{
		{"a single run", nil, 252},
		{"trials on the first day", []int{1, 1, 1}, 252},
		{"nightly", []int{24, 24}, 36},
		{"hourly", slices.Repeat([]int{1}, 99), 36},
		{"weekly", []int{168, 168, 24}, 252},
		{"working days", slices.Repeat([]int{72, 24, 24, 24, 24}, 3), 108},
		{"after an outage", []int{24, 24, 999}, 36},
		{"from weekly to nightly", append([]int{168, 168}, slices.Repeat([]int{24}, 10)...), 36},
		{"after a wrong clock", []int{9999, -9975, 24}, 36},
	} {
		var h history
		now := time.Unix(1e9, 0).UTC()
		for i, hours := range append([]int{0}, tt.intervals...) {
			now = now.Add(time.Duration(hours) * time.Hour)
			h = h.withRun(Run{Repository: strconv.Itoa(i), Ended: now.Unix()})
		}
		due := now.Add(time.Duration(tt.want) * time.Hour)
		if h.isOverdue(due) || !h.isOverdue(due.Add(time.Second)) || len(h.Runs) > repositoriesMax {
			t.Errorf("%s: %+v is not due after %d hours, or is too long", tt.name, h, tt.want)
		}
	}
}

func TestCheckStandsInForVerification(t *testing.T) {
	now := time.Unix(1e9, 0).UTC()
	c := Condition{}.withReport(Report{CheckPassed: true}, now).withReport(Report{RoundRuns: new(0)}, now)
	if due := now.Add(CheckAgeMax); c.IsUnverified(due) || !c.IsUnverified(due.Add(time.Second)) {
		t.Errorf("%+v does not become unverified at %v", c, due)
	}
}

func TestRunInFutureIsOverdue(t *testing.T) {
	now := time.Unix(1e9, 0).UTC()
	for ahead, want := range map[time.Duration]bool{time.Hour: false, 365 * day: true} {
		h := history{}.withRun(Run{Ended: now.Add(ahead).Unix()})
		if got := h.isOverdue(now); got != want {
			t.Errorf("a run that is %v ahead is overdue: %v, want %v", ahead, got, want)
		}
	}
}
