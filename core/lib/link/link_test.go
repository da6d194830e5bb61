package link

import (
	"sync"
	"testing"
	"time"
)

const ms = time.Millisecond

func TestClassAndLimits(t *testing.T) {
	for _, c := range []struct {
		sameZone bool
		rtt      time.Duration
		class    Class
		far      bool
		limit    int64
	}{
		{sameZone: true, rtt: ms, class: Local, limit: 0},
		{sameZone: true, rtt: 10 * ms, class: Local, far: true, limit: 0},
		{sameZone: false, rtt: ms, class: Adjacent, limit: 100},
		{sameZone: false, rtt: 2 * ms, class: Remote, limit: 100},
		{sameZone: false, rtt: 10 * ms, class: Remote, far: true, limit: 100},
	} {
		e := NewEstimator(new(sync.Mutex))
		e.RecordRTT(c.rtt)
		e.RecordRTT(time.Second) // a queue changes nothing
		e.Classify(c.sameZone)
		e.RecordPeerLimit(0, 100)
		if got := e.Estimate(0, 300, 200); got.Class != c.class || got.IsFar() != c.far || got.Limit() != c.limit {
			t.Errorf("%+v: got %+v", c, got)
		}
		e.RecordWriteRate(0, 50)
		if got := e.Estimate(time.Hour, 0, 0); got.Limit() != 0 || got.WriteRate != 0 {
			t.Errorf("the rates have not expired: %+v", got)
		}
	}
}

func TestSilence(t *testing.T) {
	e := NewEstimator(new(sync.Mutex))
	if !e.BeginProbe(1000*ms) || e.BeginProbe(2000*ms) || e.Estimate(3000*ms, 0, 0).Silence != 2000*ms {
		t.Error("want one outstanding probe, from which the silence counts")
	}
	e.RecordRTT(ms) // the probe was lost with its connection, and a new one is open
	if e.Estimate(3000*ms, 0, 0).Silence != 0 || !e.BeginProbe(3000*ms) {
		t.Error("a pong did not end the silence")
	}
	e.RecordResponse()
	if e.BeginProbe(3010*ms) || e.Estimate(4000*ms, 0, 0).Silence != 0 {
		t.Error("want neither silence nor a new probe just after a response")
	}
}

// Transfers that share a link measure its whole rate, and do not make each other overdue.
func TestMeterAllowsForConcurrency(t *testing.T) {
	for _, n := range []time.Duration{1, 10} {
		var m Meter
		var last Transfer
		for range n {
			last = m.Begin(0, 1e6)
		}
		rtt, took := RTT{Least: 20 * ms}, n*time.Second+20*ms
		if m.IsOverdue(took, last, rtt) {
			t.Error("overdue at an unknown rate")
		}
		if m.Sample(took, last, m.MeanInFlight(took, last), rtt); m.Rate() != 1e6 {
			t.Errorf("%d transfers: rate %d", n, m.Rate())
		}
		if m.IsOverdue(3*took, last, rtt) || !m.IsOverdue(5*took, last, rtt) {
			t.Errorf("%d transfers: want them overdue after four times the usual time", n)
		}
	}
}
