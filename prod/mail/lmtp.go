package mail

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"

	"github.com/emersion/go-smtp"

	"granary/core/lib/limit"
	"granary/prod/inbound"
)

// newLMTP returns the server of LMTP (RFC 2033). It takes lines of any length, since a refusal would bounce
// mail that the MTA has accepted.
func (s *Server) newLMTP() *smtp.Server {
	server := s.newSMTP(func(c *smtp.Conn) (smtp.Session, error) {
		via := "from " + addressLiteral(addrOf(c.Conn())) + " by " + s.Host + " with LMTP"
		return &lmtpSession{delivery: delivery{server: s, via: via}, conn: c.Conn()}, nil
	})
	server.LMTP, server.MaxLineLength = true, int(s.Store.MessageMax())
	return server
}

// lmtpListener accepts only clients that may deliver. It reads nothing from others.
type lmtpListener struct {
	net.Listener
	server *Server
}

// Accept implements net.Listener.
func (l lmtpListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil || local(c) {
			return c, err
		}
		from := addrOf(c)
		if slices.ContainsFunc(l.server.LMTPFrom, func(p netip.Prefix) bool { return p.Contains(from) }) {
			return c, nil
		}
		l.server.Env.Warn("an LMTP client is refused: see mail.lmtp_from", "from", from)
		fmt.Fprintf(c, "421 4.7.1 %v may not deliver here: see mail.lmtp_from\r\n", from)
		c.Close()
	}
}

// addressLiteral returns the address of a client as SMTP writes it (RFC 5321 §4.1.3).
func addressLiteral(a netip.Addr) string {
	switch {
	case a.Is4():
		return "[" + a.String() + "]"
	case a.Is6():
		return "[IPv6:" + a.String() + "]"
	}
	return "localhost"
}

// lmtpSession implements smtp.LMTPSession. New connections do not evict it during a transaction.
type lmtpSession struct {
	delivery
	conn net.Conn
}

// Mail implements smtp.Session.
func (l *lmtpSession) Mail(from string, o *smtp.MailOptions) error {
	inbound.SetIdle(l.conn, false)
	return l.delivery.Mail(from, o)
}

// Reset implements smtp.Session.
func (l *lmtpSession) Reset() {
	inbound.SetIdle(l.conn, true)
	l.delivery.Reset()
}

// LMTPData implements smtp.LMTPSession.
func (l *lmtpSession) LMTPData(r io.Reader, status smtp.StatusCollector) error {
	s, e := l.server, l.envelope()
	return s.reply(s.receive(limit.Client{}, r, func(ctx context.Context, message []byte) error {
		return s.deliver(ctx, e, message, func(i int, err error) { status.SetStatus(e.to[i].address, err) })
	}))
}

// Data implements smtp.Session. go-smtp calls LMTPData instead.
func (l *lmtpSession) Data(io.Reader) error { return refusal(451, 3, 0, "this is an LMTP server") }

// Logout implements smtp.Session.
func (l *lmtpSession) Logout() error { return nil }
