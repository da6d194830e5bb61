package backupcmd

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"granary/prod/internal/backup"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// unfinishedError means that a command has selected an unfinished run, which only restore --to can use.
type unfinishedError struct {
	Destination
	checkpoints []repository.Run
}

// Error implements error.
func (e *unfinishedError) Error() string {
	return fmt.Sprintf("run %d is unfinished: get its files with granary backup restore %s --at %[1]d --to DIR",
		e.checkpoints[0].Number, e.formatArguments())
}

// checkNotUnfinished returns an *unfinishedError if at is the number of an unfinished run, or selects one that is the
// only run of the backup.
func (d Destination) checkNotUnfinished(a *app.App, repo *repository.Repository, runs []repository.Run,
	at string) error {
	checkpoints, err := repo.Checkpoints(a.Ctx)
	if err != nil {
		return err
	}
	if len(checkpoints) == 0 {
		return nil
	}
	if len(runs) > 0 && at != strconv.Itoa(checkpoints[0].Number) {
		return nil
	}
	if _, err := chooseRun(checkpoints[:1], at, time.Now()); err != nil {
		return err
	}
	return &unfinishedError{d, checkpoints}
}

// openSelectedRun is like openRun, but with --to it also opens an unfinished run. It prints which run it uses.
func (c restoreCmd) openSelectedRun(a *app.App, repo *repository.Repository) (*backup.Restore, []repository.Run,
	error) {
	r, runs, err := c.openRun(a, repo, c.At)
	if e, ok := errors.AsType[*unfinishedError](err); ok && c.To != "" {
		repo.ProtectRun(a.Ctx, e.checkpoints[0])
		r, err = backup.OpenUnfinishedRun(a.Ctx, repo, e.checkpoints)
	}
	if err != nil {
		return nil, nil, err
	}
	state := display.Choose(r.IsUnfinished(), "unfinished", describeState(r.Run))
	a.PrintfUnlessJSON("Using %s (%s).\n", describeRun(r.Run), state)
	return r, runs, nil
}

// printUnfinishedRun follows a list of runs. That has loaded the checkpoints too, so it cannot fail.
func printUnfinishedRun(a *app.App, repo *repository.Repository) {
	if checkpoints, _ := repo.Checkpoints(a.Ctx); len(checkpoints) > 0 {
		a.Printf("Run %d is unfinished. To get the files that it had saved by %s, restore with --at %[1]d --to DIR.\n",
			checkpoints[0].Number, checkpoints[0].End.UTC().Format(display.TimestampLayout))
	}
}
