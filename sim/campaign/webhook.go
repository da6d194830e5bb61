package campaign

import (
	"encoding/json"
	"math/rand/v2"
	"net/http"
	"net/url"

	"granary/core/rt"
	"granary/sim/check"
)

// webhookHost is the host name of the webhook of all buckets.
const webhookHost = "webhook"

// webhook records the event notifications of all buckets. Until it is healed, it rejects some deliveries and
// drops the connection after accepting others.
type webhook struct {
	random *rand.Rand
	healed bool
	events map[string][]check.Event // by bucket, in the order of arrival
}

// ServeHTTP implements http.Handler.
func (h *webhook) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	const refuse, disconnect, outcomes = 0, 1, 8
	outcome := h.random.IntN(outcomes)
	if !h.healed && outcome == refuse {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	var message struct {
		Records []struct {
			EventName string
			S3        struct {
				Bucket struct{ Name string }
				Object struct{ Key, VersionID, ETag, Sequencer string }
			}
		}
	}
	if err := json.NewDecoder(r.Body).Decode(&message); err != nil {
		rt.Break("webhook: %v", err)
	}
	for _, record := range message.Records {
		bucket, object := record.S3.Bucket.Name, record.S3.Object
		key, err := url.QueryUnescape(object.Key)
		if err != nil {
			rt.Break("webhook: %v", err)
		}
		h.events[bucket] = append(h.events[bucket], check.Event{Name: record.EventName, Key: key,
			Version: object.VersionID, ETag: object.ETag, Sequencer: object.Sequencer})
	}
	if !h.healed && outcome == disconnect {
		panic(http.ErrAbortHandler)
	}
}
