package cli

import (
	"cmp"
	"errors"
	"net"
	"strings"

	"granary/core/api/admin"
	"granary/prod/config"
	"granary/prod/daemon"
)

type mailSettingsCmd struct {
	Client  string `arg:"" enum:"thunderbird,mutt,mbsync" help:"Mail client: thunderbird, mutt or mbsync."`
	Address string `arg:"" optional:"" help:"Email address of the user (default: demo@localhost)."`
}

// mailService is how a client reaches a listener.
type mailService struct {
	Host     string `json:"host"`
	Port     string `json:"port"`
	Security string `json:"security"` // tls, starttls or none
}

// mailSettings is what a mail client must know.
type mailSettings struct {
	Address  string       `json:"address"`
	Password string       `json:"password,omitempty"` // only that of a --dev store
	IMAP     *mailService `json:"imap"`
	SMTP     *mailService `json:"smtp,omitempty"`
}

// service returns the better of two listeners, nil if there is neither.
func service(m admin.Mail, implicit, starting string) *mailService {
	addr := cmp.Or(m.Listen[implicit], m.Listen[starting])
	host, port, err := net.SplitHostPort(addr)
	switch {
	case err != nil:
		return nil
	case m.Listen[implicit] != "":
		return &mailService{m.Host, port, "tls"}
	case !config.IsLoopback(addr):
		return &mailService{m.Host, port, "starttls"}
	}
	return &mailService{host, port, "none"}
}

// Run prints the settings of a client.
func (c mailSettingsCmd) Run(a *app) error {
	var m admin.Mail
	if err := a.ask("GET", "/v1/mail", nil, &m); err != nil {
		return err
	}
	s := mailSettings{Address: cmp.Or(c.Address, daemon.DevAddress),
		IMAP: service(m, config.IMAPS, config.IMAP), SMTP: service(m, config.Submissions, config.Submission)}
	if s.Password = a.demoPassword(s.Address); c.Address == "" && s.Password == "" {
		return usageError{errors.New("missing address: granary mail settings " + c.Client + " ADDRESS")}
	}
	if s.IMAP == nil {
		return errors.New("IMAP is not enabled on this node: set mail.imaps_listen")
	}
	write := map[string]func(*app){"thunderbird": s.thunderbird, "mutt": s.mutt, "mbsync": s.mbsync}
	return a.print(s, func() { write[c.Client](a) })
}

func (s mailSettings) thunderbird(a *app) {
	a.printf("Add a mail account with this address and choose manual configuration.\n\n")
	security := map[string]string{"tls": "SSL/TLS", "starttls": "STARTTLS", "none": "None"}
	t := a.table("SERVER", "HOSTNAME", "PORT", "CONNECTION SECURITY", "AUTHENTICATION", "USERNAME")
	row := func(name string, at *mailService) {
		t.row(name, at.Host, at.Port, security[at.Security], "Normal password", s.Address)
	}
	if row("incoming, IMAP", s.IMAP); s.SMTP != nil {
		row("outgoing, SMTP", s.SMTP)
	}
	t.end("")
	if s.SMTP == nil {
		a.printf("\nOutgoing mail is not enabled on this node: see mail.submissions_listen.\n")
	}
	if s.Password != "" {
		a.printf("\nThe password is %s\n", s.Password)
	}
}

// url returns the URL of a service, as mutt reads it.
func (at *mailService) url(scheme, user string) string {
	if at.Security == "tls" {
		scheme += "s"
	}
	return scheme + "://" + user + net.JoinHostPort(at.Host, at.Port) + "/"
}

func (s mailSettings) mutt(a *app) {
	set := func(name, value string) { a.printf("set %s = %s\n", name, shellQuote(value)) }
	a.printf("# mutt -F THIS-FILE\n")
	set("from", s.Address)
	set("imap_user", s.Address)
	set("folder", s.IMAP.url("imap", ""))
	set("spoolfile", "+INBOX")
	set("record", "+Sent")
	set("postponed", "+Drafts")
	set("trash", "+Trash")
	set("imap_idle", "yes")
	if s.SMTP != nil {
		set("smtp_url", s.SMTP.url("smtp", s.Address+"@"))
	}
	if s.IMAP.Security == "none" || s.SMTP != nil && s.SMTP.Security == "none" {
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

func (s mailSettings) mbsync(a *app) {
	name, _, _ := strings.Cut(s.Address, "@")
	security := map[string]string{"tls": "IMAPS", "starttls": "STARTTLS", "none": "None"}
	password := "# mbsync prompts for the password unless PassCmd is set."
	if s.Password != "" {
		password = "Pass " + s.Password + "\nAuthMechs LOGIN"
	}
	a.printf(`# mkdir -p Mail && mbsync -c THIS-FILE %[1]s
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
