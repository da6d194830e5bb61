package mail

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"strings"
	"time"

	"github.com/emersion/go-smtp"

	"granary/core/api/redact"
	"granary/core/lib/limit"
	"granary/core/mail"
	"granary/core/rt"
)

const (
	// recipientsMax is the maximum number of recipients per message (RFC 5321 §4.5.3.1.8).
	recipientsMax = 100
	// clientTimeout is how long a client may take to send a command or a message.
	clientTimeout = 10 * time.Minute
	// storeTimeout is the timeout for the store operations of one command.
	storeTimeout = 2 * time.Minute
	// The memory budget for messages in transit fits memoryMessages messages of the maximum size, and is at
	// least memoryMin bytes.
	memoryMessages = 4
	memoryMin      = 64 << 20
	// memoryStep is the unit in which an incoming message reserves memory from the budget, in bytes.
	memoryStep = 32 << 10
)

// newSMTP returns an SMTP server with the settings shared by LMTP and submission.
func (s *Server) newSMTP(backend smtp.BackendFunc) *smtp.Server {
	server := smtp.NewServer(backend)
	server.Domain, server.ErrorLog = s.Host, log.New(smtpLogWriter{s.Env}, "", 0)
	server.MaxRecipients, server.MaxMessageBytes = recipientsMax, s.Store.MessageMax()
	server.ReadTimeout, server.WriteTimeout = clientTimeout, time.Minute
	server.EnableSMTPUTF8 = true
	return server
}

// smtpLogWriter forwards go-smtp's log output, which mostly reports broken connections, to the node's logger.
type smtpLogWriter struct{ rt.Env }

// Write reports a panic that go-smtp has recovered, and logs any other line at debug level.
func (l smtpLogWriter) Write(p []byte) (int, error) {
	if text := strings.TrimSpace(string(p)); strings.HasPrefix(text, "panic") {
		rt.ReportPanic(l.Env, "smtp session", text)
	} else {
		l.Debug("SMTP connection ended", "err", text)
	}
	return len(p), nil
}

// interruptibleSMTPConn is a connection whose reads fail once the server is stopping, while replies can still
// be written.
type interruptibleSMTPConn struct {
	net.Conn
	stopping context.Context
}

// Read implements net.Conn. It never returns io.EOF, which go-smtp would treat as the end of a BDAT chunk. A
// TLS layer above it still returns io.EOF if the client closes TLS cleanly.
func (c *interruptibleSMTPConn) Read(p []byte) (n int, err error) {
	err = runCancelableIO(c.stopping, c.SetReadDeadline, func() (err error) {
		n, err = c.Conn.Read(p)
		return err
	})
	if err == io.EOF {
		err = net.ErrClosed
	}
	return n, err
}

// NetConn returns the underlying connection, for inbound.SetIdle.
func (c *interruptibleSMTPConn) NetConn() net.Conn { return c.Conn }

// smtpError returns an SMTP error reply. subject and detail are the last two components of its enhanced
// status code (RFC 3463).
func smtpError(code, subject, detail int, format string, args ...any) *smtp.SMTPError {
	return &smtp.SMTPError{
		Code:         code,
		EnhancedCode: smtp.EnhancedCode{code / 100, subject, detail},
		Message:      fmt.Sprintf(format, args...),
	}
}

// toSMTPError converts a command's error to an SMTP reply. Every error must pass through it, because go-smtp
// answers any other error type with 554, which bounces the message.
func (s *Server) toSMTPError(err error) error {
	var smtpErr *smtp.SMTPError
	if err == nil {
		return nil
	}
	if errors.As(err, &smtpErr) {
		return smtpErr
	}
	code, status := mail.SMTPReply(err)
	for _, kind := range []error{mail.ErrNoUser, mail.ErrTooBig, mail.ErrQuota} {
		if errors.Is(err, kind) {
			return smtpError(code, status[1], status[2], "%v", kind)
		}
	}
	remark := redact.Log(s.Env, "message deferred; the sender will retry", "err", err)
	return smtpError(code, status[1], status[2], "temporarily unable to accept the message: try again later%s", remark)
}

// runAsNodeTask runs a command's work as a task of the node, so that a broken invariant is detected, and limits
// it to storeTimeout.
func (s *Server) runAsNodeTask(f func(context.Context) error) error {
	ctx, cancel := s.Env.WithTimeout(s.Env.Background(), storeTimeout)
	defer cancel()
	g := rt.NewGroup(s.Env, ctx)
	g.Go("mail command", f)
	return g.Wait()
}

// receiveMessage reads a message into memory and passes it to handle. Until handle returns, the message
// counts against the client's share of the memory budget.
func (s *Server) receiveMessage(client limit.Client, r io.Reader, handle func(context.Context, []byte) error) error {
	var pieces [][]byte
	defer func() { s.memory.Release(client, int64(len(pieces))*memoryStep) }()
	var err error
	for err == nil {
		if !s.memory.TryAcquireShare(client, memoryStep) {
			return smtpError(452, 3, 1, "too many incoming messages in progress: try again later")
		}
		piece := make([]byte, 0, memoryStep)
		for len(piece) < memoryStep && err == nil {
			var n int
			n, err = r.Read(piece[len(piece):memoryStep])
			piece = piece[:len(piece)+n]
		}
		pieces = append(pieces, piece)
	}

	switch {
	case errors.Is(err, smtp.ErrTooLongLine):
		return smtpError(554, 6, 0, "the message contains a line that is too long")
	case err != io.EOF:
		return err
	}

	message := bytes.Join(pieces, nil)
	clear(pieces)
	return s.runAsNodeTask(func(ctx context.Context) error { return handle(ctx, message) })
}
