package mail

import (
	"context"
	"errors"
	"math"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"granary/core/api/audit"
	"granary/core/fair"
	"granary/core/mail"
	"granary/core/rt"
	"granary/prod/inbound"
)

const (
	// A client may send failuresMax wrong passwords at once. One is forgiven after each failureCost.
	failuresMax = 10
	failureCost = time.Minute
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
	client := fair.Client{Address: inbound.Network(c.RemoteAddr()).String()}
	if local(c) { // such as webmail, whose users should not lock each other out
		client.Address = "local " + strings.ToLower(claimed)
	}
	var account *mail.Account
	err := s.guesses.try(ctx, client.Address, func() (err error) {
		ctx := fair.With(ctx, client)
		if err = s.Prepare(ctx); err == nil {
			account, err = s.Store.Login(ctx, address, password)
		}
		return err
	})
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

// guesses limits the wrong passwords of each client. Safe for concurrent use.
type guesses struct {
	failures *fair.Limiter
	mu       sync.Mutex
	turns    map[string]*turns // of the clients that are logging in
}

// turns lets a client have failuresMax passwords checked at a time.
type turns struct {
	running chan struct{}
	logins  int // that run or wait
}

func newGuesses(env rt.Env) *guesses {
	return &guesses{failures: fair.NewLimiter(env, 1, (failuresMax-1)*failureCost),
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
