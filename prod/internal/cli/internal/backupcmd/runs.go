package backupcmd

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/backupapi"
	"granary/core/service/backuplog"
	"granary/core/service/diagnosis"
	"granary/prod/internal/backup"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// runJSON is the --json representation of a run.
type runJSON struct {
	Number   int       `json:"run"`
	ID       string    `json:"id"`
	Cluster  string    `json:"cluster"`
	Start    time.Time `json:"start"`
	End      time.Time `json:"end"`
	Complete bool      `json:"complete"`
	Kept     bool      `json:"kept,omitempty"`
}

func runJSONOf(r repository.Run) runJSON {
	return runJSON{r.Number, string(r.ID), r.Cluster, r.Start.UTC(), r.End.UTC(), r.Complete, r.Kept}
}

func describeState(run repository.Run) string {
	return display.Choose(run.Complete, "complete", "incomplete") + display.Choose(run.Kept, ", kept", "")
}

func (d Destination) printKeptRuns(a *app.App, runs []repository.Run) {
	for _, run := range runs {
		if run.Kept {
			a.Printf("Run %d has data since removed or excluded. It is kept until you run: granary backup prune %s "+
				"--release %[1]d\n", run.Number, d.formatArguments())
		}
	}
}

type listCmd struct {
	Destination
	Path backup.Selector `arg:"" optional:"" help:"BUCKET[/PREFIX] or mail/ADDRESS: list the runs that hold it."`

	Files    bool   `help:"List the files of the newest run."`
	At       string `placeholder:"TIME" help:"List the files of a run number, or the last up to a time or date's end."`
	Versions bool   `help:"Include older versions and the trash."`
}

// Run lists the runs of a backup, or the files of a run. It also works without a cluster.
func (c listCmd) Run(a *app.App) error {
	if err := c.resolveLocationAndPath(a, &c.Path); err != nil {
		return err
	}
	listsFiles, hasPath := c.Files || c.At != "", c.Path.Bucket != ""
	if c.Versions && !listsFiles && !hasPath {
		return app.UsageError(errors.New("--versions needs --files or a path"))
	}
	return c.withRepository(a, readOnly, func(repo *repository.Repository) error {
		if listsFiles {
			return c.listFiles(a, repo)
		} else if hasPath {
			return c.listRunsWithPath(a, repo)
		}

		runs, err := repo.Runs(a.Ctx)
		if err != nil {
			return err
		}
		type row struct {
			runJSON
			backup.Summary
		}
		rows := []row{}
		for _, run := range runs {
			summary, err := backup.SummaryOf(run)
			if err != nil {
				printWarning(a, err.Error())
			}
			rows = append(rows, row{runJSONOf(run), summary})
		}
		return a.PrintResult(rows, func() {
			t := a.NewTable("RUN", "STARTED", "STATE", "VERSIONS", "K2V ITEMS", "MESSAGES", "SIZE", "EXCLUDED")
			for i, r := range rows {
				t.AddRow(r.Number, r.Start.Format(display.TimestampLayout), describeState(runs[i]), r.Versions, r.Items,
					r.Messages, display.Size(r.Bytes), r.Excluded)
			}
			t.Flush("no runs")
			printUnfinishedRun(a, repo)
			c.printKeptRuns(a, runs)
		})
	})
}

type checkCmd struct{ Destination }

// checkJSON is the --json output of granary backup check.
type checkJSON struct {
	Runs     int      `json:"runs"`
	Bytes    int64    `json:"bytes"`
	Problems []string `json:"problems"`
	// Compared is set if a cluster has remembered a run of this backup.
	Compared bool `json:"compared_with_cluster"`
}

// Run checks a backup, and tells the cluster the result.
func (c checkCmd) Run(a *app.App) error {
	if err := c.resolveLocation(a); err != nil {
		return err
	}
	f := newFindings(c.Location)
	c.secrets = new(secrets)
	err := c.checkBackup(a, f)
	f.setCheckOutcome(err)
	if err == nil {
		f.reviewPassphrase(c.secrets)
	}
	f.trySendReport(a)
	return err
}

