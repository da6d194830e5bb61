package mailcmd

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/mailapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/lib/phrase"
	"granary/core/mail"
	"granary/core/rt"
	"granary/core/service/nodeinfo"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/daemon"
	mailserver "granary/prod/internal/mail"
	"granary/prod/internal/system/sched"
)

// Mail groups the mail commands. They run a mail store in the CLI process, whose S3 and K2V requests are
// tunnelled through the admin API.
type Mail struct {
	User struct {
		Add    mailUserAddCmd    `cmd:"" help:"Add a user and print the recovery key."`
		Attach mailAttachCmd     `cmd:"" help:"Add a user who has run mail init in their own bucket."`
		List   mailUserListCmd   `cmd:"" help:"List users."`
		Remove mailUserRemoveCmd `cmd:"" help:"Delete a user and all of their mail."`
		Passwd mailPasswdCmd     `cmd:"" help:"Change a user's password, or generate a device password."`
		Alias  mailAliasCmd      `cmd:"" help:"Add or remove an alias address."`
		Quota  mailQuotaCmd      `cmd:"" help:"Limit the size of a user's mail."`
		Rekey  mailRekeyCmd      `cmd:"" help:"Replace a user's encryption keys after a compromise."`
	} `cmd:"" help:"Manage mail users."`
	Settings mailSettingsCmd `cmd:"" help:"Print the settings for a mail client."`
	Import   mailImportCmd   `cmd:"" help:"Import a user's mail from another IMAP server."`
	Restore  mailRestoreCmd  `cmd:"" help:"Restore a user's deleted mail."`
	Purge    mailPurgeCmd    `cmd:"" help:"Permanently remove a user's deleted mail, to free its space."`
	Check    mailCheckCmd    `cmd:"" help:"Check a user's mail for missing, corrupt or unreferenced messages."`
	Resync   mailResyncCmd   `cmd:"" help:"Force a user's clients to download all mail again."`
	Backup   mailBackupCmd   `cmd:"" help:"Back up an account in your own bucket, or restore an old mail backup."`
	Promote  mailPromoteCmd  `cmd:"" help:"Make replicated mail usable after a failover."`
	Init     mailInitCmd     `cmd:"" help:"Create an account in your own bucket, with keys from this machine."`
	Serve    mailServeCmd    `cmd:"" help:"Serve one user's mail locally from a remote store."`
}

// FormatMailListeners formats a mail server's listen addresses as a comma-separated list of URLs.
func FormatMailListeners(listen map[string]string) string {
	formatURL := func(protocol string) string { return protocol + "://" + listen[protocol] }
	return strings.Join(phrase.FormatEach(slices.Sorted(maps.Keys(listen)), formatURL), ", ")
}

// openMailStore returns a mail store that is backed by the server selected by the global flags.
func openMailStore(a *app.App) (*mail.Store, error) {
	server, err := a.NewAdminClient()
	if err != nil {
		return nil, err
	}
	// The node cannot refuse these requests, because the restore uses the same gateway.
	var status statusapi.Status
	if err := admin.GetStatus.Call(a.Ctx, server, statusapi.StatusQuery{Brief: true}, &status); err != nil {
		return nil, err
	} else if status.Restore != nil {
		return nil, errors.New("the cluster is being restored from a backup: wait for granary init --from to finish")
	}
	return OpenStore(a, server)
}

// OpenStore returns a mail store that is backed by a server. It removes the client's timeout.
func OpenStore(a *app.App, server *app.Client) (*mail.Store, error) {
	var m nodeinfo.MailConfig
	if err := admin.GetMailConfig.Call(a.Ctx, server, nil, &m); err != nil {
		return nil, err
	}
	server.HTTP.Timeout = 0 // long polls exceed the default timeout; the store sets its own for each request
	env := sched.New(rt.NodeID{}, sched.Options{})
	c := mailserver.NewStoreConfig(env, mailGatewayClient{server})
	c.MessageMax, c.KeepDeleted = m.MessageMax, time.Duration(m.KeepDeletedSeconds)*time.Second
	c.CheckResumed = func() error { return checkResumed(a) }
	return mail.New(env, c), nil
}

// mailGatewayClient sends a mail store's S3 and K2V requests through the admin API's mail gateway.
type mailGatewayClient struct{ *app.Client }

