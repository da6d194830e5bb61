package mail

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"sync"
	"time"

	"github.com/klauspost/compress/flate"

	"granary/core/mail"
	"granary/core/mail/imap"
	"granary/prod/internal/config"
)

// handshakeTimeout is the time limit for a TLS handshake.
const handshakeTimeout = 30 * time.Second

// expiredDeadline is a time in the past, used as a deadline to interrupt blocked I/O.
var expiredDeadline = time.Unix(1, 0)

// acceptIMAP serves IMAP on a listener until it is closed. If implicit is true, connections start with a TLS
// handshake.
func (s *Server) acceptIMAP(l net.Listener, implicit bool) error {
	for {
		raw, err := l.Accept()
		if err != nil {
			return err
		}
		s.sessions.Go("imap", func(ctx context.Context) error {
			if err := s.serveIMAP(ctx, &imapConn{conn: raw, in: raw, tls: s.TLS}, implicit); err != nil {
				s.Env.Debug("IMAP connection ended", "from", raw.RemoteAddr(), "err", err)
			}
			return nil
		})
	}
}

func (s *Server) serveIMAP(ctx context.Context, c *imapConn, implicit bool) error {
	defer func() { c.conn.Close() }()
	if implicit {
		if err := c.StartTLS(ctx); err != nil {
			return err
		}
	}
	return s.imap.Serve(ctx, c)
}

func (s *Server) loginIMAP(ctx context.Context, c imap.Conn, address, password string) (
	*mail.Account, error) {
	return s.logIn(ctx, config.IMAP, c.(*imapConn).conn, address, password)
}

// imapConn adapts a network connection to imap.Conn, adding cancellation, STARTTLS and DEFLATE compression.
type imapConn struct {
	conn       net.Conn    // a *tls.Conn after StartTLS
	in         io.Reader   // conn, or a decompressor reading from conn
	tls        *tls.Config // nil if there is no certificate or TLS is already active
	compressed bool
}

// Read implements imap.Conn. It decompresses the input if compression is active, and is interrupted when ctx
// is done.
func (c *imapConn) Read(ctx context.Context, p []byte) (n int, err error) {
	err = runCancelableIO(ctx, c.conn.SetReadDeadline, func() (err error) {
		n, err = c.in.Read(p)
		return err
	})
	return n, err
}

// Write implements imap.Conn. It compresses p if compression is active, and is interrupted when ctx is done.
func (c *imapConn) Write(ctx context.Context, p []byte) error {
	if c.compressed {
		p = deflateBlocks(p)
	}
	return runCancelableIO(ctx, c.conn.SetWriteDeadline, func() error {
		_, err := c.conn.Write(p)
		return err
	})
}

// runCancelableIO runs a blocking read or write, and interrupts it by expiring the connection's deadline when
// ctx is done.
func runCancelableIO(ctx context.Context, setDeadline func(time.Time) error, transfer func() error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	interrupted := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		setDeadline(expiredDeadline)
		close(interrupted)
	})

	err := transfer()
	if stop() {
		return err
	}

	<-interrupted
	setDeadline(time.Time{})
	if err != nil {
		return ctx.Err()
	}
	return nil
}

// Secure reports whether the connection may carry passwords, which requires TLS or a client on this machine.
func (c *imapConn) Secure() bool { return isSecureConn(c.conn) }

// CanStartTLS implements imap.Conn.
func (c *imapConn) CanStartTLS() bool { return c.tls != nil }

// StartTLS implements imap.Conn.
func (c *imapConn) StartTLS(ctx context.Context) error {
	conn := tls.Server(c.conn, c.tls)
	c.conn = conn
	c.in = conn
	c.tls = nil
	conn.SetDeadline(time.Now().Add(handshakeTimeout))
	defer conn.SetDeadline(time.Time{})
	return conn.HandshakeContext(ctx)
}

// Compress enables DEFLATE in both directions. ahead holds compressed input that the server has already read
// from the connection.
func (c *imapConn) Compress(ahead []byte) {
	c.compressed = true
	c.in = newInflater(io.MultiReader(bytes.NewReader(bytes.Clone(ahead)), c.conn))
}

// compressors is a pool shared by all connections, because each flate.Writer takes almost a megabyte.
var compressors = sync.Pool{New: func() any {
	w, _ := flate.NewWriter(nil, flate.BestSpeed) // cannot fail for a valid level
	return w
}}

// deflateBlocks compresses p into self-contained DEFLATE blocks that end on a byte boundary, so the results
// of successive calls form one valid stream.
func deflateBlocks(p []byte) []byte {
	out := bytes.NewBuffer(make([]byte, 0, len(p)/2+64))
	w := compressors.Get().(*flate.Writer)
	defer compressors.Put(w)
	w.Reset(out)
	w.Write(p) // writing to a bytes.Buffer cannot fail
	w.Flush()
	return out.Bytes()
}