// checkBackup reads a whole backup, and looks for the last run that the cluster remembers.
func (c checkCmd) checkBackup(a *app.App, f *findings) error {
	// The cluster is asked first, because another machine may add a run during the check.
	recorded := listDestinations(a)

	return c.withRepository(a, readWrite, func(repo *repository.Repository) error {
		f.Repository = repo.ID()
		var done, total atomic.Int64
		stop := a.ShowProgress(func() string {
			return fmt.Sprintf("%s of %s read", display.Size(done.Load()), display.Size(total.Load()))
		})
		report, failure := repo.Check(a.Ctx, func(doneBytes, totalBytes int64) {
			done.Store(doneBytes)
			total.Store(totalBytes)
		})
		stop()
		f.hasUnrecordedDamage = report.IsUnrecorded
		runs, err := repo.Runs(a.Ctx)
		isUnfinished := failure != nil && !errors.Is(failure, repository.ErrDamaged)
		if err != nil || isUnfinished {
			for _, problem := range report.Problems {
				printWarning(a, problem)
			}
			return errors.Join(failure, err)
		}

		result := checkJSON{Runs: report.Runs, Bytes: report.Bytes, Problems: append([]string{}, report.Problems...)}
		for _, d := range report.Damaged {
			result.Problems = append(result.Problems, fmt.Sprintf("%s lacks %s, including %q", describeRun(d.Run),
				display.Count(d.Count, "file"), d.Paths))
		}
		result.Compared, err = checkLastRun(recorded, recordName(c.Location), repo.ID(), runs)
		failure = errors.Join(failure, err)
		return errors.Join(failure, a.PrintResult(result, func() {
			for _, problem := range result.Problems {
				a.Printf("%s\n", problem)
			}
			if failure == nil {
				newest := runs[len(runs)-1]
				a.Printf("Read %s in %s, and found no damage. The newest is %s (%s).\n", display.Size(result.Bytes),
					display.Count(result.Runs, "run"), describeRun(newest), describeState(newest))
			}
			if failure == nil && !result.Compared {
				a.Printf("No cluster has confirmed that there was no later run.\n")
			}
		}))
	})
}

// listDestinations returns the cluster's records of runs, or none if it cannot be asked.
func listDestinations(a *app.App) []diagnosis.BackupDestination {
	var recorded backupapi.Destinations
	err := callDespiteSignal(a, admin.ListBackupDestinations, nil, &recorded)
	if err != nil && !errors.Is(err, app.ErrNoServer) {
		printWarning(a, "the cluster could not be asked for its last run: "+err.Error())
	}
	return recorded.Destinations
}

// checkLastRun returns an error if a backup lacks the last run that the cluster has recorded for it. It reports whether
// there is such a record.
func checkLastRun(records []diagnosis.BackupDestination, name, id string, runs []repository.Run) (bool, error) {
	isOwn := func(r diagnosis.BackupDestination) bool { return r.Repository == id }
	isKnown := slices.ContainsFunc(records, isOwn) // disks may take turns at one path
	var last diagnosis.BackupDestination
	for _, r := range records {
		matchesByName := !isKnown && r.Destination == name
		if (isOwn(r) || matchesByName) && r.LastComplete.After(last.LastComplete) {
			last = r
		}
	}
	isLast := func(run repository.Run) bool { return string(run.ID) == last.LastRun }
	if last.LastRun == "" || slices.ContainsFunc(runs, isLast) {
		return last.LastRun != "", nil
	}
	return true, fmt.Errorf("the backup lacks the run that the cluster completed at %s: it is an older copy, another "+
		"backup, or has lost files", last.LastComplete.UTC().Format(display.TimestampLayout))
}

type pruneCmd struct {
	Destination
	RetentionFlags
	Release []int `placeholder:"RUN" help:"Stop keeping a run for data that was since removed or excluded."`

	DiscardUnfinished bool `help:"Also delete the data of failed runs, which the next run would reuse."`

	followsRun bool // which has printed the kept runs
}

// Run deletes old runs, and tells the cluster the result if there is one.
func (c pruneCmd) Run(a *app.App) error {
	if err := c.resolveLocation(a); err != nil {
		return err
	}
	if err := c.checkRange(); err != nil {
		return err
	}
	f := newFindings(c.Location)
	err := c.withRepository(a, readWrite, func(repo *repository.Repository) error {
		f.Repository = repo.ID()
		return c.pruneRepository(a, repo, f)
	})
	if !c.onlyReleases() {
		f.setOutcome(backuplog.TopicPrune, err)
	}
	f.trySendReport(a)
	return err
}

