package s3test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// History returns the requests and faults up to the latest request, one per line, in the order in which they began.
// Times are seconds since the cluster's start, and injected faults are marked with "FAULT". The format is meant for
// people, and may change. History may be called from any goroutine, even after [Cluster.Close].
func (c *Cluster) History() string {
	h := c.sim.history
	h.mu.Lock()
	defer h.mu.Unlock()

	slices.SortStableFunc(h.events, func(a, b *event) int {
		return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.sortKey, b.sortKey))
	})
	var b strings.Builder
	for _, e := range h.events {
		fmt.Fprintf(&b, "%7.3f  %s", (e.at - h.origin).Seconds(), e.text)
		if e.outcome != "" {
			b.WriteString(" -> " + e.outcome)
		}
		b.WriteByte('\n')
	}
	return b.String()
}

func (c *Cluster) logHistory(t testing.TB) {
	fmt.Fprintf(t.Output(), "s3test: requests and faults with seed %d:\n%s", c.Seed, c.History())
}

// history records requests and faults. It has a lock of its own, so that it can be read when a bubble is stuck.
type history struct {
	origin time.Duration // the time on the simulation's clock that is printed as zero

	mu     sync.Mutex
	events []*event
}

// event is a line of a history.
type event struct {
	at      time.Duration
	text    string
	outcome string // empty unless the event is a request
	sortKey string // orders the events that the application's goroutines record at one instant
}

func (h *history) add(e *event) *event {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.events = append(h.events, e)
	return e
}

func (h *history) setOutcome(e *event, outcome string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	e.outcome = outcome
}

// record adds an event at the simulation's present time.
func (s *simulation) record(format string, args ...any) *event {
	return s.history.add(&event{at: s.Sched.Now(), text: fmt.Sprintf(format, args...)})
}
