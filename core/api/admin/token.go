package admin

import (
	"time"

	"granary/core/store/bucket"
)

// end returns when something ends that is valid for some seconds; 0: never.
func (h *Handler) end(seconds int64) (time.Time, error) {
	if seconds < 0 || seconds > validMax {
		return time.Time{}, badRequest("valid for %d seconds: want 1 to %d, or 0 for ever", seconds,
			int64(validMax))
	}
	if seconds == 0 {
		return time.Time{}, nil
	}
	return h.Env.Wall().Add(time.Duration(seconds) * time.Second), nil
}

// validMax is the longest validity of a key or token, in seconds: a hundred years.
const validMax = 100 * 366 * 24 * 3600

func tokenOf(t bucket.Token) Token {
	return Token{Name: t.Name, Scope: t.Scope, Created: t.Created, Expires: t.Expires}
}

func (h *Handler) listTokens(request, none) ([]Token, error) {
	all, err := h.Buckets.Tokens()
	if err != nil {
		return nil, err
	}
	list := []Token{}
	for _, t := range all {
		list = append(list, tokenOf(t))
	}
	return list, nil
}

func (h *Handler) createToken(r request, in NewToken) (Token, error) {
	if _, err := ParseScope(in.Scope); err != nil {
		return Token{}, err
	}
	expires, err := h.end(in.ValidSeconds)
	if err != nil {
		return Token{}, err
	}
	t, secret, err := h.Buckets.CreateToken(r.ctx, bucket.Token{Name: in.Name, Scope: in.Scope,
		Expires: expires})
	if err != nil {
		return Token{}, err
	}
	out := tokenOf(t)
	out.Secret = secret
	return out, nil
}

func (h *Handler) deleteToken(r request, _ none) (Done, error) {
	return Done{}, h.Buckets.DeleteToken(r.ctx, r.http.PathValue("name"))
}
