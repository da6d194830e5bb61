package audit

import (
	"net/http"
	"slices"
	"time"

	"granary/core/rt"
)

// Limits on the memory that RecentRequests uses.
const (
	deniedMax  = 100
	minutesMax = 60
	textMax    = 200 // bytes kept of each client-supplied field
)

// DeniedRequest is the audit log entry of a request that was denied or failed, with its time.
type DeniedRequest struct {
	Time time.Time `json:"time"`
	Entry
}

// MinuteStats counts the S3 and K2V requests that completed in one minute.
type MinuteStats struct {
	Requests int64 `json:"requests"`
	Denied   int64 `json:"denied"` // client errors
	Failed   int64 `json:"failed"` // server errors (status 500 and above)
	Received int64 `json:"received_bytes"`
	Sent     int64 `json:"sent_bytes"`
}

// RecentRequests keeps a node's latest denied requests and its traffic of the last hour in memory. It is safe for
// concurrent use.
type RecentRequests struct {
	env         rt.Env
	lock        rt.Locker
	denied      []DeniedRequest         // oldest first
	minutes     [minutesMax]MinuteStats // oldest first
	minuteStart time.Duration           // start of the current minute
}

// NewRecentRequests returns an empty record of denied requests and traffic.
func NewRecentRequests(env rt.Env) *RecentRequests {
	return &RecentRequests{env: env, lock: env.NewLock(), minuteStart: env.Now()}
}

// Add records a request, and can be used as a Sink. Responses with status 404 or 412 are normal outcomes and
// do not count as denied.
func (r *RecentRequests) Add(e Entry) {
	if e.Batch {
		return
	}
	denied := e.Status >= 400 && e.Status != http.StatusNotFound && e.Status != http.StatusPreconditionFailed
	r.lock.Lock()
	defer r.lock.Unlock()

	if denied {
		e.Truncate(textMax)
		r.denied = append(r.denied[max(0, len(r.denied)+1-deniedMax):], DeniedRequest{r.env.Wall(), e})
	}

	// Denials are kept for all APIs, but only the data APIs count as traffic.
	if e.API != "s3" && e.API != "k2v" {
		return
	}
	r.advanceWindow()
	m := &r.minutes[minutesMax-1]
	m.Requests = m.Requests + 1
	m.Received = m.Received + e.Received
	m.Sent = m.Sent + e.Sent
	if e.Status >= 500 {
		m.Failed++
	} else if denied {
		m.Denied++
	}
}

// advanceWindow shifts the per-minute counters so that the last one covers the current minute.
func (r *RecentRequests) advanceWindow() {
	if elapsed := (r.env.Now() - r.minuteStart) / time.Minute; elapsed > 0 {
		r.minuteStart += elapsed * time.Minute
		kept := copy(r.minutes[:], r.minutes[min(elapsed, minutesMax):])
		clear(r.minutes[kept:])
	}
}

// Denied returns the latest denied or failed requests, newest first.
func (r *RecentRequests) Denied() []DeniedRequest {
	r.lock.Lock()
	defer r.lock.Unlock()
	list := append([]DeniedRequest{}, r.denied...)
	slices.Reverse(list)
	return list
}

// TrafficByMinute returns the per-minute counters of the last hour, oldest first. The last minute is still in
// progress.
func (r *RecentRequests) TrafficByMinute() []MinuteStats {
	r.lock.Lock()
	defer r.lock.Unlock()
	r.advanceWindow()
	return slices.Clone(r.minutes[:])
}
