package backupcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/statusapi"
	"granary/core/mail"
	"granary/prod/internal/backup"
	"granary/prod/internal/backup/contents"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/system/parallel"
)

type restoreCmd struct {
	Destination
	Path backup.Selector `arg:"" optional:"" help:"BUCKET[/PREFIX] or mail/ADDRESS[/FOLDER] (default: all buckets)."`

	At       string `placeholder:"TIME" help:"A run's number, or the last run up to a time, date's end or age (1d)."`
	To       string `xor:"to" placeholder:"DIR" help:"Write files to a directory, without a cluster."`
	Versions bool   `help:"With --to, also write older versions and the trash. For mail, add deleted messages."`
	Replace  bool   `help:"Replace existing objects, items or files."`
	Mapping  string `xor:"to" placeholder:"FILE" help:"Append the old and new version IDs to a file."`
	Yes      bool   `help:"Accept a rolled-back backup, and a new, public, expiring or locked bucket."`

	PasswordFile string `xor:"to" placeholder:"FILE" help:"File with the mail user's password (default: prompt)."`

	hasNoArguments bool // the user may only have wanted to see the usage
}

// Run restores from one run into the running cluster or a directory.
func (c restoreCmd) Run(a *app.App) error {
	c.hasNoArguments = c.Location == ""
	if err := c.resolveLocationAndPath(a, &c.Path); err != nil {
		return err
	}
	errVersions := app.UsageError(errors.New("--versions needs --to, or the path mail/ADDRESS"))
	if c.Versions && c.To == "" && c.Path.Bucket != mail.DirectoryBucket {
		return errVersions
	}
	if c.PasswordFile != "" && c.Path.Bucket != mail.DirectoryBucket {
		return app.UsageError(errors.New("--password-file needs the path mail/ADDRESS"))
	}
	return c.withRepository(a, readOnly, func(repo *repository.Repository) error {
		defer c.reportReadDamage(a, repo)
		r, _, err := c.openSelectedRun(a, repo)
		if err != nil {
			return err
		}
		if c.Versions && c.To == "" && !r.SelectsMail(c.Path) { // an ordinary bucket can have that name
			return errVersions
		}
		printExclusions(a, r.Report)
		printRunNotes(a, r.Report)
		if found, err := r.Contains(a.Ctx, c.Path, c.Versions); err != nil {
			return err
		} else if !found && r.IsUnfinished() {
			return fmt.Errorf("%s is unfinished, and has not saved %s", describeRun(r.Run), c.Path)
		} else if !found {
			return c.explainMissingPath(r.Run, c.Path)
		}

		noun := "Files"
		if c.To == "" {
			noun = display.Choose(r.SelectsMail(c.Path), messagesNoun, "Objects")
			err = c.restoreIntoCluster(a, repo, r)
		} else {
			stop := showProgress(a, &r.Progress)
			err = r.RestoreToDirectory(a.Ctx, c.To,
				backup.DirectoryOptions{Selector: c.Path, Replace: c.Replace, Versions: c.Versions})
			stop()
		}
		if err != nil {
			return err
		}
		err = a.PrintResult(&r.Result, func() {
			printRestoreResult(a, noun, &r.Result)
			c.printLocation(a, &r.Result)
		})
		if n := r.Result.Failures.Count; n > 0 {
			return fmt.Errorf("the restore had %s: repeat it, or choose another run with --at",
				display.Count(n, "failure"))
		}
		return err
	})
}

// printLocation tells the user where a restore to a directory has put the files, and who can read them.
func (c restoreCmd) printLocation(a *app.App, r *backup.RestoreResult) {
	var none backup.Outcomes
	hasNoFiles := r.Versions == none && r.Items == none && r.Messages == none
	if c.To == "" || (hasNoFiles && r.Failures.Count > 0) {
		return
	}
	a.Printf("The files are in %s, in a folder for each bucket.\n", c.To)
	if a.Getenv("SUDO_USER") != "" && os.Geteuid() == 0 {
		a.Printf("They belong to root, so use sudo to read or copy them.\n")
	}
}

// printRunNotes prints the notes of a run that is to be restored, which may name files that it lacks.
func printRunNotes(a *app.App, r *backup.Report) { printMessages(a, "note of this run", &r.Notes) }

