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
	"granary/prod/config"
)

// lineMax bounds a line of submission, in bytes. Strangers can send one.
const lineMax = 64 << 10

// headerMax bounds the header of a submitted message, in bytes. Parsing takes twenty times as much.
const headerMax = 256 << 10

// newSubmission returns the server of message submission (RFC 6409).
func (s *Server) newSubmission() *smtp.Server {
	server := s.newSMTP(func(c *smtp.Conn) (smtp.Session, error) {
		via := "by " + s.Host + " with ESMTPA" // where a user is concerns no recipient
		return &submission{server: s, conn: c.Conn(), local: delivery{server: s, via: via},
			relay: relaying{Relay: s.Relay, host: s.Host, places: s.relayed}}, nil
	})
	server.TLSConfig, server.MaxLineLength = s.TLS, lineMax
	server.AllowInsecureAuth = true // the session knows whether its client is on this machine
	return server
}

// submission implements smtp.AuthSession.
type submission struct {
	server   *Server
	conn     net.Conn
	account  *mail.Account // nil until the login
	password string
	local    delivery // without a relay
	relay    relaying
}

// AuthMechanisms implements smtp.AuthSession.
func (u *submission) AuthMechanisms() []string {
	if !secure(u.conn) {
		return nil
	}
	return []string{sasl.Plain, sasl.Login}
}

// Auth implements smtp.AuthSession.
func (u *submission) Auth(mechanism string) (sasl.Server, error) {
	switch {
	case !secure(u.conn):
		return nil, refusal(538, 7, 11, "a password needs TLS")
	case mechanism == sasl.Login:
		return &saslLogin{login: u.login}, nil
	case mechanism != sasl.Plain:
		return nil, smtp.ErrAuthUnknownMechanism
	}
	return sasl.NewPlainServer(func(identity, address, password string) error {
		if identity != "" && identity != address {
			return smtp.ErrAuthFailed
		}
		return u.login(address, password)
	}), nil
}

func (u *submission) login(address, password string) error {
	err := u.server.ask(func(ctx context.Context) (err error) {
		u.account, err = u.server.login(ctx, config.Submission, u.conn, address, password)
		return err
	})
	switch {
	case errors.Is(err, mail.ErrPassword):
		return smtp.ErrAuthFailed
	case err != nil:
		return refusal(454, 7, 0, "the password cannot be checked now: try again later")
	}
	u.password = password
	return nil
}

// saslLogin is the mechanism LOGIN, the only one of some clients.
type saslLogin struct {
	login   func(address, password string) error
	address []byte
}

// Next implements sasl.Server.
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

// checkLogin refuses a client without a login, or whose password was removed since.
func (u *submission) checkLogin() error {
	if u.account == nil || !u.account.Valid(u.password) {
		return refusal(530, 7, 0, "log in first")
	}
	return nil
}

// Mail implements smtp.Session. The sender is empty in receipts.
func (u *submission) Mail(from string, o *smtp.MailOptions) error {
	if err := u.checkLogin(); err != nil {
		return err
	}
	err := u.server.ask(func(ctx context.Context) error {
		if from != "" {
			if err := u.checkOwner(ctx, from); err != nil {
				return err
			}
		}
		if u.relay.Relay == nil {
			return u.local.Mail(from, o)
		}
		return u.relay.begin(ctx, u.account.Address(), from, o)
	})
	return u.server.reply(err)
}

// checkOwner refuses an address that is not the user's.
func (u *submission) checkOwner(ctx context.Context, address string) error {
	if err := checkAddress(address); err != nil {
		return err
	}
	owns, err := u.account.Owns(ctx, address)
	if err == nil && !owns {
		return refusal(550, 7, 1, "%+q is not an address of yours", address)
	}
	return err
}

// Rcpt implements smtp.Session.
func (u *submission) Rcpt(to string, o *smtp.RcptOptions) error {
	if u.relay.Relay == nil {
		return u.local.Rcpt(to, o)
	}
	return u.server.reply(u.relay.add(to))
}

