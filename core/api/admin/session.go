package admin

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"
	"slices"
	"time"

	"granary/core/rt"
	"granary/core/store/identity"
)

// Limits for console sessions.
const (
	// SignInLinkLifetime is how long a single-use sign-in link stays valid.
	SignInLinkLifetime = 10 * time.Minute
	// SessionLifetime is how long a console session lasts after sign-in.
	SessionLifetime = 12 * time.Hour
	// sessionsMax limits the total number of links and sessions. The oldest is evicted first.
	sessionsMax = 64
)

// SignInLinkRequest is a request for a console sign-in link.
type SignInLinkRequest struct {
	Scope string `json:"scope"` // read, keys or admin
}

// ExpiringURL is an expiring URL that carries its own authorization: a sign-in link or a presigned URL.
type ExpiringURL struct {
	URL     string    `json:"url"`
	Expires time.Time `json:"expires"`
}

// session is a console token that is kept only in this node's memory, so that operators can sign in even when
// the cluster has no quorum.
type session struct {
	token  identity.AdminToken
	hash   [sha256.Size]byte // hash of the secret
	isLink bool              // the secret can only be exchanged for a session
	expiry time.Duration
}

// sessionStore holds a node's sign-in links and sessions. It is safe for concurrent use.
type sessionStore struct {
	env  rt.Env
	lock rt.Locker
	list []session // oldest first
}

// add creates a sign-in link or a session, and returns its token with the secret.
func (s *sessionStore) add(scope string, link bool, valid time.Duration) Token {
	secret := base64.RawURLEncoding.EncodeToString(s.env.Secret(32))
	hash, now := sha256.Sum256([]byte(secret)), s.env.Wall()
	t := identity.AdminToken{Name: fmt.Sprintf("console-%.3x", hash), Scope: scope, Created: now,
		Expires: now.Add(valid)}
	s.lock.Lock()
	defer s.lock.Unlock()
	s.list = append(s.list[max(0, len(s.list)+1-sessionsMax):], session{t, hash, link, s.env.Now() + valid})
	out := tokenOf(t)
	out.Secret = secret
	return out
}

// find returns the session or sign-in link for a secret. Finding a link consumes it.
func (s *sessionStore) find(secret string, link bool) (t identity.AdminToken, ok bool) {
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

func (s *sessionStore) removeIf(match func(session) bool) {
	s.lock.Lock()
	defer s.lock.Unlock()
	s.list = slices.DeleteFunc(s.list, match)
}

// createSignInLink creates a sign-in link. Requests with a token are rejected, because the session would outlive
// the token's revocation.
func (h *Handler) createSignInLink(r request, in SignInLinkRequest) (ExpiringURL, error) {
	if requestToken(r.http).Name != "" {
		return ExpiringURL{}, &Error{Status: http.StatusConflict, Code: "not_local",
			Message: "sign-in links can be created only on the node's own machine",
			Hint:    "run granary console on that machine, or enter your token on the console's sign-in page"}
	}
	if scope, err := ParseScope(in.Scope); err != nil || scope < ScopeRead {
		return ExpiringURL{}, badRequest("scope %.40q: want read, keys or admin", in.Scope)
	}
	if h.Console.URL == "" {
		return ExpiringURL{}, errNoConsole()
	}
	t := h.sessions.add(in.Scope, true, SignInLinkLifetime)
	// browsers do not send the fragment to the server
	return ExpiringURL{h.Console.URL + "/#sign-in?code=" + t.Secret, t.Expires}, nil
}

// signIn exchanges the code of a sign-in link, sent as a bearer token, for a session. It does not read the
// body, because the route is open to unauthenticated clients.
func (h *Handler) signIn(w http.ResponseWriter, r *http.Request, _ NoBody) error {
	link, ok := h.sessions.find(bearerSecret(r), true)
	if !ok {
		return &Error{Status: http.StatusUnauthorized, Code: "unauthorized",
			Message: "this link was used already, or has expired"}
	}
	t := h.sessions.add(link.Scope, false, SessionLifetime)
	h.auditRequest(withRequestToken(r, identity.AdminToken{Name: t.Name}), true, nil)
	writeJSON(w, t, nil)
	return nil
}

func (h *Handler) currentToken(r request, _ NoBody) (Token, error) {
	return tokenOf(requestToken(r.http)), nil
}

func (h *Handler) signOut(r request, _ NoBody) (EmptyResponse, error) {
	if identity.IsConsoleBearer(bearerSecret(r.http)) {
		return asPerson((*Handler).endMySessions)(h, r, nil)
	}
	hash := sha256.Sum256([]byte(bearerSecret(r.http)))
	h.sessions.removeIf(func(s session) bool { return s.hash == hash })
	return EmptyResponse{}, nil
}

func (h *Handler) signOutAll(request, NoBody) (EmptyResponse, error) {
	h.sessions.removeIf(func(session) bool { return true })
	return EmptyResponse{}, nil
}