// openRun opens the run that --at selects, and also returns all runs.
func (d Destination) openRun(a *app.App, repo *repository.Repository, at string) (*backup.Restore, []repository.Run,
	error) {
	runs, err := repo.Runs(a.Ctx)
	if err != nil {
		return nil, nil, err
	}
	if err := d.checkNotUnfinished(a, repo, runs, at); err != nil {
		return nil, runs, err
	}
	run, err := chooseRun(runs, at, time.Now())
	if err != nil {
		return nil, nil, err
	}
	repo.ProtectRun(a.Ctx, run)
	r, err := backup.OpenRun(a.Ctx, repo, run)
	if errors.Is(err, repository.ErrDamaged) {
		err = fmt.Errorf("%w: choose an earlier run with --at", err)
	}
	return r, runs, err
}

// restoreTarget is a bucket of a running cluster that is to be restored.
type restoreTarget struct {
	saved *backup.BucketReport
	entry backupapi.BackupEntry
	id    string // empty if the bucket does not exist
}

// restoreIntoCluster asks all its questions before it changes anything.
func (c restoreCmd) restoreIntoCluster(a *app.App, repo *repository.Repository, r *backup.Restore) (err error) {
	if r.SelectsMail(c.Path) {
		if err := c.checkMailSelection(a, r); err != nil {
			return err
		}
	}
	server, err := a.NewAdminClient()
	if err != nil {
		return err
	}
	var status statusapi.Status
	recovery := "granary init --from " + c.formatWithRegionFlag("--backup-region")
	if err := admin.GetStatus.Call(a.Ctx, server, statusapi.StatusQuery{Brief: true}, &status); err != nil {
		return fmt.Errorf("%w\nWithout a cluster, add --to DIR, or create one with %s", err, recovery)
	} else if status.Restore != nil || status.Cluster == nil {
		return errors.New("this node has no cluster yet, or its restore is unfinished: run " + recovery)
	}
	cluster := newAdminCluster(a, server)
	var targets []restoreTarget
	var rollback, differences, risks []string
	err = parallel.Run(a.Ctx, func(ctx context.Context) (err error) {
		rollback, err = c.inspectRollback(ctx, server, repo)
		return err
	}, func(ctx context.Context) (err error) {
		differences, err = inspectCluster(ctx, cluster, r)
		return err
	}, func(context.Context) (err error) {
		targets, risks, err = c.inspectTargets(a, cluster, r)
		return err
	})
	if err != nil {
		return err
	}
	if c.hasNoArguments {
		risks = append(risks, "without a path, this restores all buckets, including files that were deleted on purpose")
	}
	if err := confirmRisks(a, c.Yes, slices.Concat(rollback, differences, risks)); err != nil {
		return err
	}
	for _, risk := range rollback { // --yes may have been meant for another risk
		r.Result.Notes.Addf("%s", risk)
	}
	if r.SelectsMail(c.Path) {
		return c.restoreMessages(a, cluster, r)
	}

	if c.Mapping != "" {
		f, openErr := os.OpenFile(c.Mapping, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
		if openErr != nil {
			return openErr
		}
		defer func() { err = errors.Join(err, f.Close()) }()
		r.MapVersion = func(m backup.VersionMapping) error { return json.NewEncoder(f).Encode(m) }
	}
	defer showProgress(a, &r.Progress)()
	for _, t := range targets {
		if err := c.restoreBucket(a, cluster, r, t); err != nil {
			r.Result.Failures.Addf("bucket %s: %v", t.saved.Name, err)
		}
	}
	if c.Path.Bucket == "" && r.Report.Mail != nil {
		r.Result.Notes.Addf("deleted %s", c.explainMail(r))
		return r.RepairMail(a.Ctx, cluster)
	}
	return nil
}

// inspectTargets returns the selected buckets, and the risks of restoring into them.
func (c restoreCmd) inspectTargets(a *app.App, cluster adminCluster, r *backup.Restore) (targets []restoreTarget,
	risks []string, err error) {
	// The IDs are read first, so that nothing is written to a bucket that replaces an inspected one.
	buckets, err := cluster.ListBuckets(a.Ctx)
	if err != nil {
		return nil, nil, err
	}
	ids, entries := map[string]string{}, map[string]backupapi.BackupEntry{}
	isMail, grantees := map[string]bool{}, map[string][]string{}
	for _, b := range buckets {
		ids[b.Name], isMail[b.Name] = b.ID, b.Owner == mail.AccessKeyID
		for _, g := range slices.Concat(b.Grants, b.PrefixGrants) {
			grantees[b.Name] = append(grantees[b.Name], cmp.Or(g.KeyName, g.Key))
		}
	}
	for _, entry := range r.Config.Entries {
		entries[entry.Bucket] = entry
	}

	for _, b := range r.SelectBuckets(c.Path) {
		if isMail[b.Name] && !b.Mail { // the run has saved it like any other bucket, with its passwords
			r.Result.Notes.Addf("the bucket %s was skipped, because it holds mail", b.Name)
			continue
		}
		var state backupapi.RestoreTarget
		if err := admin.InspectRestoreTarget.Call(a.Ctx, cluster.server, entries[b.Name], &state); err != nil {
			return nil, nil, fmt.Errorf("bucket %s: %w", b.Name, err)
		}
		targets = append(targets, restoreTarget{b, entries[b.Name], ids[b.Name]})
		if state.CreatedAnew {
			risks = append(risks, "the bucket "+b.Name+" was created anew, and may belong to somebody else")
		}
		if state.CreatedAnew && len(grantees[b.Name]) > 0 {
			risk := "the new bucket " + b.Name + " gives access to " + strings.Join(grantees[b.Name], ", ")
			risks = append(risks, risk)
			r.Result.Notes.Addf("%s: review its grants", risk)
		}
		if len(state.Lacks) > 0 {
			risk := "the new bucket " + b.Name + " lacks its former " + strings.Join(state.Lacks, " and ")
			risks = append(risks, risk)
			r.Result.Notes.Addf("%s: review its settings and grants", risk)
		}
		if len(state.Public) > 0 {
			risks = append(risks, "the bucket "+b.Name+" is public through "+strings.Join(state.Public, " and "))
		}
		if len(state.Expiry) > 0 {
			risks = append(risks, "the bucket "+b.Name+" may expire the restored objects, which keep their dates, "+
				"through "+strings.Join(state.Expiry, " and "))
		}
		retention, err := c.inspectRetention(a, r, b.Name, state)
		if err != nil {
			return nil, nil, err
		}
		risks = append(risks, retention...)
	}
	return targets, risks, nil
}

func (c restoreCmd) restoreBucket(a *app.App, cluster adminCluster, r *backup.Restore, t restoreTarget) error {
	mode := contents.Missing
	if c.Replace {
		mode = contents.Replace
	}
	if t.id != "" {
		return r.RestoreCurrent(a.Ctx, cluster, t.saved, t.id, c.Path.Prefix, mode)
	}

	result, err := cluster.recreateBucket(a.Ctx, t.entry)
	if err != nil {
		return err
	}
	for _, note := range result.Notes {
		r.Result.Notes.Addf("%s", note)
	}
	return r.RestoreCurrent(a.Ctx, cluster, t.saved, result.BucketID, c.Path.Prefix, mode)
}

// messagesNoun makes printRestoreResult count messages instead of versions.
const messagesNoun = "Messages"

func printRestoreResult(a *app.App, noun string, r *backup.RestoreResult) {
	printMessages(a, "note", &r.Notes)
	printMessages(a, "not restored", &r.Failures)
	printOutcomes := func(noun string, o backup.Outcomes) {
		a.Printf("%s: %d restored", noun, o.Restored)
		labels := []string{"repaired", "replaced", "already there", "skipped because the name is taken"}
		for i, n := range []int{o.Repaired, o.Replaced, o.Unchanged, o.Kept} {
			if n > 0 {
				a.Printf(", %d %s", n, labels[i])
			}
		}

		// After a loss, the skipped names are mostly unreadable files. --replace would revert the readable ones too.
		suggestsReplace := o.Kept > 0 && o.Unreadable == 0
		a.Printf(".%s\n", display.Choose(suggestsReplace, " To overwrite, add --replace.", ""))
	}
	if noun == messagesNoun {
		printOutcomes(noun, r.Messages)
		return
	}
	printOutcomes(noun, r.Versions)
	if n := r.Versions.Unreadable; n > 0 {
		a.Printf("Still unreadable: %s. Attach any missing disk, and try earlier runs with --at.\n"+
			"If there is no other copy, run: granary lost discard --versions\n", display.Count(n, "version"))
	}
	if r.Items != (backup.Outcomes{}) {
		printOutcomes("K2V items", r.Items)
	}
	if r.MailUsers != (backup.Outcomes{}) {
		printOutcomes("Mail users", r.MailUsers)
	}
}
