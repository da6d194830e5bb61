package mailcmd

import (
	"cmp"
	"errors"
	"net"
	"strings"

	"granary/core/api/admin"
	"granary/core/service/nodeinfo"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/daemon"
	mailserver "granary/prod/internal/mail"
)

type mailSettingsCmd struct {
	Client  string `arg:"" enum:"thunderbird,mutt,mbsync" help:"Mail client: thunderbird, mutt or mbsync."`
	Address string `arg:"" optional:"" help:"Email address of the user (default: demo@localhost)."`
}

// mailSettings holds the account settings for a mail client.
type mailSettings struct {
	Address  string               `json:"address"`
	Password string               `json:"password,omitempty"` // set only for the demo user of a --dev store
	IMAP     *mailserver.Endpoint `json:"imap"`
	SMTP     *mailserver.Endpoint `json:"smtp,omitempty"`
}

// Run prints the account settings for a mail client.
func (c mailSettingsCmd) Run(a *app.App) error {
	var m nodeinfo.MailConfig
	if err := app.Call(a, admin.GetMailConfig, nil, &m); err != nil {
		return err
	}
	s := mailSettings{Address: cmp.Or(c.Address, daemon.DevMailAddress)}
	s.IMAP, s.SMTP = mailserver.PickEndpoints(m.Host, m.Listen)
	s.Password = devMailPassword(a, s.Address)
	if c.Address == "" && s.Password == "" {
		return app.UsageError(errors.New("missing address: granary mail settings " + c.Client + " ADDRESS"))
	}
	if s.IMAP == nil {
		return errors.New("IMAP is not enabled on this node: set mail.imaps_listen")
	}
	write := map[string]func(*app.App){"thunderbird": s.printThunderbird, "mutt": s.printMutt, "mbsync": s.printMbsync}
	return a.PrintResult(s, func() { write[c.Client](a) })
}

func (s mailSettings) printThunderbird(a *app.App) {
	a.Printf("Add a mail account with this address and choose manual configuration.\n\n")
	security := map[string]string{"tls": "SSL/TLS", "starttls": "STARTTLS", "none": "None"}
	t := a.NewTable("SERVER", "HOSTNAME", "PORT", "CONNECTION SECURITY", "AUTHENTICATION", "USERNAME")
	row := func(name string, at *mailserver.Endpoint) {
		t.AddRow(name, at.Host, at.Port, security[at.Security], "Normal password", s.Address)
	}
	row("incoming, IMAP", s.IMAP)
	if s.SMTP != nil {
		row("outgoing, SMTP", s.SMTP)
	}
	t.Flush("")
	if s.SMTP == nil {
		a.Printf("\nOutgoing mail is not enabled on this node: see mail.submissions_listen.\n")
	}
	if s.Password != "" {
		a.Printf("\nThe password is %s\n", s.Password)
	}
}

// muttURL returns the endpoint as a URL in mutt's syntax.
func muttURL(at *mailserver.Endpoint, scheme, user string) string {
	if at.Security == "tls" {
		scheme += "s"
	}
	return scheme + "://" + user + net.JoinHostPort(at.Host, at.Port) + "/"
}

func (s mailSettings) printMutt(a *app.App) {
	set := func(name, value string) { a.Printf("set %s = %s\n", name, display.ShellQuote(value)) }
	a.Printf("# mutt -F THIS-FILE\n")
	set("from", s.Address)
	set("imap_user", s.Address)
	set("folder", muttURL(s.IMAP, "imap", ""))
	set("spoolfile", "+INBOX")
	set("record", "+Sent")
	set("postponed", "+Drafts")
	set("trash", "+Trash")
	set("imap_idle", "yes")
	if s.SMTP != nil {
		set("smtp_url", muttURL(s.SMTP, "smtp", s.Address+"@"))
	}

	if s.IMAP.Security == "none" || (s.SMTP != nil && s.SMTP.Security == "none") {
		set("ssl_force_tls", "no")
	}
	if s.IMAP.Security == "none" {
		set("ssl_starttls", "no")
	}
	if s.Password != "" {
		set("imap_pass", s.Password)
		set("smtp_pass", s.Password)
	}
}

func (s mailSettings) printMbsync(a *app.App) {
	name, _, _ := strings.Cut(s.Address, "@")
	security := map[string]string{"tls": "IMAPS", "starttls": "STARTTLS", "none": "None"}
	password := "# mbsync prompts for the password unless PassCmd is set."
	if s.Password != "" {
		password = "Pass " + s.Password + "\nAuthMechs LOGIN"
	}
	a.Printf(`# mkdir -p Mail && mbsync -c THIS-FILE %[1]s
IMAPStore %[1]s-far
Host %[2]s
Port %[3]s
SSLType %[4]s
User %[5]s
%[6]s

MaildirStore %[1]s-near
Path ./Mail/
Inbox ./Mail/INBOX
SubFolders Verbatim

Channel %[1]s
Far :%[1]s-far:
Near :%[1]s-near:
Patterns *
Create Both
Expunge Both
CopyArrivalDate yes
SyncState *
`, name, s.IMAP.Host, s.IMAP.Port, security[s.IMAP.Security], s.Address, password)
}
