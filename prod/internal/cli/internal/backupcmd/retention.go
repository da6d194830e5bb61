package backupcmd

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"granary/core/lib/phrase"
	"granary/core/service/backuplog"
	"granary/prod/internal/backup"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// anyRetention stands for a retention of the owner's choice in a suggested command.
const anyRetention = "--keep N --keep-monthly M"

// RetentionFlags are the flags that state a retention. An omitted one stands for the value that the backup stores.
type RetentionFlags struct {
	Keep        *int `placeholder:"N" help:"Number of complete runs to keep (default: as stored in the backup)."`
	KeepMonthly *int `placeholder:"N" help:"Also keep the last complete run of each of this many months."`
}

func (r RetentionFlags) toRequest() backup.RetentionRequest { return backup.RetentionRequest(r) }

func (r RetentionFlags) checkRange() error {
	if r.Keep != nil && *r.Keep < 1 {
		return app.UsageError(fmt.Errorf("--keep must be at least 1, but is %d", *r.Keep))
	}
	if r.KeepMonthly != nil && *r.KeepMonthly < 0 {
		return app.UsageError(fmt.Errorf("--keep-monthly must be at least 0, but is %d", *r.KeepMonthly))
	}
	return nil
}

// readEnvironment takes the omitted flags from the variables in the job's settings.
func (r *RetentionFlags) readEnvironment(a *app.App, d Destination) error {
	read := func(flag **int, variable string) error {
		text := d.lookUpSetting(a, variable)
		if *flag != nil || text == "" {
			return nil
		}
		n, err := strconv.Atoi(text)
		if err != nil {
			return app.UsageError(fmt.Errorf("%s: expected a number, but got %q", variable, text))
		}
		*flag = &n
		return nil
	}
	return errors.Join(read(&r.Keep, "GRANARY_BACKUP_KEEP"), read(&r.KeepMonthly, "GRANARY_BACKUP_KEEP_MONTHLY"))
}

// describeRetentionProblem returns the reason why a job cannot prune as it was asked to, or "" if it can.
func describeRetentionProblem(request backup.RetentionRequest, stored repository.Retention) string {
	switch {
	case stored.IsZero():
		return "the backup has no stored retention, so the job prunes nothing"
	case request.Shortens(stored):
		return fmt.Sprintf("%v was requested, but the backup's stored retention (%v) is longer and still applies",
			request.Override(stored), stored)
	}
	return ""
}

func (d Destination) formatRetentionCommand(flags string) string {
	return "granary backup retention " + d.formatArguments() + " " + flags
}

// chooseRetention returns the retention of a prune, which is never shorter than the stored one or than that in the
// job's settings. It lengthens a stored one, since a later job would otherwise remove the runs that this prune keeps.
func (c pruneCmd) chooseRetention(a *app.App, repo *repository.Repository) (repository.Retention, error) {
	stored, err := repo.Retention(a.Ctx)
	if err != nil {
		return stored, err
	}
	if stored.IsZero() && c.Keep == nil {
		return stored, app.UsageError(errors.New("--keep is required, because the backup has no stored retention"))
	}

	// The job may not have stored the retention from its settings yet.
	var job RetentionFlags
	if err := job.readEnvironment(a, c.Destination); err != nil {
		return stored, err
	}
	least := job.toRequest().Extend(stored)

	request := c.toRequest()
	switch {
	case request.Shortens(stored):
		printWarning(a, describeRetentionProblem(request, stored)+". To shorten it, run: "+
			c.formatRetentionCommand(request.Override(stored).String()))
	case request.Shortens(least):
		printWarning(a, "the longer retention in the job's settings still applies. To shorten it, lower "+
			"GRANARY_BACKUP_KEEP and GRANARY_BACKUP_KEEP_MONTHLY there, and run: "+
			c.formatRetentionCommand(request.Override(least).String()))
	}

	chosen := request.Extend(least)
	if !stored.IsZero() && chosen != stored {
		if err := repo.SetRetention(a.Ctx, chosen); err != nil {
			return stored, err
		}
		a.PrintfUnlessJSON("The backup's retention is now %v.\n", chosen)
	}
	return chosen, nil
}

