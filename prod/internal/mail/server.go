package mail

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/emersion/go-smtp"

	"granary/core/api/audit"
	"granary/core/lib/limit"
	"granary/core/lib/password"
	"granary/core/mail"
	"granary/core/mail/imap"
	"granary/core/rt"
	"granary/prod/internal/config"
	"granary/prod/internal/network/inbound"
)

// acceptRetryDelay is the delay after a failed Accept, for example when file descriptors are exhausted.
const acceptRetryDelay = 100 * time.Millisecond

// Config configures a Server. Env and Store are required.
type Config struct {
	Env   rt.Env
	Store *mail.Store
	// Host is the server's host name, used in greetings.
	Host string
	// Version is returned by the IMAP ID command.
	Version string
	// TLS provides the server certificate. If it is nil, only clients on the same machine can log in.
	TLS *tls.Config
	// LMTPFrom lists the networks, besides this machine, that may deliver mail over LMTP.
	LMTPFrom []netip.Prefix
	// Relay receives the messages that users submit. If it is nil, users can send only to other users of this
	// store.
	Relay *Relay
	// Audit, if not nil, receives an audit log entry for each login attempt.
	Audit audit.Sink
	// Prepare, if not nil, is called before each login and each recipient lookup.
	Prepare func(context.Context) error
}

// Server serves a mail store over IMAP, LMTP and SMTP submission. It is safe for concurrent use.
type Server struct {
	Config
	imap          *imap.Server
	lmtp          *smtp.Server
	submission    *smtp.Server
	clientLimiter *failedLoginLimiter // failed logins per client
	memory        *limit.Semaphore    // budget for messages in transit, in bytes
	relaySlots    *limit.Semaphore    // concurrent relay transactions

	sessions   *rt.Group // accept loops and IMAP connections
	background *rt.Group // the store's background maintenance
	stopping   context.Context
	stop       context.CancelFunc

	accountLimiter *failedLoginLimiter     // failed remote logins per account
	knownNetworks  *password.KnownNetworks // grouped by account
	knownClients   *knownClients           // results of clientName
}

// New returns a Server and starts its store's background maintenance. The caller must eventually call Stop.
func New(c Config) *Server {
	if c.Prepare == nil {
		c.Prepare = func(context.Context) error { return nil }
	}
	if c.Audit == nil {
		c.Audit = func(audit.Entry) {}
	}
	s := &Server{
		Config:         c,
		clientLimiter:  newFailedLoginLimiter(c.Env, failuresMax),
		accountLimiter: newFailedLoginLimiter(c.Env, accountFailuresMax),
		knownNetworks:  password.NewKnownNetworks(c.Env, knownNetworksMax),
		knownClients:   newKnownClients(),
		relaySlots:     limit.NewSemaphore(c.Env, relayTransactionsMax),
		memory:         limit.NewSemaphore(c.Env, max(memoryMin, memoryMessages*c.Store.MessageMax())),
		background:     rt.NewGroup(c.Env, c.Env.Background()),
	}
	s.stopping, s.stop = c.Env.WithCancel(c.Env.Background())
	s.sessions = rt.NewGroup(c.Env, s.stopping)
	s.imap = imap.New(c.Env, c.Store, imap.Options{Login: s.loginIMAP, Version: c.Version})
	s.lmtp, s.submission = s.newLMTP(), s.newSubmission()
	s.background.Keep("mail", c.Store.Run)
	return s
}

// Serve starts serving a protocol on a listener in the background. protocol is one of the mail protocol
// constants in package config. Stop closes the listener.
func (s *Server) Serve(protocol string, l net.Listener) {
	context.AfterFunc(s.stopping, func() { l.Close() })
	s.sessions.Go(protocol, func(ctx context.Context) error {
		interruptible := func(c net.Conn) net.Conn { return &interruptibleSMTPConn{c, s.stopping} }
		switch protocol {
		case config.LMTP:
			return s.lmtp.Serve(listener{l, s, s.admitLMTP})
		case config.Submission:
			return s.submission.Serve(listener{l, s, interruptible})
		case config.Submissions:
			return s.submission.Serve(tls.NewListener(listener{l, s, interruptible}, s.TLS))
		}
		return s.acceptIMAP(listener{l, s, func(c net.Conn) net.Conn { return c }}, protocol == config.IMAPS)
	})
}

// listener retries failed Accept calls until it is closed or the server stops.
type listener struct {
	net.Listener
	server *Server
	admit  func(net.Conn) net.Conn // wraps a new connection, or closes it and returns nil
}

// Accept implements net.Listener.
func (l listener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return nil, err
		case err != nil:
			l.server.Env.Warn("failed to accept mail connection", "err", err)
			if err := l.server.Env.Sleep(l.server.stopping, acceptRetryDelay); err != nil {
				return nil, err
			}
		default:
			c = l.admit(c)
			if c != nil {
				return c, nil
			}
		}
	}
}

// Stop closes the listeners and disconnects clients gracefully. Messages that were received completely are
// still delivered until ctx is done. Stop returns an error if ctx expired first.
func (s *Server) Stop(ctx context.Context) error {
	s.stop()
	s.sessions.Wait() // fails only because the listeners were closed
	s.lmtp.Shutdown(ctx)
	s.submission.Shutdown(ctx)
	err := ctx.Err()
	s.background.Cancel()
	s.background.Wait()
	if err != nil {
		return fmt.Errorf("shutdown timed out and interrupted mail deliveries: %w", err)
	}
	return nil
}

// remoteEnd is the client of a connection or of an HTTP request.
type remoteEnd interface{ RemoteAddr() net.Addr }

// remoteIP returns the client's IP address, or the zero Addr for a Unix socket.
func remoteIP(c remoteEnd) netip.Addr { return inbound.AddrOf(c.RemoteAddr()).WithZone("") }

// isLocalConn reports whether the client is on this machine.
func isLocalConn(c remoteEnd) bool {
	return c.RemoteAddr().Network() == "unix" || remoteIP(c).IsLoopback()
}

// isSecureConn reports whether a connection may carry passwords, which requires TLS or a local client.
func isSecureConn(c net.Conn) bool {
	_, encrypted := c.(*tls.Conn)
	return encrypted || isLocalConn(c)
}
