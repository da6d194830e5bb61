package mail

import (
	"context"
	"errors"
	"math"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"granary/core/api/audit"
	"granary/core/fair"
	"granary/core/mail"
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
	account, err := s.check(fair.With(ctx, client), address, password)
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

// check checks a password, unless the client of ctx has sent too many wrong ones. Guesses that run at the
// same time are all counted, so the client waits longer afterwards.
func (s *Server) check(ctx context.Context, address, password string) (*mail.Account, error) {
	client := fair.Of(ctx).Address
	if _, ok := s.failures.Reserve(client, 0, 0); !ok {
		return nil, errGuessing
	}
	if err := s.Prepare(ctx); err != nil {
		return nil, err
	}
	account, err := s.Store.Login(ctx, address, password)
	if errors.Is(err, mail.ErrPassword) {
		s.failures.Reserve(client, int(failureCost.Seconds()), math.MaxInt64)
	}
	return account, err
}
