package mailcmd

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"granary/core/mail"
	"granary/core/rt"
	s3client "granary/core/s3/client"
	"granary/prod/internal/cli/internal/app"
	mailserver "granary/prod/internal/mail"
	"granary/prod/internal/network/outbound"
	"granary/prod/internal/system/sched"
)

// mailBackupCmd groups the commands for accounts in a user's own bucket, and for backups from before granary backup
// included mail. None of them needs a user's password.
type mailBackupCmd struct {
	Create  mailBackupCreateCmd  `cmd:"" help:"Add a snapshot of the account in --bucket to a backup."`
	List    mailBackupListCmd    `cmd:"" help:"List the snapshots in a backup."`
	Restore mailBackupRestoreCmd `cmd:"" help:"Restore the users that the store lacks from a backup."`
}

// mailArchiveArgs holds the arguments that identify a mail backup, and the store that it belongs to.
type mailArchiveArgs struct {
	Location string `arg:"" help:"Directory, or https://HOST/BUCKET[/PREFIX] on an S3 endpoint."`
	Key      string `placeholder:"KEY" help:"Access key for the backup; its secret is read from standard input."`
	Region   string `placeholder:"REGION" help:"Region of the backup (default: us-east-1)."`
	mailBucketFlags
}

func (aa mailArchiveArgs) openArchive(a *app.App) (mail.Archive, error) {
	if !strings.Contains(aa.Location, "://") {
		if aa.Key != "" || aa.Region != "" || aa.Location == "" {
			return nil, app.UsageError(errors.New("expected a directory, or a URL with --key"))
		}
		return mailserver.DirArchive(aa.Location), nil
	}

	u, err := url.Parse(aa.Location)
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Host == "" || u.User != nil ||
		u.RawQuery+u.Fragment != "" || strings.Trim(u.Path, "/") == "" || aa.Key == "" {
		return nil, app.UsageError(
			errors.New("a backup on an S3 endpoint needs https://HOST/BUCKET[/PREFIX] and --key"))
	}

	secret, err := a.ReadTrimmedSecret("secret")
	if err != nil {
		return nil, err
	}

	name, prefix, _ := strings.Cut(strings.Trim(u.Path, "/")+"/", "/")
	return &mailserver.S3Archive{
		Prefix: prefix,
		Bucket: s3client.Bucket{
			Env:      sched.New(rt.NodeID{}, sched.Options{}),
			HTTP:     outbound.NewHTTPClient(),
			Endpoint: u.Scheme + "://" + u.Host,
			Name:     name,
			Region:   aa.Region,
			Key:      aa.Key,
			Secret:   secret,
		},
	}, nil
}

// transferMail calls transfer with the store and the archive, and prints its results.
func (aa mailArchiveArgs) transferMail(a *app.App,
	transfer func(*mail.Store, mail.Archive) ([]mail.TransferResult, error)) error {
	archive, err := aa.openArchive(a)
	if err != nil {
		return err
	}

	store, err := aa.openStore(a, 0)
	if err != nil {
		return err
	}

	results, err := transfer(store, archive)
	if err != nil && len(results) == 0 {
		return err
	}

	return errors.Join(err, printMailTransfers(a, results, func() {
		t := a.NewTable("ADDRESS", "BUCKET", "SNAPSHOT", "MESSAGES", "COPIED")
		for _, r := range results {
			t.AddRow(r.Address, r.Bucket, describeSnapshot(r), r.Messages, r.Copied)
		}
		t.Flush("no users")
		for _, r := range results {
			for _, note := range r.Notes {
				a.Printf("%s: %s\n", r.Address, note)
			}
		}
	}))
}

// describeSnapshot returns the time of the snapshot that was transferred, or the reason why there is none.
func describeSnapshot(r mail.TransferResult) string {
	switch {
	case !r.Snapshot.IsZero():
		return r.Snapshot.Format(time.RFC3339Nano)
	case len(r.Problems) > 0:
		return "failed"
	case r.AddressRestored:
		return "address only"
	}
	return "skipped: the account exists"
}

