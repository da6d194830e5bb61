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
	"granary/core/mail"
	"granary/core/mail/imap"
	"granary/core/rt"
	"granary/prod/config"
)

// acceptPause is the wait after a listener has failed to accept, such as for lack of file descriptors.
const acceptPause = 100 * time.Millisecond

// Config says what a Server serves. Env and Store must be set.
type Config struct {
	Env   rt.Env
	Store *mail.Store
	// Host is the name of the server in greetings.
	Host string
	// Version is told to IMAP users who ask.
	Version string
	// TLS has the certificate. Nil: there is none, and only clients on this machine can log in.
	TLS *tls.Config
	// LMTPFrom are the networks beyond this machine that may deliver.
	LMTPFrom []netip.Prefix
	// Relay takes the messages that users send. Nil: they can write to users of this store only.
	Relay *Relay
	// Audit takes an entry for each login. Nil: nobody does.
	Audit audit.Sink
	// Prepare runs before each login and each look-up of a recipient. Nil: nothing does.
	Prepare func(context.Context) error
}

// Server serves the mail of a store. Safe for concurrent use.
type Server struct {
	Config
	imap       *imap.Server
	lmtp       *smtp.Server
	submission *smtp.Server
	guesses    *guesses         // by client
	memory     *limit.Semaphore // for messages in hand, in bytes
	relayed    *limit.Semaphore // transactions at the relay

	sessions   *rt.Group // the listeners, and the connections of IMAP
	background *rt.Group // the work of the store
	stopping   context.Context
	stop       context.CancelFunc

	accountGuesses *guesses // by account, for other machines
	familiar       familiarNetworks
}

// New returns a Server, and starts the background work of its store. Stop must follow.
func New(c Config) *Server {
	if c.Prepare == nil {
		c.Prepare = func(context.Context) error { return nil }
	}
	if c.Audit == nil {
		c.Audit = func(audit.Entry) {}
	}
	s := &Server{Config: c, guesses: newGuesses(c.Env, failuresMax),
		accountGuesses: newGuesses(c.Env, accountFailuresMax), relayed: limit.NewSemaphore(c.Env, relayedMax),
		memory:     limit.NewSemaphore(c.Env, max(memoryMin, memoryMessages*c.Store.MessageMax())),
		background: rt.NewGroup(c.Env, c.Env.Background())}
	s.stopping, s.stop = c.Env.WithCancel(c.Env.Background())
	s.sessions = rt.NewGroup(c.Env, s.stopping)
	s.imap = imap.New(c.Env, c.Store, imap.Options{Login: s.loginIMAP, Version: c.Version})
	s.lmtp, s.submission = s.newLMTP(), s.newSubmission()
	s.background.Keep("mail", c.Store.Run)
	return s
}

// Serve serves a protocol of package config at a listener, in the background. Stop closes the listener.
func (s *Server) Serve(protocol string, l net.Listener) {
	context.AfterFunc(s.stopping, func() { l.Close() })
	s.sessions.Go(protocol, func(ctx context.Context) error {
		l := patient{l, s}
		switch protocol {
		case config.LMTP:
			return s.lmtp.Serve(smtpListener{lmtpListener{l, s}, s.stopping})
		case config.Submission:
			return s.submission.Serve(smtpListener{l, s.stopping})
		case config.Submissions:
			return s.submission.Serve(tls.NewListener(smtpListener{l, s.stopping}, s.TLS))
		}
		return s.acceptIMAP(l, protocol == config.IMAPS)
	})
}

// patient is a listener whose Accept fails only when it is closed.
type patient struct {
	net.Listener
	server *Server
}

// Accept implements net.Listener.
func (l patient) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err == nil || errors.Is(err, net.ErrClosed) {
			return c, err
		}
		l.server.Env.Warn("a mail connection was not accepted", "err", err)
		if err := l.server.Env.Sleep(l.server.stopping, acceptPause); err != nil {
			return nil, err
		}
	}
}

// Stop accepts nothing more, and says goodbye to the clients. Messages that have arrived whole are delivered,
// until ctx ends. Stop reports an error if that cut something.
func (s *Server) Stop(ctx context.Context) error {
	s.stop()
	s.sessions.Wait() // its errors are those of closed listeners
	s.lmtp.Shutdown(ctx)
	s.submission.Shutdown(ctx)
	err := ctx.Err()
	s.background.Cancel()
	s.background.Wait()
	if err != nil {
		return fmt.Errorf("some deliveries of mail took too long and were cut: %w", err)
	}
	return nil
}

// addrOf returns the address of a client; zero at a Unix socket.
func addrOf(c net.Conn) netip.Addr {
	if a, ok := c.RemoteAddr().(*net.TCPAddr); ok {
		return a.AddrPort().Addr().Unmap().WithZone("")
	}
	return netip.Addr{}
}

// local reports whether a client is on this machine.
func local(c net.Conn) bool { return c.RemoteAddr().Network() == "unix" || addrOf(c).IsLoopback() }

// secure reports whether a password may be sent on a connection.
func secure(c net.Conn) bool {
	_, encrypted := c.(*tls.Conn)
	return encrypted || local(c)
}
