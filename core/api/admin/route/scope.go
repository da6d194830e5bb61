package route

import (
	"context"
	"net/http"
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
		return 0, BadRequest("invalid scope %.40q: want one of %s", name, strings.Join(Scopes, ", "))
	}
	return ScopeMetrics + Scope(i), nil
}

// tokenContextKey is the context key for the token of a request.
type tokenContextKey struct{}

// WithToken returns a copy of a request that carries the token which authorized it.
func WithToken(r *http.Request, t identity.AdminToken) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), tokenContextKey{}, t))
}

// TokenOf returns the token that authorized a request, or the zero Token if none was required.
func TokenOf(r *http.Request) identity.AdminToken {
	t, _ := r.Context().Value(tokenContextKey{}).(identity.AdminToken)
	return t
}

// HasScope reports whether an authorized request has at least the given scope. Requests over the local socket
// have every scope.
func HasScope(r *http.Request, needed Scope) bool {
	t, guarded := r.Context().Value(tokenContextKey{}).(identity.AdminToken)
	has, _ := ParseScope(t.Scope)
	return !guarded || has >= needed
}

// groupScope returns the name of the highest scope among a person's groups, or "" if they have none.
func groupScope(c *identity.Caller) string {
	highest := -1
	for _, g := range c.Groups {
		highest = max(highest, slices.Index(Scopes, g.Scope))
	}
	if highest < 0 {
		return ""
	}
	return Scopes[highest]
}

// SessionScope is groupScope, limited to the scope of the operator who invited the person. ctx is that of the
// request: nobody has a scope at the members' listener, with a session that began there, or with one that is older
// than SessionLifetime.
func SessionScope(ctx context.Context, c *identity.Caller) string {
	if IsMembersListener(ctx) || isMembersSession(c) || c.HasScopeExpired() {
		return ""
	}
	scope := groupScope(c)
	if scope == identity.AdminScope && !c.MayHaveAdminScope() {
		return ScopeKeys.String()
	}
	return scope
}