// Data implements smtp.Session. SMTP has one answer for all recipients: after a failure some may have the
// message.
func (u *submission) Data(r io.Reader) error {
	s, e := u.server, u.local.envelope()
	client := limit.Client{Credential: u.account.Address()}
	return s.reply(s.receive(client, r, func(ctx context.Context, message []byte) error {
		if err := u.checkLogin(); err != nil {
			return err
		}
		if err := u.checkAuthors(ctx, message); err != nil {
			return err
		}
		message = dropAuthenticationResults(message)
		if u.relay.Relay != nil {
			return u.relay.send(message)
		}
		answers := make([]error, len(e.to))
		err := s.deliver(ctx, e, message, func(i int, err error) { answers[i] = err })
		return cmp.Or(err, cmp.Or(answers...))
	}))
}

// dropAuthenticationResults removes the fields Authentication-Results, with which a user could pretend that
// this server has verified the message (RFC 8601 §5). It changes the message in place.
func dropAuthenticationResults(message []byte) []byte {
	kept, read := 0, 0
	for f := range coremime.Fields(message) {
		if !bytes.EqualFold(f.Name, []byte("Authentication-Results")) {
			kept += copy(message[kept:], f.Raw)
		}
		read += len(f.Raw)
	}
	return append(message[:kept], message[read:]...)
}

// checkAuthors refuses a message unless its originatorFields have only addresses of the user. A relay would
// sign it.
func (u *submission) checkAuthors(ctx context.Context, message []byte) error {
	if hasLoneCR(message) {
		return refusal(550, 6, 0, "the message has a CR without an LF")
	}
	if coremime.HeaderSize(message) > headerMax {
		return refusal(552, 3, 4, "the header of the message has more than %d bytes", headerMax)
	}
	list := authors(message)
	if len(list) == 0 || len(list) > recipientsMax {
		return refusal(550, 6, 0, "the message needs one field From, and a valid address in each of %s",
			strings.Join(originatorFields, ", "))
	}
	for _, author := range list {
		if err := u.checkOwner(ctx, author.Address); err != nil {
			return err
		}
	}
	return nil
}

// hasLoneCR reports whether a message has a CR without an LF (RFC 5321 §2.3.8). Another program might end a
// line there, and find a second field From, or a second message.
func hasLoneCR(message []byte) bool {
	return bytes.Count(message, []byte("\r")) != bytes.Count(message, []byte("\r\n"))
}

// originatorFields name who wrote or sent a message (RFC 5322 §3.6.2, §3.6.6). Mail programs show them all.
var originatorFields = []string{"From", "Sender", "Resent-From", "Resent-Sender"}

// authors returns the addresses in the originatorFields of a message without a lone CR. It returns none
// unless there is exactly one field From and all these fields parse. It accepts no header in which another
// program might find further ones.
func authors(message []byte) []*netmail.Address {
	m, err := netmail.ReadMessage(bytes.NewReader(message))
	if err != nil || len(m.Header["From"]) != 1 {
		return nil
	}
	for name := range m.Header {
		if strings.ContainsAny(name, " \t") {
			return nil
		}
	}
	anyCharset := func(_ string, r io.Reader) (io.Reader, error) { return r, nil } // of display names
	parser := netmail.AddressParser{WordDecoder: &mime.WordDecoder{CharsetReader: anyCharset}}
	var all []*netmail.Address
	for _, name := range originatorFields {
		for _, value := range m.Header[name] {
			list, err := parser.ParseList(value)
			if err != nil || len(list) == 0 {
				return nil
			}
			all = append(all, list...)
		}
	}
	return all
}

// Reset implements smtp.Session.
func (u *submission) Reset() {
	u.local.Reset()
	u.relay.end()
}

// Logout implements smtp.Session.
func (u *submission) Logout() error {
	u.relay.end()
	if u.account != nil {
		u.account.Close()
	}
	return nil
}
