package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/backupapi"
	"granary/prod/internal/backup"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

type createCmd struct {
	Destination
	New         bool              `help:"Start a new backup in an empty destination."`
	Exclude     []backup.Selector `sep:"none" placeholder:"BUCKET[/PREFIX]" help:"Leave out these objects, or mail."`
	ExcludeSSEC bool              `name:"exclude-sse-c" help:"Leave out SSE-C objects, which cannot be read."`
	Reread      uint16            `default:"30" help:"Reread all saved content once in this many runs; 0: never."`
}

// Run adds a run to a backup, and tells the cluster its outcome.
func (c createCmd) Run(a *app.App) error {
	server, err := a.NewAdminClient()
	if err != nil {
		return err
	}
	cluster, mode := newAdminCluster(a, server), readWrite
	if c.New {
		mode = createNew
	}

	record := backupapi.RunReport{Destination: recordName(c.Location), Event: backupapi.RunStarted}
	if err = cluster.CheckReady(a.Ctx); err == nil {
		err = c.withRepository(a, mode, func(repo *repository.Repository) error {
			return c.addRun(a, cluster, repo, &record)
		})
	}
	record.Event = backupapi.RunCompleted
	if err != nil {
		record.Event, record.Run, record.Error = backupapi.RunFailed, "", fmt.Sprintf("%.200s", err)
	}
	switch {
	case errors.Is(err, repository.ErrLocked) && isRunning(a, record.Destination):
		return err // a failure would hide the state of the run that holds the lock
	case errors.Is(err, repository.ErrExists):
		return fmt.Errorf("%w: omit --new to add a run", err)
	case errors.Is(err, repository.ErrNoRepository) && !c.New:
		err = fmt.Errorf("%w. For the first run, add --new", err)
	}

	var receipt backupapi.RunReceipt
	recordErr := admin.RecordBackupRun.Call(context.WithoutCancel(a.Ctx), server, record, &receipt)
	if err == nil && recordErr != nil {
		printWarning(a, "the status will not show this run: "+recordErr.Error())
	} else if err == nil && !receipt.Recorded {
		printWarning(a, "the status shows backups only after granary upgrade finish")
	}
	return err
}

// isRunning reports whether the cluster knows of a run to a destination that is in progress.
func isRunning(a *app.App, destination string) bool {
	for _, r := range listDestinations(a) {
		if r.Destination == destination && r.Running {
			return true
		}
	}
	return false
}