// Do implements outbound.Client. It rewrites the request to the admin API's mail gateway path and adds the
// admin token. An error response from the admin API itself, as opposed to the S3 or K2V endpoint, is returned
// as an *route.Error.
func (c mailGatewayClient) Do(r *http.Request) (*http.Response, error) {
	target, err := url.Parse(c.Base + mailapi.MailProxyPath + r.Host + r.URL.RequestURI())
	if err != nil {
		return nil, errors.Join(err, r.Body.Close())
	}
	r = r.Clone(r.Context())
	r.URL, r.Host = target, target.Host
	r.Header.Set("Authorization", "Bearer "+c.Token)
	resp, err := c.HTTP.Do(r)
	if err != nil || resp.Header.Get(mailapi.MailProxyHeader) != "" {
		return resp, err
	}
	return nil, route.ReadError(c, resp)
}

// devMailPassword returns the password of the local --dev store's demo user if address is that user, and ""
// otherwise.
func devMailPassword(a *app.App, address string) string {
	if address != daemon.DevMailAddress || a.Admin != "" {
		return ""
	}
	dev, err := daemon.LoadDevCredentials(a.DataDir())
	if err != nil {
		return ""
	}
	return dev.MailPassword()
}

// mailUserArgs holds the argument that identifies a mail user.
type mailUserArgs struct {
	Address string `arg:"" help:"Email address of the user."`
}

// mailLoginArgs holds the arguments of mail commands that must log in as the user.
type mailLoginArgs struct {
	mailUserArgs
	mailBucketFlags
	PasswordFile string `placeholder:"FILE" help:"File with the password or recovery key (default: prompt)."`
}

// withAccount logs in as the user, calls f, and closes the account.
func (l mailLoginArgs) withAccount(a *app.App, f func(*mail.Store, *mail.Account) error) error {
	// With --bucket, the retention of the user's server is unknown. Assuming the longest lets a restore find all that
	// this server has kept.
	store, err := l.openStore(a, keepDeletedMax)
	if err != nil {
		return err
	}

	account, err := (*mail.Account)(nil), mail.ErrPassword
	if demo := devMailPassword(a, l.Address); demo != "" && l.PasswordFile == "" {
		account, err = store.Login(a.Ctx, l.Address, demo)
	}
	if errors.Is(err, mail.ErrPassword) {
		var password app.Secret
		if password, err = a.ReadSecret(l.PasswordFile, "password or recovery key", false); err == nil {
			account, err = LogIn(a, store, l.Address, password)
		}
	}
	if err != nil {
		return err
	}
	defer account.Close()
	return f(store, account)
}

// LogIn logs in with any reading of a password.
func LogIn(a *app.App, store *mail.Store, address string, password app.Secret) (account *mail.Account, err error) {
	err = password.Try(mail.ErrPassword, func(word string) (err error) {
		account, err = store.LoginAsOperator(a.Ctx, address, word)
		return err
	})
	return account, err
}

type mailRestoreCmd struct {
	mailLoginArgs
	Since string `required:"" placeholder:"TIME" help:"A time (2026-01-31, UTC) or a duration ago (2h)."`
}

// Run restores a user's deleted mail.
func (c mailRestoreCmd) Run(a *app.App) error {
	since, err := app.ParsePastTime(c.Since, time.Now())
	if err != nil {
		return app.UsageError(err)
	}

	return c.withAccount(a, func(store *mail.Store, account *mail.Account) error {
		// Older mail is not restored, so the result must not claim to cover it.
		if oldest := time.Now().Add(-store.KeepDeleted()); since.Before(oldest) {
			since = oldest
		}
		n, err := account.RestoreDeleted(a.Ctx, since)
		if err != nil {
			return err
		}
		return a.PrintResult(map[string]int{"restored": n}, func() {
			a.Printf("Restored %s deleted since %s.\n", display.Count(n, "message"),
				since.UTC().Format(display.TimestampLayout))
		})
	})
}

type mailPurgeCmd struct {
	mailLoginArgs
	Yes bool `help:"Confirm that the deleted mail can no longer be restored."`
}

