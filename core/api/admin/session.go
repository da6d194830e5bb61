package admin

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"
	"slices"
	"time"

	"granary/core/rt"
	"granary/core/store/bucket"
)

// Limits of the console's sessions.
const (
	// LinkValid is how long a sign-in link waits for its one use.
	LinkValid = 10 * time.Minute
	// SessionValid is how long the session lasts that a link begins.
	SessionValid = 12 * time.Hour
	// sessionsMax bounds links and sessions together. The oldest one makes room.
	sessionsMax = 64
)

// NewLink asks for a link that signs in to the console.
type NewLink struct {
	Scope string `json:"scope"`
}

// Link is a URL that lets its bearer do something.
type Link struct {
	URL     string    `json:"url"`
	Expires time.Time `json:"expires"`
}

// session is a token that only this node knows, in memory. So operators can sign in without a quorum, when
// they need it most.
type session struct {
	token bucket.Token
	hash  [sha256.Size]byte // of the secret
	link  bool              // the secret only begins a session
	end   time.Duration
}

// sessions has the links and sessions of a node. Safe for concurrent use.
type sessions struct {
	env  rt.Env
	lock rt.Locker
	list []session // the oldest first
}

// add makes a link or a session, and returns it with its secret.
func (s *sessions) add(scope string, link bool, valid time.Duration) Token {
	secret := base64.RawURLEncoding.EncodeToString(s.env.Secret(32))
	hash, now := sha256.Sum256([]byte(secret)), s.env.Wall()
	t := bucket.Token{Name: fmt.Sprintf("console-%.3x", hash), Scope: scope, Created: now,
		Expires: now.Add(valid)}
	s.lock.Lock()
	defer s.lock.Unlock()
	s.list = append(s.list[max(0, len(s.list)+1-sessionsMax):], session{t, hash, link, s.env.Now() + valid})
	out := tokenOf(t)
	out.Secret = secret
	return out
}

// find returns the session, or the link, of a secret. A link is found once.
func (s *sessions) find(secret string, link bool) (t bucket.Token, ok bool) {
	hash := sha256.Sum256([]byte(secret))
	s.remove(func(one session) bool {
		if s.env.Now() >= one.end {
			return true
		}
		if one.hash != hash || one.link != link {
			return false
		}
		t, ok = one.token, true
		return link
	})
	return t, ok
}

func (s *sessions) remove(which func(session) bool) {
	s.lock.Lock()
	defer s.lock.Unlock()
	s.list = slices.DeleteFunc(s.list, which)
}

// createLink makes a sign-in link. No token may, since the session would outlast its revocation.
func (h *Handler) createLink(r request, in NewLink) (Link, error) {
	if bearerOf(r.http).Name != "" {
		return Link{}, &Error{Status: http.StatusConflict, Code: "not_local",
			Message: "sign-in links are made only on the node's own machine",
			Hint:    "run granary console there, or enter your token on the console's first page"}
	}
	if scope, err := ParseScope(in.Scope); err != nil || scope < ScopeRead {
		return Link{}, badRequest("scope %.40q: want read, keys or admin", in.Scope)
	}
	if h.Console.URL == "" {
		return Link{}, &Error{Status: http.StatusConflict, Code: "no_console",
			Message: "this node serves no console",
			Hint:    `write listen = "127.0.0.1:3903" under [admin] in its granary.toml, and restart it`}
	}
	t := h.sessions.add(in.Scope, true, LinkValid)
	return Link{h.Console.URL + "/#sign-in?code=" + t.Secret, t.Expires}, nil // browsers send no fragments
}

// signIn takes the code of a link as a bearer token, and answers with a session. It reads no body, since
// anybody may ask.
func (h *Handler) signIn(w http.ResponseWriter, r *http.Request) {
	link, ok := h.sessions.find(secretOf(r), true)
	if !ok {
		h.refuse(w, r, &Error{Status: http.StatusUnauthorized, Code: "unauthorized",
			Message: "this link was used already, or has expired"})
		return
	}
	t := h.sessions.add(link.Scope, false, SessionValid)
	h.note(withBearer(r, bucket.Token{Name: t.Name}), true, nil)
	answer(w, t, nil)
}

func (h *Handler) ownToken(r request, _ none) (Token, error) { return tokenOf(bearerOf(r.http)), nil }

func (h *Handler) signOut(r request, _ none) (Done, error) {
	hash := sha256.Sum256([]byte(secretOf(r.http)))
	h.sessions.remove(func(s session) bool { return s.hash == hash })
	return Done{}, nil
}

func (h *Handler) signOutAll(request, none) (Done, error) {
	h.sessions.remove(func(session) bool { return true })
	return Done{}, nil
}
