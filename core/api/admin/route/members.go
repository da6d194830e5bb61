package route

import (
	"context"
	"net/http"

	"granary/core/rt"
	"granary/core/store/identity"
)

// ForMembers marks an operation for the members' listener, and returns it. It panics unless the operation has
// ScopeNone or ScopeUser.
func (o Operation[In, Out]) ForMembers() Operation[In, Out] {
	o.description.markForMembers()
	return o
}

// ForMembers is like [Operation.ForMembers].
func (o ResourceOperation[In, Out]) ForMembers() ResourceOperation[In, Out] {
	o.description.markForMembers()
	return o
}

func (d *Description) markForMembers() {
	if d.Scope != ScopeNone && d.Scope != ScopeUser {
		rt.Break("admin: %s has the scope %s, so it cannot be served to members", d.Pattern(), d.Scope)
	}
	d.ForMembers = true
}

// membersContextKey marks the context of a request to the members' listener.
type membersContextKey struct{}

// IsMembersListener reports whether a context is that of a request to [Router.ForMembers].
func IsMembersListener(ctx context.Context) bool { return ctx.Value(membersContextKey{}) != nil }

// membersSessionName is the identity.Session.Name of the sessions that began at the members' listener.
const membersSessionName = "members"

// SessionName returns the identity.Session.Name for a sign-in. ctx is that of the request. previous is the caller
// whose session the new one replaces, or nil.
//
// A session from the members' listener has no scope at any listener. Otherwise somebody on the Internet who has an
// operator's password could sign in there, and reach the private listener through the operator's browser by DNS
// rebinding, which checkOrigin prevents only for a sign-in. The same must hold for the successors of that session.
func SessionName(ctx context.Context, previous *identity.Caller) string {
	replacesMembersSession := previous != nil && isMembersSession(previous)
	if IsMembersListener(ctx) || replacesMembersSession {
		return membersSessionName
	}
	return ""
}

func isMembersSession(c *identity.Caller) bool {
	return c.Session != nil && c.Session.Name == membersSessionName
}

// ForMembers returns a handler that can face the Internet. It serves only the operations that are marked for it,
// accepts no admin token, and gives the session of an operator no scope.
func (router *Router) ForMembers() http.Handler {
	next := router.WithTokenAuth()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// This precedes authentication, so that the response does not reveal whether a token is valid.
		if !router.findOperation(r).ForMembers {
			router.denyRequest(w, r, &Error{
				Status:  http.StatusNotFound,
				Code:    "no_such_path",
				Message: "this address serves only the pages for members",
				Hint:    "operators use the address in admin.listen",
			})
			return
		}
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), membersContextKey{}, true)))
	})
}
