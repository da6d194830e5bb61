package accessapi

import (
	"time"

	"granary/core/api/admin/route"
	"granary/core/store/identity"
)

// ExpiryAfter returns the expiry time of a key or token that is valid for the given seconds. For 0 it returns
// the zero time, which means no expiry.
func (h *Handler) ExpiryAfter(seconds int64) (time.Time, error) {
	if seconds < 0 || seconds > validitySecondsMax {
		return time.Time{}, route.BadRequest("the expiry must be within the next 100 years; omit it for no expiry")
	}
	if seconds == 0 {
		return time.Time{}, nil
	}
	return h.Env.Wall().Add(time.Duration(seconds) * time.Second), nil
}

// validitySecondsMax is the longest validity of a key or token: one hundred years.
const validitySecondsMax = 100 * 366 * 24 * 3600

func describeToken(t identity.AdminToken) Token {
	return Token{Name: t.Name, Scope: t.Scope, Created: t.Created, Expires: t.Expires, Owner: string(t.Owner.User)}
}

// ListTokens serves GET /v1/tokens.
func (h *Handler) ListTokens(route.Request, route.NoBody) (out []Token, err error) {
	all, err := h.Keys.AdminTokens.List()
	for _, t := range all {
		out = append(out, describeToken(t))
	}
	return out, err
}

// CreateToken serves POST /v1/tokens.
func (h *Handler) CreateToken(r route.Request, in CreateTokenRequest) (Token, error) {
	if _, err := route.ParseScope(in.Scope); err != nil {
		return Token{}, err
	}
	expires, err := h.ExpiryAfter(in.ValidSeconds)
	if err != nil {
		return Token{}, err
	}
	t, secret, err := h.Keys.AdminTokens.Create(r.Ctx, identity.AdminToken{
		Name:    in.Name,
		Scope:   in.Scope,
		Expires: expires,
		Owner:   route.TokenOf(r.HTTP).Owner,
	})
	if err != nil {
		return Token{}, err
	}
	out := describeToken(t)
	out.Secret = secret
	return out, nil
}

// DeleteToken serves DELETE /v1/tokens/{name}.
func (h *Handler) DeleteToken(r route.Request, _ route.NoBody) (route.EmptyResponse, error) {
	return route.EmptyResponse{}, h.Keys.AdminTokens.Delete(r.Ctx, r.HTTP.PathValue("name"))
}

// Token is a bearer token for the admin API.
type Token struct {
	Name    string    `json:"name"`
	Scope   string    `json:"scope"` // metrics, read, keys or admin
	Created time.Time `json:"created"`
	Expires time.Time `json:"expires,omitzero"` // absent if it never expires
	Secret  string    `json:"secret,omitempty"` // set only in the response that creates the token
	// Owner is the user who created the token, directly or through other tokens. The token works only while that user
	// is enabled and has the scope admin.
	Owner string `json:"owner,omitempty"`
}

// CreateTokenRequest is a request to create an admin token.
type CreateTokenRequest struct {
	Name         string `json:"name"`
	Scope        string `json:"scope"`                   // metrics, read, keys or admin
	ValidSeconds int64  `json:"valid_seconds,omitempty"` // 0 means no expiry
}
