package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/route"
	"granary/core/lib/phrase"
	"granary/core/service/backuplog"
	"granary/core/service/diagnosis"
	"granary/prod/internal/backup"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// unrecordedDamage is the finding of a command that could not note the damaged packs at the destination. Runs and
// prunes take those packs for intact, so they recognize this text and leave it to a check to replace it. Version 0.5
// stores it too, so it is a format, and must not be reworded.
const unrecordedDamage = "a command without write access has found damage, so run a check before the next backup"

// findings collects what a command finds out about a backup, for the cluster's status.
type findings struct {
	backupapi.FindingsReport
	hasUnrecordedDamage bool // set by a check
}

func newFindings(location string) *findings {
	return &findings{FindingsReport: backupapi.FindingsReport{Destination: recordName(location)}}
}

// setProblem raises the warning about a topic, or ends it if the text is empty. flags are those of its remedy.
func (f *findings) setProblem(topic, text string, flags ...string) {
	found := diagnosis.BackupFinding{Topic: topic, Text: fmt.Sprintf("%.300s", text)}
	if text != "" {
		found.Flags = flags
	}
	f.Findings = append(f.Findings, found)
}

// setOutcome records the result of a check or a prune. A command that was mistyped, was interrupted or had to give way
// to another one says nothing about the backup. If a scheduled job has run it, the job reports its own failure.
func (f *findings) setOutcome(topic string, err error) {
	switch {
	case err == nil:
		f.setProblem(topic, "")
	case !app.IsUsageError(err) && !errors.Is(err, context.Canceled) && !errors.Is(err, repository.ErrLocked):
		f.setProblem(topic, err.Error())
	}
}

// setCheckOutcome records the result of a check.
func (f *findings) setCheckOutcome(err error) {
	if f.hasUnrecordedDamage {
		f.setProblem(backuplog.TopicDamage, unrecordedDamage)
		return
	}
	if errors.Is(err, repository.ErrDamaged) {
		f.setProblem(backuplog.TopicDamage, "a check has found missing or changed files")
		return
	}
	f.setOutcome(backuplog.TopicCheck, err)
	if err == nil {
		f.CheckPassed = true
		f.setProblem(backuplog.TopicDamage, "")
	}
}

// reportProblem sends the cluster, if there is one, a single finding about an open backup; see setProblem.
func (d Destination) reportProblem(a *app.App, repo *repository.Repository, topic, text string) {
	f := newFindings(d.Location)
	f.Repository = repo.ID()
	f.setProblem(topic, text)
	f.trySendReport(a)
}

// reportReadDamage tells the cluster, if there is one, about the damage that a restore has met.
func (d Destination) reportReadDamage(a *app.App, repo *repository.Repository) {
	if repo.HasFoundDamage() {
		d.reportProblem(a, repo, backuplog.TopicDamage, unrecordedDamage)
	}
}

// reviewShrinkages records and prints the buckets that have shrunk without the owner's agreement.
func (f *findings) reviewShrinkages(a *app.App, runs []repository.Run) {
	var buckets []string
	var kept []int
	for _, s := range backup.FindShrinkages(runs) {
		kept = append(kept, s.Runs...)
		buckets = append(buckets, fmt.Sprintf("%s (kept in run %s)", s.Bucket, joinNumbers(s.Runs)))
	}
	text := strings.Join(buckets, ", ")
	if text != "" {
		printWarning(a, "most of the contents have disappeared from "+text)
	}
	slices.Sort(kept)
	f.setProblem(backuplog.TopicShrunk, text, "--release", joinNumbers(slices.Compact(kept)))
}

