package inbound

import (
	"context"
	"slices"
	"time"
)

// drainPollInterval is the interval at which Drain examines the connections.
const drainPollInterval = 10 * time.Millisecond

// DrainOptions configures Drain.
type DrainOptions struct {
	// Began is the time at which the server decided to stop. New connections never wait for an earlier request.
	Began time.Time
	// SlowAfter is the age at which a later request counts as slow, so that new connections no longer wait for it. It
	// is also the time that an accepted connection has to send its first request.
	SlowAfter time.Duration
	// Grace is how long those later requests may continue once the context is done. New connections wait meanwhile.
	Grace time.Duration
}

// Drain pauses the listeners at a moment when they serve no request. The caller can then close the connections without
// failing a request, and must call resume after it has closed the listeners. Its responses should ask clients to close
// their connections, or else that moment may never come.
//
// Simply pausing and waiting would make all new clients wait for the slowest upload. So the listeners keep accepting
// while a slow request is running, and resume if a request turns out to be slow during a pause. Slow requests can
// overlap forever, so Drain gives up after ctx is done, and returns the number of connections that are still busy.
func Drain(ctx context.Context, listeners []*Listener, o DrainOptions) (resume func(), unfinished int) {
	for {
		for ctx.Err() == nil && o.countBusy(listeners).hasSlowRequests() {
			time.Sleep(drainPollInterval)
		}

		resume = Pause(listeners)
		busy := o.countBusy(listeners)
		for ctx.Err() == nil && busy.recent > 0 && !busy.hasSlowRequests() {
			time.Sleep(drainPollInterval)
			busy = o.countBusy(listeners)
		}
		if busy.total() == 0 {
			return resume, 0
		}
		if ctx.Err() != nil {
			return resume, o.awaitLaterRequests(listeners)
		}
		resume()
	}
}

// awaitLaterRequests waits up to Grace for the requests that started after Began, and returns the number of all
// connections that are still busy.
func (o DrainOptions) awaitLaterRequests(listeners []*Listener) int {
	deadline := time.Now().Add(o.Grace)
	for {
		busy := o.countBusy(listeners)
		if busy.slow+busy.recent == 0 || time.Now().After(deadline) {
			return busy.total()
		}
		time.Sleep(drainPollInterval)
	}
}

// busyConns counts the connections that cannot be closed without failing a request. The groups are disjoint.
type busyConns struct {
	earlier int // the request started before DrainOptions.Began
	slow    int // it started later, and is older than DrainOptions.SlowAfter
	recent  int // it is younger, or is expected on a new connection
}

func (b busyConns) hasSlowRequests() bool { return b.earlier+b.slow > 0 }

func (b busyConns) total() int { return b.earlier + b.slow + b.recent }

func (o DrainOptions) countBusy(listeners []*Listener) (busy busyConns) {
	slowBefore := time.Now().Add(-o.SlowAfter)
	for i, l := range listeners {
		if slices.ContainsFunc(listeners[:i], func(other *Listener) bool { return other.Limiter == l.Limiter }) {
			continue
		}
		l.Limiter.mu.Lock()
		for slot := range l.Limiter.slots {
			isServing := slot.idle == nil
			switch {
			case isServing && slot.busySince.Before(o.Began):
				busy.earlier++
			case slot.busySince.After(slowBefore):
				busy.recent++
			case isServing:
				busy.slow++
			}
		}
		l.Limiter.mu.Unlock()
	}
	return busy
}

// Pause stops the listeners from accepting until resume is called, so that new connections wait in the kernel's queue.
// When it returns, every accepted connection is known to its limiter. A second Pause waits for the end of the first,
// and so does Accept, even if its listener is closed. The underlying listeners must have a SetDeadline method, as
// those of TCP and Unix sockets do.
func Pause(listeners []*Listener) (resume func()) {
	for _, l := range listeners {
		l.pausing.Lock()
		l.setAcceptDeadline(time.Unix(1, 0)) // interrupts an Accept that holds the next lock
		l.accepting.Lock()
		l.setAcceptDeadline(time.Time{})
	}
	return func() {
		for _, l := range listeners {
			l.resumedAt = time.Now()
			l.accepting.Unlock()
			l.pausing.Unlock()
		}
	}
}

func (l *Listener) setAcceptDeadline(t time.Time) {
	_ = l.Listener.(interface{ SetDeadline(time.Time) error }).SetDeadline(t) // fails only if the listener is closed
}