// storedSettings holds the retention and the job's flags that a backup has stored. It is the --json output of
// granary backup retention.
type storedSettings struct {
	Retention repository.Retention `json:"retention,omitzero"`
	Job       *backup.JobSettings  `json:"job,omitempty"`
	// ExpiredRuns is the number of runs that the retention does not keep.
	ExpiredRuns int `json:"expired_runs"`
}

func loadStoredSettings(a *app.App, repo *repository.Repository) (s storedSettings, err error) {
	runs, err := repo.Runs(a.Ctx)
	if err != nil {
		return s, err
	}
	s.Job = backup.FindJobSettings(runs)
	if s.Retention, err = repo.Retention(a.Ctx); err != nil {
		return s, err
	}
	if !s.Retention.IsZero() {
		s.ExpiredRuns, err = backup.CountExpiredRuns(a.Ctx, repo, runs, s.Retention)
	}
	return s, err
}

func (d Destination) printStoredSettings(a *app.App, s storedSettings) {
	if s.Retention.IsZero() {
		a.PrintfUnlessJSON("The backup has no stored retention. To state one, run: %s\n",
			d.formatRetentionCommand(anyRetention))
	} else {
		a.PrintfUnlessJSON("The backup's retention is %v.\n", s.Retention)
	}

	if s.Job != nil && len(s.Job.Flags) > 0 {
		quoted := phrase.FormatEach(s.Job.Flags, display.ShellQuoteIfNeeded)
		a.PrintfUnlessJSON("Its job last ran with these flags (GRANARY_BACKUP_FLAGS): %s\n", strings.Join(quoted, " "))
	}
}

type retentionCmd struct {
	Destination
	RetentionFlags
}

// Help explains the effect of a change.
func (retentionCmd) Help() string {
	return "This is the only command that can shorten the retention. It removes no runs itself, so you can correct a " +
		"mistake until the next prune."
}

// Run shows or changes the stored retention. It also works without a cluster.
func (c retentionCmd) Run(a *app.App) error {
	if err := c.resolveLocation(a); err != nil {
		return err
	}
	if err := c.checkRange(); err != nil {
		return err
	}
	isChange := c.RetentionFlags != RetentionFlags{}
	mode := readOnly
	if isChange {
		mode = readWrite
	}

	return c.withRepository(a, mode, func(repo *repository.Repository) error {
		if isChange {
			if err := c.storeRetention(a, repo); err != nil {
				return err
			}
			c.reportProblem(a, repo, backuplog.TopicRetention, "") // a warning about a failed prune remains
		}
		s, err := loadStoredSettings(a, repo)
		if err != nil {
			return err
		}
		if isChange && s.Job != nil && s.Job.Retention.Override(s.Retention) != s.Retention {
			printWarning(a, fmt.Sprintf("the job last asked for %v. Change or remove that in its settings too, or "+
				"the longer of the two will apply", s.Job.Retention.Override(s.Retention)))
		}
		return a.PrintResult(s, func() {
			c.printStoredSettings(a, s)
			if s.ExpiredRuns > 0 {
				a.Printf("It does not keep %s, which the next prune will remove.\n",
					display.Count(s.ExpiredRuns, "existing run"))
			}
		})
	})
}

func (c retentionCmd) storeRetention(a *app.App, repo *repository.Repository) error {
	stored, err := repo.Retention(a.Ctx)
	if err != nil {
		return err
	}
	if stored.IsZero() && !c.toRequest().IsComplete() {
		return app.UsageError(errors.New("the backup has no stored retention yet: pass both --keep and --keep-monthly"))
	}
	return repo.SetRetention(a.Ctx, c.toRequest().Override(stored))
}
