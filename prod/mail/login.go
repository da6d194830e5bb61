package mail

import (
	"context"
	"errors"
	"math"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"granary/core/api/audit"
	"granary/core/lib/limit"
	"granary/core/mail"
	"granary/core/rt"
	"granary/prod/inbound"
)

const (
	// A client may send failuresMax wrong passwords at once. One is forgiven after each failureCost.
	failuresMax = 10
	failureCost = time.Minute
	// accountFailuresMax is the same limit for one account, from all addresses together.
	accountFailuresMax = 50
	// familiarMax is how many addresses are remembered for each account.
	familiarMax = 16
	// addressMax is the length of the longest mail address (RFC 5321 §4.5.3.1).
	addressMax = 254
)

// errGuessing refuses a login without looking at its password.
var errGuessing = errors.New("too many wrong passwords: wait a minute")

// login logs a user in on a connection, and tells the audit. From then on new connections do not evict this
// one.
//
// Errors: mail.ErrPassword; after all others the client should try later.
func (s *Server) login(ctx context.Context, protocol string, c net.Conn, address, password string) (
	*mail.Account, error) {
	claimed := address[:min(len(address), addressMax)]
	account, err := s.checkPassword(ctx, c, address, password)
	e := audit.Entry{API: protocol, From: c.RemoteAddr().String(), Key: claimed, Operation: "Login"}
	switch {
	case err == nil:
		e.Status, e.Verified = http.StatusOK, true
		inbound.SetIdle(c, false)
	case errors.Is(err, mail.ErrPassword):
		e.Status, e.Error = http.StatusUnauthorized, "WrongPassword"
	case errors.Is(err, errGuessing):
		e.Status, e.Error = http.StatusTooManyRequests, "TooManyFailures"
	default:
		e.Status, e.Error = http.StatusServiceUnavailable, "Unavailable"
		s.Env.Warn("a mail login could not be checked", "err", err)
	}
	s.Audit(e)
	s.Env.Count("mail_logins_total", 1, "protocol", protocol, "status", strconv.Itoa(e.Status))
	return account, err
}

// checkPassword logs a user in, within the limits for wrong passwords.
func (s *Server) checkPassword(ctx context.Context, c net.Conn, address, password string) (
	account *mail.Account, err error) {
	network := inbound.Network(c.RemoteAddr()).String()
	verify := func(client string) (err error) {
		account, err = s.Store.Login(limit.With(ctx, limit.Client{Address: client}), address, password)
		return err
	}
	if local(c) {
		err = s.tryLocal(ctx, address, verify)
		return account, err
	}
	err = s.guesses.try(ctx, network, func() error {
		user, _, err := s.identify(limit.With(ctx, limit.Client{Address: network}), address)
		switch {
		case err != nil:
			return err
		case s.familiar.has(user, network):
			err = verify(network)
		default:
			err = s.accountGuesses.try(ctx, user, func() error { return verify(network) })
		}
		if err == nil {
			s.familiar.add(user, network)
		}
		return err
	})
	return account, err
}

// tryLocal verifies a password that arrived over loopback, such as from webmail. Each account counts as a
// client, so that users cannot lock each other out. All addresses without an account share one client's part
// of the queue for password checks, which they would otherwise fill.
func (s *Server) tryLocal(ctx context.Context, address string, verify func(client string) error) error {
	user, exists, err := s.identify(ctx, address)
	if err != nil {
		return err
	}
	return s.guesses.try(ctx, "local "+user, func() error {
		if exists {
			return verify("local " + user)
		}
		if err := verify("local, unknown addresses"); !errors.Is(err, errLoginsWait) {
			return err
		}
		return mail.ErrPassword // the same answer as an existing account gives meanwhile
	})
}

// identify returns the name under which the wrong passwords for a mail address are counted. An address
// without an account has one too, so that the limits do not reveal which accounts exist.
func (s *Server) identify(ctx context.Context, address string) (user string, exists bool, err error) {
	if err = s.Prepare(ctx); err == nil {
		user, err = s.Store.UserID(ctx, address)
	}
	if errors.Is(err, mail.ErrNoUser) {
		return "unknown " + strings.ToLower(address[:min(len(address), addressMax)]), false, nil
	}
	return user, true, err
}

// familiarNetworks remembers the networks from which each user last logged in. They are exempt from the limit
// of the account, so that guessing cannot lock out the user's own devices. Safe for concurrent use.
type familiarNetworks struct {
	mu     sync.Mutex
	byUser map[string][]string // the latest comes last
}

func (f *familiarNetworks) has(user, network string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Contains(f.byUser[user], network)
}

func (f *familiarNetworks) add(user, network string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.byUser == nil {
		f.byUser = map[string][]string{}
	}
	list := append(slices.DeleteFunc(f.byUser[user], func(n string) bool { return n == network }), network)
	f.byUser[user] = list[max(0, len(list)-familiarMax):]
}

// guesses limits the wrong passwords of each client. Safe for concurrent use.
type guesses struct {
	failures *limit.Limiter
	mu       sync.Mutex
	turns    map[string]*turns // of the clients that are logging in
}

// turns lets a client have failuresMax passwords checked at a time.
type turns struct {
	running chan struct{}
	logins  int // that run or wait
}

// newGuesses returns a limit of burst wrong passwords at once, and then one in each failureCost.
func newGuesses(env rt.Env, burst int) *guesses {
	return &guesses{failures: limit.NewLimiter(env, 1, time.Duration(burst-1)*failureCost),
		turns: map[string]*turns{}}
}

// try runs the check of a password, unless the client has sent too many wrong ones. Checks that run at the
// same time are all counted, so the client waits longer afterwards.
func (g *guesses) try(ctx context.Context, client string, check func() error) error {
	t := g.count(client, 1)
	defer g.count(client, -1)
	select {
	case t.running <- struct{}{}:
		defer func() { <-t.running }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if _, ok := g.failures.Reserve(client, 0, 0); !ok {
		return errGuessing
	}
	err := check()
	// A password that the store remembers needs no place in the queue. So a full queue refutes a guess, too.
	if errors.Is(err, mail.ErrPassword) || errors.Is(err, errLoginsWait) {
		g.failures.Reserve(client, int(failureCost.Seconds()), math.MaxInt64)
	}
	return err
}

// count adds to the logins of a client, and returns its turns.
func (g *guesses) count(client string, logins int) *turns {
	g.mu.Lock()
	defer g.mu.Unlock()
	t := g.turns[client]
	if t == nil {
		t = &turns{running: make(chan struct{}, failuresMax)}
		g.turns[client] = t
	}
	if t.logins += logins; t.logins == 0 {
		delete(g.turns, client)
	}
	return t
}
