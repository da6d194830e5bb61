package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/route"
	"granary/core/s3/lifecycle"
	"granary/core/service/backuplog"
	"granary/core/service/diagnosis"
	"granary/prod/internal/backup"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// Without --reread, a run verifies one of defaultRereadRuns parts of the backup, for at most defaultVerifyTime.
const (
	defaultRereadRuns = 30
	defaultVerifyTime = 30 * time.Minute
)

type createCmd struct {
	Destination
	New         bool              `help:"Start a new backup in an empty destination."`
	Exclude     []backup.Selector `sep:"none" placeholder:"BUCKET[/PREFIX]" help:"Leave out these objects, or mail."`
	ExcludeSSEC bool              `name:"exclude-sse-c" help:"Leave out SSE-C objects, which cannot be read."`

	Reread *uint16 `placeholder:"N" help:"Verify 1/N of the saved data; 0: none (default: 1/30, for up to 30 minutes)."`

	IncludeBackup []backup.Selector `sep:"none" placeholder:"BUCKET[/PREFIX]" help:"Save other backups found here."`
	AllowShrink   []string          `placeholder:"BUCKET" help:"Do not warn when most of this bucket disappears."`
	AllowLocal    bool              `help:"Accept a destination on the node's file systems or in this cluster."`
	AllowHTTP     bool              `name:"allow-http" help:"With --new: accept plain HTTP to a public host."`

	source   backupapi.BackupSource
	findings *findings
	signals  *signalTrap
	job      *backup.JobSettings // set by granary backup run
}

// Help explains the secrets, which have no flags.
func (createCmd) Help() string {
	return "The backup is encrypted with a passphrase, which is read from GRANARY_PASSPHRASE or standard input. " +
		"Keep a copy outside the cluster: nothing can be restored without it. The secret key of an S3 destination " +
		"is read from GRANARY_BACKUP_SECRET."
}

// Run adds a run to a backup, and tells the cluster its outcome.
func (c createCmd) Run(a *app.App) error {
	if err := c.resolveLocationForRun(a); err != nil {
		return err
	}
	c.signals = new(signalTrap)
	defer c.signals.release()
	_, err := c.createRun(a)
	return err
}

// createRun implements Run, and returns its last report to the cluster, also after an error. That report names the
// repository only if the cluster was admitted to it as its writer.
func (c createCmd) createRun(a *app.App) (backupapi.RunReport, error) {
	server, err := a.NewAdminClient()
	if err != nil {
		return backupapi.RunReport{}, err
	}
	cluster, mode := newAdminCluster(a, server), readWrite
	if c.New {
		mode = createNew
	}

	record := backupapi.RunReport{Destination: recordName(c.Location)}
	c.findings = newFindings(c.Location)
	c.secrets = cmp.Or(c.secrets, new(secrets))
	c.AllowLocal = c.AllowLocal || c.lookUpSetting(a, "GRANARY_BACKUP_ALLOW_LOCAL") == "1"
	if err = cluster.CheckReady(a.Ctx); err == nil {
		err = app.Call(a, admin.GetBackupSource, nil, &c.source)
	}
	if c.New {
		if err := route.CheckTransport(c.Location, c.AllowHTTP); err != nil {
			return record, err
		}
	}
	if err == nil && c.New && !c.AllowLocal {
		// A destination that cannot be reached fails when it is opened, and is examined again by each run.
		if reason, _ := explainLocal(a.Ctx, c.Location, c.source); reason != "" {
			return record, fmt.Errorf("a backup at %s would be lost together with the data, because %s. Mount the "+
				"backup disk or choose another destination; to use this one anyway, add --allow-local",
				record.Destination, reason)
		}
	}
	if err == nil {
		err = c.withRepository(a, mode, func(repo *repository.Repository) error {
			return c.addRun(a, cluster, repo, &record)
		})
	}

	// The findings go first. Otherwise an interruption could leave a complete run in the status, without its warnings.
	if sendErr := c.findings.sendReport(a); sendErr != nil && err == nil {
		err = fmt.Errorf("the run is saved, but the cluster could not record its findings: %w", sendErr)
	}
	record.Event = backupapi.RunCompleted
	if err != nil {
		record.Event = backupapi.RunFailed
		record.Run = ""
		record.Error = fmt.Sprintf("%.300s", err)
	}
	switch {
	case errors.Is(err, repository.ErrLocked) && isRunning(a, record.Destination):
		return record, err // a failure would hide the state of the run that holds the lock
	case errors.Is(err, repository.ErrExists):
		return record, fmt.Errorf("%w: omit --new to add a run", err)
	case errors.Is(err, repository.ErrNoRepository) && !c.New:
		err = c.explainNoBackup(a, err)
	}

	recordErr := callPastCancel(a.Ctx, server, admin.RecordBackupRun, record, &backupapi.RunReceipt{})
	if err == nil && recordErr != nil {
		printWarning(a, "the status will not show this run: "+recordErr.Error())
	}
	return record, err
}

