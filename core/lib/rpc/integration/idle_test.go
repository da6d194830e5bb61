package integration

import (
	"testing"
	"time"
)

// An idle Bulk connection is rarely pinged, and is closed with the Meta connection when the peer is silent.
func TestIdleBulkConnRarelyPings(t *testing.T) {
	w := newTown(t, nil)
	w.pass(time.Minute)
	before := w.s.Counter("rpc_sent_bytes_total")
	w.pass(time.Minute)
	const pingBytes = 33
	sent := int(w.s.Counter("rpc_sent_bytes_total")-before) / pingBytes
	if sent < 100 || sent > 140 {
		t.Errorf("%d pings and answers in a minute, want about 120, those of the Meta connection", sent)
	}
	if err := w.net.Model().Cut("a", "b"); err != nil {
		t.Fatal(err)
	}
	w.pass(5 * time.Second)
	if s := w.ep[0].Stats(); s.Connections != 0 {
		t.Errorf("%d connections with a silent peer", s.Connections)
	}
}

// A quiet endpoint omits every second keepalive round, but not when that would delay the detection of a failure.
func TestQuietEndpointDetectsSilenceInTime(t *testing.T) {
	for phase := time.Duration(0); phase < time.Second; phase += 70 * ms {
		w := newTownWithTick(t, time.Second, nil)
		w.pass(10*time.Second + phase)
		w.do(func() {
			if _, err := methodLookUp.Call(w.env[0].Background(), w.ep[0], w.peer(), new([]byte)); err == nil {
				t.Error("a method without a handler has succeeded") // the rejection is the last sign of life
			}
		})
		if err := w.net.Model().Cut("a", "b"); err != nil {
			t.Fatal(err)
		}
		w.pass(2990 * ms)
		early := w.ep[0].Stats().Connections
		w.pass(520 * ms)
		if late := w.ep[0].Stats().Connections; early == 0 || late != 0 {
			t.Errorf("phase %v: %d connections after 3 s of silence, and %d after 3.5 s", phase, early, late)
		}
	}
}

// Real timers fire a little late, so two rounds on consecutive ticks can be less than a ping interval apart.
func TestLateRoundSkipsNoPing(t *testing.T) {
	countSent := func(delay time.Duration) float64 {
		w := newTownWithTick(t, time.Second, nil)
		w.pass(10*time.Second - ms - w.s.Now())
		for range 30 {
			w.env[0].Pause()
			w.pass(delay)
			w.env[0].Resume()
			w.pass(2*time.Second - delay)
		}
		return w.s.Counter("rpc_sent_bytes_total")
	}
	if punctual, late := countSent(0), countSent(5*ms); late != punctual {
		t.Errorf("sent %v bytes with late rounds, and %v without", late, punctual)
	}
}

// The pings of an endpoint that turns quiet move to the tick by coming early, not late.
func TestReturnToTickDelaysNoPing(t *testing.T) {
	for delay := 50 * ms; delay < time.Second; delay += 100 * ms {
		w := newTownWithTick(t, time.Second, nil)
		w.pass(10*time.Second - ms - w.s.Now())
		w.env[0].Pause()
		w.pass(delay)
		w.env[0].Resume()
		w.pings = nil
		w.pass(5 * time.Second)
		for i, at := range w.pings[1:] {
			if at-w.pings[i] > 1100*ms || (i >= 2 && at%time.Second != 0) {
				t.Fatalf("after a delay of %v: pings at %v", delay, w.pings)
			}
		}
	}
}
