package mail

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"mime"
	"net"
	netmail "net/mail"
	"strings"

	"github.com/emersion/go-sasl"
	"github.com/emersion/go-smtp"

	"granary/core/lib/limit"
	"granary/core/mail"
	coremime "granary/core/mail/mime"
	"granary/prod/internal/config"
)

// lineMax is the maximum length of a line on the submission port, in bytes. It also applies to
// unauthenticated clients.
const lineMax = 64 << 10

// headerMax is the maximum header size of a submitted message, in bytes. Parsing uses twenty times as much
// memory.
const headerMax = 256 << 10

// newSubmission returns the message submission server (RFC 6409).
func (s *Server) newSubmission() *smtp.Server {
	server := s.newSMTP(func(c *smtp.Conn) (smtp.Session, error) {
		via := "by " + s.Host + " with ESMTPA" // omit the user's IP address for privacy
		return &submissionSession{
			server: s,
			conn:   c.Conn(),
			local:  localTransaction{server: s, via: via},
			relay:  relayTransaction{Relay: s.Relay, host: s.Host, slots: s.relaySlots},
		}, nil
	})
	server.TLSConfig, server.MaxLineLength = s.TLS, lineMax
	server.AllowInsecureAuth = true // the session enforces TLS itself, exempting local clients
	return server
}

// submissionSession is the SMTP session of a user who sends mail. It requires a login, checks that the user
// owns the sender addresses, and passes messages to the relay or, without one, delivers them locally.
type submissionSession struct {
	server   *Server
	conn     net.Conn
	account  *mail.Account // nil before login
	password string
	local    localTransaction // used if no relay is configured
	relay    relayTransaction
}

// AuthMechanisms returns PLAIN and LOGIN, or no mechanism if the client is remote and does not use TLS.
func (ss *submissionSession) AuthMechanisms() []string {
	if !isSecureConn(ss.conn) {
		return nil
	}
	return []string{sasl.Plain, sasl.Login}
}

// Auth implements smtp.AuthSession.
func (ss *submissionSession) Auth(mechanism string) (sasl.Server, error) {
	switch {
	case !isSecureConn(ss.conn):
		return nil, smtpError(538, 7, 11, "authentication requires TLS")
	case mechanism == sasl.Login:
		return &saslLogin{login: ss.logIn}, nil
	case mechanism != sasl.Plain:
		return nil, smtp.ErrAuthUnknownMechanism
	}
	return sasl.NewPlainServer(func(identity, address, password string) error {
		if identity != "" && identity != address {
			return smtp.ErrAuthFailed
		}
		return ss.logIn(address, password)
	}), nil
}

func (ss *submissionSession) logIn(address, password string) error {
	err := ss.server.runAsNodeTask(func(ctx context.Context) (err error) {
		ss.account, err = ss.server.logIn(ctx, config.Submission, ss.conn, address, password)
		return err
	})
	switch {
	case errors.Is(err, mail.ErrPassword):
		return smtp.ErrAuthFailed
	case err != nil:
		return smtpError(454, 7, 0, "temporary authentication failure: try again later")
	}
	ss.password = password
	return nil
}

// saslLogin implements the SASL LOGIN mechanism, the only one that some clients support.
type saslLogin struct {
	login   func(address, password string) error
	address []byte
}

// Next implements sasl.Server. It prompts for the user name and then the password, and logs in once it has
// both.
func (l *saslLogin) Next(response []byte) (challenge []byte, done bool, err error) {
	switch {
	case l.address != nil:
		return nil, true, l.login(string(l.address), string(response))
	case response == nil:
		return []byte("Username:"), false, nil
	}
	l.address = response
	return []byte("Password:"), false, nil
}

// checkLogin rejects a client that has not authenticated or whose password has since been revoked.
func (ss *submissionSession) checkLogin() error {
	if ss.account == nil || !ss.account.PasswordValid(ss.password) {
		return smtpError(530, 7, 0, "authentication required")
	}
	return nil
}

// Mail implements smtp.Session. An empty sender is allowed, because read receipts use it.
func (ss *submissionSession) Mail(from string, o *smtp.MailOptions) error {
	if err := ss.checkLogin(); err != nil {
		return err
	}
	err := ss.server.runAsNodeTask(func(ctx context.Context) error {
		if from != "" {
			if err := ss.checkOwnsAddress(ctx, from); err != nil {
				return err
			}
		}
		if ss.relay.Relay == nil {
			return ss.local.Mail(from, o)
		}
		return ss.relay.begin(ctx, ss.account.Address(), from, o)
	})
	return ss.server.toSMTPError(err)
}

