package imap

import (
	"bufio"
	"context"
	"errors"
	"io"
	"time"

	"granary/core/mail"
)

const (
	// mistakesMax is how many commands in a row may be BAD.
	mistakesMax = 20
	// byeTimeout is how long a client may take to accept the last line.
	byeTimeout = time.Second
)

// session is the state of one connection. It runs one command at a time.
type session struct {
	*Server
	ctx    context.Context
	conn   Conn
	source source
	in     *bufio.Reader // of source
	out    output

	account    *mail.Account // nil before the login
	user       string        // the account's address
	presence   *presence
	password   string
	enabled    extensions
	compressed bool
	box        *selection // nil if no mailbox is selected

	command  *command  // the one that runs
	ahead    []content // read for the commands after it
	reserved int64     // bytes of Server.transfers
	mistakes int       // BAD commands in a row
}

func newSession(ctx context.Context, server *Server, conn Conn) *session {
	env := server.env
	s := &session{
		Server: server, ctx: ctx, conn: conn,
		source: source{env: env, conn: conn, ctx: ctx, deadline: env.Now() + loginTimeout},
		out:    output{env: env, conn: conn, ctx: ctx, pool: server.buffers},
	}
	s.in = bufio.NewReader(&s.source)
	return s
}

func (s *session) state() state {
	switch {
	case s.account == nil:
		return anonymous
	case s.box == nil:
		return authenticated
	}
	return selected
}

// serve greets the client and runs its commands. It returns why the session ends.
func (s *session) serve() error {
	s.out.line("* OK [CAPABILITY %s] granary is ready.", s.capabilities())
	err := s.out.flush()
	for err == nil {
		ahead := len(s.ahead)
		err = s.step()
		s.command = nil
		s.release()
		if len(s.ahead) == 0 || len(s.ahead) == ahead || s.in.Buffered() == 0 { // equal: it was not used
			s.ahead = nil
		}
	}
	return err
}

// step reads one command and answers it. An error ends the session.
func (s *session) step() error {
	r, err := s.read()
	if errors.Is(err, errTooLong) {
		s.out.line("%s %v", (&parser{rest: r.text}).head().tag, bad("The command is too long."))
	}
	if err != nil {
		return err
	}
	if err := s.checkPassword(); err != nil {
		return err
	}
	c := parse(r, s.state(), s.enabled)
	if c.traits&selects != 0 && s.box != nil && (c.wrong == nil || c.wrong.kind == "NO") {
		s.unselect()
		s.out.line("* OK [CLOSED] The previous mailbox is closed.")
	}
	if c.name == "SEARCH" && s.box != nil && c.wrong != nil && c.wrong.kind == "NO" {
		s.box.saved = nil // The next command may use $, and must not get an older result (RFC 5182 §2.1).
	}
	switch s.command = c; {
	case c.wrong != nil:
		return s.finish(c.wrong)
	case c.traits&writes != 0 && s.box.readOnly:
		return s.finish(errReadOnly)
	}
	return s.finish(c.run(s))
}

// checkPassword returns a BYE if the password of the login was removed.
func (s *session) checkPassword() error {
	if s.account != nil && !s.account.Valid(s.password) {
		return bye("EXPIRED", "The password is no longer valid. Log in again.")
	}
	return nil
}

// hangUp is the error of a command whose connection failed.
type hangUp struct{ error }

// finish reports the changes of the selected mailbox, and sends the tagged response for the result of the
// command. An error ends the session.
func (s *session) finish(result error) error {
	c := s.command
	if h, ok := errors.AsType[hangUp](result); ok {
		return h.error
	}
	if err := errors.Join(s.out.err, s.ctx.Err()); err != nil {
		return err
	}
	answer := &status{"OK", c.code, c.name + " completed."}
	if result != nil {
		answer = statusOf(result)
	}
	if answer.kind == "BYE" {
		return s.logOut(answer)
	}
	if answer == errUnavailable || answer.code == "CORRUPTION" {
		s.env.Warn("imap: a command failed", "command", c.name, "user", s.user, "error", result)
	}
	var deleted error
	if s.box != nil && answer.kind != "BAD" && c.then == nil {
		deleted = s.refresh()
		s.tellModSeq(answer)
	}
	s.out.line("%s %v", c.tag, answer)
	if s.mistakes++; answer.kind != "BAD" {
		s.mistakes = 0
	}
	switch err := s.out.flush(); {
	case err != nil:
		return err
	case s.mistakes == mistakesMax:
		return bye("", "Too many commands were wrong.")
	case c.then != nil:
		return c.then()
	}
	return deleted
}

// logOut returns the reason for the end of a session. Only LOGOUT has a response after the BYE.
func (s *session) logOut(reason *status) error {
	if reason != errLogout {
		return reason
	}
	s.out.line("* %v", reason)
	s.out.line("%s OK LOGOUT completed.", s.command.tag)
	if err := s.out.flush(); err != nil {
		return err
	}
	return io.EOF
}

// end tells the client why the session ends, if it can, and returns the error of Serve.
func (s *session) end(reason error) error {
	if s.ctx.Err() != nil {
		reason = bye("UNAVAILABLE", "The server stops. Connect again.")
	}
	if last, ok := errors.AsType[*status](reason); ok {
		ctx, cancel := s.env.WithTimeout(s.env.Background(), byeTimeout)
		defer cancel()
		s.out.ctx = ctx
		s.out.line("* %v", last)
		return errors.Join(reason, s.out.flush())
	}
	if errors.Is(reason, io.EOF) || errors.Is(reason, io.ErrUnexpectedEOF) {
		return nil
	}
	return reason
}

// close gives back all that the session holds.
func (s *session) close() {
	s.release()
	s.unselect()
	if s.account != nil {
		s.account.Close()
		s.leave(s.user)
	}
}
