package imap

import (
	"encoding/base64"
	"errors"
	"strings"

	"granary/core/mail"
)

var errPrivacy = no("PRIVACYREQUIRED", "Passwords are accepted only over TLS.")

func (s *session) startTLS() error {
	if !s.conn.CanStartTLS() {
		return bad("TLS is on already, or the server has no certificate.")
	}
	s.command.then = func() error {
		s.in.Reset(&s.source) // Anybody on the way can have sent what came before the handshake.
		ctx, cancel := s.env.WithTimeout(s.ctx, s.source.deadline-s.env.Now())
		defer cancel()
		return s.conn.StartTLS(ctx)
	}
	return nil
}

// secret reads the rest of a command that has a password. Its error quotes nothing.
func (p *parser) secret(form string, read func()) {
	if read(); p.err != nil || len(p.rest) > 0 {
		p.err = bad("Expected %s.", form)
	}
}

func parseLogin(p *parser) action {
	var address, password string
	p.secret("an address and a password", func() {
		address, password = p.space().astring(), p.space().astring()
	})
	return func(s *session) error {
		if !s.conn.Secure() {
			return errPrivacy
		}
		return s.login(address, password)
	}
}

// parseAuthenticate reads AUTHENTICATE, which may have an initial response (RFC 4959).
func parseAuthenticate(p *parser) action {
	var mechanism, response string
	p.secret("a mechanism, and base64 or nothing", func() {
		if mechanism = p.space().word(); p.accept(" ") {
			response = p.astring()
		}
	})
	return func(s *session) (err error) {
		switch {
		case mechanism != "PLAIN":
			return no("", "The only mechanism is PLAIN.")
		case !s.conn.Secure():
			return errPrivacy
		case response == "":
			s.out.line("+ ")
			if err := s.out.flush(); err != nil {
				return err
			}
			line, err := readLine(s.in, anonymousMax)
			if err != nil {
				return hangUp{err}
			}
			response = string(line)
		}
		address, password, err := parsePlain(response)
		if err != nil {
			return err
		}
		return s.login(address, password)
	}
}

// parsePlain reads a response of the mechanism PLAIN (RFC 4616).
func parsePlain(response string) (address, password string, err error) {
	raw, err := base64.StdEncoding.DecodeString(response)
	fields := strings.Split(string(raw), "\x00")
	switch {
	case response == "*":
		return "", "", bad("The client gave up the login.")
	case err != nil && response != "=":
		return "", "", bad("The response is not base64.")
	case len(fields) != 3:
		return "", "", no("AUTHENTICATIONFAILED", "PLAIN has three fields, separated by the byte 0.")
	case fields[0] != "" && !strings.EqualFold(fields[0], fields[1]):
		return "", "", no("AUTHORIZATIONFAILED", "Nobody may log in for another user.")
	}
	return fields[1], fields[2], nil
}

func (s *session) login(address, password string) error {
	account, err := s.options.Login(s.ctx, s.conn, address, password)
	switch {
	case errors.Is(err, mail.ErrPassword):
		return no("AUTHENTICATIONFAILED", "The address or the password is wrong.")
	case err != nil: // A stranger learns no more. The reason is for Options.Login to log.
		return no("UNAVAILABLE", "No login is possible now. Try again later.")
	}
	if s.presence = s.enter(account.Address()); s.presence == nil {
		account.Close()
		return bye("LIMIT", "The user has too many connections. Close one.")
	}
	s.account, s.user, s.password = account, account.Address(), password
	s.command.code = "CAPABILITY " + s.capabilities()
	return nil
}
