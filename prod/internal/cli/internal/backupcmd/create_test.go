package backupcmd

import (
	"context"
	"testing"
	"time"

	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
)

// A run can finish its commit after an interruption. It then cannot ask the destination whether it is a bucket of this
// cluster, and an empty finding would end the warning that it is.
func TestUnansweredProbeKeepsLocalWarning(t *testing.T) {
	interrupted, interrupt := context.WithCancel(t.Context())
	interrupt()
	var c createCmd
	c.Location = "http://127.0.0.1:3900/backup"
	c.findings = newFindings(c.Location)
	c.reviewLocation(&app.App{Ctx: interrupted}, false)
	if len(c.findings.Findings) > 0 {
		t.Errorf("got the findings %+v, want none", c.findings.Findings)
	}
}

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
