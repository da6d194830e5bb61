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

	"granary/core/lib/limit"
	"granary/core/mail"
	"granary/core/rt"
)

const (
	// recipientsMax is how many recipients a message may have (RFC 5321 §4.5.3.1.8).
	recipientsMax = 100
	// clientMax is how long a client may take for a command, or for a message.
	clientMax = 10 * time.Minute
	// storeMax is how long the store may take for a command.
	storeMax = 2 * time.Minute
	// The memory for messages in hand holds memoryMessages of the longest, and has at least memoryMin bytes.
	memoryMessages = 4
	memoryMin      = 64 << 20
	// memoryStep is how much of it a message takes at a time, in bytes.
	memoryStep = 32 << 10
)

// newSMTP returns what LMTP and submission have in common.
func (s *Server) newSMTP(backend smtp.BackendFunc) *smtp.Server {
	server := smtp.NewServer(backend)
	server.Domain, server.ErrorLog = s.Host, log.New(smtpLog{s.Env}, "", 0)
	server.MaxRecipients, server.MaxMessageBytes = recipientsMax, s.Store.MessageMax()
	server.ReadTimeout, server.WriteTimeout = clientMax, time.Minute
	server.EnableSMTPUTF8 = true
	return server
}

// smtpLog takes the log of go-smtp: mostly connections that broke.
type smtpLog struct{ rt.Logger }

// Write implements io.Writer.
func (l smtpLog) Write(p []byte) (int, error) {
	if text := strings.TrimSpace(string(p)); strings.HasPrefix(text, "panic") {
		l.Error("SMTP session failed", "err", text)
	} else {
		l.Debug("SMTP connection ended", "err", text)
	}
	return len(p), nil
}

// smtpListener accepts smtpConns.
type smtpListener struct {
	net.Listener
	stopping context.Context
}

// Accept implements net.Listener.
func (l smtpListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &smtpConn{c, l.stopping}, nil
}

// smtpConn is a connection that reads nothing once the server stops, but can still answer.
type smtpConn struct {
	net.Conn
	stopping context.Context
}

// Read implements net.Conn. It never returns io.EOF, which go-smtp takes for the end of a BDAT chunk. TLS
// above it still does, if the client ends that in order.
func (c *smtpConn) Read(p []byte) (n int, err error) {
	err = until(c.stopping, c.SetReadDeadline, func() (err error) {
		n, err = c.Conn.Read(p)
		return err
	})
	if err == io.EOF {
		err = net.ErrClosed
	}
	return n, err
}

// NetConn returns the connection below, for inbound.SetIdle.
func (c *smtpConn) NetConn() net.Conn { return c.Conn }

// refusal returns an answer of SMTP. subject and detail end its enhanced code (RFC 3463).
func refusal(code, subject, detail int, format string, args ...any) *smtp.SMTPError {
	return &smtp.SMTPError{Code: code, EnhancedCode: smtp.EnhancedCode{code / 100, subject, detail},
		Message: fmt.Sprintf(format, args...)}
}

// reply returns the answer to the result of a command. Every error must pass it: go-smtp answers others than
// its own with 554, and the message bounces.
func (s *Server) reply(err error) error {
	var answer *smtp.SMTPError
	if err == nil {
		return nil
	}
	if errors.As(err, &answer) {
		return answer
	}
	code, status := mail.Reply(err)
	for _, kind := range []error{mail.ErrNoUser, mail.ErrTooBig, mail.ErrQuota} {
		if errors.Is(err, kind) {
			return refusal(code, status[1], status[2], "%v", kind)
		}
	}
	s.Env.Warn("a message was not accepted; its sender will try again", "err", err)
	return refusal(code, status[1], status[2], "the message cannot be accepted now: try again later")
}

// ask runs the work of a command as a task of the node, where a broken invariant is noticed.
func (s *Server) ask(f func(context.Context) error) error {
	ctx, cancel := s.Env.WithTimeout(s.Env.Background(), storeMax)
	defer cancel()
	g := rt.NewGroup(s.Env, ctx)
	g.Go("mail command", f)
	return g.Wait()
}

// receive reads a message, and gives it to use. Its memory counts against the share of a client meanwhile.
func (s *Server) receive(client limit.Client, r io.Reader, use func(context.Context, []byte) error) error {
	var pieces [][]byte
	defer func() { s.memory.Release(client, int64(len(pieces))*memoryStep) }()
	var err error
	for err == nil {
		if !s.memory.TryShare(client, memoryStep) {
			return refusal(452, 3, 1, "too many messages are arriving: try again later")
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
		return refusal(554, 6, 0, "a line of the message is too long")
	case err != io.EOF:
		return err
	}
	message := bytes.Join(pieces, nil)
	clear(pieces)
	return s.ask(func(ctx context.Context) error { return use(ctx, message) })
}
