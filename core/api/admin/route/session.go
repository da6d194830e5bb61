package route

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"slices"
	"time"

	"granary/core/rt"
	"granary/core/store/identity"
)

// Limits for console sessions.
const (
	// SignInLinkLifetime is how long a single-use sign-in link stays valid.
	SignInLinkLifetime = 10 * time.Minute
	// SessionLifetime is how long the session from a sign-in link lasts, and that of a person keeps its scope.
	SessionLifetime = identity.SessionLifetime
	// sessionsMax limits the total number of links and sessions. The oldest is evicted first.
	sessionsMax = 64
)

// session is a console token that is kept only in this node's memory, so that operators can sign in even when
// the cluster has no quorum.
type session struct {
	token  identity.AdminToken
	hash   [sha256.Size]byte // hash of the secret
	isLink bool              // the secret can only be exchanged for a session
	expiry time.Duration
}

// Sessions holds a node's sign-in links and sessions. It is safe for concurrent use.
type Sessions struct {
	env  rt.Env
	lock rt.Locker
	list []session // oldest first
}

// NewSessions returns an empty set of sessions.
func NewSessions(env rt.Env) *Sessions { return &Sessions{env: env, lock: env.NewLock()} }

// Add creates a sign-in link or a session, and returns its token and its secret.
func (s *Sessions) Add(scope string, link bool, valid time.Duration) (identity.AdminToken, string) {
	secret := base64.RawURLEncoding.EncodeToString(s.env.Secret(32))
	hash, now := sha256.Sum256([]byte(secret)), s.env.Wall()
	t := identity.AdminToken{
		Name:    fmt.Sprintf("console-%.3x", hash),
		Scope:   scope,
		Created: now,
		Expires: now.Add(valid),
	}
	s.lock.Lock()
	defer s.lock.Unlock()
	s.list = append(s.list[max(0, len(s.list)+1-sessionsMax):], session{t, hash, link, s.env.Now() + valid})
	return t, secret
}

// Find returns the session or sign-in link for a secret. Finding a link consumes it.
func (s *Sessions) Find(secret string, link bool) (t identity.AdminToken, ok bool) {
	hash := sha256.Sum256([]byte(secret))
	s.removeIf(func(one session) bool {
		if s.env.Now() >= one.expiry {
			return true
		}
		if one.hash != hash || one.isLink != link {
			return false
		}
		t, ok = one.token, true
		return link
	})
	return t, ok
}

// Remove ends the session with the given secret, if there is one.
func (s *Sessions) Remove(secret string) {
	hash := sha256.Sum256([]byte(secret))
	s.removeIf(func(one session) bool { return one.hash == hash })
}

// RemoveAll ends all sessions and sign-in links.
func (s *Sessions) RemoveAll() { s.removeIf(func(session) bool { return true }) }

func (s *Sessions) removeIf(match func(session) bool) {
	s.lock.Lock()
	defer s.lock.Unlock()
	s.list = slices.DeleteFunc(s.list, match)
}
