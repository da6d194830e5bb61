package signer

import (
	"net/http"
	"sync/atomic"
	"time"
)

// longAgo is a deadline that has passed on every clock.
var longAgo = time.Unix(1, 0).UTC()

// Cutter interrupts the transfers of one request, however slow its client is. The zero value is ready for
// use. Safe for concurrent use.
//
// net/http takes an expired read deadline for a disconnect, and cancels the context of the request and of all
// later requests on the connection. So the deadline is set only while a body may be in transit, and the
// connection is then not reused.
type Cutter struct {
	bodyCut, cut, responding atomic.Bool
}

// Func returns the function that cuts the request. It ends the transfer of the request's body. It ends that
// of the response only if it has begun and keepResponse is false, so that an error can still be sent. The
// caller repeats the call until the request has ended.
func (c *Cutter) Func(w http.ResponseWriter, r *http.Request, keepResponse bool) func() {
	connection, hasBody := http.NewResponseController(w), r.ContentLength != 0
	return func() {
		c.bodyCut.Store(hasBody) // before responding is read; BeginResponse has the opposite order
		c.cut.Store(true)
		switch responding := c.responding.Load(); {
		case !responding && hasBody:
			connection.SetReadDeadline(longAgo)
		case responding && !keepResponse:
			connection.SetWriteDeadline(longAgo)
		}
	}
}

// BeginResponse must be called before the header of the response is written.
func (c *Cutter) BeginResponse(header http.Header) {
	c.responding.Store(true)
	if c.bodyCut.Load() {
		header.Set("Connection", "close")
	}
}

// WasCut reports whether the server has cut the request. Its context may then be cancelled although the
// client is still waiting.
func (c *Cutter) WasCut() bool { return c.cut.Load() }
