package share

import (
	"context"
	"crypto/hmac"
	"errors"
	"fmt"
	"math"
	"net/http"

	"granary/core/lib/password"
	"granary/core/store/identity"
)

var (
	errPasswordRequired = &refusal{http.StatusUnauthorized, "PasswordRequired", "This link needs a password."}
	errWrongPassword    = &refusal{http.StatusUnauthorized, "WrongPassword", "The password is wrong. Try again."}
)

// checkPassword admits a request that has the link's password or its proof, and returns the proof. For a link
// without a password, the proof is empty.
//
// The proof spares the node a hash for each thumbnail. It derives from the link's secret, so every node accepts
// it, and it is of no use for guessing the password. Like the password, it is valid as long as the link's URL.
func (h *Handler) checkPassword(ctx context.Context, link identity.Key, in signingRequest) (proof string, _ error) {
	if link.Share.Password == "" {
		return "", nil
	}

	proof = deriveCode(link, "granary share password proof 1")
	switch {
	case hmac.Equal([]byte(in.Proof), []byte(proof)):
		return proof, nil
	case in.Password == "":
		return "", errPasswordRequired
	}

	err := h.Passwords.Verify(ctx,
		password.Attempt{Subject: link.Describe(), Hash: link.Share.Password, Password: in.Password})
	switch limited, isLimited := errors.AsType[*password.LimitError](err); {
	case isLimited:
		return "", &refusal{http.StatusTooManyRequests, "TooManyAttempts", fmt.Sprintf(
			"Too many wrong passwords were tried. Try again in %.0f min.", math.Ceil(limited.Wait.Minutes()))}
	case errors.Is(err, password.ErrWrong):
		return "", errWrongPassword
	case err != nil:
		return "", err
	}
	return proof, nil
}
