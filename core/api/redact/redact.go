// Package redact decides what a client who is no operator learns of an error. The errors of the lower layers are
// written for operators, and name the nodes, with their zones, addresses and paths. In a cluster of homes, those
// identify people. A client gets the kind of the error and a request ID, under which the log has the rest.
//
// This package is not public API, and may change at any time.
package redact

import (
	"errors"
	"fmt"
	"net/http"

	"granary/core/cluster/quorum"
	"granary/core/lib/limit"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// Text returns the description of err for a client. kind is the sentinel error that err matches, and status is that of
// the HTTP response. Only a mistake of the client that this node has found by itself keeps its text.
func Text(err, kind error, status int) string {
	if q, ok := errors.AsType[*quorum.Error](err); ok {
		if q.Of == 0 {
			return kind.Error()
		}
		return fmt.Sprintf("%v (%d of %d needed, %d answered)", kind, q.Need, q.Of, q.Got)
	}
	if _, isFromPeer := errors.AsType[*rpc.Error](err); isFromPeer {
		return kind.Error()
	}
	if rate, ok := errors.AsType[*limit.RateError](err); ok {
		return rate.Error()
	}
	if status >= http.StatusInternalServerError {
		return kind.Error()
	}
	return err.Error()
}

// Log logs a failure under a new request ID, for a request that has none. It returns a remark with that ID, to be
// appended to the message for the client.
func Log(env rt.Env, message string, attributes ...any) string {
	id := fmt.Sprintf("%016X", env.Rand("request id").Uint64())
	env.Warn(message, append(attributes, "request", id)...)
	return Remark(id)
}

// Remark returns the remark that Log returns, for a request that has an ID.
func Remark(id string) string { return " (request ID " + id + ")" }
