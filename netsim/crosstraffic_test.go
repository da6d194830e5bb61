package netsim

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func presetModel(t *testing.T, name string) *Model {
	t.Helper()
	topo, err := Preset(name)
	if err != nil {
		t.Fatal(err)
	}
	return mustModel(t, topo)
}

// goodput returns the rate at which a TCP connection with unlimited data delivers it during the first period.
func goodput(t *testing.T, m *Model, from, to string, period time.Duration) BitRate {
	t.Helper()
	s, err := m.NewStream(from, to, DefaultTCP(), 0, seeded(1), nil)
	if err != nil {
		t.Fatal(err)
	}
	s.Send(0, 1<<30)
	for now, _ := s.NextEventTime(); now < period; now, _ = s.NextEventTime() {
		s.AdvanceTo(now)
		s.Consume(max(now, m.now), int(s.arrived-s.consumed))
	}
	return BitRate(mulDiv(8*s.arrived, int64(time.Second), int64(period)))
}

func TestCrossTrafficTakesItsShare(t *testing.T) {
	const link = "up = \"5Mbit/s\"\ndown = \"5Mbit/s\"\nqueue = \"200ms\"\n"
	for _, c := range []struct {
		traffic, from, to string
		low, high         BitRate
	}{
		{`{ up = "2Mbit/s" }`, "a1", "b1", 2.8e6, 3.1e6},
		{`{ up = "2Mbit/s" }`, "b1", "a1", 4.7e6, 5e6},
		{`{ down = "2Mbit/s" }`, "b1", "a1", 2.8e6, 3.1e6},
		{`{ uploads = 1 }`, "a1", "b1", 1.8e6, 3e6},
		{`{ uploads = 4 }`, "a1", "b1", 0.5e6, 1.7e6},
	} {
		m := homeModel(t, link+"cross_traffic = "+c.traffic+"\n[between]\ndelay = \"12ms\"\njitter = \"1ms\"")
		if got := goodput(t, m, c.from, c.to, 2*time.Minute); got < c.low || got > c.high {
			t.Errorf("%s: %d bit/s from %s, want %v to %v", c.traffic, got, c.from, c.low, c.high)
		}
	}
}

// Another upload keeps the modem's queue more than half full, even while the zone's nodes are silent or cut off. It
// does not count as their traffic.
func TestCompetingUploadFillsTheQueue(t *testing.T) {
	m := presetModel(t, "dslshared")
	if err := m.Cut(AnyNode, AnyNode); err != nil {
		t.Fatal(err)
	}
	var total time.Duration
	for second := range time.Duration(100) {
		wait, _ := m.UplinkDelay((20+second)*time.Second, "a")
		total += wait
	}
	if mean := total / 100; mean < time.Second || mean > 2*time.Second {
		t.Errorf("the mean wait is %v, want 1s to 2s", mean)
	}
	if got, _ := m.Traffic("a"); got != (ZoneTraffic{}) {
		t.Errorf("counted %+v", got)
	}
}

func TestSetCrossTrafficStartsAndEndsAnUpload(t *testing.T) {
	m := presetModel(t, "dsl")
	for _, step := range []struct {
		at      time.Duration
		uploads int
	}{{time.Hour, 1}, {time.Hour + time.Minute, 0}} {
		if err := m.SetCrossTraffic(step.at, "a", CrossTraffic{Uploads: step.uploads}); err != nil {
			t.Fatal(err)
		}
		before, _ := m.UplinkDelay(step.at, "a")
		after, _ := m.UplinkDelay(step.at+time.Minute, "a")
		if starts := step.uploads > 0; (before > time.Second) == starts || (after > time.Second) != starts {
			t.Errorf("with %d uploads, the wait went from %v to %v", step.uploads, before, after)
		}
	}
}

// The results do not depend on when the cross traffic catches up.
func TestAdvanceCrossTrafficChangesNothing(t *testing.T) {
	lazy, eager := presetModel(t, "shared"), presetModel(t, "shared")
	for now := time.Second; now < 10*time.Second; now += time.Second {
		for at := now - time.Second; at < now; at += 7 * ms {
			eager.AdvanceCrossTraffic(at)
		}
		if diff := cmp.Diff(arrivalTimes(lazy, now), arrivalTimes(eager, now)); diff != "" {
			t.Fatalf("at %v: %s", now, diff)
		}
	}
}

func TestCrossTrafficFollowsSetZoneRates(t *testing.T) {
	m := presetModel(t, "call")
	if err := m.SetZoneRates("a", 1e6, 0); err != nil {
		t.Fatal(err)
	}
	if wait, _ := m.UplinkDelay(10*time.Second, "a"); wait < 580*ms {
		t.Errorf("a call that exceeds the uplink causes a wait of %v, want the whole queue of 600ms", wait)
	}
	if err := m.SetZoneRates("a", 0, 0); err == nil {
		t.Error("an unlimited uplink with cross traffic was accepted")
	}
}
