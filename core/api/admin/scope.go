package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"granary/core/store/bucket"
)

// Scope is what a token allows. Each scope includes those before it.
type Scope uint8

// The scopes. A route names the one that it needs.
const (
	ScopeNone    Scope = iota + 1 // no token is needed
	ScopeMetrics                  // /metrics
	ScopeRead                     // the state of everything, without secrets
	ScopeKeys                     // buckets and access keys, with their secrets
	ScopeAdmin                    // everything
)

// Scopes are the names of the scopes of tokens, in order.
var Scopes = []string{"metrics", "read", "keys", "admin"}

// String returns the name.
func (s Scope) String() string { return append([]string{"", "none"}, Scopes...)[s] }

// ParseScope parses the name of a token's scope.
func ParseScope(name string) (Scope, error) {
	i := slices.Index(Scopes, name)
	if i < 0 {
		return 0, badRequest("%.40q is no scope: want one of %s", name, strings.Join(Scopes, ", "))
	}
	return ScopeMetrics + Scope(i), nil
}

// Trusted serves all requests without a token, for listeners that only the owner can reach.
func (h *Handler) Trusted() http.Handler { return h.mux }

// Guarded serves requests whose bearer token has the scope of their route. Programs of this machine need none
// for metrics.
func (h *Handler) Guarded() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, pattern := h.mux.Handler(r)
		needed := cmp.Or(h.scopes[pattern], ScopeAdmin)
		token, err := h.admit(r, needed)
		if r = withBearer(r, token); err != nil {
			h.refuse(w, r, refusal(err))
			return
		}
		if r.ContentLength != 0 {
			r.Body = h.whileAdmitted(r, needed, r.Body)
		}
		h.mux.ServeHTTP(w, r)
	})
}

// whileAdmitted returns a body whose reads fail with an *Error once the token of a request is not valid.
// Without it, a client could begin a request, and end it long after its token was deleted.
func (h *Handler) whileAdmitted(r *http.Request, needed Scope, body io.ReadCloser) io.ReadCloser {
	if bearerOf(r).Name == "" {
		return body
	}
	return admittedBody{body, h, r, needed}
}

type admittedBody struct {
	io.ReadCloser
	h      *Handler
	r      *http.Request
	needed Scope
}

// Read implements io.Reader.
func (b admittedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if _, refused := b.h.admit(b.r, b.needed); refused != nil {
		return 0, refusal(refused)
	}
	return n, err
}

// refuse answers a request that was not admitted.
func (h *Handler) refuse(w http.ResponseWriter, r *http.Request, e *Error) {
	h.note(r, bearerOf(r).Name != "", e)
	if e.Status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	answer(w, nil, e)
}

// bearer is the key of the token in the context of a request.
type bearer struct{}

func withBearer(r *http.Request, t bucket.Token) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), bearer{}, t))
}

// bearerOf returns the token that admitted a request; the zero one if it needed none.
func bearerOf(r *http.Request) bucket.Token {
	t, _ := r.Context().Value(bearer{}).(bucket.Token)
	return t
}

// hasScope reports whether an admitted request has a scope. One without a token came by the socket.
func hasScope(r *http.Request, needed Scope) bool {
	t, guarded := r.Context().Value(bearer{}).(bucket.Token)
	has, _ := ParseScope(t.Scope)
	return !guarded || has >= needed
}

// secretOf returns the bearer token that a request claims; empty if none.
func secretOf(r *http.Request) string {
	scheme, secret, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return ""
	}
	return secret
}

// admit finds the token of a request, and compares its scope with the needed one.
func (h *Handler) admit(r *http.Request, needed Scope) (t bucket.Token, err error) {
	if needed == ScopeNone || needed == ScopeMetrics && local(r) {
		return t, nil
	}
	secret := secretOf(r)
	if secret == "" {
		return t, errToken()
	}
	t, isSession := h.sessions.find(secret, false)
	if !isSession {
		t, err = h.Buckets.Token(secret)
	}
	if !isSession && err == nil && needed > ScopeRead { // it may have been deleted at another node
		if err = h.Buckets.Fresh(r.Context()); err == nil {
			t, err = h.Buckets.Token(secret)
		}
	}
	if errors.Is(err, bucket.ErrNoSuchToken) {
		return bucket.Token{}, errToken()
	}
	if err != nil {
		return t, err
	}
	if has, err := ParseScope(t.Scope); err != nil || has < needed {
		return t, &Error{Status: http.StatusForbidden, Code: "forbidden",
			Message: fmt.Sprintf("the token %s has the scope %s, and this needs %s", t.Name, t.Scope, needed),
			Hint:    "create another one: granary token create NAME --scope " + needed.String()}
	}
	return t, nil
}

func errToken() *Error {
	return &Error{Status: http.StatusUnauthorized, Code: "unauthorized",
		Message: "a valid bearer token is needed",
		Hint: "set GRANARY_ADMIN_TOKEN to a token that granary token create has printed, on a machine of " +
			"the cluster"}
}

// forwarded has the headers of requests that a web page or a proxy passes on for somebody else.
var forwarded = []string{"Origin", "Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Real-Ip"}

// local reports whether a program on this machine asks for itself, by an address of this machine. A page in a
// browser here may reach the port by a name of its own that leads to this machine.
func local(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil || !from.Addr().Unmap().IsLoopback() ||
		slices.ContainsFunc(forwarded, func(name string) bool { return r.Header.Get(name) != "" }) {
		return false
	}
	host := (&url.URL{Host: r.Host}).Hostname()
	at, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && at.IsLoopback()
}
