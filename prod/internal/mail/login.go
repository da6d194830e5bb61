package mail

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"granary/core/api/audit"
	"granary/core/lib/limit"
	"granary/core/lib/password"
	"granary/core/mail"
	"granary/core/rt"
	"granary/prod/internal/network/inbound"
)

const (
	// A client may send a burst of failuresMax wrong passwords, and then one per failureInterval.
	failuresMax     = 10
	failureInterval = time.Minute
	// accountFailuresMax is the burst of wrong passwords allowed for one account, summed over all client
	// addresses.
	accountFailuresMax = 50
	// knownNetworksMax is the number of client networks remembered per account.
	knownNetworksMax = 16
	// knownClientsMax is the number of results of clientName remembered per account.
	knownClientsMax = 16
	// addressMax is the maximum length of an email address (RFC 5321 §4.5.3.1).
	addressMax = 254
)

// errTooManyFailures means that a login was rate limited without checking its password.
var errTooManyFailures = errors.New("too many failed logins: try again in a minute")

// logIn authenticates a user on a connection and records the attempt in the audit log. After a successful
// login, the connection cannot be evicted to make room for new connections.
//
// Errors: mail.ErrPassword. Any other error is temporary.
func (s *Server) logIn(ctx context.Context, protocol string, c remoteEnd, address, secret string) (
	*mail.Account, error) {
	claimed := address[:min(len(address), addressMax)]
	account, err := s.checkPassword(ctx, c, address, secret)
	e := audit.Entry{API: protocol, From: c.RemoteAddr().String(), Key: claimed, Operation: "Login"}
	switch {
	case err == nil:
		e.Status, e.Verified = http.StatusOK, true
		if conn, ok := c.(net.Conn); ok {
			inbound.SetIdle(conn, false)
		}
	case errors.Is(err, mail.ErrPassword):
		e.Status, e.Error = http.StatusUnauthorized, "WrongPassword"
	case errors.Is(err, errTooManyFailures):
		e.Status, e.Error = http.StatusTooManyRequests, "TooManyFailures"
	default:
		e.Status, e.Error = http.StatusServiceUnavailable, "Unavailable"
		s.Env.Warn("mail login could not be verified", "err", err)
	}

	s.Audit(e)
	s.Env.Count("mail_logins_total", 1, "protocol", protocol, "status", strconv.Itoa(e.Status))
	return account, err
}

// checkPassword authenticates a user, subject to the per-client and per-account limits on failed logins.
func (s *Server) checkPassword(ctx context.Context, c remoteEnd, address, secret string) (
	account *mail.Account, err error) {
	network := password.GuesserNetwork(inbound.ClientNetwork(c.RemoteAddr()).String())
	verify := func(client string) (err error) {
		account, err = s.Store.Login(limit.WithClient(ctx, limit.Client{Address: client}), address, secret)
		return err
	}

	if isLocalConn(c) {
		err = s.checkLocalPassword(ctx, address, verify)
		return account, err
	}

	// A client that has logged in before has a budget of its own, which failures for other accounts cannot
	// use up. Anybody at the same IPv4 address or in the same /64 can spend it by naming the email address,
	// and can tell that it exists once the network's budget is exhausted.
	client, budget := clientName(c, address), network
	isKnownClient := s.knownClients.contains(client)
	if isKnownClient {
		budget = client
	}

	err = s.clientLimiter.attemptLogin(ctx, budget, func() error {
		user, _, err := s.loginFailureKey(limit.WithClient(ctx, limit.Client{Address: network}), address)
		switch {
		case err != nil:
			return err
		case !s.knownNetworks.Contains(user, network):
			err = s.accountLimiter.attemptLogin(ctx, user, func() error { return verify(network) })
		case isKnownClient:
			// Clients stay known after a change of the password. Their failures are summed, so that a former
			// holder of the password gains nothing from having used many /64s or email addresses.
			err = s.clientLimiter.attemptLogin(ctx, "known "+user+" "+network, func() error { return verify(network) })
		default:
			err = verify(network)
		}
		if err == nil {
			s.knownNetworks.Add(user, network)
			s.knownClients.add(user, client)
		}
		return err
	})
	return account, err
}

// clientName identifies the logins to an email address from one IPv4 address or IPv6 /64. It does not resolve aliases,
// because a client beyond its limit must not cause lookups in the directory.
func clientName(c remoteEnd, address string) string {
	normalized := mail.NormalizeAddress(address[:min(len(address), addressMax)])
	return inbound.ClientNetwork(c.RemoteAddr()).String() + " " + normalized
}

