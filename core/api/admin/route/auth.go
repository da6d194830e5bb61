package route

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"granary/core/api/redact"
	"granary/core/store/identity"
)

// Authenticator verifies the bearer tokens of requests: admin tokens, console sessions from sign-in links, and the
// sessions of people. It is safe for concurrent use.
type Authenticator struct {
	// Identities holds the admin tokens, and verifies the sessions of people.
	Identities *identity.Store
	Sessions   *Sessions
	// Origins lists the configured origins of the console.
	Origins []string
	// AwaitLease blocks until this node has seen all revocations that are older than a few seconds.
	AwaitLease func(context.Context) error
	// CatchUp blocks until this node has seen all changes of access that were acknowledged before the call.
	CatchUp func(context.Context) error
	// OwnBucketName is bucket.NameStore.OwnName.
	OwnBucketName func(ctx context.Context, name string) (string, error)
	// CheckRestored fails while the cluster is being restored from a backup.
	CheckRestored func() error
	// WithStretchedTimeout allows for the slowest link to another node. Only requests without a token use it.
	WithStretchedTimeout TimeoutFunc
}

// ReauthorizeOnRead wraps a body so that reads fail with an *Error once the request's token is no longer valid.
// Otherwise a client could start a request and complete it long after its token was revoked.
func (a *Authenticator) ReauthorizeOnRead(r *http.Request, needed Scope, body io.ReadCloser) io.ReadCloser {
	if TokenOf(r).Name == "" {
		return body
	}
	return reauthorizingBody{ReadCloser: body, auth: a, request: r, needed: needed}
}

type reauthorizingBody struct {
	io.ReadCloser
	auth    *Authenticator
	request *http.Request
	needed  Scope
}

// Read reads from the body and then checks the request's token again. If the token is no longer valid, it
// discards the data and returns an *Error.
func (b reauthorizingBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if _, refused := b.auth.authorize(b.request, b.needed); refused != nil {
		return 0, convertError(refused, redact.Text)
	}
	return n, err
}

// BearerSecret returns the unverified bearer token in a request's Authorization header, or "" if there is
// none.
func BearerSecret(r *http.Request) string {
	scheme, secret, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return ""
	}
	return secret
}

