package imap

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"time"

	"granary/core/api/redact"
	"granary/core/mail"
)

const (
	// badCommandsMax is the number of consecutive BAD commands after which the connection is closed.
	badCommandsMax = 20
	// byeTimeout is the write timeout for the final BYE response.
	byeTimeout = time.Second
)

// session is the state of one IMAP connection. It executes one command at a time.
type session struct {
	*Server
	ctx    context.Context
	conn   Conn
	reader deadlineReader
	in     *bufio.Reader // buffers reader
	out    responseWriter

	account    *mail.Account // nil before login
	user       string        // the account's primary address
	userState  *userState
	password   string
	enabled    extensionSet
	compressed bool
	box        *selectedMailbox // nil if no mailbox is selected

	command     *command         // the command in progress
	prefetched  []messageContent // messages read for pipelined FETCH commands
	reserved    int64            // bytes reserved from Server.transferMemory
	badCommands int              // consecutive BAD commands
}

func newSession(ctx context.Context, server *Server, conn Conn) *session {
	env := server.env
	s := &session{
		Server: server,
		ctx:    ctx,
		conn:   conn,
		reader: deadlineReader{env: env, conn: conn, ctx: ctx, deadline: env.Now() + loginTimeout},
		out:    responseWriter{env: env, conn: conn, ctx: ctx, pool: server.buffers},
	}
	s.in = bufio.NewReader(&s.reader)
	return s
}

func (s *session) currentState() stateSet {
	switch {
	case s.account == nil:
		return notAuthenticated
	case s.box == nil:
		return authenticated
	}
	return selected
}

// serveCommands sends the greeting and executes commands until the session ends. It returns the reason.
func (s *session) serveCommands() error {
	s.out.writeLine("* OK [CAPABILITY %s] granary is ready.", s.capabilityList())
	err := s.out.flush()
	for err == nil {
		prefetched := len(s.prefetched)
		err = s.handleCommand()
		s.command = nil
		s.releaseMemory()
		// an unchanged length means the prefetch went unused
		if len(s.prefetched) == 0 || len(s.prefetched) == prefetched || s.in.Buffered() == 0 {
			s.prefetched = nil
		}
	}
	return err
}

// handleCommand reads, executes and answers one command. An error ends the session.
func (s *session) handleCommand() error {
	r, err := s.readNextRequest()
	if errors.Is(err, errTooLong) {
		s.out.writeLine("%s %v", (&parser{rest: r.text}).readCommandName().tag, statusBad("The command is too long."))
	}
	if err != nil {
		return err
	}
	if err := s.checkPasswordNotRevoked(); err != nil {
		return err
	}

	// A web page can post a form to any port that browsers do not block. Its body must not run as LOGIN commands,
	// whose failures would lock the visitor out.
	if bytes.HasPrefix(r.text, []byte("POST /")) {
		return statusBye("", "This is not an HTTP server.")
	}

	c := parseCommand(r, s.currentState(), s.enabled)
	if c.flags&selectsMailbox != 0 && s.box != nil && (c.rejection == nil || c.rejection.kind == "NO") {
		s.unselectMailbox()
		s.out.writeLine("* OK [CLOSED] The previous mailbox is closed.")
	}
	if c.name == "SEARCH" && s.box != nil && c.rejection != nil && c.rejection.kind == "NO" {
		s.box.saved = nil // a pipelined command that uses $ must not see an older result (RFC 5182 §2.1)
	}

	switch s.command = c; {
	case c.rejection != nil:
		return s.completeCommand(c.rejection)
	case c.flags&writesMailbox != 0 && s.box.readOnly:
		return s.completeCommand(errReadOnly)
	}
	return s.completeCommand(c.run(s))
}

// checkPasswordNotRevoked returns a BYE status if the password used to log in has been revoked.
func (s *session) checkPasswordNotRevoked() error {
	if s.account != nil && !s.account.PasswordValid(s.password) {
		return statusBye("EXPIRED", "The password is no longer valid. Log in again.")
	}
	return nil
}

// connError wraps a connection failure during a command. It ends the session without a tagged response.
type connError struct{ error }

// completeCommand reports pending changes to the selected mailbox and sends the tagged response for the
// command's result. An error ends the session.
func (s *session) completeCommand(result error) error {
	c := s.command
	if h, ok := errors.AsType[connError](result); ok {
		return h.error
	}
	if err := errors.Join(s.out.err, s.ctx.Err()); err != nil {
		return err
	}

	answer := &statusResponse{"OK", c.code, c.name + " completed."}
	if result != nil {
		answer = statusForError(result)
	}
	if answer.kind == "BYE" {
		return s.handleBye(answer)
	}

	if answer == errUnavailable || answer.code == "CORRUPTION" {
		remark := redact.Log(s.env, "imap: command failed", "command", c.name, "user", s.user, "error", result)
		answer = statusNo(answer.code, answer.text+remark)
	}

	var deleted error
	if s.box != nil && answer.kind != "BAD" && c.afterResponse == nil {
		deleted = s.sendMailboxUpdates()
		s.sendHighestModSeq(answer)
	}

	s.out.writeLine("%s %v", c.tag, answer)

	// Only consecutive invalid commands count towards the limit.
	s.badCommands++
	if answer.kind != "BAD" {
		s.badCommands = 0
	}
	switch err := s.out.flush(); {
	case err != nil:
		return err
	case s.badCommands == badCommandsMax:
		return statusBye("", "Too many invalid commands.")
	case c.afterResponse != nil:
		return c.afterResponse()
	}
	return deleted
}

// handleBye returns the error that ends the session after a command results in BYE. For LOGOUT, the only
// command with a tagged response after the BYE, it sends both responses itself.
func (s *session) handleBye(reason *statusResponse) error {
	if reason != errLogout {
		return reason
	}
	s.out.writeLine("* %v", reason)
	s.out.writeLine("%s OK LOGOUT completed.", s.command.tag)
	if err := s.out.flush(); err != nil {
		return err
	}
	return io.EOF
}

// endSession sends a BYE with the reason for ending the session, if possible, and returns the error for
// Serve.
func (s *session) endSession(reason error) error {
	if s.ctx.Err() != nil {
		reason = statusBye("UNAVAILABLE", "The server is shutting down. Reconnect to continue.")
	}
	if last, ok := errors.AsType[*statusResponse](reason); ok {
		ctx, cancel := s.env.WithTimeout(s.env.Background(), byeTimeout)
		defer cancel()
		s.out.ctx = ctx
		s.out.writeLine("* %v", last)
		return errors.Join(reason, s.out.flush())
	}
	if errors.Is(reason, io.EOF) || errors.Is(reason, io.ErrUnexpectedEOF) {
		return nil
	}
	return reason
}

// close releases the session's memory reservation, selected mailbox and account.
func (s *session) close() {
	s.releaseMemory()
	s.unselectMailbox()
	if s.account != nil {
		s.account.Close()
		s.removeSession(s.user)
	}
}
