package signer

import (
	"net/http"
	"sync/atomic"
	"time"
)

// expiredDeadline is a deadline that is in the past on every clock.
var expiredDeadline = time.Unix(1, 0).UTC()

// Interrupter aborts the transfers of one HTTP request, however slow its client is. The zero value is ready
// for use. It is safe for concurrent use.
//
// net/http treats an expired read deadline as a disconnect, and cancels the context of the request and of all
// later requests on the connection. The read deadline is therefore set only while a body may be in transit,
// and the connection is not reused afterwards.
type Interrupter struct {
	bodyInterrupted, interrupted, responding atomic.Bool
}

// AbortFunc returns a function that interrupts the request. The function aborts the transfer of the request body.
// It aborts the response only if the response has begun and keepResponse is false, so that an error can still
// be sent. The caller must call it repeatedly until the request has ended.
func (i *Interrupter) AbortFunc(w http.ResponseWriter, r *http.Request, keepResponse bool) func() {
	connection, hasBody := http.NewResponseController(w), r.ContentLength != 0
	return func() {
		i.bodyInterrupted.Store(hasBody) // must precede the load of responding; BeginResponse uses the opposite order
		i.interrupted.Store(true)
		switch responding := i.responding.Load(); {
		case !responding && hasBody:
			connection.SetReadDeadline(expiredDeadline)
		case responding && !keepResponse:
			connection.SetWriteDeadline(expiredDeadline)
		}
	}
}

// BeginResponse records that the response is starting. It must be called before the response header is
// written.
func (i *Interrupter) BeginResponse(header http.Header) {
	i.responding.Store(true)
	if i.bodyInterrupted.Load() {
		header.Set("Connection", "close")
	}
}

// Interrupted reports whether the server has interrupted the request. If so, the request's context may be
// cancelled even though the client is still connected.
func (i *Interrupter) Interrupted() bool { return i.interrupted.Load() }
