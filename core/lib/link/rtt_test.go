package link

import (
	"testing"
	"time"
)

func TestRTT(t *testing.T) {
	var r RTT
	r.addSample(80 * time.Millisecond)
	if r.Mean != 80*time.Millisecond || r.Dev != 40*time.Millisecond || r.Least != 80*time.Millisecond {
		t.Errorf("first sample: %+v", r)
	}
	for range 200 {
		r.addSample(100 * time.Millisecond)
	}
	if r.Mean < 99*time.Millisecond || r.Mean > 100*time.Millisecond || r.Dev > time.Millisecond {
		t.Errorf("after many samples of 100 ms: %v", r)
	}
	r.addSample(900 * time.Millisecond)
	if r.Mean < 199*time.Millisecond || r.Mean > 201*time.Millisecond || r.Dev < 200*time.Millisecond {
		t.Errorf("after one of 900 ms: %v, want a mean of 200 ms and a deviation of 200 ms", r)
	}
}

// Queueing at a busy peer does not raise RTT.Least, the minimum of the recent round trips.
func TestRTTLeast(t *testing.T) {
	var r RTT
	r.addSample(time.Millisecond)
	for range rttWindow - 1 {
		r.addSample(50 * time.Millisecond)
	}
	if r.Least != time.Millisecond || r.Mean < 20*time.Millisecond {
		t.Errorf("with queues: %+v, want a distance of 1 ms", r)
	}
	for range 2 * rttWindow {
		r.addSample(50 * time.Millisecond)
	}
	if r.Least != 50*time.Millisecond {
		t.Errorf("on a longer way: %+v, want a distance of 50 ms", r)
	}
}

func TestLossIsToldFromAStall(t *testing.T) {
	for _, c := range []struct {
		name   string
		isLate func(ping int) bool
		want   bool
	}{
		{"clean", func(int) bool { return false }, false},
		{"one long stall", func(ping int) bool { return ping >= 950 && ping < 990 }, false},
		{"2 % loss in each direction", func(ping int) bool { return ping%25 == 1 }, true},
		{"loss that has ended", func(ping int) bool { return ping%25 == 1 && ping < 600 }, false},
	} {
		var rtt RTT
		for ping := range 1000 {
			sample := 24 * time.Millisecond
			if c.isLate(ping) {
				sample += 224 * time.Millisecond
			}
			rtt.addSample(sample)
		}
		if rtt.IsLossy() != c.want {
			t.Errorf("%s: %d ppm are late", c.name, rtt.LatePPM)
		}
	}
}
