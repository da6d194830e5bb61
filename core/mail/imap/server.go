package imap

import (
	"context"

	"granary/core/lib/limit"
	"granary/core/mail"
	"granary/core/rt"
)

// Conn is a client connection. One Read and one Write may run concurrently. The other methods are never
// called concurrently with any method.
type Conn interface {
	// Read is like io.Reader's Read but fails when ctx is done, which is how the server enforces timeouts.
	// After a failed Read the server stops reading, but may still write a final response.
	Read(ctx context.Context, p []byte) (int, error)
	// Write sends all of p immediately, flushing the compressor if there is one. It fails when ctx is done.
	Write(ctx context.Context, p []byte) error
	// Secure reports whether passwords may be sent, which requires TLS or a client on the same machine.
	Secure() bool
	// CanStartTLS reports whether a certificate is configured and TLS is not active yet.
	CanStartTLS() bool
	// StartTLS performs the TLS handshake. The server discards its buffered plaintext input, and the Conn
	// must do the same.
	StartTLS(ctx context.Context) error
	// Compress enables DEFLATE (RFC 1951) in both directions. The server calls it at most once, after login.
	// ahead holds the start of the client's compressed stream, which the server has already read.
	Compress(ahead []byte)
}

// Options configures a Server. The zero value is valid.
type Options struct {
	// Login, if not nil, is called instead of mail.Store.Login, so that the caller can audit, delay or deny
	// logins. mail.ErrPassword is reported to the client as an authentication failure, and any other error as
	// a temporary failure.
	Login func(ctx context.Context, conn Conn, address, password string) (*mail.Account, error)
	// Version, if not empty, is returned by the ID command to authenticated clients.
	Version string
}

const (
	// sessionsMax is the maximum number of connections per user on one server.
	sessionsMax = 50
	// memoryMin is the minimum size of the transfer and search memory budgets, in bytes.
	memoryMin = 256 << 20
)

// Server is an IMAP server. It is safe for concurrent use.
type Server struct {
	env     rt.Env
	options Options
	// messageMax is the maximum message size in bytes.
	messageMax int64
	// transferMemory is the memory budget for large literals in both directions. Clients control how long it
	// is held, so each user is limited to a share and reservations never wait.
	transferMemory *limit.Semaphore
	// searchMemory is the memory budget for the messages loaded by SEARCH.
	searchMemory *rt.Semaphore
	buffers      rt.Pool // of *outputBuffer

	lock  rt.Locker
	users map[string]*userState // keyed by primary address
}

// userState is the state shared by all of a user's sessions on this server.
type userState struct {
	sessions int
	// searchMutex allows only one of the user's tasks to wait for Server.searchMemory, which keeps that queue
	// fair between users.
	searchMutex *rt.Mutex
}

// New returns a Server for the mailboxes in store.
func New(env rt.Env, store *mail.Store, o Options) *Server {
	if o.Login == nil {
		o.Login = func(ctx context.Context, _ Conn, address, password string) (*mail.Account, error) {
			return store.Login(ctx, address, password)
		}
	}
	memory := max(memoryMin, 4*store.MessageMax())
	return &Server{
		env:            env,
		options:        o,
		messageMax:     store.MessageMax(),
		transferMemory: limit.NewSemaphore(env, memory),
		searchMemory:   rt.NewSemaphore(env, memory),
		buffers:        env.NewPool(),
		lock:           env.NewLock(),
		users:          map[string]*userState{},
	}
}

// Serve handles one connection until the client disconnects, or until ctx is done, in which case it sends
// BYE. The caller must close the connection. The returned error is meant for debug logging, and is nil after
// LOGOUT or a client disconnect.
func (s *Server) Serve(ctx context.Context, conn Conn) error {
	session := newSession(ctx, s, conn)
	defer session.close()
	return session.endSession(session.serveCommands())
}

// addSession registers a session of the user. It returns nil if the user already has sessionsMax sessions.
func (s *Server) addSession(user string) *userState {
	s.lock.Lock()
	defer s.lock.Unlock()
	p := s.users[user]
	if p == nil {
		p = &userState{searchMutex: rt.NewMutex(s.env)}
		s.users[user] = p
	} else if p.sessions == sessionsMax {
		return nil
	}
	p.sessions++
	return p
}

// removeSession unregisters a session that addSession registered.
func (s *Server) removeSession(user string) {
	s.lock.Lock()
	defer s.lock.Unlock()
	s.users[user].sessions--
	if s.users[user].sessions == 0 {
		delete(s.users, user)
	}
}
