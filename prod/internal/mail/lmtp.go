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
	"granary/prod/internal/network/inbound"
)

// newLMTP returns the LMTP server (RFC 2033). It accepts lines of any length, because a rejection would
// bounce mail that the MTA has already accepted.
func (s *Server) newLMTP() *smtp.Server {
	server := s.newSMTP(func(c *smtp.Conn) (smtp.Session, error) {
		via := "from " + addressLiteral(remoteIP(c.Conn())) + " by " + s.Host + " with LMTP"
		return &lmtpSession{
			localTransaction: localTransaction{server: s, via: via},
			conn:             c.Conn().(*lmtpConn),
		}, nil
	})
	server.LMTP, server.MaxLineLength = true, int(s.Store.MessageMax())
	return server
}

// admitLMTP accepts only clients that are allowed to deliver mail. It rejects other clients without reading from them.
func (s *Server) admitLMTP(c net.Conn) net.Conn {
	from := remoteIP(c)
	if isLocalConn(c) || slices.ContainsFunc(s.LMTPFrom, func(p netip.Prefix) bool { return p.Contains(from) }) {
		return newLMTPConn(&interruptibleSMTPConn{c, s.stopping})
	}
	s.Env.Warn("LMTP client rejected; add its network to mail.lmtp_from to allow it", "from", from)
	fmt.Fprintf(c, "421 4.7.1 %v is not allowed to deliver mail: see mail.lmtp_from\r\n", from)
	c.Close()
	return nil
}

// addressLiteral formats a client's IP address as an SMTP address literal (RFC 5321 §4.1.3).
func addressLiteral(a netip.Addr) string {
	switch {
	case a.Is4():
		return "[" + a.String() + "]"
	case a.Is6():
		return "[IPv6:" + a.String() + "]"
	}
	return "localhost"
}

// lmtpSession implements smtp.LMTPSession. During a transaction, its connection cannot be evicted to make
// room for new connections.
type lmtpSession struct {
	localTransaction
	conn *lmtpConn
}

// Mail implements smtp.Session.
func (l *lmtpSession) Mail(from string, o *smtp.MailOptions) error {
	inbound.SetIdle(l.conn, false)
	return l.localTransaction.Mail(from, o)
}

// Reset implements smtp.Session.
func (l *lmtpSession) Reset() {
	inbound.SetIdle(l.conn, true)
	l.localTransaction.Reset()
}

// LMTPData implements smtp.LMTPSession.
func (l *lmtpSession) LMTPData(r io.Reader, status smtp.StatusCollector) error {
	s, e := l.server, l.currentEnvelope()
	if _, chunked := r.(*io.PipeReader); !chunked { // go-smtp passes the chunks of BDAT through a pipe
		data := &dataReader{in: l.conn.in, remaining: s.Store.MessageMax()}
		defer l.conn.finishData(data)
		r = data
	}
	return s.toSMTPError(s.receiveMessage(limit.Client{}, r, func(ctx context.Context, message []byte) error {
		return s.deliverToAll(ctx, e, message, func(i int, err error) { status.SetStatus(e.to[i].address, err) })
	}))
}

// Data implements smtp.Session. It is unused, because go-smtp calls LMTPData for LMTP.
func (l *lmtpSession) Data(io.Reader) error { return smtpError(451, 3, 0, "this is an LMTP server") }

// Logout implements smtp.Session.
func (l *lmtpSession) Logout() error { return nil }