// Run removes a user's deleted mail without waiting for the end of its retention.
func (c mailPurgeCmd) Run(a *app.App) error {
	if !c.Yes {
		return app.UsageError(errors.New("after this, the user's deleted mail cannot be restored: confirm with --yes"))
	}

	return c.withAccount(a, func(_ *mail.Store, account *mail.Account) error {
		n, err := account.PurgeDeleted(a.Ctx)
		if err != nil {
			return err
		}
		return a.PrintResult(map[string]int{"purged": n}, func() {
			a.Printf("Purged %s. To free the space within minutes, run granary gc --now --yes.\n",
				display.Count(n, "deleted message"))
		})
	})
}

type mailResyncCmd struct{ mailLoginArgs }

// Run assigns a new UIDVALIDITY to all of a user's mailboxes, which forces clients to download them again.
func (c mailResyncCmd) Run(a *app.App) error {
	return c.withAccount(a, func(_ *mail.Store, account *mail.Account) error {
		if err := account.ResetUIDValidity(a.Ctx); err != nil {
			return err
		}
		return a.PrintResult(struct{}{}, func() {
			a.Printf("The clients of %s will download all mail again.\n", c.Address)
		})
	})
}

type mailImportCmd struct {
	mailLoginArgs
	From             string `required:"" placeholder:"URL" help:"Source server: imaps://[USER@]HOST."`
	FromPasswordFile string `placeholder:"FILE" help:"File with the source password (default: prompt)."`
	CopyAbsent       bool   `help:"Also copy the messages that were imported earlier, and moved or deleted here."`

	Exclude []string `sep:"none" placeholder:"MAILBOX" help:"Leave out this mailbox and those below it; repeatable."`
}

// Run imports a user's mail from another IMAP server.
func (c mailImportCmd) Run(a *app.App) error {
	from, err := mailserver.ParseImportURL(c.From)
	if err != nil {
		return app.UsageError(fmt.Errorf("--from: %w", err))
	}

	return c.withAccount(a, func(store *mail.Store, account *mail.Account) error {
		password, err := a.ReadSecret(c.FromPasswordFile, "password for "+from.Hostname(), false)
		if err != nil {
			return err
		}

		var source *mailserver.ImportSource
		err = password.Try(nil, func(word string) (err error) {
			source, err = mailserver.OpenImportSource(a.Ctx, from, cmp.Or(from.User.Username(), c.Address), word)
			return err
		})
		if err != nil {
			return err
		}
		defer source.Close()

		im := &mailserver.Importer{From: source, To: account, MessageMax: store.MessageMax(), CopyAbsent: c.CopyAbsent}
		im.Exclude = c.Exclude
		stop := a.ShowProgress(func() string { return "copied " + display.Count(int(im.Copied.Load()), "message") })
		receipts, err := im.Run(a.Ctx)
		stop()
		if err != nil {
			return err
		}
		return printMailImportResults(a, receipts)
	})
}

// printMailImportResults prints the result of a mail import. It returns an error if any message was not imported.
func printMailImportResults(a *app.App, all []mailserver.ImportResult) error {
	err := a.PrintResult(all, func() {
		t := a.NewTable("SOURCE", "MAILBOX", "MESSAGES", "ALREADY IMPORTED", "COPIED", "SIZE")
		for _, r := range all {
			if r.IsExcluded {
				r.Mailbox = "(excluded)"
			}
			t.AddRow(r.Source, r.Mailbox, r.Messages, r.Present, r.Copied, display.Size(r.Bytes))
		}
		t.Flush("the source has no mailboxes")
		for _, r := range all {
			name := app.EscapeTerminalLine(r.Source)
			if len(r.DroppedKeywords) > 0 {
				a.Printf("%s: these keywords exceed the limits and were not copied: %q\n", name, r.DroppedKeywords)
			}
			if len(r.EscapedKeywords) > 0 {
				a.Printf("%s: keywords with characters that IMAP forbids are now %q\n", name, r.EscapedKeywords)
			}
			for _, fault := range r.Errors {
				a.Printf("%s: %s\n", name, app.EscapeTerminalLine(fault))
			}
		}
	})

	if slices.ContainsFunc(all, func(r mailserver.ImportResult) bool { return r.IsInterrupted }) {
		return errors.New("the import is incomplete: run the same command again to resume it")
	}
	if slices.ContainsFunc(all, func(r mailserver.ImportResult) bool { return len(r.Errors) > 0 }) {
		return errors.New("all was imported but what is listed: resolve that, or omit a mailbox with --exclude")
	}
	a.PrintfUnlessJSON("All messages were imported.\n")
	return err
}