// authorize looks up the token of a request and checks that it has the required scope.
func (a *Authenticator) authorize(r *http.Request, needed Scope) (t identity.AdminToken, err error) {
	secret := BearerSecret(r)
	if needed == ScopeNone {
		return t, a.checkOrigin(r)
	}
	if needed == ScopeMetrics && secret == "" && IsLocalRequest(r) {
		return t, nil
	}
	if secret == "" && !IsMembersListener(r.Context()) {
		return t, errUnauthorized()
	}
	if identity.IsConsoleBearer(secret) {
		return a.authorizePerson(r, needed)
	}
	if IsMembersListener(r.Context()) {
		return t, Unauthorized("this address accepts only the sessions of people", "sign in with your account")
	}

	t, isSession := a.Sessions.Find(secret, false)
	if !isSession {
		t, err = a.Identities.AdminTokens.Authenticate(secret)
	}
	if !isSession && err == nil && needsLease(r, needed) { // the token may have been revoked on another node
		if err = a.AwaitLease(r.Context()); err == nil {
			t, err = a.Identities.AdminTokens.Authenticate(secret)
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
	has, err := ParseScope(t.Scope)
	hasNeededScope := err == nil && has >= needed // an unknown scope grants nothing
	if !hasNeededScope {
		return t, Forbidden(fmt.Sprintf("token %s has scope %s, but this request requires %s", t.Name, t.Scope, needed),
			"create a token with that scope: granary token create NAME --scope "+needed.String())
	}
	return t, nil
}

// statusSubjects lists the paths below /v1/ that an operator reads to diagnose a node that is cut off.
var statusSubjects = []string{"alerts", "blocks", "cluster", "jobs", "layout", "lost", "nodes", "ok-to-stop",
	"openapi.json", "scrub", "session", "status", "traffic", "usage", "verify"}

// needsLease reports whether a request must be refused if this node cannot know of its token's revocation.
func needsLease(r *http.Request, needed Scope) bool {
	if needed == ScopeRead {
		return !slices.Contains(statusSubjects, subjectOf(r.URL.Path))
	}
	return needed > ScopeRead
}

// subjectOf returns the first segment of a path below /v1/.
func subjectOf(path string) string {
	subject, _, _ := strings.Cut(strings.TrimPrefix(path, "/v1/"), "/")
	return subject
}

func errUnauthorized() *Error {
	return Unauthorized("a valid bearer token is required",
		"run granary token create NAME --scope SCOPE on a cluster node, and set GRANARY_ADMIN_TOKEN to the "+
			"printed token")
}

// forwardingHeaders lists the headers that mark a request as sent by a web page or proxy on behalf of another
// party.
var forwardingHeaders = []string{"Origin", "Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Real-Ip"}

// IsLocalRequest reports whether a request comes directly from a program on this machine and is addressed to
// a loopback host. The host check prevents DNS rebinding, where a web page in a local browser reaches the
// port through its own domain name.
func IsLocalRequest(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	return err == nil && from.Addr().Unmap().IsLoopback() && IsAddressedToLoopback(r)
}

// IsAddressedToLoopback reports whether a request claims to have been sent to a loopback address, without a proxy.
// Its connection may come from elsewhere, as it does through the published port of a container. Any client can make
// this claim, so it must grant no access.
func IsAddressedToLoopback(r *http.Request) bool {
	return IsLoopbackHost(r.Host) &&
		!slices.ContainsFunc(forwardingHeaders, func(name string) bool { return r.Header.Get(name) != "" })
}

// IsLoopbackHost reports whether a host, with an optional port, is localhost or a loopback address.
func IsLoopbackHost(hostPort string) bool {
	host := (&url.URL{Host: hostPort}).Hostname()
	at, err := netip.ParseAddr(host)
	isLoopbackAddress := err == nil && at.IsLoopback()
	return host == "localhost" || isLoopbackAddress
}

// IsTokenValid reports whether a secret belongs to a session, or to a token in this node's copy.
func (a *Authenticator) IsTokenValid(secret string) bool {
	if _, isSession := a.Sessions.Find(secret, false); isSession {
		return true
	}
	_, err := a.Identities.AdminTokens.Authenticate(secret)
	return err == nil
}

// FindPerson returns the person whose session is the request's bearer token, with their current groups.
func (a *Authenticator) FindPerson(ctx context.Context, r *http.Request) (*identity.Caller, error) {
	secret := BearerSecret(r)
	if !identity.IsConsoleBearer(secret) {
		return nil, errNotPerson()
	}
	caller, err := a.Identities.ConsoleSessions.Authenticate(ctx, secret)
	if errors.Is(err, identity.ErrInvalidSession) || errors.Is(err, identity.ErrSessionExpired) ||
		errors.Is(err, identity.ErrDenied) || errors.Is(err, identity.ErrNoSuchKey) {
		return nil, Unauthorized(err.Error(), "sign in again")
	}
	return caller, err
}

func errNotPerson() *Error {
	return Forbidden("this request requires the session of a person who has signed in", "")
}

// authorizePerson is authorize for the session of a person. It describes the session as a token with the name of
// the user and the scope of their groups.
func (a *Authenticator) authorizePerson(r *http.Request, needed Scope) (t identity.AdminToken, err error) {
	c, err := a.FindPerson(r.Context(), r)
	if err != nil {
		return t, err
	}
	t = identity.AdminToken{
		Name:    string(c.Principal.ID),
		Scope:   SessionScope(r.Context(), c),
		Owner:   c.TokenOwner(),
		Created: c.Session.Began(),
		Expires: c.Session.Began().Add(SessionLifetime),
	}
	if has, _ := ParseScope(t.Scope); needed != ScopeUser && has < needed {
		if isMembersSession(c) {
			return t, Forbidden("this session began at the address for members, so it has no scope",
				"sign in again at this address")
		}
		if c.HasScopeExpired() && groupScope(c) != "" {
			return t, &Error{
				Status:  http.StatusForbidden,
				Code:    "scope_expired",
				Message: "an operator's rights end 12 hours after signing in",
				Hint:    "sign out, and sign in again",
			}
		}
		if t.Scope != groupScope(c) {
			return t, Forbidden(
				"this request requires the scope admin, but "+t.Name+" was invited with the scope keys",
				"ask an operator with the scope admin for a new invitation")
		}
		return t, Forbidden(fmt.Sprintf("this request requires the scope %s, which no group of %s has", needed, t.Name),
			"")
	}
	return t, nil
}
