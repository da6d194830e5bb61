package repaircmd

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/repairapi"
	"granary/core/api/admin/statusapi"
	"granary/core/service/health"
	"granary/core/service/loss"
	"granary/core/service/warning"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

type lostListCmd struct {
	Checkpoint string `placeholder:"FILE" help:"Save the progress in this file, and resume from it."`
}

// Run lists the data that cannot be read.
func (c lostListCmd) Run(a *app.App) error {
	status, err := warnOfUnions(a)
	if err != nil && c.Checkpoint != "" {
		return err
	}
	return c.list(a, status.Node.ID, func(cursor string) (page loss.Page, err error) {
		err = app.Call(a, admin.ListLostData, repairapi.LostDataQuery{Cursor: cursor}, &page)
		return page, err
	})
}

// warnOfUnions prints a caution if a node of the cluster keeps data on a union of disks, and returns the status from
// which it knows that. Every command that offers to give up data must call it first.
func warnOfUnions(a *app.App) (status statusapi.Status, err error) {
	err = app.Call(a, admin.GetStatus, statusapi.StatusQuery{}, &status)
	if status.Warnings.HasKind(warning.DiskUnion) {
		fmt.Fprintf(a.Err, "warning: a node keeps data on a union: see granary status. %s\n", health.UnionCaution)
	}
	return status, err
}

func (c lostListCmd) list(a *app.App, nodeID string, fetch lostPageFunc) error {
	if c.Checkpoint == "" {
		return printLostPages(a, fetch)
	}
	checkpoint, err := openLostCheckpoint(c.Checkpoint, nodeID, fetch)
	if err != nil {
		return err
	}
	defer checkpoint.file.Close()
	if !checkpoint.savedAt.IsZero() {
		fmt.Fprintf(a.Err, "Continuing the list of %s. Its entries are not checked again.\n",
			checkpoint.savedAt.UTC().Format(time.RFC3339))
	}
	if err := printLostPages(a, checkpoint.nextPage); err != nil {
		return fmt.Errorf("%w\nRepeat the command to continue the list, or delete %s to start over", err,
			c.Checkpoint)
	}
	return os.Remove(c.Checkpoint)
}

// printLostPages prints each page as it arrives, since the whole list may have millions of entries.
func printLostPages(a *app.App, nextPage lostPageFunc) error {
	printed := 0
	hasReadErrors := false
	for cursor := ""; ; {
		page, err := nextPage(cursor)
		if err != nil {
			return err
		}
		for _, e := range page.Entries {
			if err := printLostEntry(a, e, printed == 0); err != nil {
				return err
			}
			printed++
			hasReadErrors = hasReadErrors || e.State == loss.ReadError
		}
		cursor = page.Next
		if cursor == "" {
			break
		}
	}

	var err error
	switch {
	case a.JSON && printed == 0:
		_, err = fmt.Fprintln(a.Out, "[]")
	case a.JSON:
		_, err = fmt.Fprintln(a.Out, "\n]")
	case printed == 0:
		_, err = fmt.Fprintln(a.Out, "no lost data")
	}
	if hasReadErrors {
		fmt.Fprintf(a.Err, "The data in the state %s is not lost: a disk has returned I/O errors for it.\n%s\n",
			loss.ReadError, health.ReadErrorRemedy)
	}
	return err
}

func printLostEntry(a *app.App, e loss.Entry, first bool) error {
	if a.JSON {
		raw, err := json.Marshal(e)
		if err != nil {
			return err
		}
		separator := ","
		if first {
			separator = "["
		}
		_, err = fmt.Fprintf(a.Out, "%s\n  %s", separator, raw)
		return err
	}

	const format = "%-11s  %-6s  %s\n"
	if first {
		a.Printf(format, "STATE", "KIND", "NAME")
	}
	name := fmt.Sprintf("%s %q", e.Bucket, e.Key)
	switch {
	case e.Kind == loss.KindItem:
		name = fmt.Sprintf("%s %q %q", e.Bucket, e.PartitionKey, e.Key)
	case e.Kind == loss.KindRecord:
		name = fmt.Sprintf("%s %q", e.Detail, e.Key)
	case e.Kind == loss.KindBucket:
		name = fmt.Sprintf("%s cannot be listed, and may hold more lost objects: %s", e.Bucket, e.Detail)
	case e.Version != "":
		name += " version " + e.Version
	}
	line := fmt.Sprintf(format, e.State, e.Kind, app.EscapeTerminalLine(name))
	_, err := fmt.Fprint(a.Out, app.EscapeTerminalText(line))
	return err
}

type lostDiscardCmd struct {
	Yes               bool `help:"Confirm that the rows are given up, with any object locks in them."`
	DespiteReadErrors bool `help:"Also give up the rows that a disk fails to read, although they may be intact."`

	Versions bool   `help:"List the object versions whose content is lost, and delete those instead of rows."`
	Confirm  string `placeholder:"CODE" help:"With --versions: confirm the list for which this code was printed."`
}

// Run discards the rows of the node that no replica can read, or the versions whose content is lost.
func (c lostDiscardCmd) Run(a *app.App) error {
	switch {
	case c.Versions && (c.Yes || c.DespiteReadErrors):
		return app.UsageError(errors.New("--yes and --despite-read-errors apply only to rows: --versions shows a " +
			"list, and asks you to confirm it"))
	case !c.Versions && c.Confirm != "":
		return app.UsageError(errors.New("--confirm needs --versions"))
	}
	_, _ = warnOfUnions(a) // a damaged node must be repairable without its status
	if c.Versions {
		return c.discardVersions(a)
	}

	var total loss.DiscardResult
	for in := (repairapi.DiscardLostRequest{Yes: c.Yes, DespiteReadErrors: c.DespiteReadErrors}); ; {
		var step loss.DiscardResult
		if err := app.Call(a, admin.DiscardLostRows, in, &step); err != nil {
			return err
		}
		total.Discarded, total.Kept = total.Discarded+step.Discarded, total.Kept+step.Kept
		total.ReadErrors += step.ReadErrors
		in.Cursor = step.Next
		if in.Cursor == "" {
			break
		}
	}

	err := a.PrintResult(total, func() {
		a.Printf("discarded %s\n", display.Count(total.Discarded, "lost row"))
		a.Printf("Objects that have lost only their content still exist: restore or upload them, or run granary " +
			"lost discard --versions\n")
		if total.Discarded > 0 {
			a.Printf("Then clear the warnings with granary scrub start and granary verify --full\n")
		}
	})
	if err == nil && total.ReadErrors > 0 {
		err = fmt.Errorf("kept %s with read errors, which may be intact\n%s\nOnly if the disk cannot be copied, "+
			"give the data up by adding --despite-read-errors", display.Count(total.ReadErrors, "row"),
			health.ReadErrorRemedy)
	}
	if err == nil && total.Kept > 0 {
		err = fmt.Errorf("kept %s that may still be repaired: see granary status",
			display.Count(total.Kept, "unreadable row"))
	}
	return err
}
