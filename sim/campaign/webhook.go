package campaign

import (
	"math/rand/v2"
	"net/http"

	"granary/core/rt"
	"granary/sim/check"
)

// webhookHost is the host name of the webhook of all buckets.
const webhookHost = "webhook"

// flakyWebhook records the event notifications of all buckets. Until it is healed, it rejects some deliveries and
// drops the connection after accepting others.
type flakyWebhook struct {
	random *rand.Rand
	healed bool
	events check.EventLog // by bucket, in the order of arrival
}

// ServeHTTP records the events of one delivery. Until the webhook is healed, it rejects one delivery in eight
// with status 503, and drops the connection after recording another one in eight.
func (h *flakyWebhook) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	const refuse, disconnect, outcomes = 0, 1, 8
	outcome := h.random.IntN(outcomes)
	if !h.healed && outcome == refuse {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	if err := h.events.Record(r.Body); err != nil {
		rt.Break("webhook: %v", err)
	}
	if !h.healed && outcome == disconnect {
		panic(http.ErrAbortHandler)
	}
}
