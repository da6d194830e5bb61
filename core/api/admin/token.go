package admin

import (
	"time"

	"granary/core/store/identity"
)

// expiryAfter returns the expiry time of a key or token that is valid for the given seconds. For 0 it returns
// the zero time, which means no expiry.
func (h *Handler) expiryAfter(seconds int64) (time.Time, error) {
	if seconds < 0 || seconds > validitySecondsMax {
		return time.Time{}, badRequest("cannot be valid for %d seconds: want 1 to %d, or 0 for no expiry", seconds,
			int64(validitySecondsMax))
	}
	if seconds == 0 {
		return time.Time{}, nil
	}
	return h.Env.Wall().Add(time.Duration(seconds) * time.Second), nil
}

// validitySecondsMax is the longest validity of a key or token: one hundred years.
const validitySecondsMax = 100 * 366 * 24 * 3600

func tokenOf(t identity.AdminToken) Token {
	return Token{Name: t.Name, Scope: t.Scope, Created: t.Created, Expires: t.Expires, Owner: string(t.Owner.User)}
}

func (h *Handler) listTokens(request, NoBody) ([]Token, error) {
	all, err := h.Keys.Tokens()
	if err != nil {
		return nil, err
	}
	list := []Token{}
	for _, t := range all {
		list = append(list, tokenOf(t))
	}
	return list, nil
}

func (h *Handler) createToken(r request, in CreateTokenRequest) (Token, error) {
	if _, err := ParseScope(in.Scope); err != nil {
		return Token{}, err
	}
	expires, err := h.expiryAfter(in.ValidSeconds)
	if err != nil {
		return Token{}, err
	}
	t, secret, err := h.Keys.CreateToken(r.ctx, identity.AdminToken{Name: in.Name, Scope: in.Scope,
		Expires: expires, Owner: requestToken(r.http).Owner})
	if err != nil {
		return Token{}, err
	}
	out := tokenOf(t)
	out.Secret = secret
	return out, nil
}

func (h *Handler) deleteToken(r request, _ NoBody) (EmptyResponse, error) {
	return EmptyResponse{}, h.Keys.DeleteToken(r.ctx, r.http.PathValue("name"))
}
