package intake

import (
	"net/http"
	"time"
)

// PauseAllower is a ResponseWriter of a server that disconnects clients whose request body stalls.
type PauseAllower interface {
	// AllowPauses lets the rest of the body pause for up to limit at a time, in addition to the usual timeout.
	AllowPauses(limit time.Duration)
}

// AllowPauses calls the PauseAllower that w is or wraps, if any. It is only for requests of administrators, since it
// lets the client occupy a connection without sending anything.
func AllowPauses(w http.ResponseWriter, limit time.Duration) {
	switch w := w.(type) {
	case PauseAllower:
		w.AllowPauses(limit)
	case interface{ Unwrap() http.ResponseWriter }:
		AllowPauses(w.Unwrap(), limit)
	}
}
