package config

import (
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"strings"
	"time"
)

// Mail protocols. IMAPS and Submissions use implicit TLS; IMAP and Submission offer STARTTLS.
const (
	IMAP        = "imap"
	IMAPS       = "imaps"
	LMTP        = "lmtp"
	Submission  = "submission"
	Submissions = "submissions"
)

// Valid ranges of the mail settings.
const (
	messageSizeMin = 64 << 10
	messageSizeMax = 1 << 30
	keepDeletedMin = time.Hour
	keepDeletedMax = 366 * 24 * time.Hour
)

// Mail configures the mail server. An empty address disables that listener.
type Mail struct {
	Host              string // empty: the machine's host name
	IMAPListen        string
	IMAPSListen       string
	LMTPListen        string   // TCP address, or absolute path of a Unix socket
	LMTPFrom          []string // see LMTPClients
	SubmissionListen  string
	SubmissionsListen string
	Relay             string // see RelayURL
	RelayPasswordFile string
	TLSCert           string
	TLSKey            string
	MessageMax        Size
	KeepDeleted       time.Duration
}

// MailListener describes the address setting of one mail protocol.
type MailListener struct {
	Protocol string
	Addr     *string // points to a field of Mail
	DevPort  string  // port in a --dev store; empty: disabled there
}

// Key returns the listener's configuration key.
func (l MailListener) Key() string { return "mail." + l.Protocol + "_listen" }

// IsSocket reports whether the address is the path of a Unix socket.
func (l MailListener) IsSocket() bool { return l.Protocol == LMTP && strings.HasPrefix(*l.Addr, "/") }

// Listeners returns the settings of all mail listeners, including disabled ones.
func (m *Mail) Listeners() []MailListener {
	return []MailListener{{IMAP, &m.IMAPListen, "1143"}, {IMAPS, &m.IMAPSListen, ""},
		{LMTP, &m.LMTPListen, "1024"}, {Submission, &m.SubmissionListen, "1587"},
		{Submissions, &m.SubmissionsListen, ""}}
}

// LMTPClients parses LMTPFrom.
//
// Errors: the same as S3.Proxies.
func (m *Mail) LMTPClients() ([]netip.Prefix, error) {
	return parseNetworks(m.LMTPFrom, "mail servers")
}

// RelayURL parses and validates the URL of the SMTP relay. It returns nil if no relay is configured.
func (m *Mail) RelayURL() (*url.URL, error) {
	if m.Relay == "" {
		return nil, nil
	}
	u, err := url.Parse(m.Relay)
	if err != nil || u.Scheme != "smtp" && u.Scheme != "smtps" || u.Port() == "" || u.Hostname() == "" ||
		u.Path+u.RawQuery+u.Fragment != "" {
		return nil, errors.New("want smtp://host:port or smtps://host:port, with USER@ for a login")
	}
	if _, has := u.User.Password(); has {
		return nil, errors.New("the password belongs in mail.relay_password_file")
	}
	if (u.User != nil) != (m.RelayPasswordFile != "") {
		return nil, errors.New("a user in the URL and mail.relay_password_file need each other")
	}
	return u, nil
}

func (m *Mail) keys() []key {
	return []key{
		{"mail.host", &m.Host,
			"Name by which mail clients reach this node. Empty: the host name."},
		{"mail.imaps_listen", &m.IMAPSListen,
			"Address for IMAP with TLS, usually \":993\". Empty: none."},
		{"mail.imap_listen", &m.IMAPListen,
			"Address for IMAP with STARTTLS, usually \":143\". Only loopback may do without\n" +
				"TLS. Empty: none; 127.0.0.1:1143 with --dev."},
		{"mail.submissions_listen", &m.SubmissionsListen,
			"Address at which users send mail with TLS, usually \":465\". Empty: none."},
		{"mail.submission_listen", &m.SubmissionListen,
			"The same with STARTTLS, usually \":587\". Empty: none; 127.0.0.1:1587 with --dev."},
		{"mail.lmtp_listen", &m.LMTPListen,
			"Address at which an MTA such as Postfix delivers, or the absolute path of a\n" +
				"socket. Empty: none; 127.0.0.1:1024 with --dev."},
		{"mail.lmtp_from", &m.LMTPFrom,
			"Addresses or networks of MTAs on other machines. LMTP has neither login nor TLS:\n" +
				"they can deliver anything, and everybody on the way can read it."},
		{"mail.relay", &m.Relay,
			"The MTA that takes what users send: smtp://host:port, which needs STARTTLS\n" +
				"beyond loopback, or smtps://host:port; with a login, smtps://user@host:port.\n" +
				"Empty: users can write only to each other."},
		{"mail.relay_password_file", &m.RelayPasswordFile,
			"File with the password of that login."},
		{"mail.tls_cert", &m.TLSCert,
			"Certificate chain in PEM. A renewed file is used without a restart. \"acme\":\n" +
				"from [acme], for mail.host; web.tls_cert or s3.tls_cert must be \"acme\" too."},
		{"mail.tls_key", &m.TLSKey,
			"Private key of the certificate, in PEM."},
		{"mail.message_max", &m.MessageMax,
			"Maximum size of a message."},
		{"mail.keep_deleted", &m.KeepDeleted,
			"How long granary mail restore can bring deleted messages back. Give all nodes\n" +
				"the same time."},
	}
}

func (l *loader) validateMail(m Mail) {
	for _, listener := range m.Listeners() {
		if *listener.Addr != "" && !listener.IsSocket() {
			l.recordError(listener.Key(), m.checkListener(listener))
		}
	}
	if m.Host != "" {
		l.checkDomains("mail.host", []string{m.Host})
	}
	l.checkTLSPair("mail", m.TLSCert, m.TLSKey)
	if m.TLSCert == ACME && (m.Host == "" || l.out.S3.TLSCert != ACME &&
		(l.out.Web.TLSCert != ACME || l.out.Web.Listen == "")) {
		l.recordError("mail.tls_cert", errors.New("acme needs mail.host, and a listener that answers the "+
			"authority: web.listen with web.tls_cert = \"acme\", or s3.tls_cert = \"acme\""))
	}
	_, err := m.LMTPClients()
	l.recordError("mail.lmtp_from", err)
	_, err = m.RelayURL()
	l.recordError("mail.relay", err)
	l.recordError("mail.message_max", checkRange(m.MessageMax, messageSizeMin, messageSizeMax))
	if d := m.KeepDeleted; d < keepDeletedMin || d > keepDeletedMax {
		l.recordError("mail.keep_deleted", fmt.Errorf("%s: want %s to %s", shortDuration(d),
			shortDuration(keepDeletedMin),
			shortDuration(keepDeletedMax)))
	}
}

// checkListener validates a TCP listen address and checks that the protocol can be served securely there.
func (m *Mail) checkListener(l MailListener) error {
	if err := checkAddr(*l.Addr, false); err != nil {
		return err
	}
	switch remote := !IsLoopback(*l.Addr); {
	case l.Protocol == LMTP && remote && len(m.LMTPFrom) == 0:
		return fmt.Errorf("%s is beyond loopback, and LMTP has no login: name the mail servers that may "+
			"deliver by mail.lmtp_from", *l.Addr)
	case l.Protocol == LMTP || m.TLSCert != "":
		return nil
	case l.Protocol == IMAPS || l.Protocol == Submissions:
		return errors.New("needs mail.tls_cert")
	case remote:
		return fmt.Errorf("%s is beyond loopback, where passwords need TLS: set mail.tls_cert", *l.Addr)
	}
	return nil
}
