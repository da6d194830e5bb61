package accessapi

import (
	"net/http"
	"time"

	"granary/core/api/admin/route"
	"granary/core/store/identity"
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

// CreateSignInLink creates a sign-in link. Requests with a token are rejected, because the session would outlive
// the token's revocation.
func (h *Handler) CreateSignInLink(r route.Request, in SignInLinkRequest) (ExpiringURL, error) {
	if route.TokenOf(r.HTTP).Name != "" {
		return ExpiringURL{}, route.NotLocal("sign-in links can be created only on the node's own machine",
			"run granary console on that machine, or enter your token on the console's sign-in page")
	}
	if scope, err := route.ParseScope(in.Scope); err != nil || scope < route.ScopeRead {
		return ExpiringURL{}, route.BadRequest("scope %.40q: want read, keys or admin", in.Scope)
	}
	if h.Console.URL == "" {
		return ExpiringURL{}, route.ErrNoConsole()
	}
	link, secret := h.Auth.Sessions.Add(in.Scope, true, route.SignInLinkLifetime)
	// browsers do not send the fragment to the server
	return ExpiringURL{h.Console.URL + "/#sign-in?code=" + secret, link.Expires}, nil
}

// SignIn exchanges the code of a sign-in link, sent as a bearer token, for a session. It does not read the
// body, because the route is open to unauthenticated clients.
func (h *Handler) SignIn(w http.ResponseWriter, r *http.Request, _ route.NoBody) error {
	link, ok := h.Auth.Sessions.Find(route.BearerSecret(r), true)
	if !ok {
		return route.Unauthorized("this link was used already, or has expired", "")
	}

	session, secret := h.Auth.Sessions.Add(link.Scope, false, route.SessionLifetime)
	t := describeToken(session)
	t.Secret = secret
	route.AuditRequest(h.Audit, route.WithToken(r, identity.AdminToken{Name: t.Name}), true, nil)
	route.WriteJSON(w, t, nil)
	return nil
}

// GetSession serves GET /v1/session.
func (h *Handler) GetSession(r route.Request, _ route.NoBody) (Token, error) {
	return describeToken(route.TokenOf(r.HTTP)), nil
}

// SignOutAll serves DELETE /v1/sessions.
func (h *Handler) SignOutAll(route.Request, route.NoBody) (route.EmptyResponse, error) {
	h.Auth.Sessions.RemoveAll()
	return route.EmptyResponse{}, nil
}
