package sts

import (
	"errors"
	"fmt"
	"net/http"

	"granary/core/lib/oidc"
	"granary/core/s3/auth"
	"granary/core/s3/policy"
	"granary/core/store/identity"
)

// Error is an STS error response.
type Error struct {
	Code, Message string
}

// Error returns the code and the message.
func (e *Error) Error() string { return e.Code + ": " + e.Message }

// Status returns the HTTP status of the error.
func (e *Error) Status() int {
	switch e.Code {
	case "AccessDenied", "InvalidClientTokenId", "MissingAuthenticationToken":
		return http.StatusForbidden
	}
	return http.StatusBadRequest
}

func newError(code, format string, args ...any) *Error {
	return &Error{code, fmt.Sprintf(format, args...)}
}

// errorCodes maps the errors of lower layers to their codes, where these differ from the codes of S3.
var errorCodes = []struct {
	kind error
	code string
}{
	{auth.ErrUnknownKey, "InvalidClientTokenId"},
	{auth.ErrKeyExpired, "InvalidClientTokenId"},
	{auth.ErrSessionToken, "InvalidClientTokenId"},
	{identity.ErrDenied, "AccessDenied"},
	{oidc.ErrInvalidToken, "InvalidIdentityToken"},
	{oidc.ErrExpiredToken, "ExpiredTokenException"},
	{policy.ErrMalformed, "MalformedPolicyDocument"},
	{identity.ErrSessionPolicyTooLarge, "PackedPolicyTooLarge"},
}

// translateError converts an error to an *Error if STS has a code of its own for it.
func translateError(err error) error {
	for _, e := range errorCodes {
		if errors.Is(err, e.kind) {
			if kind, ok := e.kind.(auth.Kind); ok {
				err = kind
			}
			return newError(e.code, "The request was refused: %v.", err)
		}
	}
	return err
}
