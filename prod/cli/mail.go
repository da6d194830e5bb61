package cli

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/mail"
	"granary/core/rt"
	"granary/prod/daemon"
	mailserver "granary/prod/mail"
	"granary/prod/sched"
)

// mailCmd are the commands about mail. They run a store of their own, whose requests pass the admin API.
type mailCmd struct {
	User struct {
		Add    mailAddCmd    `cmd:"" help:"Add a user and print the recovery key."`
		List   mailListCmd   `cmd:"" help:"List users."`
		Remove mailRemoveCmd `cmd:"" help:"Delete a user and all of their mail."`
		Passwd mailPasswdCmd `cmd:"" help:"Change a user's password, or generate a device password."`
		Alias  mailAliasCmd  `cmd:"" help:"Add or remove an alias address."`
		Quota  mailQuotaCmd  `cmd:"" help:"Limit the size of a user's mail."`
		Rekey  mailRekeyCmd  `cmd:"" help:"Replace a user's encryption keys after a compromise."`
	} `cmd:"" help:"Manage mail users."`
	Settings mailSettingsCmd `cmd:"" help:"Print the settings for a mail client."`
	Import   mailImportCmd   `cmd:"" help:"Import a user's mail from another IMAP server."`
	Restore  mailRestoreCmd  `cmd:"" help:"Restore a user's deleted mail."`
	Check    mailCheckCmd    `cmd:"" help:"Check a user's mail for missing or corrupt messages."`
	Resync   mailResyncCmd   `cmd:"" help:"Force a user's clients to download all mail again."`
	Serve    mailServeCmd    `cmd:"" help:"Serve one user's mail locally from a remote store."`
}

// mailListeners returns the listeners of a mail server as one line.
func mailListeners(listen map[string]string) string {
	var list []string
	for _, protocol := range slices.Sorted(maps.Keys(listen)) {
		list = append(list, protocol+"://"+listen[protocol])
	}
	return strings.Join(list, ", ")
}

// mailStore returns the store of the mail at the server that the command line names.
func (a *app) mailStore() (*mail.Store, error) {
	server, err := a.client()
	if err != nil {
		return nil, err
	}
	var m admin.Mail
	if err := server.call(a.ctx, "GET", "/v1/mail", nil, &m); err != nil {
		return nil, err
	}
	server.http.Timeout = 0 // polls take longer; the store bounds each request
	env := sched.New(rt.NodeID{}, sched.Options{})
	c := mailserver.Through(env, mailWay{server})
	c.MessageMax, c.KeepDeleted = m.MessageMax, time.Duration(m.KeepDeletedSeconds)*time.Second
	return mail.New(env, c), nil
}

// mailWay takes the requests of a store to the mail gateway of a server.
type mailWay struct{ *client }

// Do implements outbound.Client.
func (w mailWay) Do(r *http.Request) (*http.Response, error) {
	target, err := url.Parse(w.base + admin.MailPath + r.Host + r.URL.RequestURI())
	if err != nil {
		return nil, errors.Join(err, r.Body.Close())
	}
	r = r.Clone(r.Context())
	r.URL, r.Host = target, target.Host
	r.Header.Set("Authorization", "Bearer "+w.token)
	answer, err := w.http.Do(r)
	if err != nil || answer.Header.Get(admin.MailHeader) != "" {
		return answer, err
	}
	defer answer.Body.Close()
	refused := &admin.Error{Status: answer.StatusCode}
	if json.NewDecoder(io.LimitReader(answer.Body, answerMax)).Decode(refused) != nil {
		return nil, fmt.Errorf("the server %s returned %s", w.where, answer.Status)
	}
	return nil, refused
}

// password reads a password from a file, or else from standard input. A new one is typed twice.
func (a *app) password(file, what string, isNew bool) (string, error) {
	if file == "" && isNew {
		return a.readNew(what)
	}
	if file == "" {
		return a.readLine(what)
	}
	text, err := os.ReadFile(file)
	line, _, _ := strings.Cut(string(text), "\n")
	if line = strings.TrimSuffix(line, "\r"); err == nil && line == "" {
		err = fmt.Errorf("the first line of %s is empty", file)
	}
	if err != nil {
		return "", usageError{fmt.Errorf("read the %s: %w", what, err)}
	}
	return line, nil
}

// demoPassword returns the password of an address if it is the user of the --dev store here, else nothing.
func (a *app) demoPassword(address string) string {
	if address != daemon.DevAddress || a.Admin != "" {
		return ""
	}
	dev, err := daemon.LoadDev(a.folder())
	if err != nil {
		return ""
	}
	return dev.MailPassword()
}

// mailUser names a user on the command line.
type mailUser struct {
	Address string `arg:"" help:"Email address of the user."`
}

