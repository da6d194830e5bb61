package backupcmd

import (
	"errors"
	"fmt"

	"granary/core/mail"
	"granary/prod/internal/backup"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/cli/internal/mailcmd"
)

func (c restoreCmd) explainMail(r *backup.Restore) string {
	return fmt.Sprintf("mail is restored for one user at a time, with the user's password: granary backup restore %s "+
		"mail/ADDRESS --at %d", c.formatArguments(), r.Run.Number)
}

// checkMailSelection returns an error unless the command names a user whose mail the run has.
func (c restoreCmd) checkMailSelection(a *app.App, r *backup.Restore) error {
	address, _ := c.Path.SplitMailPath()
	if address == "" {
		return app.UsageError(errors.New(c.explainMail(r)))
	}
	if c.Replace || c.Mapping != "" {
		return app.UsageError(errors.New("--replace and --mapping do not apply to mail: a restore only adds messages"))
	}
	user := backup.Selector{Bucket: mail.DirectoryBucket, Prefix: address}
	totals, err := r.SumFiles(a.Ctx, user, false)
	if err == nil && totals.Files == 0 {
		return c.explainMissingPath(r.Run, user)
	}
	return err
}

// restoreMessages logs in as the selected user, and adds the saved messages that the account lacks. The passwords
// never leave this process.
func (c restoreCmd) restoreMessages(a *app.App, cluster adminCluster, r *backup.Restore) error {
	address, folder := c.Path.SplitMailPath()
	store, err := mailcmd.OpenStore(a, cluster.transfers)
	if err != nil {
		return err
	}
	if _, err := store.UserID(a.Ctx, address); errors.Is(err, mail.ErrNoUser) {
		return fmt.Errorf("this cluster has no mail user %s. Add the user first: granary mail user add %s", address,
			display.ShellQuoteIfNeeded(address))
	} else if err != nil {
		return err
	}

	password, err := a.ReadSecret(c.PasswordFile, "password or recovery key of "+address, false)
	if err != nil {
		return err
	}
	account, err := mailcmd.LogIn(a, store, address, password)
	if err != nil {
		return err
	}
	defer account.Close()
	if account.Address() != address {
		return fmt.Errorf("%s is now an alias of %s: remove the alias, and add a user with this address", address,
			account.Address())
	}

	merge := func(formerPassword string) error {
		defer a.ShowProgress(func() string { return display.Size(r.Progress.Bytes.Load()) + " read from the backup" })()
		return r.RestoreMessages(a.Ctx, account,
			mail.MergeOptions{Mailbox: folder, FormerPassword: formerPassword, IncludeDeleted: c.Versions})
	}
	err = password.Try(mail.ErrOtherKeys, merge)
	if errors.Is(err, mail.ErrOtherKeys) {
		printWarning(a, err.Error())
		if password, err = a.ReadSecret("", "former password or recovery key", false); err != nil {
			return err
		}
		err = password.Try(mail.ErrOtherKeys, merge)
	}

	switch restored := r.Result.Messages.Restored; {
	case err != nil && restored > 0:
		return fmt.Errorf("%w\nThe restore stopped after %s. Repeat the command to add the rest", err,
			display.Count(restored, "message"))
	case errors.Is(err, mail.ErrOtherKeys):
		return fmt.Errorf("the password does not open the saved mail: use one that was valid for %s",
			describeRun(r.Run))
	case errors.Is(err, mail.ErrNoMailbox):
		return fmt.Errorf("%s: %w: check the name, or choose an earlier run with --at", c.Path, err)
	}
	return err
}
