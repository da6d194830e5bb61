package inbound

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// pauseRecorder is a listener without connections. It records when it was last paused.
type pauseRecorder struct {
	net.Listener
	lastPause time.Time
}

func (r *pauseRecorder) SetDeadline(time.Time) error {
	r.lastPause = time.Now()
	return nil
}

// TestDrain checks, on a simulated clock, when a drain ends, for how long new connections have waited by then, and how
// many requests it gives up on. Times are in milliseconds since the drain began.
func TestDrain(t *testing.T) {
	const never = 100_000
	type conn struct{ accepted, requested, answered time.Duration }
	for _, c := range []struct {
		name         string
		conns        []conn
		paused, ends time.Duration
		unfinished   int
	}{
		{"an idle connection", []conn{{-500, -400, -300}}, 0, 0, 0},
		{"a request on its way", []conn{{-100, 200, 500}}, 0, 500, 0},
		{"a silent connection", []conn{{-100, never, never}}, 0, 900, 0},
		{"a running upload", []conn{{-100, -100, 29_000}}, 29_000, 29_000, 0},
		{"a quick request at its end", []conn{{-100, -100, 3000}, {2900, 2900, 3200}}, 3000, 3200, 0},
		{"a slow request at its end", []conn{{-100, -100, 3000}, {2900, 2900, 20_000}}, 20_000, 20_000, 0},
		{"an endless upload", []conn{{-100, -100, never}}, 30_000, 30_000, 1},
		{"a late upload", []conn{{-100, -100, never}, {28_000, 28_000, 33_000}}, 30_000, 33_000, 1},
		{"a late endless upload", []conn{{-100, -100, 9000}, {5000, 5000, never}}, 30_000, 35_000, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now().Add(time.Second)
			at := func(ms time.Duration) time.Time { return began.Add(ms * time.Millisecond) }
			sleepUntil := func(ms time.Duration) { time.Sleep(time.Until(at(ms))) }
			recorder := new(pauseRecorder)
			l := &Listener{Listener: recorder, Limiter: NewConnLimiter(LimiterOptions{Max: 10})}
			for _, times := range c.conns {
				go func() {
					sleepUntil(times.accepted)
					pipe, _ := net.Pipe()
					slot := l.Limiter.Acquire(pipe)
					sleepUntil(times.requested)
					slot.SetIdle(false)
					sleepUntil(times.answered)
					slot.SetIdle(true)
				}()
			}

			sleepUntil(0)
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			options := DrainOptions{Began: began, SlowAfter: time.Second, Grace: 5 * time.Second}
			_, unfinished := Drain(ctx, []*Listener{l}, options)
			deviation := max(recorder.lastPause.Sub(at(c.paused)).Abs(), time.Since(at(c.ends)).Abs())
			if deviation > 2*drainPollInterval || unfinished != c.unfinished {
				t.Errorf("%s: paused from %v to %v with %d unfinished, want %d to %d ms with %d", c.name,
					recorder.lastPause.Sub(began), time.Since(began), unfinished, c.paused, c.ends, c.unfinished)
			}
			sleepUntil(never + 1)
		})
	}
}