// reviewRun records what a committed run has found.
func (f *findings) reviewRun(run repository.Run, r *backup.Report) {
	f.RoundRuns = &r.Verified.RoundRuns
	if run.Complete && r.Verified.RoundRuns > 0 {
		// The backup can be opened and read again, and has the cluster's last run.
		f.setProblem(backuplog.TopicCheck, "")
	}

	// The folders are left out, because the readers of the status may not be allowed to see them.
	buckets := phrase.FormatEach(r.Nested, func(folder backup.Selector) string { return folder.Bucket })
	f.setProblem(backuplog.TopicNested, strings.Join(slices.Compact(buckets), ", "))
}

// reviewPassphrase records a flaw of the passphrase as a failed check, which nodes of every version can store and show.
// It omits the cause, which would tell the readers of the status something about the passphrase.
func (f *findings) reviewPassphrase(s *secrets) {
	if s.hasFlaw {
		f.setProblem(backuplog.TopicCheck, "the file or variable with the passphrase may have changed it, "+
			doubtfulPassphraseAdvice)
	}
}

// sendReport tells the cluster the findings.
func (f *findings) sendReport(a *app.App) error {
	if len(f.Findings) == 0 {
		return nil
	}
	err := callDespiteSignal(a, admin.RecordBackupFindings, f.FindingsReport, nil)
	if !isRefused(err) {
		return err
	}
	for i := range f.Findings {
		f.Findings[i].Flags = nil
	}
	return callDespiteSignal(a, admin.RecordBackupFindings, f.FindingsReport, nil)
}

// isRefused reports whether a node has refused a request, perhaps for a field that its version does not know. A node
// of version 0.7 keeps running after its package is upgraded, and accepts reports only without their hints.
func isRefused(err error) bool {
	e, ok := errors.AsType[*route.Error](err)
	return ok && e.Status == http.StatusBadRequest
}

// trySendReport is sendReport for the commands that also work without a cluster.
func (f *findings) trySendReport(a *app.App) {
	if err := f.sendReport(a); err != nil && !errors.Is(err, app.ErrNoServer) {
		printWarning(a, "the status will not show this result: "+err.Error())
	}
}

// callDespiteSignal is like app.Call, but also works while the command is stopping.
func callDespiteSignal[In, Out any](a *app.App, op route.Operation[In, Out], in In, out *Out) error {
	server, err := a.NewAdminClient()
	if err != nil {
		return err
	}
	return callPastCancel(a.Ctx, server, op, in, out)
}

// reportTimeout limits each report of a command that is stopping, whose node may hang.
const reportTimeout = 10 * time.Second

// callPastCancel calls an operation, and gives up only once ctx has been done for reportTimeout of the call.
func callPastCancel[In, Out any](ctx context.Context, server *app.Client, op route.Operation[In, Out], in In,
	out *Out) error {
	call, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(reportTimeout, cancel) })()
	return op.Call(call, server, in, out)
}

// joinNumbers formats the numbers of runs as --release takes them.
func joinNumbers(numbers []int) string {
	return strings.Join(phrase.FormatEach(numbers, strconv.Itoa), ",")
}

type reportCmd struct {
	Job        string `arg:"" help:"Name of the job, such as that of its systemd unit."`
	ExitStatus int    `required:"" placeholder:"N" help:"0 ends the warning about the job; any other value raises it."`
}

// Run records the outcome of a scheduled job.
func (c reportCmd) Run(a *app.App) error {
	receipt, err := reportJob(a, c.Job, c.ExitStatus != 0)
	if err != nil {
		return err
	}
	return a.PrintResult(receipt, func() {})
}

type reminderCmd struct {
	Enable  bool `xor:"change" required:"" help:"Warn while the cluster has data but no backup (the default)."`
	Disable bool `xor:"change" required:"" help:"Do not warn, because the data is protected in another way."`
}

// Run switches the warning about a cluster without a backup on or off.
func (c reminderCmd) Run(a *app.App) error {
	return app.CallAndPrintSuccess(a, admin.SetBackupReminder, backupapi.ReminderSetting{Enabled: c.Enable},
		"The status %s if the cluster has no backup.\n", display.Choose(c.Enable, "warns", "no longer warns"))
}
