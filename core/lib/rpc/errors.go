package rpc

import (
	"context"
	"errors"
	"slices"
	"strings"

	"granary/core/lib/errcode"
	"granary/core/lib/limit"
	"granary/core/rt"
)

// Error kinds of failed calls, for use with errors.Is.
var (
	// ErrUnsent means that the peer certainly did not execute the call. Several of the kinds below imply it.
	ErrUnsent = errors.New("not sent")
	// ErrUnknown means that the request was sent but no response arrived, so the peer may have executed the
	// call.
	ErrUnknown = errors.New("outcome unknown")
	// ErrRemote means that the peer's handler returned an error.
	ErrRemote = errors.New("answered with an error")
	// ErrOverloaded means that the peer has reached its limit of requests or memory. It implies ErrUnsent.
	ErrOverloaded = limit.ErrOverloaded
	// ErrUnknownMethod means that the peer, which runs an older or newer release, has no handler for the
	// method. It implies ErrUnsent.
	ErrUnknownMethod = errors.New("unknown method")
	// ErrRefused means that this node is not permitted to call the method. It implies ErrUnsent.
	ErrRefused = errors.New("call refused")
	// ErrUnknownPeer means that there is no route to the peer. It implies ErrUnsent.
	ErrUnknownPeer = errors.New("unknown peer")
)

// failureLabel returns the metric label for an error kind. Unlike the error's text, it must never change.
func failureLabel(kind error) string {
	switch kind {
	case ErrUnsent:
		return "not_sent"
	case ErrUnknown:
		return "outcome_unknown"
	case ErrRemote:
		return "remote_error"
	case ErrOverloaded:
		return "overloaded"
	case ErrUnknownMethod:
		return "unknown_method"
	case ErrRefused:
		return "refused"
	case ErrUnknownPeer:
		return "unknown_peer"
	}
	return "other"
}

// Causes of failed calls, for use with errors.Is.
var (
	// ErrTooLarge means that a message exceeds MessageMax.
	ErrTooLarge = RegisterError("rpc.too_large", errors.New("message too large"))
	// ErrInternal means that the handler panicked.
	ErrInternal = RegisterError("rpc.internal", errors.New("internal error"))
	// ErrMalformed means that a message could not be decoded.
	ErrMalformed = RegisterError("rpc.malformed", errors.New("malformed message"))
	// ErrSilent means that the connection was closed because no data arrived from the peer for too long.
	ErrSilent = errors.New("peer silent")
	// ErrConnLost means that the connection was closed.
	ErrConnLost = errors.New("connection lost")
	// ErrVersion means that the two nodes have no protocol version in common.
	ErrVersion = errors.New("no common protocol version")
	// ErrBackoff means that a recent dial failed and the next attempt is not yet due.
	ErrBackoff = errors.New("backing off after a failed connection attempt")
	// ErrBodyEnded means that a body was used after its handler returned, after Close, or after the other
	// side cancelled it.
	ErrBodyEnded = errors.New("body ended early")

	// ErrUnanswered is returned by a handler to end a call without sending a response. It is for a
	// CallParallel in which another call's response covers all of them.
	ErrUnanswered = errors.New("answered by another call")

	_ = RegisterError("rpc.deadline", context.DeadlineExceeded)
	_ = RegisterError(codeCanceled, context.Canceled)
)

// codeCanceled is the error code in the reset frame with which a caller cancels a call.
const codeCanceled = "rpc.canceled"

// Error is the type of the error returned by every failed call.
type Error struct {
	Method string
	Peer   rt.NodeID
	Kind   error  // one of the error kinds, such as ErrUnsent
	Code   string // for ErrRemote, the code from RegisterError, if any
	Cause  error  // may be nil
}

func (e *Error) Error() string {
	text := "call " + e.Method + " of " + e.Peer.Short() + ": " + e.Kind.Error()
	if e.Cause != nil {
		text += ": " + e.Cause.Error()
	}
	return text
}

// Is reports whether target is the error's kind, or ErrUnsent if the kind implies it.
func (e *Error) Is(target error) bool {
	return target == e.Kind || (target == ErrUnsent && e.Kind != ErrUnknown && e.Kind != ErrRemote)
}

// Unwrap returns the cause. For ErrRemote with a registered code, the cause wraps the registered error.
func (e *Error) Unwrap() error { return e.Cause }

// remoteError is the cause of an ErrRemote. It has the peer's error message and wraps the registered error,
// if any.
type remoteError struct {
	text string
	base error
}

func (e *remoteError) Error() string { return e.text }
func (e *remoteError) Unwrap() error { return e.base }

// RegisterError assigns err a wire code and returns err. When a handler's error matches err under errors.Is,
// the caller's error then matches it too. If an error matches several registered errors, the code registered
// first is sent, but this package's own codes take precedence.
//
// Call it only from package-level variable declarations and init functions. It panics if the code is already
// registered or too long. Packages that must not depend on the network call errcode.Register instead.
func RegisterError(code string, err error) error {
	return errcode.Register(code, err)
}

// toWireError converts a handler's error to its wire form. A panic is reported as ErrInternal, without details.
func toWireError(err error) wireError {
	if p := (*rt.PanicError)(nil); errors.As(err, &p) {
		err = ErrInternal
	}
	f := wireError{text: err.Error()}
	if codes := errcode.Matching(err); len(codes) > 0 {
		// A package that does not import this one may have registered its errors earlier.
		own := slices.IndexFunc(codes, func(code string) bool { return strings.HasPrefix(code, "rpc.") })
		f.code = codes[max(own, 0)]
		return f
	}
	if call := (*Error)(nil); errors.As(err, &call) {
		f.code = call.Code // forward the code received from another node
	}
	return f
}

// toError converts a received wireError to an error that wraps the error registered for its code.
func (e wireError) toError() error {
	return &remoteError{text: e.text, base: errcode.Lookup(e.code)}
}

// errorKind returns the error kind that corresponds to a failed response's status.
func (s responseStatus) errorKind() error {
	switch s {
	case statusOverloaded:
		return ErrOverloaded
	case statusUnknownMethod:
		return ErrUnknownMethod
	case statusRefused:
		return ErrRefused
	}
	return ErrRemote
}

// EncodeError returns the wire form of a handler's error, for a response that has a separate result for each item of
// its request. [Method.DecodeError] reverses it.
func EncodeError(err error) []byte { return toWireError(err).encode() }

// DecodeError returns the *Error that a call of m would have returned if the handler on peer had failed with the error
// that EncodeError has encoded.
func (m Method[Req, Resp]) DecodeError(peer rt.NodeID, encoded []byte) error {
	return decodeError(m.info, peer, ErrRemote, encoded)
}

// decodeError returns the error of a call whose response has the given kind of failure and encoded wireError.
func decodeError(info *methodInfo, peer rt.NodeID, kind error, encoded []byte) error {
	e := &Error{Method: info.name, Peer: peer, Kind: kind}
	f, err := parseWireError(encoded)
	switch {
	case err != nil:
		e.Cause = err
	case kind == ErrRemote:
		e.Code = f.code
		e.Cause = f.toError()
	}
	return e
}
