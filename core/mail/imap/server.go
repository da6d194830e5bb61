package imap

import (
	"context"
	"errors"
	"net/netip"

	"granary/core/mail"
	"granary/core/rt"
)

// Conn is the connection of one client. One Read and one Write may run at the same time; all else is called
// alone.
type Conn interface {
	// Read is that of io.Reader, but fails when ctx ends: time-outs are the server's. After a Read that
	// failed the server reads no more, but it may still write a last line.
	Read(ctx context.Context, p []byte) (int, error)
	// Write sends all of p without delay, also through a compressor. It fails when ctx ends.
	Write(ctx context.Context, p []byte) error
	// Remote returns the client's address; zero if it has none.
	Remote() netip.Addr
	// Secure reports whether a password may be sent: TLS is on, or the client is on this machine.
	Secure() bool
	// CanStartTLS reports whether there is a certificate, and TLS is not on yet.
	CanStartTLS() bool
	// StartTLS makes the handshake. The server drops what it has read ahead; a Conn must do the same.
	StartTLS(ctx context.Context) error
	// Compress turns on DEFLATE (RFC 1951) in both directions. The server calls it at most once, after a
	// login. The stream from the client begins with ahead, which the server has read already.
	Compress(ahead []byte)
}

// Options are the settings of a Server. The zero value is usable.
type Options struct {
	// Login stands in for Store.Login, so that the caller can audit logins, and delay or refuse them. The
	// client learns of mail.ErrPassword; any other error tells it to try later. Nil: Store.Login.
	Login func(ctx context.Context, conn Conn, address, password string) (*mail.Account, error)
	// Version is told by the command ID to users who are logged in. Empty: none.
	Version string
}

// Server serves IMAP. Safe for concurrent use.
type Server struct{}

// New returns a Server for the mail in a store.
func New(env rt.Env, store *mail.Store, o Options) *Server { return &Server{} }

// Serve serves one connection until the client leaves or ctx ends; then it says BYE. The caller closes the
// connection. The error is for a debug log: it is nil after LOGOUT, and when the client hangs up.
func (s *Server) Serve(ctx context.Context, conn Conn) error { return errors.New("to do") }
