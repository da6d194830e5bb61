package backupcmd

import (
	"encoding/json"
	"errors"
	"fmt"

	"granary/core/mail"
	"granary/prod/internal/backup"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// listFiles prints the selected files of one run. A run can have millions, so each is printed as soon as it is read.
func (c listCmd) listFiles(a *app.App, repo *repository.Repository) error {
	r, _, err := c.openRun(a, repo, c.At)
	if err != nil {
		return err
	}
	a.PrintfUnlessJSON("Using %s (%s).\n", describeRun(r.Run), describeState(r.Run))
	printExclusions(a, r.Report)

	count := 0
	err = r.WalkFiles(a.Ctx, c.Path, c.Versions, func(f backup.File) error {
		count++
		if !a.JSON {
			printFile(a, f)
			return nil
		}
		element, err := json.Marshal(f)
		if err == nil {
			_, err = fmt.Fprintf(a.Out, "%s\n  %s", display.Choose(count == 1, "[", ","), element)
		}
		return err
	})
	switch {
	case err != nil:
		return err
	case count == 0 && c.Path.Bucket != "":
		return c.explainMissingPath(r.Run, c.Path)
	case count == 0:
		return a.PrintResult([]backup.File{}, func() { a.Printf("no files\n") })
	case a.JSON:
		_, err = fmt.Fprintln(a.Out, "\n]")
	}
	return err
}

func printFile(a *app.App, f backup.File) {
	remarks := display.Choose(f.Noncurrent, "  (noncurrent)", "")
	if f.Unsaved != "" {
		remarks += "  (not saved: " + f.Unsaved + ")"
	}
	a.Printf("%s  %9s  %s%s\n", f.Modified.Format(display.TimestampLayout), display.Size(f.Size),
		app.EscapeTerminalLine(f.Path), remarks)
}

func (d Destination) explainMissingPath(run repository.Run, path backup.Selector) error {
	return fmt.Errorf("%s has no %s: if it had been deleted by then, choose an earlier run with --at. To find one: "+
		"granary backup list %s %s", describeRun(run), path, d.formatArguments(),
		display.ShellQuoteIfNeeded(path.String()))
}

// listRunsWithPath prints the runs that hold a file or folder. A damaged run fails the command, but does not hide the
// other runs.
func (c listCmd) listRunsWithPath(a *app.App, repo *repository.Repository) error {
	runs, err := repo.Runs(a.Ctx)
	if err != nil {
		return err
	}
	type row struct {
		runJSON
		backup.FileTotals
		state string
	}
	rows := []row{}
	var damage error
	for _, run := range runs {
		var totals backup.FileTotals
		r, err := backup.OpenRun(a.Ctx, repo, run)
		if err == nil {
			totals, err = r.SumFiles(a.Ctx, c.Path, c.Versions)
		}
		switch {
		case isUnreadableRun(err):
			damage = errors.Join(damage, fmt.Errorf("run %d could not be searched: %w", run.Number, err))
		case err != nil:
			return err
		case totals.Files > 0:
			rows = append(rows, row{runJSONOf(run), totals, describeState(run)})
		}
	}
	if len(rows) == 0 && damage == nil {
		return fmt.Errorf("no run has %s: check the name with --files%s", c.Path,
			display.Choose(c.Versions, "", ", or include older versions and the trash with --versions"))
	}

	return errors.Join(damage, a.PrintResult(rows, func() {
		t := a.NewTable("RUN", "STARTED", "STATE", "FILES", "SIZE", "LAST MODIFIED")
		for _, r := range rows {
			t.AddRow(r.Number, r.Start.Format(display.TimestampLayout), r.state, r.Files, display.Size(r.Bytes),
				r.Modified.Format(display.TimestampLayout))
		}
		t.Flush("no readable run has it")
	}))
}

func isUnreadableRun(err error) bool {
	return errors.Is(err, repository.ErrDamaged) || errors.Is(err, mail.ErrDamaged) || errors.Is(err, backup.ErrFormat)
}