// printMailTransfers prints the results, and returns their problems as an error.
func printMailTransfers(a *app.App, results []mail.TransferResult, printText func()) error {
	shown := append([]mail.TransferResult{}, results...) // an empty list, and not null
	var problems []error
	for _, r := range results {
		for _, p := range r.Problems {
			problems = append(problems, fmt.Errorf("%s: %s", cmp.Or(r.Address, r.Bucket), p))
		}
	}
	return errors.Join(a.PrintResult(shown, printText), errors.Join(problems...))
}

type mailBackupCreateCmd struct {
	mailArchiveArgs
	Keep uint16 `placeholder:"N" help:"Delete all but the newest N snapshots (default: keep all)."`
}

// Run adds a snapshot to a mail backup.
func (c mailBackupCreateCmd) Run(a *app.App) error {
	if c.Bucket == "" {
		return app.UsageError(errors.New("--bucket is required. To save the mail of all users, use granary backup run"))
	}
	return c.transferMail(a, func(s *mail.Store, archive mail.Archive) ([]mail.TransferResult, error) {
		return s.BackUp(a.Ctx, archive, int(c.Keep))
	})
}

type mailBackupListCmd struct{ mailArchiveArgs }

// Run lists the snapshots in a mail backup. It does not contact the store.
func (c mailBackupListCmd) Run(a *app.App) error {
	archive, err := c.openArchive(a)
	if err != nil {
		return err
	}
	times, err := mail.ListSnapshots(a.Ctx, archive, cmp.Or(c.Bucket, mail.DirectoryBucket))
	if err != nil {
		return err
	}
	return a.PrintResult(append([]time.Time{}, times...), func() {
		t := a.NewTable("SNAPSHOT")
		for _, at := range times {
			t.AddRow(at.Format(time.RFC3339Nano))
		}
		t.Flush("no snapshots")
	})
}

type mailBackupRestoreCmd struct {
	mailArchiveArgs
	At   string `placeholder:"TIME" help:"Use the last snapshot up to a time, a date's end or an age (2d)."`
	User string `placeholder:"ADDRESS" help:"Restore only this user."`
}

// Run restores users from a mail backup.
func (c mailBackupRestoreCmd) Run(a *app.App) (err error) {
	o := mail.RestoreOptions{Address: c.User}
	if c.User != "" && c.Bucket != "" {
		return app.UsageError(errors.New("--user and --bucket cannot be combined"))
	}
	if c.At != "" {
		if o.At, err = app.ParseUpperTimeLimit(c.At, time.Now()); err != nil {
			return app.UsageError(err)
		}
	}
	return c.transferMail(a, func(s *mail.Store, archive mail.Archive) ([]mail.TransferResult, error) {
		results, err := s.Restore(a.Ctx, archive, o)
		if c.Bucket != "" {
			return results, err
		}

		// A timer may have saved the new cluster before its users were restored.
		const advice = "choose an earlier snapshot from granary mail backup list with --at"
		switch {
		case errors.Is(err, mail.ErrNoUser):
			err = fmt.Errorf("%w: %s", err, advice)
		case err == nil && len(results) == 0:
			err = errors.New("the snapshot has no users: " + advice)
		case err == nil && !slices.ContainsFunc(results, isRestored):
			fmt.Fprintln(a.Err, "warning: no user was restored. If some are missing, "+advice)
		}
		return results, err
	})
}

func isRestored(r mail.TransferResult) bool { return !r.Snapshot.IsZero() || r.AddressRestored }

type mailPromoteCmd struct {
	mailBucketFlags
	Yes bool `help:"Confirm that replication into these buckets has stopped."`
}

// Run makes replicated mail buckets usable after a failover.
func (c mailPromoteCmd) Run(a *app.App) error {
	if !c.Yes {
		return app.UsageError(errors.New("all clients will download their mail again: revoke the access key that " +
			"replicates into this store, and confirm with --yes"))
	}

	store, err := c.openStore(a, 0)
	if err != nil {
		return err
	}

	results, err := store.Promote(a.Ctx)
	if err != nil {
		return err
	}

	return printMailTransfers(a, results, func() {
		for _, r := range results {
			if len(r.Problems) == 0 {
				a.Printf("Promoted %s.\n", r.Address)
			}
		}
	})
}