// pruneJSON is the --json output of granary backup prune.
type pruneJSON struct {
	Removed    int   `json:"removed_runs"`
	Remaining  int   `json:"remaining_runs"`
	FreedBytes int64 `json:"freed_bytes"`
}

func (c pruneCmd) onlyReleases() bool {
	return len(c.Release) > 0 && c.RetentionFlags == RetentionFlags{} && !c.DiscardUnfinished
}

func (c pruneCmd) pruneRepository(a *app.App, repo *repository.Repository, f *findings) error {
	if err := c.releaseRuns(a, repo); err != nil {
		return err
	}
	runs, err := repo.Runs(a.Ctx)
	if err != nil {
		return err
	}
	if len(c.Release) > 0 {
		f.reviewShrinkages(a, runs)
	}
	if c.onlyReleases() {
		return a.PrintResult(pruneJSON{Remaining: len(runs)}, func() {
			a.Printf("Nothing was removed. Later prunes treat a released run like any other.\n")
			c.printKeptRuns(a, runs)
		})
	}

	retention, err := c.chooseRetention(a, repo)
	if err != nil {
		return err
	}
	if c.DiscardUnfinished {
		if err := repo.DiscardCheckpoints(a.Ctx); err != nil {
			return err
		}
	}
	report, err := repo.Prune(a.Ctx, retention.Keep, backup.SelectMonthlyRuns(runs, retention.KeepMonthly)...)
	f.reviewDamage(a, repo, err == nil)
	if err != nil {
		return err
	}
	if len(report.Lost) > 0 {
		return explainLostRuns(report.Lost)
	}
	result := pruneJSON{len(report.Removed), len(report.Remaining), report.FreedBytes}
	return a.PrintResult(result, func() {
		a.Printf("Removed %s, kept %d, and freed %s. The space of a run is freed by the prunes of later days.\n",
			display.Count(result.Removed, "run"), result.Remaining, display.Size(result.FreedBytes))
		if (repository.Destination{Location: c.Location}).IsS3() {
			a.Printf("A versioned bucket frees space only if a lifecycle rule expires its noncurrent versions.\n")
		}
		if !c.followsRun {
			c.printKeptRuns(a, report.Remaining)
		}
	})
}

func explainLostRuns(lost []repository.Run) error {
	var numbers []int
	for _, run := range lost {
		numbers = append(numbers, run.Number)
	}
	return fmt.Errorf(`nothing was pruned, because the index has lost %s. Recover the index with "kopia index `+
		`recover --commit", or accept the loss by pruning with --release %s`, display.Count(len(lost), "run"),
		joinNumbers(numbers))
}

// releaseRuns applies --release. It fails if a later version has written a run, whose rules for pruning may differ.
func (c pruneCmd) releaseRuns(a *app.App, repo *repository.Repository) error {
	runs, err := repo.Runs(a.Ctx)
	if err != nil {
		return err
	}
	for _, run := range runs {
		if _, err := backup.SummaryOf(run); err != nil {
			return err
		}
	}
	if len(c.Release) == 0 {
		return nil
	}

	lost, err := repo.ReleaseLost(a.Ctx, c.Release)
	if err != nil {
		return err
	}
	for _, number := range c.Release {
		if slices.Contains(lost, number) { // a kept run that has reused the number needs a release of its own
			continue
		}
		i := slices.IndexFunc(runs, func(run repository.Run) bool { return run.Kept && run.Number == number })
		if i < 0 {
			printWarning(a, fmt.Sprintf("--release %d has no effect, because no such run is being kept", number))
		} else if err := repo.Release(a.Ctx, runs[i].ID); err != nil {
			return err
		}
	}
	return nil
}

type forgetCmd struct {
	Location string `arg:"" name:"dest" help:"Destination, as granary status shows it."`
}

// Run removes the cluster's record of a destination.
func (c forgetCmd) Run(a *app.App) error {
	name := recordName(c.Location)
	for _, r := range listDestinations(a) {
		if r.Destination == c.Location { // version 0.4 masked less of a URL
			name = c.Location
		}
	}
	return app.CallAndPrintSuccess(a, admin.ForgetBackupDestination, backupapi.ForgetRequest{Destination: name},
		"The cluster no longer expects backups to %s. Nothing was deleted there.\n", name)
}