// explainNoBackup adds the remedy to repository.ErrNoRepository. It suggests a new backup only if the cluster confirms
// that it has never used the destination. A restored cluster cannot know that.
func (c createCmd) explainNoBackup(a *app.App, cause error) error {
	var recorded backupapi.Destinations
	err := app.Call(a, admin.ListBackupDestinations, nil, &recorded)
	isKnown := slices.ContainsFunc(recorded.Destinations, func(d diagnosis.BackupDestination) bool {
		return d.Destination == recordName(c.Location)
	})
	if err != nil || isKnown || c.source.Restored {
		return fmt.Errorf("%w. Make sure that the location is right, and that the backup is available there", cause)
	}
	return fmt.Errorf("%w. For the first run, add --new", cause)
}

// isRunning reports whether the cluster knows of a run to a destination that is in progress.
func isRunning(a *app.App, destination string) bool {
	return slices.ContainsFunc(listDestinations(a), func(d diagnosis.BackupDestination) bool {
		return d.Destination == destination && d.Running
	})
}

// addRun writes and prints a run. It fills in record once the backup is known to be this cluster's.
func (c createCmd) addRun(a *app.App, cluster adminCluster, repo *repository.Repository,
	record *backupapi.RunReport) error {
	if err := checkNoRunIsLost(a, repo); err != nil {
		return err
	}

	c.signals.install(a)
	o := backup.CreateOptions{
		Exclude:        backup.Exclusions{Paths: c.Exclude, SSEC: c.ExcludeSSEC},
		IncludeBackups: c.IncludeBackup,
		AllowShrink:    c.AllowShrink,
		AllowLocal:     c.AllowLocal,
		RereadRuns:     defaultRereadRuns,
		VerifyTime:     defaultVerifyTime,
		Now:            repo.Now,
		Progress:       new(backup.Progress),
		LifecycleDay:   lifecycle.DayLength(time.Duration(c.source.LifecycleDaySeconds) * time.Second),
	}
	if c.Reread != nil {
		o.RereadRuns, o.VerifyTime = int(*c.Reread), 0
	}
	o.Job = c.job
	stopHeartbeats := func() {}
	o.Started = func() {
		record.Repository = repo.ID()
		stopHeartbeats = c.startHeartbeats(a, cluster.server)
	}
	stopProgress := showProgress(a, o.Progress)
	run, report, err := backup.Create(a.Ctx, repo, cluster, o)
	stopProgress()
	stopHeartbeats()
	c.findings.Repository = repo.ID()
	c.findings.reviewDamage(a, repo, err == nil && a.Ctx.Err() == nil) // a commit outlasts an interruption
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
	c.findings.reviewRun(run, report)
	if refusal := repo.Refusal(); refusal != nil {
		printWarning(a, refusal.Error())
		c.findings.setOutcome(backuplog.TopicCheck, refusal)
	}
	c.findings.reviewPassphrase(c.secrets)
	c.findings.reviewShrinkages(a, runs)
	c.reviewLocation(a, report.AllowLocal)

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

// reviewLocation warns about a local backup that was moved there, or that an earlier version has started.
func (c createCmd) reviewLocation(a *app.App, isAllowed bool) {
	if isAllowed {
		c.findings.setProblem(backuplog.TopicLocal, "")
		return
	}
	reason, err := explainLocal(a.Ctx, c.Location, c.source)
	if err != nil {
		return // an earlier warning must remain until a run finds that it no longer applies
	}
	if reason != "" {
		printWarning(a, "the backup would be lost together with the data, because "+reason)
	}
	c.findings.setProblem(backuplog.TopicLocal, reason)
}

func (c createCmd) explainNoSpace(a *app.App, repo *repository.Repository) error {
	runs, err := repo.Runs(a.Ctx)
	if err == nil && len(runs) == 0 {
		return errors.New("the destination has no space left for the first run: add space and repeat the command, or " +
			"start again in an empty destination with --new and --exclude")
	}
	shortening, pruneFlags := "lower --keep or --keep-monthly", anyRetention+" "
	if stored, err := repo.Retention(a.Ctx); err == nil && !stored.IsZero() {
		shortening, pruneFlags = "granary backup retention", ""
	}
	// The status shows only the first 300 characters, so the location comes last.
	return fmt.Errorf("no space left: add space, exclude new data, or release %s. Prune daily until that frees "+
		"space: granary backup prune %s%s", describeReleasable(runs, shortening), pruneFlags,
		c.formatArguments())
}

// describeReleasable lists the runs that a prune could remove, with the flags that make it do so. The argument
// shortening says how to shorten the retention.
func describeReleasable(runs []repository.Run, shortening string) string {
	var kept []int
	var older []repository.Run
	newestComplete := backup.SelectMonthlyRuns(runs, 1)
	for i, run := range runs {
		if run.Kept {
			kept = append(kept, run.Number)
		} else if i < len(runs)-1 && !slices.Contains(newestComplete, run.ID) {
			older = append(older, run)
		}
	}

	text := "unfinished runs (--discard-unfinished)"
	if len(kept) > 0 {
		text += fmt.Sprintf(", kept runs (--release %s)", joinNumbers(kept))
	}
	if len(older) > 0 {
		text += fmt.Sprintf(", %s since %s (%s)", display.Count(len(older), "older run"),
			older[0].Start.UTC().Format(time.DateOnly), shortening)
	}
	return text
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
			isLater := run.Complete && run.End.After(r.LastComplete.Add(time.Minute))
			return string(run.ID) == r.LastRun || isLater
		}) {
			return fmt.Errorf(`the backup lacks the run that the cluster completed at %s. If it has lost its index, `+
				`run "kopia index recover --commit". To go on without that run: granary backup forget %s`,
				r.LastComplete.UTC().Format(display.TimestampLayout), display.ShellQuoteIfNeeded(r.Destination))
		}
	}
	return nil
}

