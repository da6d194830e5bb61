package peoplecmd

import (
	"errors"
	"fmt"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/trashapi"
	"granary/core/s3/lifecycle"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// placeTrash holds the subcommands of granary place trash.
type placeTrash struct {
	List    trashListCmd    `cmd:"" help:"List the deleted and replaced files, with their total size."`
	Empty   trashEmptyCmd   `cmd:"" help:"Delete the files in the trash permanently."`
	Allow   trashAllowCmd   `cmd:"" help:"Let a member empty the trash in the console."`
	Deny    trashDenyCmd    `cmd:"" help:"Revoke a member's permission to empty the trash."`
	Enable  trashEnableCmd  `cmd:"" help:"Give a place a trash."`
	Disable trashDisableCmd `cmd:"" help:"Stop protecting and expiring old versions. Versioning stays enabled."`
}

type placeArg struct {
	Place string `arg:"" help:"Bucket of the place."`
}

// forEachTrashedFile calls f for the files in the trash of a place.
func forEachTrashedFile(a *app.App, place, prefix string, f func(trashapi.TrashedFile)) error {
	for q := (trashapi.TrashQuery{Prefix: prefix}); ; {
		var page trashapi.TrashPage
		if err := app.Call(a, admin.ListTrash.For(place), q, &page); err != nil {
			return err
		}
		for _, file := range page.Files {
			f(file)
		}
		q.From = page.Next
		if q.From == "" {
			return nil
		}
	}
}

func describeFiles(n, bytes int64) string {
	return fmt.Sprintf("%s (%s)", display.Count(int(n), "file"), display.Size(bytes))
}

type trashListCmd struct {
	placeArg
	Prefix string `arg:"" optional:"" help:"List only this folder, such as photos/."`
}

// Run lists a trash.
func (c trashListCmd) Run(a *app.App) error {
	files, bytes := []trashapi.TrashedFile{}, int64(0)
	if err := forEachTrashedFile(a, c.Place, c.Prefix, func(f trashapi.TrashedFile) {
		files, bytes = append(files, f), bytes+f.Size
	}); err != nil {
		return err
	}
	return a.PrintResult(files, func() {
		for _, f := range files {
			event := "replaced"
			if f.Deleted {
				event = "deleted"
			}
			a.Printf("%s  %-8s  %9s  %s\n", display.Time(f.Time), event, display.Size(f.Size),
				app.EscapeTerminalLine(f.Key))
		}
		a.Printf("%s in the trash\n", describeFiles(int64(len(files)), bytes))
	})
}

type trashEmptyCmd struct {
	placeArg
	Yes bool `help:"Do not ask for confirmation."`
}

// Run empties a trash. Files that enter it after they were counted are kept.
func (c trashEmptyCmd) Run(a *app.App) error {
	var files, bytes int64
	in := trashapi.EmptyTrashRequest{Before: time.Unix(0, 0)} // an empty trash may still have delete markers
	if err := forEachTrashedFile(a, c.Place, "", func(f trashapi.TrashedFile) {
		files, bytes = files+1, bytes+f.Size
		if f.Time.After(in.Before) {
			in.Before = f.Time
		}
	}); err != nil {
		return err
	}
	if files > 0 {
		if err := confirm(a, c.Yes, "this permanently deletes "+describeFiles(files, bytes)); err != nil {
			return err
		}
	}

	var total trashapi.EmptiedTrash
	for more := true; more; more = in.From != "" {
		var page trashapi.EmptiedTrash
		if err := app.Call(a, admin.EmptyTrash.For(c.Place), in, &page); err != nil {
			return fmt.Errorf("%w\nRun the same command again to delete the remaining files", err)
		}
		total.Files = total.Files + page.Files
		total.Bytes = total.Bytes + page.Bytes
		total.Kept = total.Kept + page.Kept
		in.From = page.Next
	}
	return a.PrintResult(total, func() {
		a.Printf("Deleted %s permanently\n", describeFiles(total.Files, total.Bytes))
		if total.Kept > 0 {
			a.Printf("Kept %s under object lock\n", display.Count(int(total.Kept), "file"))
		}
	})
}

// confirm returns an error unless yes is set or the operator accepts the warning.
func confirm(a *app.App, yes bool, warning string) error {
	if yes || a.AskToContinue(warning) {
		return nil
	}
	return errors.New(warning + "\nRepeat the command with --yes to continue")
}

func printTrash(a *app.App, b bucketapi.Bucket) {
	if lines := display.Trash(b); len(lines) > 0 {
		a.Printf("The trash of %s %s\n", b.Name, lines[0])
	} else {
		a.Printf("%s has no trash\n", b.Name)
	}
}

type trashAllowCmd struct {
	placeArg
	Member string `arg:"" help:"user/NAME or group/NAME."`
}

// Run lets a user or group empty a trash.
func (c trashAllowCmd) Run(a *app.App) error {
	return app.CallAndShow(a, admin.SetTrashEmptier.For(c.Place),
		bucketapi.SetTrashEmptierRequest{ID: c.Member, Allowed: true}, printTrash)
}

type trashDenyCmd trashAllowCmd

// Run revokes the permission to empty a trash.
func (c trashDenyCmd) Run(a *app.App) error {
	return app.CallAndShow(a, admin.SetTrashEmptier.For(c.Place), bucketapi.SetTrashEmptierRequest{ID: c.Member},
		printTrash)
}

type trashEnableCmd struct {
	placeArg
	Yes bool `help:"Do not ask before old versions start to expire."`
}

// Run gives a place a trash.
func (c trashEnableCmd) Run(a *app.App) error {
	var b bucketapi.Bucket
	if err := app.Call(a, admin.GetBucket.For(c.Place), nil, &b); err != nil {
		return err
	}
	if b.TrashDays == 0 && b.Versioning != bucketapi.VersioningOff {
		warning := fmt.Sprintf("%s may have old versions, and the trash permanently deletes those that were replaced "+
			"or deleted more than %d days ago", b.Name, lifecycle.TrashDays)
		if err := confirm(a, c.Yes, warning); err != nil {
			return err
		}
	}
	return app.CallAndShow(a, admin.SetTrash.For(c.Place), bucketapi.SetTrashRequest{Enabled: new(true)}, printTrash)
}

type trashDisableCmd struct{ placeArg }

// Run disables a trash.
func (c trashDisableCmd) Run(a *app.App) error {
	return app.CallAndShow(a, admin.SetTrash.For(c.Place), bucketapi.SetTrashRequest{Enabled: new(false)}, printTrash)
}
