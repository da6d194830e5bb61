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
	Host              string   // empty: the machine's host name
	Domains           []string // domains whose mail clients configure themselves from this node
	IMAPListen        string
	IMAPSListen       string
	LMTPListen        string   // TCP address, or absolute path of a Unix socket
	LMTPFrom          []string // addresses or networks that may deliver over LMTP; see ParseLMTPNetworks
	SubmissionListen  string
	SubmissionsListen string
	Relay             string // URL of the SMTP server for outgoing mail; see RelayURL
	RelayPasswordFile string
	TLSCert           string
	TLSKey            string
	MaxMessageSize    Size
	KeepDeleted       time.Duration
}

// MailListener describes the address setting of one mail protocol.
type MailListener struct {
	Protocol string
	Addr     *string // points to a field of Mail
	DevPort  string  // port in a --dev store; empty: disabled there
}

// ConfigKey returns the listener's configuration key.
func (l MailListener) ConfigKey() string { return "mail." + l.Protocol + "_listen" }

// IsUnixSocket reports whether the address is the path of a Unix socket.
func (l MailListener) IsUnixSocket() bool {
	return l.Protocol == LMTP && strings.HasPrefix(*l.Addr, "/")
}

// Listeners returns the settings of all mail listeners, including disabled ones.
func (m *Mail) Listeners() []MailListener {
	return []MailListener{{IMAP, &m.IMAPListen, "1143"}, {IMAPS, &m.IMAPSListen, ""},
		{LMTP, &m.LMTPListen, "1024"}, {Submission, &m.SubmissionListen, "1587"},
		{Submissions, &m.SubmissionsListen, ""}}
}

// WebHosts returns the host names of the account page and of the mail clients' autoconfiguration.
func (m *Mail) WebHosts() (hosts []string) {
	if m.Host != "" {
		hosts = append(hosts, m.Host)
	}
	for _, domain := range m.Domains {
		hosts = append(hosts, "autoconfig."+domain, "autodiscover."+domain)
	}
	return hosts
}

// ParseLMTPNetworks returns the networks of the remote mail servers that may deliver over LMTP.
//
// Errors: the same as S3.ParseTrustedProxies.
func (m *Mail) ParseLMTPNetworks() ([]netip.Prefix, error) {
	return parseNetworks(m.LMTPFrom, "mail servers")
}

// RelayURL parses and validates the URL of the SMTP relay. It returns nil if no relay is configured.
func (m *Mail) RelayURL() (*url.URL, error) {
	if m.Relay == "" {
		return nil, nil
	}
	u, err := url.Parse(m.Relay)
	if err != nil || (u.Scheme != "smtp" && u.Scheme != "smtps") || u.Port() == "" || u.Hostname() == "" ||
		u.Path+u.RawQuery+u.Fragment != "" {
		return nil, errors.New("expected smtp://host:port or smtps://host:port, with an optional USER@ before " +
			"the host")
	}
	if _, has := u.User.Password(); has {
		return nil, errors.New("the URL must not contain a password: put it in mail.relay_password_file")
	}
	if (u.User != nil) != (m.RelayPasswordFile != "") {
		return nil, errors.New("a user in the URL and mail.relay_password_file must be set together")
	}
	return u, nil
}

