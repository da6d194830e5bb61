package route

import "net/http"

// These are the errors that several subjects return. The hint is the remedy, and may be empty.

// Forbidden returns the error for a request that the token or session may not make.
func Forbidden(message, hint string) *Error {
	return &Error{Status: http.StatusForbidden, Code: "forbidden", Message: message, Hint: hint}
}

// Unauthorized returns the error for a request without a valid token or session.
func Unauthorized(message, hint string) *Error {
	return &Error{Status: http.StatusUnauthorized, Code: "unauthorized", Message: message, Hint: hint}
}

// NotLocal returns the error for a request that is accepted only on the node's own machine.
func NotLocal(message, hint string) *Error {
	return &Error{Status: http.StatusConflict, Code: "not_local", Message: message, Hint: hint}
}

// ConfirmationRequired returns the error for a change that the caller has yet to confirm.
func ConfirmationRequired(message, hint string) *Error {
	return &Error{Status: http.StatusConflict, Code: CodeConfirmationRequired, Message: message, Hint: hint}
}

// SlowDown returns the error for a request that exceeds a rate limit.
func SlowDown(message, hint string) *Error {
	return &Error{Status: http.StatusTooManyRequests, Code: "slow_down", Message: message, Hint: hint}
}

// NoSuchNode returns the error for a request that names an unknown node, or one without a role.
func NoSuchNode(message, hint string) *Error {
	return &Error{Status: http.StatusNotFound, Code: "no_such_node", Message: message, Hint: hint}
}