// mailLogin names a user whose password the command needs.
type mailLogin struct {
	mailUser
	PasswordFile string `placeholder:"FILE" help:"File with the password or recovery key (default: prompt)."`
}

// with logs in, and calls f.
func (l mailLogin) with(a *app, f func(*mail.Store, *mail.Account) error) error {
	store, err := a.mailStore()
	if err != nil {
		return err
	}
	account, err := (*mail.Account)(nil), mail.ErrPassword
	if demo := a.demoPassword(l.Address); demo != "" && l.PasswordFile == "" {
		account, err = store.Login(a.ctx, l.Address, demo)
	}
	if errors.Is(err, mail.ErrPassword) {
		var password string
		if password, err = a.password(l.PasswordFile, "password or recovery key", false); err == nil {
			account, err = store.Login(a.ctx, l.Address, password)
		}
	}
	if err != nil {
		return err
	}
	defer account.Close()
	return f(store, account)
}

type mailRestoreCmd struct {
	mailLogin
	Since string `required:"" placeholder:"TIME" help:"A duration ago, such as 2h, or an RFC 3339 time."`
}

// Run brings back deleted mail.
func (c mailRestoreCmd) Run(a *app) error {
	since, err := parseTime(c.Since, time.Now())
	if err != nil {
		return usageError{err}
	}
	return c.with(a, func(_ *mail.Store, account *mail.Account) error {
		n, err := account.Restore(a.ctx, since)
		if err != nil {
			return err
		}
		return a.print(map[string]int{"restored": n}, func() {
			a.printf("Restored %s deleted since %s.\n", plural(n, "message"),
				since.UTC().Format(secondLayout))
		})
	})
}

type mailCheckCmd struct{ mailLogin }

// Run reads all mail of a user.
func (c mailCheckCmd) Run(a *app) error {
	return c.with(a, func(_ *mail.Store, account *mail.Account) error {
		n, faults, err := account.Check(a.ctx)
		if err != nil {
			return err
		}
		err = a.print(map[string]any{"messages": n, "faults": append([]string{}, faults...)}, func() {
			for _, line := range faults {
				a.printf("%s\n", line)
			}
			a.printf("Checked %s: %s.\n", plural(n, "message"), plural(len(faults), "error"))
		})
		if err == nil && len(faults) > 0 {
			err = errors.New("some mail is missing or corrupt: see granary block lost")
		}
		return err
	})
}

type mailResyncCmd struct{ mailLogin }

// Run gives all mailboxes of a user a new UIDVALIDITY.
func (c mailResyncCmd) Run(a *app) error {
	return c.with(a, func(_ *mail.Store, account *mail.Account) error {
		if err := account.Invalidate(a.ctx); err != nil {
			return err
		}
		return a.print(struct{}{}, func() {
			a.printf("The clients of %s will download all mail again.\n", c.Address)
		})
	})
}

type mailImportCmd struct {
	mailLogin
	From             string `required:"" placeholder:"URL" help:"Source server: imaps://[USER@]HOST."`
	FromPasswordFile string `placeholder:"FILE" help:"File with the source password (default: prompt)."`
}

// Run copies an account.
func (c mailImportCmd) Run(a *app) error {
	from, err := mailserver.ParseSource(c.From)
	if err != nil {
		return usageError{fmt.Errorf("--from: %w", err)}
	}
	return c.with(a, func(store *mail.Store, account *mail.Account) error {
		password, err := a.password(c.FromPasswordFile, "password for "+from.Hostname(), false)
		if err != nil {
			return err
		}
		source, err := mailserver.OpenSource(a.ctx, from, cmp.Or(from.User.Username(), c.Address), password)
		if err != nil {
			return err
		}
		defer source.Close()
		im := &mailserver.Import{From: source, To: account, MessageMax: store.MessageMax()}
		stop := a.watch(func() string { return "copied " + plural(int(im.Copied.Load()), "message") })
		receipts, err := im.Run(a.ctx)
		if stop(); err != nil {
			return err
		}
		return a.mailReceipts(receipts)
	})
}

// mailReceipts prints what an import did, and fails if something is missing.
func (a *app) mailReceipts(all []mailserver.Receipt) error {
	err := a.print(all, func() {
		t := a.table("SOURCE", "MAILBOX", "MESSAGES", "ALREADY PRESENT", "COPIED", "SIZE")
		for _, r := range all {
			t.row(r.Source, r.Mailbox, r.Messages, r.Present, r.Copied, approx(r.Bytes))
		}
		t.end("the source has no mailboxes")
		for _, r := range all {
			for _, fault := range r.Faults {
				a.printf("%s: %s\n", r.Source, fault)
			}
		}
	})
	if slices.ContainsFunc(all, func(r mailserver.Receipt) bool { return len(r.Faults) > 0 }) {
		return errors.New("the import is incomplete: run the same command again to resume it")
	}
	a.tell("All messages were imported.\n")
	return err
}
