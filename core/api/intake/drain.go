package intake

import "net/http"

// SlowDrainer is a ResponseWriter of a server that discards the rest of a refused request's body, because many clients
// read the response only after they have sent everything.
type SlowDrainer interface {
	// AllowSlowDrain replaces the fixed deadline for the rest of the body with a minimum rate.
	AllowSlowDrain()
}

// AllowSlowDrain calls the SlowDrainer that w is or wraps, if any. It is only for authenticated requests, since it lets
// the client occupy a connection for a long time.
func AllowSlowDrain(w http.ResponseWriter) {
	switch w := w.(type) {
	case SlowDrainer:
		w.AllowSlowDrain()
	case interface{ Unwrap() http.ResponseWriter }:
		AllowSlowDrain(w.Unwrap())
	}
}
