package mailcmd

import (
	"cmp"
	"errors"
	"fmt"

	"granary/core/api/admin/bucketapi"
	"granary/core/mail"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// updateMailStore calls change with the mail store, and prints message if it succeeds.
func updateMailStore(a *app.App, message string, change func(*mail.Store) error) error {
	store, err := openMailStore(a)
	if err == nil {
		err = change(store)
	}
	if err != nil {
		return err
	}
	return a.PrintResult(struct{}{}, func() { a.Printf("%s\n", message) })
}

// printRecoveryKey prints message followed by a user's new recovery key.
func printRecoveryKey(a *app.App, message, address, key string) error {
	return a.PrintResult(map[string]string{"address": address, "recovery_key": key}, func() {
		a.Printf("%s The recovery key is shown only once:\n\n  %s\n\nIt works like a password. If it and all "+
			"passwords are lost, this mail cannot be decrypted.\n", message, key)
	})
}

type mailUserAddCmd struct {
	mailUserArgs
	PasswordFile string   `placeholder:"FILE" help:"File with the password (default: prompt)."`
	Quota        app.Size `default:"0" placeholder:"SIZE" help:"Mail quota, such as 10G (default: no limit)."`
}

// Run adds a mail user.
func (c mailUserAddCmd) Run(a *app.App) error {
	store, err := openMailStore(a)
	if err != nil {
		return err
	}

	password, err := a.ReadNewPassword(c.PasswordFile, "password")
	if err != nil {
		return err
	}

	key, err := store.AddUser(a.Ctx, c.Address, password, int64(c.Quota))
	if err != nil {
		return err
	}

	err = printRecoveryKey(a, "Added "+c.Address+".", c.Address, key)
	a.PrintfUnlessJSON("Next: %s mail settings thunderbird %s\n", a.ProgramName(),
		display.ShellQuoteIfNeeded(c.Address))
	return err
}

type mailUserListCmd struct{}

// Run lists the mail users.
func (mailUserListCmd) Run(a *app.App) error {
	store, err := openMailStore(a)
	if err != nil {
		return err
	}

	users, err := store.Users(a.Ctx)
	if err != nil {
		return err
	}

	shown := append([]mail.User{}, users...) // an empty list, and not null
	return a.PrintResult(shown, func() {
		t := a.NewTable("ADDRESS", "ALIASES", "QUOTA", "PASSWORDS", "BUCKET", "CREATED")
		for _, u := range users {
			t.AddRow(u.Address, display.JoinOrDash(u.Aliases), display.Quota(bucketapi.Quota{Bytes: u.Quota}),
				display.JoinOrDash(u.Passwords), u.Bucket, display.Time(u.Created))
		}
		t.Flush("no users: add one with granary mail user add ADDRESS")
	})
}

type mailUserRemoveCmd struct {
	mailUserArgs
	Yes bool `help:"Confirm that the mail is deleted permanently."`
}

// Run deletes a mail user and all of their mail.
func (c mailUserRemoveCmd) Run(a *app.App) error {
	if !c.Yes {
		return app.UsageError(fmt.Errorf("this permanently deletes all mail of %s: confirm with --yes", c.Address))
	}
	return updateMailStore(a, "Removed "+c.Address+".", func(s *mail.Store) error {
		return s.RemoveUser(a.Ctx, c.Address)
	})
}

type mailAliasCmd struct {
	mailUserArgs
	Alias  string `arg:"" help:"Alias address, which users may share, or *@DOMAIN for a catch-all."`
	Remove bool   `help:"Remove the alias."`
}

// Run adds or removes a mail alias.
func (c mailAliasCmd) Run(a *app.App) error {
	if !c.Remove {
		return updateMailStore(a, "Mail to "+c.Alias+" is now delivered to "+c.Address+".", func(s *mail.Store) error {
			return s.AddAlias(a.Ctx, c.Address, c.Alias)
		})
	}
	return updateMailStore(a, "Mail to "+c.Alias+" is no longer delivered to "+c.Address+".",
		func(s *mail.Store) error {
			return s.RemoveAlias(a.Ctx, c.Address, c.Alias)
		})
}

type mailQuotaCmd struct {
	mailUserArgs
	Size app.Size `arg:"" help:"Mail quota, such as 10G; 0 removes the limit."`
}

// Run sets a user's mail quota.
func (c mailQuotaCmd) Run(a *app.App) error {
	limit := cmp.Or(display.Quota(bucketapi.Quota{Bytes: int64(c.Size)}), "any amount")
	return updateMailStore(a, c.Address+" can store "+limit+" of mail.", func(s *mail.Store) error {
		return s.SetQuota(a.Ctx, c.Address, int64(c.Size))
	})
}

type mailPasswdCmd struct {
	mailLoginArgs
	NewPasswordFile string `xor:"kind" placeholder:"FILE" help:"File with the new password (default: prompt)."`
	Device          string `xor:"kind" placeholder:"NAME" help:"Generate an additional password for this device."`
	Remove          bool   `help:"Remove the password of the --device."`
}

// Run changes a user's main password, or adds or removes a device password.
func (c mailPasswdCmd) Run(a *app.App) error {
	lacksDevice := c.Remove && c.Device == ""
	if lacksDevice || c.Device == mail.MainPassword || c.Device == mail.RecoveryPassword {
		return app.UsageError(errors.New("--device requires a name other than main and recovery"))
	}
	return c.withAccount(a, func(_ *mail.Store, account *mail.Account) (err error) {
		var password, done string
		shown := map[string]string{}
		switch {
		case c.Remove:
			done = "Removed the password of " + c.Device + ". Its sessions end within about a minute."
		case c.Device != "":
			password = account.GeneratePassword()
			shown["password"] = password
			done = "The password of " + c.Device + " is shown only once:\n\n  " + password
		default:
			if password, err = a.ReadNewPassword(c.NewPasswordFile, "new password"); err != nil {
				return err
			}
			done = "Changed the password. Device passwords and the recovery key are unchanged."
		}

		if err := account.SetPassword(a.Ctx, cmp.Or(c.Device, mail.MainPassword), password); err != nil {
			return err
		}
		return a.PrintResult(shown, func() { a.Printf("%s\n", done) })
	})
}

type mailRekeyCmd struct {
	mailLoginArgs
	NewPasswordFile string `placeholder:"FILE" help:"File with the new password (default: prompt)."`
}

// Run replaces a user's encryption keys and prints the new recovery key.
func (c mailRekeyCmd) Run(a *app.App) error {
	return c.withAccount(a, func(_ *mail.Store, account *mail.Account) error {
		password, err := a.ReadNewPassword(c.NewPasswordFile, "new password")
		if err != nil {
			return err
		}
		key, err := account.RotateRootKey(a.Ctx, password)
		if key == "" {
			return err
		}
		if err != nil {
			err = fmt.Errorf("run the command again with the new password: %w", err)
		}
		const done = "Replaced the keys and revoked all other passwords."
		return errors.Join(err, printRecoveryKey(a, done, c.Address, key))
	})
}
