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

	"granary/core/store/identity"
)

// Scope is the permission level of an admin token. Each scope includes all lower scopes.
type Scope uint8

// The scopes, from lowest to highest. Each route declares the scope that it requires.
const (
	ScopeNone    Scope = iota + 1 // no token is needed
	ScopeMetrics                  // /metrics
	ScopeRead                     // all state except secrets
	ScopeKeys                     // buckets and access keys, including secrets
	ScopeAdmin                    // all operations

	// ScopeUser is outside this order. Every person who has signed in has it, and no admin token does.
	ScopeUser
)

// Scopes lists the names of the token scopes, from lowest to highest.
var Scopes = []string{"metrics", "read", "keys", identity.AdminScope}

// String returns the name of the scope.
func (s Scope) String() string {
	return slices.Concat([]string{"", "none"}, Scopes, []string{"user"})[s]
}

// ParseScope parses the name of a token's scope.
func ParseScope(name string) (Scope, error) {
	i := slices.Index(Scopes, name)
	if i < 0 {
		return 0, badRequest("invalid scope %.40q: want one of %s", name, strings.Join(Scopes, ", "))
	}
	return ScopeMetrics + Scope(i), nil
}

// WithoutAuth returns a handler that serves all requests without a token, for listeners that only the node's
// owner can reach.
func (h *Handler) WithoutAuth() http.Handler { return h.mux }

// WithTokenAuth returns a handler that requires a bearer token with the scope of the route. Programs on the same
// machine can read the metrics that name no bucket without a token.
func (h *Handler) WithTokenAuth() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, pattern := h.mux.Handler(r)
		needed := cmp.Or(h.scopes[pattern], ScopeAdmin)
		token, err := h.authorize(r, needed)
		if r = withRequestToken(r, token); err != nil {
			h.denyRequest(w, r, toError(err))
			return
		}
		if needed == ScopeNone {
			r.Body = http.MaxBytesReader(w, r.Body, openBodyMax)
		} else if r.ContentLength != 0 {
			r.Body = h.reauthorizeOnRead(r, needed, r.Body)
		}
		h.mux.ServeHTTP(w, r)
	})
}

// reauthorizeOnRead wraps a body so that reads fail with an *Error once the request's token is no longer valid.
// Otherwise a client could start a request and complete it long after its token was revoked.
func (h *Handler) reauthorizeOnRead(r *http.Request, needed Scope, body io.ReadCloser) io.ReadCloser {
	if requestToken(r).Name == "" {
		return body
	}
	return reauthorizingBody{body, h, r, needed}
}

type reauthorizingBody struct {
	io.ReadCloser
	h      *Handler
	r      *http.Request
	needed Scope
}

// Read reads from the body and then checks the request's token again. If the token is no longer valid, it
// discards the data and returns an *Error.
func (b reauthorizingBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if _, refused := b.h.authorize(b.r, b.needed); refused != nil {
		return 0, toError(refused)
	}
	return n, err
}

// denyRequest records a rejected request in the audit log and writes the error response.
func (h *Handler) denyRequest(w http.ResponseWriter, r *http.Request, e *Error) {
	h.auditRequest(r, requestToken(r).Name != "", e)
	if e.Status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	writeJSON(w, nil, e)
}

// tokenContextKey is the context key for the token of a request.
type tokenContextKey struct{}

func withRequestToken(r *http.Request, t identity.AdminToken) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), tokenContextKey{}, t))
}

// requestToken returns the token that authorized a request, or the zero Token if none was required.
func requestToken(r *http.Request) identity.AdminToken {
	t, _ := r.Context().Value(tokenContextKey{}).(identity.AdminToken)
	return t
}

// hasScope reports whether an authorized request has at least the given scope. Requests over the local socket
// have every scope.
func hasScope(r *http.Request, needed Scope) bool {
	t, guarded := r.Context().Value(tokenContextKey{}).(identity.AdminToken)
	has, _ := ParseScope(t.Scope)
	return !guarded || has >= needed
}

// bearerSecret returns the unverified bearer token in a request's Authorization header, or "" if there is
// none.
func bearerSecret(r *http.Request) string {
	scheme, secret, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return ""
	}
	return secret
}

// authorize looks up the token of a request and checks that it has the required scope.
func (h *Handler) authorize(r *http.Request, needed Scope) (t identity.AdminToken, err error) {
	secret := bearerSecret(r)
	if needed == ScopeNone || needed == ScopeMetrics && secret == "" && isLocalRequest(r) {
		return t, nil
	}
	if secret == "" {
		return t, errUnauthorized()
	}
	if h.Accounts != nil && identity.IsConsoleBearer(secret) {
		return h.authorizePerson(r, needed)
	}
	t, isSession := h.sessions.find(secret, false)
	if !isSession {
		t, err = h.Keys.Token(secret)
	}
	if !isSession && err == nil && needed > ScopeRead { // the token may have been revoked on another node
		if err = h.Buckets.AwaitLease(r.Context()); err == nil {
			t, err = h.Keys.Token(secret)
		}
	}
	if errors.Is(err, identity.ErrNoSuchToken) {
		return identity.AdminToken{}, errUnauthorized()
	}
	if err != nil {
		return t, err
	}
	if needed == ScopeUser {
		return t, errNotPerson()
	}
	if has, err := ParseScope(t.Scope); err != nil || has < needed {
		return t, &Error{Status: http.StatusForbidden, Code: "forbidden",
			Message: fmt.Sprintf("token %s has scope %s, but this request requires %s", t.Name, t.Scope, needed),
			Hint:    "create a token with that scope: granary token create NAME --scope " + needed.String()}
	}
	return t, nil
}

func errUnauthorized() *Error {
	return &Error{Status: http.StatusUnauthorized, Code: "unauthorized",
		Message: "a valid bearer token is required",
		Hint:    "run granary token create on a cluster node, and set GRANARY_ADMIN_TOKEN to the printed token"}
}

// forwardingHeaders lists the headers that mark a request as sent by a web page or proxy on behalf of another
// party.
var forwardingHeaders = []string{"Origin", "Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Real-Ip"}

// isLocalRequest reports whether a request comes directly from a program on this machine and is addressed to
// a loopback host. The host check prevents DNS rebinding, where a web page in a local browser reaches the
// port through its own domain name.
func isLocalRequest(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil || !from.Addr().Unmap().IsLoopback() ||
		slices.ContainsFunc(forwardingHeaders, func(name string) bool { return r.Header.Get(name) != "" }) {
		return false
	}
	return isLoopbackHost(r.Host)
}

func isLoopbackHost(hostPort string) bool {
	host := (&url.URL{Host: hostPort}).Hostname()
	at, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && at.IsLoopback()
}
