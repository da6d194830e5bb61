package audit

import (
	"net/http"
	"slices"
	"time"

	"granary/core/rt"
)

// Bounds of a Recent.
const (
	refusalsMax = 100
	minutesMax  = 60
	textMax     = 200 // bytes of each text that a client chose
)

// Refusal is a request that was refused, or failed.
type Refusal struct {
	Time time.Time `json:"time"`
	Entry
}

// Minute counts the S3 and K2V requests that ended in one minute.
type Minute struct {
	Requests int64 `json:"requests"`
	Refused  int64 `json:"refused"` // for a fault of the client
	Failed   int64 `json:"failed"`  // with a status from 500 on
	Received int64 `json:"received_bytes"`
	Sent     int64 `json:"sent_bytes"`
}

// Recent keeps the latest refusals of a node, and the traffic of its last hour, in memory. Safe for
// concurrent use.
type Recent struct {
	env      rt.Env
	lock     rt.Locker
	refusals []Refusal          // the oldest first
	minutes  [minutesMax]Minute // the oldest first
	began    time.Duration      // of the last minute
}

// NewRecent returns an empty Recent.
func NewRecent(env rt.Env) *Recent { return &Recent{env: env, lock: env.NewLock(), began: env.Now()} }

// Add counts a request. It is a Sink. A missing object and a failed condition are answers, and no refusals.
func (r *Recent) Add(e Entry) {
	if e.Batch {
		return
	}
	refused := e.Status >= 400 && e.Status != http.StatusNotFound && e.Status != http.StatusPreconditionFailed
	r.lock.Lock()
	defer r.lock.Unlock()
	if refused {
		e.Clip(textMax)
		r.refusals = append(r.refusals[max(0, len(r.refusals)+1-refusalsMax):], Refusal{r.env.Wall(), e})
	}
	if e.API != "s3" && e.API != "k2v" {
		return
	}
	r.advance()
	m := &r.minutes[minutesMax-1]
	m.Requests, m.Received, m.Sent = m.Requests+1, m.Received+e.Received, m.Sent+e.Sent
	if e.Status >= 500 {
		m.Failed++
	} else if refused {
		m.Refused++
	}
}

// advance makes the present minute the last one.
func (r *Recent) advance() {
	if passed := (r.env.Now() - r.began) / time.Minute; passed > 0 {
		r.began += passed * time.Minute
		kept := copy(r.minutes[:], r.minutes[min(passed, minutesMax):])
		clear(r.minutes[kept:])
	}
}

// Refusals returns the latest refusals, the newest first.
func (r *Recent) Refusals() []Refusal {
	r.lock.Lock()
	defer r.lock.Unlock()
	list := append([]Refusal{}, r.refusals...)
	slices.Reverse(list)
	return list
}

// Traffic returns the minutes of the last hour, the oldest first. The last one has not ended.
func (r *Recent) Traffic() []Minute {
	r.lock.Lock()
	defer r.lock.Unlock()
	r.advance()
	return slices.Clone(r.minutes[:])
}
