package imap

import (
	"context"
	"net/netip"

	"granary/core/lib/limit"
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

const (
	// sessionsMax is how many connections one user may have at a server.
	sessionsMax = 50
	// memoryMin is the least size of each budget of memory, in bytes.
	memoryMin = 256 << 20
)

// Server serves IMAP. Safe for concurrent use.
type Server struct {
	env     rt.Env
	options Options
	// messageMax is the size of the longest message, in bytes.
	messageMax int64
	// transfers is the memory for large literals in both directions. Clients decide how long it is held, so
	// each user has a share, and nobody waits for it.
	transfers *limit.Semaphore
	// searches is the memory for the messages that SEARCH reads.
	searches *rt.Semaphore
	buffers  rt.Pool // of output

	lock  rt.Locker
	users map[string]*presence // by their address
}

// presence is what the sessions of a user share.
type presence struct {
	sessions int
	// searchTurn is held by the one task that may wait for Server.searches. So users take turns.
	searchTurn *rt.Mutex
}

// New returns a Server for the mail in a store.
func New(env rt.Env, store *mail.Store, o Options) *Server {
	if o.Login == nil {
		o.Login = func(ctx context.Context, _ Conn, address, password string) (*mail.Account, error) {
			return store.Login(ctx, address, password)
		}
	}
	memory := max(memoryMin, 4*store.MessageMax())
	return &Server{
		env: env, options: o, messageMax: store.MessageMax(),
		transfers: limit.NewSemaphore(env, memory), searches: rt.NewSemaphore(env, memory),
		buffers: env.NewPool(), lock: env.NewLock(), users: map[string]*presence{},
	}
}

// Serve serves one connection until the client leaves or ctx ends; then it says BYE. The caller closes the
// connection. The error is for a debug log: it is nil after LOGOUT, and when the client hangs up.
func (s *Server) Serve(ctx context.Context, conn Conn) error {
	session := newSession(ctx, s, conn)
	defer session.close()
	return session.end(session.serve())
}

// enter counts a session of a user. It returns nil if the user has too many.
func (s *Server) enter(user string) *presence {
	s.lock.Lock()
	defer s.lock.Unlock()
	p := s.users[user]
	if p == nil {
		p = &presence{searchTurn: rt.NewMutex(s.env)}
		s.users[user] = p
	} else if p.sessions == sessionsMax {
		return nil
	}
	p.sessions++
	return p
}

// leave undoes enter.
func (s *Server) leave(user string) {
	s.lock.Lock()
	defer s.lock.Unlock()
	if s.users[user].sessions--; s.users[user].sessions == 0 {
		delete(s.users, user)
	}
}
