package cli

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/mail"
	"granary/prod/config"
)

// changeMail makes a change in the store of mail, and says that it is done.
func (a *app) changeMail(done string, change func(*mail.Store) error) error {
	store, err := a.mailStore()
	if err == nil {
		err = change(store)
	}
	if err != nil {
		return err
	}
	return a.print(struct{}{}, func() { a.printf("%s\n", done) })
}

// recoveryKey prints a new recovery key.
func (a *app) recoveryKey(done, address, key string) error {
	return a.print(map[string]string{"address": address, "recovery_key": key}, func() {
		a.printf("%s The recovery key is shown only once:\n\n  %s\n\nIt works like a password. If it and all "+
			"passwords are lost, this mail cannot be decrypted.\n", done, key)
	})
}

type mailAddCmd struct {
	mailUser
	PasswordFile string `placeholder:"FILE" help:"File with the password (default: prompt)."`
	Quota        string `default:"0" placeholder:"SIZE" help:"Mail quota, such as 10G (default: no limit)."`
}

// Run adds a user.
func (c mailAddCmd) Run(a *app) error {
	quota, err := config.ParseSize(c.Quota)
	if err != nil {
		return usageError{err}
	}
	store, err := a.mailStore()
	if err != nil {
		return err
	}
	password, err := a.password(c.PasswordFile, "password", true)
	if err != nil {
		return err
	}
	key, err := store.AddUser(a.ctx, c.Address, password, int64(quota))
	if err != nil {
		return err
	}
	err = a.recoveryKey("Added "+c.Address+".", c.Address, key)
	a.tell("Next: %s mail settings thunderbird %s\n", a.program(), shellWord(c.Address))
	return err
}

// shownUser is a mail.User as JSON shows it.
type shownUser struct {
	Address   string    `json:"address"`
	Aliases   []string  `json:"aliases,omitempty"`
	Bucket    string    `json:"bucket"`
	Quota     int64     `json:"quota,omitempty"`
	Passwords []string  `json:"passwords"`
	Created   time.Time `json:"created"`
}

type mailListCmd struct{}

// Run lists the users.
func (mailListCmd) Run(a *app) error {
	store, err := a.mailStore()
	if err != nil {
		return err
	}
	users, err := store.Users(a.ctx)
	if err != nil {
		return err
	}
	shown := []shownUser{}
	for _, u := range users {
		shown = append(shown, shownUser(u))
	}
	return a.print(shown, func() {
		t := a.table("ADDRESS", "ALIASES", "QUOTA", "PASSWORDS", "BUCKET", "CREATED")
		for _, u := range users {
			t.row(u.Address, some(u.Aliases), quotaText(admin.Quota{Bytes: u.Quota}), some(u.Passwords),
				u.Bucket, day(u.Created))
		}
		t.end("no users: add one with granary mail user add ADDRESS")
	})
}

type mailRemoveCmd struct {
	mailUser
	Yes bool `help:"Confirm that the mail is deleted permanently."`
}

// Run deletes a user.
func (c mailRemoveCmd) Run(a *app) error {
	if !c.Yes {
		return usageError{fmt.Errorf("this permanently deletes all mail of %s: confirm with --yes", c.Address)}
	}
	return a.changeMail("Removed "+c.Address+" and all of their mail.", func(s *mail.Store) error {
		return s.RemoveUser(a.ctx, c.Address)
	})
}

type mailAliasCmd struct {
	mailUser
	Alias  string `arg:"" help:"Alias address."`
	Remove bool   `help:"Remove the alias."`
}

// Run adds or removes an alias.
func (c mailAliasCmd) Run(a *app) error {
	if !c.Remove {
		return a.changeMail("Mail to "+c.Alias+" is now delivered to "+c.Address+".", func(s *mail.Store) error {
			return s.AddAlias(a.ctx, c.Address, c.Alias)
		})
	}
	return a.changeMail("Mail to "+c.Alias+" is now rejected.", func(s *mail.Store) error {
		users, err := s.Users(a.ctx)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(users, func(u mail.User) bool {
			return strings.EqualFold(u.Address, c.Address) &&
				slices.Contains(u.Aliases, strings.ToLower(c.Alias))
		}) {
			return fmt.Errorf("%s is not an alias of %s: see granary mail user list", c.Alias, c.Address)
		}
		return s.RemoveAlias(a.ctx, c.Alias)
	})
}

type mailQuotaCmd struct {
	mailUser
	Size string `arg:"" help:"Mail quota, such as 10G; 0 removes the limit."`
}

// Run sets the quota of a user.
func (c mailQuotaCmd) Run(a *app) error {
	size, err := config.ParseSize(c.Size)
	if err != nil {
		return usageError{err}
	}
	limit := cmp.Or(quotaText(admin.Quota{Bytes: int64(size)}), "any amount")
	return a.changeMail(c.Address+" can store "+limit+" of mail.", func(s *mail.Store) error {
		return s.SetQuota(a.ctx, c.Address, int64(size))
	})
}

type mailPasswdCmd struct {
	mailLogin
	NewPasswordFile string `xor:"kind" placeholder:"FILE" help:"File with the new password (default: prompt)."`
	Device          string `xor:"kind" placeholder:"NAME" help:"Generate an additional password for this device."`
	Remove          bool   `help:"Remove the password of the --device."`
}

// Run changes a password.
func (c mailPasswdCmd) Run(a *app) error {
	if c.Remove && c.Device == "" || c.Device == mail.Main || c.Device == mail.Recovery {
		return usageError{errors.New("--device requires a name other than main and recovery")}
	}
	return c.with(a, func(_ *mail.Store, account *mail.Account) (err error) {
		var password, done string
		shown := map[string]string{}
		switch {
		case c.Remove:
			done = "Removed the password of " + c.Device + ". Its sessions end within about a minute."
		case c.Device != "":
			password = drawPassword()
			shown["password"] = password
			done = "The password of " + c.Device + " is shown only once:\n\n  " + password
		default:
			if password, err = a.password(c.NewPasswordFile, "new password", true); err != nil {
				return err
			}
			done = "Changed the password. Device passwords and the recovery key remain valid."
		}
		if err := account.SetPassword(a.ctx, cmp.Or(c.Device, mail.Main), password); err != nil {
			return err
		}
		return a.print(shown, func() { a.printf("%s\n", done) })
	})
}

// drawPassword returns a password of 100 random bits that is easy to type on a phone.
func drawPassword() string {
	t := strings.ToLower(rand.Text())
	return t[:5] + "-" + t[5:10] + "-" + t[10:15] + "-" + t[15:20]
}

type mailRekeyCmd struct {
	mailLogin
	NewPasswordFile string `placeholder:"FILE" help:"File with the new password (default: prompt)."`
}

// Run replaces the keys of a user.
func (c mailRekeyCmd) Run(a *app) error {
	return c.with(a, func(_ *mail.Store, account *mail.Account) error {
		password, err := a.password(c.NewPasswordFile, "new password", true)
		if err != nil {
			return err
		}
		key, err := account.Rekey(a.ctx, password)
		if key == "" {
			return err
		}
		if err != nil {
			err = fmt.Errorf("run the command again with the new password: %w", err)
		}
		const done = "Replaced the keys and revoked all other passwords."
		return errors.Join(err, a.recoveryKey(done, c.Address, key))
	})
}
