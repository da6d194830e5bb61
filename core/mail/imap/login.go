package imap

import (
	"encoding/base64"
	"errors"
	"strings"

	"granary/core/mail"
)

var errPrivacy = statusNo("PRIVACYREQUIRED", "Passwords are accepted only over TLS.")

func (s *session) startTLS() error {
	if !s.conn.CanStartTLS() {
		return statusBad("TLS is already active, or the server has no certificate.")
	}
	s.command.afterResponse = func() error {
		s.in.Reset(&s.reader) // discard input buffered before the handshake, which an attacker may have injected
		ctx, cancel := s.env.WithTimeout(s.ctx, s.reader.deadline-s.env.Now())
		defer cancel()
		return s.conn.StartTLS(ctx)
	}
	return nil
}

// readCredentials parses the rest of a command that contains a password. A syntax error describes the
// expected form and never quotes the input.
func (p *parser) readCredentials(form string, read func()) {
	read()
	if p.err != nil || len(p.rest) > 0 {
		p.err = statusBad("Expected %s.", form)
	}
}

func parseLogin(p *parser) commandFunc {
	var address, password string
	p.readCredentials("an address and a password", func() {
		address, password = p.expectSpace().readAstring(), p.expectSpace().readAstring()
	})
	return func(s *session) error {
		if !s.conn.Secure() {
			return errPrivacy
		}
		return s.logIn(address, password)
	}
}

// parseAuthenticate parses the AUTHENTICATE command, with an optional initial response (RFC 4959).
func parseAuthenticate(p *parser) commandFunc {
	var mechanism, response string
	p.readCredentials("a mechanism and an optional base64 initial response", func() {
		mechanism = p.expectSpace().readWord()
		if p.accept(" ") {
			response = p.readAstring()
		}
	})

	return func(s *session) (err error) {
		switch {
		case mechanism != "PLAIN":
			return statusNo("", "Only the PLAIN mechanism is supported.")
		case !s.conn.Secure():
			return errPrivacy
		case response == "":
			s.out.writeLine("+ ")
			if err := s.out.flush(); err != nil {
				return err
			}
			line, err := readLine(s.in, preAuthCommandMax)
			if err != nil {
				return connError{err}
			}
			response = string(line)
		}

		address, password, err := parseSASLPlain(response)
		if err != nil {
			return err
		}
		return s.logIn(address, password)
	}
}

// parseSASLPlain decodes a SASL PLAIN response (RFC 4616).
func parseSASLPlain(response string) (address, password string, err error) {
	raw, err := base64.StdEncoding.DecodeString(response)
	fields := strings.Split(string(raw), "\x00")
	switch {
	case response == "*":
		return "", "", statusBad("Authentication canceled by the client.")
	case err != nil && response != "=":
		return "", "", statusBad("The response is not valid base64.")
	case len(fields) != 3:
		return "", "", statusNo("AUTHENTICATIONFAILED", "A PLAIN response must have three fields separated by "+
			"NUL bytes.")
	case fields[0] != "" && !strings.EqualFold(fields[0], fields[1]):
		return "", "", statusNo("AUTHORIZATIONFAILED", "Logging in on behalf of another user is not supported.")
	}
	return fields[1], fields[2], nil
}

func (s *session) logIn(address, password string) error {
	account, err := s.options.Login(s.ctx, s.conn, address, password)
	switch {
	case errors.Is(err, mail.ErrPassword):
		return statusNo("AUTHENTICATIONFAILED", "The address or the password is wrong.")
	case err != nil: // hide the cause from an unauthenticated client; Options.Login logs it
		return statusNo("UNAVAILABLE", "Login is temporarily unavailable. Try again later.")
	}
	s.userState = s.addSession(account.Address())
	if s.userState == nil {
		account.Close()
		return statusBye("LIMIT", "Too many connections for this user. Close one and try again.")
	}
	s.account = account
	s.user = account.Address()
	s.password = password
	s.command.code = "CAPABILITY " + s.capabilityList()
	return nil
}