// startHeartbeats tells the cluster that a command is working on a destination, until stop is called. stop waits for a
// request in progress, which could otherwise overtake the run's outcome.
func (c createCmd) startHeartbeats(a *app.App, server *app.Client) (stop func()) {
	record := backupapi.RunReport{Destination: recordName(c.Location), Event: backupapi.RunStarted}
	if to := c.secrets.opened; to.Token == "" { // temporary credentials would be of no use later
		record.Key, record.Region = to.Key, to.Region
	}
	ctx, cancel := context.WithCancel(a.Ctx)
	var sender sync.WaitGroup
	sender.Go(func() {
		for tick := time.Tick(backupapi.HeartbeatInterval); ; {
			err := callPastCancel(a.Ctx, server, admin.RecordBackupRun, record, nil) // the run matters more
			if isRefused(err) && record.Key != "" {
				record.Key, record.Region = "", ""
				continue
			}
			select {
			case <-ctx.Done():
				return
			case <-tick:
			}
		}
	})
	return func() {
		cancel()
		sender.Wait()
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
	if v := r.Verified; v.IsResumed {
		a.Printf("An earlier attempt at this run verified %s of the saved data. The next run continues from there.\n",
			display.Size(v.Bytes))
	} else if v.Bytes > 0 {
		a.Printf("Verified %s of the data saved earlier. A whole round takes %s.\n", display.Size(v.Bytes),
			display.Count(v.RoundRuns, "run"))
	}
	printExclusions(a, r)
}

func printExclusions(a *app.App, r *backup.Report) {
	if excluded := r.Excluded.String(); excluded != "" {
		a.PrintfUnlessJSON("Excluded from this run: %s\n", excluded)
	}
}