// knownClients remembers the clients that have most recently logged in to each account. Unlike
// password.KnownNetworks, it finds a client without knowing the account. It is safe for concurrent use.
type knownClients struct {
	mu     sync.Mutex
	all    map[string]bool
	byUser map[string][]string // least recently used first
}

func newKnownClients() *knownClients {
	return &knownClients{all: map[string]bool{}, byUser: map[string][]string{}}
}

func (k *knownClients) contains(client string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.all[client]
}

// add records a successful login. If the account has too many clients, it forgets the least recently used one.
func (k *knownClients) add(user, client string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	clients := slices.DeleteFunc(k.byUser[user], func(other string) bool { return other == client })
	if len(clients) == knownClientsMax {
		delete(k.all, clients[0])
		clients = clients[1:]
	}
	k.byUser[user] = append(clients, client)
	k.all[client] = true
}

// checkLocalPassword verifies a password received from the same machine, for example from webmail. Each
// account is rate limited as a separate client, so users cannot lock each other out. All nonexistent
// addresses share a single client's portion of the password hashing queue, which they could otherwise fill.
func (s *Server) checkLocalPassword(ctx context.Context, address string, verify func(client string) error) error {
	user, exists, err := s.loginFailureKey(ctx, address)
	if err != nil {
		return err
	}
	return s.clientLimiter.attemptLogin(ctx, "local "+user, func() error {
		if exists {
			return verify("local " + user)
		}
		if err := verify("local, unknown addresses"); !errors.Is(err, errLoginQueueFull) {
			return err
		}
		return mail.ErrPassword // the same result that an existing account would get at this point
	})
}

// loginFailureKey returns the key under which failed logins for an email address are counted. Nonexistent
// addresses also get a key, so that rate limiting reveals an account only to the networks from which it has
// logged in.
func (s *Server) loginFailureKey(ctx context.Context, address string) (user string, exists bool, err error) {
	if err = s.Prepare(ctx); err == nil {
		user, err = s.Store.UserID(ctx, address)
	}
	if errors.Is(err, mail.ErrNoUser) {
		return "unknown " + mail.NormalizeAddress(address[:min(len(address), addressMax)]), false, nil
	}
	return user, true, err
}

// failedLoginLimiter limits the rate of failed logins per client. It is safe for concurrent use.
type failedLoginLimiter struct {
	failures *password.GuessLimiter
	mu       sync.Mutex
	clients  map[string]*concurrentLoginSlots // clients with a login in progress
}

// concurrentLoginSlots limits one client to failuresMax concurrent password checks.
type concurrentLoginSlots struct {
	running chan struct{}
	logins  int // running or waiting
}

// newFailedLoginLimiter returns a limiter that allows a burst of failed logins, and then one per failureInterval.
func newFailedLoginLimiter(env rt.Env, burst int) *failedLoginLimiter {
	return &failedLoginLimiter{
		failures: password.NewGuessLimiter(env, burst, failureInterval),
		clients:  map[string]*concurrentLoginSlots{},
	}
}

// attemptLogin runs a password check unless the client has exceeded its limit of failures. Concurrent checks
// are all counted, so they lengthen the client's subsequent wait. They are not charged in advance, because a mail
// program opens many connections at once with the right password.
func (l *failedLoginLimiter) attemptLogin(ctx context.Context, client string, check func() error) error {
	t := l.adjustLoginCount(client, 1)
	defer l.adjustLoginCount(client, -1)
	select {
	case t.running <- struct{}{}:
		defer func() { <-t.running }()
	case <-ctx.Done():
		return ctx.Err()
	}

	if l.failures.IsExhausted(client) {
		return errTooManyFailures
	}
	err := check()
	// A correct, cached password bypasses the hashing queue, so a full queue also reveals a wrong guess and
	// counts as a failure.
	if errors.Is(err, mail.ErrPassword) || errors.Is(err, errLoginQueueFull) {
		l.failures.Charge(client)
	}
	return err
}

// adjustLoginCount adjusts the number of a client's logins in progress and returns the client's state.
func (l *failedLoginLimiter) adjustLoginCount(client string, logins int) *concurrentLoginSlots {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := l.clients[client]
	if t == nil {
		t = &concurrentLoginSlots{running: make(chan struct{}, failuresMax)}
		l.clients[client] = t
	}
	t.logins += logins
	if t.logins == 0 {
		delete(l.clients, client)
	}
	return t
}