func (m *Mail) keySpecs() []keySpec {
	return []keySpec{
		{"mail.host", &m.Host,
			"Host name at which mail clients reach this node. Empty: the machine's host name."},
		{"mail.domains", &m.Domains,
			"Domains for whose mail clients web.listen serves settings, at autoconfig.DOMAIN and\n" +
				"autodiscover.DOMAIN."},
		{"mail.imaps_listen", &m.IMAPSListen,
			"Listen address for IMAP with implicit TLS, usually \":993\". Empty: disabled."},
		{"mail.imap_listen", &m.IMAPListen,
			"Listen address for IMAP with STARTTLS, usually \":143\". TLS is optional only on\nloopback. Empty: " +
				"disabled (127.0.0.1:1143 with --dev)."},
		{"mail.submissions_listen", &m.SubmissionsListen,
			"Listen address for mail submission with implicit TLS, usually \":465\".\nEmpty: disabled."},
		{"mail.submission_listen", &m.SubmissionListen,
			"Listen address for mail submission with STARTTLS, usually \":587\".\nEmpty: disabled " +
				"(127.0.0.1:1587 with --dev)."},
		{"mail.lmtp_listen", &m.LMTPListen,
			"Listen address, or absolute socket path, for LMTP delivery from an MTA such as\nPostfix. Empty: " +
				"disabled (127.0.0.1:1024 with --dev)."},
		{"mail.lmtp_from", &m.LMTPFrom,
			"Addresses or networks of remote MTAs that may deliver. LMTP has no authentication or\nTLS: these " +
				"hosts can deliver any message, and anyone on the network path can read it."},
		{"mail.relay", &m.Relay,
			"The MTA that relays outgoing mail: smtp://host:port (STARTTLS is required except on\nloopback) or " +
				"smtps://host:port. To authenticate, use smtps://user@host:port.\nEmpty: users can send " +
				"mail only to each other."},
		{"mail.relay_password_file", &m.RelayPasswordFile,
			"File with the password of the relay user."},
		{"mail.tls_cert", &m.TLSCert,
			"Certificate chain in PEM. A renewed file is reloaded without a restart. \"acme\":\nobtained from " +
				"[acme] for mail.host; web.tls_cert or s3.tls_cert must also be \"acme\"."},
		{"mail.tls_key", &m.TLSKey,
			"Private key of the certificate, in PEM."},
		{"mail.max_message_size", &m.MaxMessageSize,
			"Maximum size of a message."},
		{"mail.keep_deleted", &m.KeepDeleted,
			"How long deleted messages can be recovered with granary mail restore. Use the same\nvalue on all " +
				"nodes."},
	}
}

func (l *loader) validateMail(m Mail) {
	for _, listener := range m.Listeners() {
		if *listener.Addr != "" && !listener.IsUnixSocket() {
			l.recordKeyError(listener.ConfigKey(), m.checkListener(listener))
		}
	}

	if m.Host != "" {
		l.checkDomains("mail.host", []string{m.Host})
	}
	l.checkDomains("mail.domains", m.Domains)
	l.checkTLSPair("mail", m.TLSCert, m.TLSKey)
	if m.TLSCert == ACME && (m.Host == "" || (l.out.S3.TLSCert != ACME &&
		(l.out.Web.TLSCert != ACME || l.out.Web.Listen == ""))) {
		l.recordKeyError("mail.tls_cert", errors.New("acme requires mail.host and a listener that answers ACME "+
			"challenges: web.listen with web.tls_cert = \"acme\", or s3.tls_cert = \"acme\""))
	}

	_, err := m.ParseLMTPNetworks()
	l.recordKeyError("mail.lmtp_from", err)
	_, err = m.RelayURL()
	l.recordKeyError("mail.relay", err)
	l.recordKeyError("mail.max_message_size", checkRange(m.MaxMessageSize, messageSizeMin, messageSizeMax))
	if d := m.KeepDeleted; d < keepDeletedMin || d > keepDeletedMax {
		l.recordKeyError("mail.keep_deleted", fmt.Errorf("%s: must be between %s and %s", shortDuration(d),
			shortDuration(keepDeletedMin), shortDuration(keepDeletedMax)))
	}
}

// checkListener validates a TCP listen address and checks that the protocol can be served securely there.
func (m *Mail) checkListener(l MailListener) error {
	if err := checkListenAddr(*l.Addr, false); err != nil {
		return err
	}
	switch remote := !IsLoopback(*l.Addr); {
	case l.Protocol == LMTP && remote && len(m.LMTPFrom) == 0:
		return fmt.Errorf("%s is not a loopback address, and LMTP has no authentication: list the mail servers "+
			"that may deliver in mail.lmtp_from", *l.Addr)
	case l.Protocol == LMTP || m.TLSCert != "":
		return nil
	case l.Protocol == IMAPS || l.Protocol == Submissions:
		return errors.New("requires mail.tls_cert")
	case remote:
		return fmt.Errorf("%s is not a loopback address, so passwords require TLS: set mail.tls_cert", *l.Addr)
	}
	return nil
}
