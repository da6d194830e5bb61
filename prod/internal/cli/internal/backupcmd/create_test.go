package backupcmd

import (
	"testing"
	"time"

	"granary/prod/internal/backup/repository"
)

// A prune never removes the newest run or the newest complete one, so a full destination does not offer those.
func TestDescribeReleasable(t *testing.T) {
	got := describeReleasable([]repository.Run{
		{ID: "a", Number: 1, Complete: true, Kept: true},
		{ID: "b", Number: 2, Complete: true, Start: time.Date(2026, 6, 1, 3, 0, 0, 0, time.UTC)},
		{ID: "c", Number: 3, Complete: true},
		{ID: "d", Number: 4},
	}, "lower --keep or --keep-monthly")
	const want = "unfinished runs (--discard-unfinished), kept runs (--release 1), 1 older run since 2026-06-01 " +
		"(lower --keep or --keep-monthly)"
	if got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