// checkOwnsAddress rejects an address that does not belong to the authenticated user.
func (ss *submissionSession) checkOwnsAddress(ctx context.Context, address string) error {
	if err := checkAddress(address); err != nil {
		return err
	}
	owns, err := ss.account.OwnsAddress(ctx, address)
	if err == nil && !owns {
		return smtpError(550, 7, 1, "%+q is not one of your addresses", address)
	}
	return err
}

// Rcpt implements smtp.Session.
func (ss *submissionSession) Rcpt(to string, o *smtp.RcptOptions) error {
	if ss.relay.Relay == nil {
		return ss.local.Rcpt(to, o)
	}
	return ss.server.toSMTPError(ss.relay.addRecipient(to))
}

// Data implements smtp.Session. SMTP has a single reply for all recipients, so after a failure some of them
// may have received the message.
func (ss *submissionSession) Data(r io.Reader) error {
	s, e := ss.server, ss.local.currentEnvelope()
	client := limit.Client{Credential: ss.account.Address()}
	if _, chunked := r.(*io.PipeReader); !chunked { // go-smtp passes the chunks of BDAT through a pipe
		strict := &strictCRReader{in: r}
		defer func() {
			if strict.bareCR {
				ss.rejectAndDisconnect(errBareCR)
			}
		}()
		r = strict
	}

	return s.toSMTPError(s.receiveMessage(client, r, func(ctx context.Context, message []byte) error {
		if err := ss.checkLogin(); err != nil {
			return err
		}
		if err := ss.checkOriginators(ctx, message); err != nil {
			return err
		}
		message = s.completeHeader(message)
		if ss.relay.Relay != nil {
			return ss.relay.sendMessage(message)
		}
		results := make([]error, len(e.to))
		err := s.deliverToAll(ctx, e, message, func(i int, err error) { results[i] = err })
		return cmp.Or(err, cmp.Or(results...))
	}))
}

// checkOriginators rejects a message unless all addresses in its originatorFields belong to the user.
// Otherwise a relay would sign a forged message.
func (ss *submissionSession) checkOriginators(ctx context.Context, message []byte) error {
	if hasBareCR(message) {
		return errBareCR
	}
	if coremime.HeaderSize(message) > headerMax {
		return smtpError(552, 3, 4, "the message header exceeds %d bytes", headerMax)
	}
	list := originatorAddresses(message)
	if len(list) == 0 || len(list) > recipientsMax {
		return smtpError(550, 6, 0, "the message must have exactly one From field and only valid addresses in %s",
			strings.Join(originatorFields, ", "))
	}
	for _, author := range list {
		if err := ss.checkOwnsAddress(ctx, author.Address); err != nil {
			return err
		}
	}
	return nil
}

// originatorFields lists the header fields that identify a message's author or sender (RFC 5322 §3.6.2,
// §3.6.6). Mail clients display all of them.
var originatorFields = []string{"From", "Sender", "Resent-From", "Resent-Sender"}

// originatorAddresses returns the addresses in the originatorFields of a message that has no bare CR. It
// returns nil unless there is exactly one From field and all originator fields parse. It also returns nil for
// a header in which other software might find additional originator fields.
func originatorAddresses(message []byte) []*netmail.Address {
	m, err := netmail.ReadMessage(bytes.NewReader(message))
	if err != nil {
		return nil
	}
	if len(m.Header["From"]) != 1 {
		return nil
	}

	for name := range m.Header {
		if strings.ContainsAny(name, " \t") {
			return nil
		}
	}

	// the charset of display names is irrelevant
	anyCharset := func(_ string, r io.Reader) (io.Reader, error) { return r, nil }
	parser := netmail.AddressParser{WordDecoder: &mime.WordDecoder{CharsetReader: anyCharset}}
	var all []*netmail.Address
	for _, name := range originatorFields {
		for _, value := range m.Header[name] {
			list, err := parser.ParseList(value)
			if err != nil {
				return nil
			}
			if len(list) == 0 {
				return nil
			}
			all = append(all, list...)
		}
	}
	return all
}

// Reset implements smtp.Session.
func (ss *submissionSession) Reset() {
	ss.local.Reset()
	ss.relay.abort()
}

// Logout implements smtp.Session.
func (ss *submissionSession) Logout() error {
	ss.relay.abort()
	if ss.account != nil {
		ss.account.Close()
	}
	return nil
}