// addRun writes and prints a run. It fills in record once the backup is known to be this cluster's.
func (c createCmd) addRun(a *app.App, cluster adminCluster, repo *repository.Repository,
	record *backupapi.RunReport) error {
	if err := checkNoRunIsLost(a, repo); err != nil {
		return err
	}

	// The first signal leads to a checkpoint, and a second one ends the process.
	ctx, stop := signal.NotifyContext(a.Ctx, syscall.SIGINT, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	var heartbeats sync.WaitGroup
	o := backup.CreateOptions{Exclude: backup.Exclusions{Paths: c.Exclude, SSEC: c.ExcludeSSEC},
		RereadRuns: int(c.Reread), Now: time.Now, Progress: new(backup.Progress)}
	o.Started = func() {
		record.Repository = repo.ID()
		heartbeats.Go(func() { sendHeartbeats(ctx, cluster.server, *record) })
	}
	stopProgress := showProgress(a, o.Progress)
	run, report, err := backup.Create(ctx, repo, cluster, o)
	stopProgress()
	stop()
	heartbeats.Wait()
	if repository.IsFull(err) {
		return c.explainNoSpace(a, repo)
	} else if err != nil {
		return err
	}

	record.Run = string(run.ID)
	runs, err := repo.Runs(a.Ctx)
	if err != nil {
		return err
	}
	result := struct {
		runJSON
		*backup.Report
	}{runJSONOf(run), report}
	err = a.PrintResult(result, func() {
		printReport(a, run, report)
		c.printKeptRuns(a, runs)
		if c.New {
			a.Printf("Keep the passphrase outside the cluster: nothing can be restored without it.\n")
		}
	})
	switch {
	case report.Losses.Count > 0:
		return fmt.Errorf("run %d found that the cluster has lost or altered %s: see granary lost list and granary "+
			"backup restore", run.Number, display.Count(report.Losses.Count, "saved version"))
	case !run.Complete:
		return fmt.Errorf("run %d is incomplete, because some data could not be read: repeat the command, see "+
			"granary lost list and granary backup restore, or leave it out with --exclude or --exclude-sse-c",
			run.Number)
	}
	return err
}

func (c createCmd) explainNoSpace(a *app.App, repo *repository.Repository) error {
	if runs, err := repo.Runs(a.Ctx); err == nil && len(runs) == 0 {
		return errors.New("the destination has no space left for the first run: add space and repeat the command, or " +
			"start again in an empty destination with --new and --exclude")
	}
	// The status shows only the first 200 characters, so the location comes last.
	return fmt.Errorf("no space left: delete or exclude new data, then run daily until it frees space: granary backup "+
		"prune --discard-unfinished --keep N %s", display.ShellQuoteIfNeeded(c.Location))
}

// checkNoRunIsLost keeps a new run from replacing the cluster's record of one that the backup has lost. The recorded
// run may have been pruned if the cluster has missed a later one.
func checkNoRunIsLost(a *app.App, repo *repository.Repository) error {
	runs, err := repo.Runs(a.Ctx)
	if err != nil {
		return err
	}
	for _, r := range listDestinations(a) {
		if r.Repository == repo.ID() && r.LastRun != "" && !slices.ContainsFunc(runs, func(run repository.Run) bool {
			return string(run.ID) == r.LastRun || run.Complete && run.End.After(r.LastComplete.Add(time.Minute))
		}) {
			return fmt.Errorf(`the backup lacks the run that the cluster completed at %s. If it has lost its index, `+
				`run "kopia index recover --commit". To go on without that run: granary backup forget %s`,
				r.LastComplete.UTC().Format(display.TimestampLayout), display.ShellQuoteIfNeeded(r.Destination))
		}
	}
	return nil
}

// sendHeartbeats tells the cluster that a run is in progress, until ctx ends. It never abandons a request, which could
// then overtake the run's outcome.
func sendHeartbeats(ctx context.Context, server *app.Client, record backupapi.RunReport) {
	for tick := time.Tick(backupapi.HeartbeatInterval); ; {
		_ = admin.RecordBackupRun.Call(context.WithoutCancel(ctx), server, record, nil) // the run matters more
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
	}
}

func printReport(a *app.App, run repository.Run, r *backup.Report) {
	t := a.NewTable("BUCKET", "CONTENTS", "SIZE", "ADDED", "CHANGED", "REMOVED")
	addRow := func(name, noun, size string, c backup.Changes) {
		t.AddRow(name, display.Count(int(c.Total), noun), size, c.Added, c.Changed, c.Removed)
	}
	for _, b := range r.Buckets {
		name := b.Name + display.Choose(b.Deleted, " (deleted)", "")
		if !b.Mail || b.Objects != (backup.Changes{}) {
			addRow(name, "object", display.Size(b.Bytes), b.Objects)
		}
		if b.Items != (backup.Changes{}) {
			addRow(name, "K2V item", "", b.Items)
		}
	}
	if r.Mail != nil {
		addRow("mail", "message", display.Size(r.Mail.Bytes), r.Mail.Messages)
	}
	t.Flush("no buckets")

	printMessages(a, "note", &r.Notes)
	printMessages(a, "not saved", &r.Unsaved)
	printMessages(a, "lost by the cluster", &r.Losses)
	a.Printf("\nSaved %s, with all identities, keys and settings. It is %s.\n", describeRun(run), describeState(run))
	printExclusions(a, r)
}

func printExclusions(a *app.App, r *backup.Report) {
	if excluded := r.Excluded.String(); excluded != "" {
		a.PrintfUnlessJSON("Excluded from this run: %s\n", excluded)
	}
}
