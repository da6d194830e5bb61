package netsim

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// Every condition that varies over time, and none that is drawn for each packet.
const varyingTopology = `between = { delay = "10ms", extra = { p50 = "0ms", p99 = "30ms" } }
node = [{ name = "a1", zone = "a" }, { name = "b1", zone = "b" }]
[[zone]]
name = "a"
schedule = [{ for = "3s", up = "1Mbit/s", delay = "0ms" }, { for = "4s", up = "0", delay = "40ms" }]
extra = { p50 = "1ms", p99 = "100ms" }
bursts = { every = "1s", length = "100ms", loss = "100%" }
[[zone]]
name = "b"
down = "2Mbit/s"
queue = "100ms"
cross_traffic = { down = "1Mbit/s" }`

// probeAfterSetUp returns the delays of packets after a set-up with traffic of its own. A lost packet has the delay 0.
func probeAfterSetUp(t *testing.T, setUp time.Duration, seed uint64, position time.Duration) (delays []time.Duration) {
	topology, err := ParseTopology([]byte(varyingTopology))
	if err != nil {
		t.Fatal(err)
	}
	if period := topology.SchedulePeriod(); period != 7*time.Second {
		t.Errorf("the period is %v", period)
	}
	m, _ := NewModel(topology)
	m.HoldRates()
	draw := rand.NewPCG(uint64(setUp), 0).Uint64
	for now := time.Duration(0); now < setUp-time.Second; now += 70 * time.Millisecond {
		if at, _, _ := m.Send(now, "a1", "b1", 100, draw); at > now+time.Second {
			t.Fatalf("the set-up met the outage at %v", now)
		}
	}
	m.Synchronize(setUp, seed, position)
	for now := setUp; now < setUp+20*time.Second; now += 50 * time.Millisecond {
		at, _, _ := m.Send(now, "a1", "b1", 100, draw)
		delays = append(delays, max(at-now, 0))
	}
	return delays
}

func TestSynchronizeHidesTheSetUp(t *testing.T) {
	want := probeAfterSetUp(t, 11*time.Second, 1, -time.Second)
	if got := probeAfterSetUp(t, 26543*time.Millisecond, 1, -time.Second); !slices.Equal(want, got) {
		t.Errorf("the delays depend on the set-up:\n%v\n%v", want, got)
	}
	if slices.Equal(want, probeAfterSetUp(t, 11*time.Second, 2, -time.Second)) {
		t.Error("another seed has the same stalls and bursts")
	}
	// The position -1s lies one second before the end of the outage, and the next one begins after four seconds.
	first, during := slices.Max(want[:5]), slices.Max(want[80:85])
	if (first-time.Second).Abs() > 250*time.Millisecond || (during-4*time.Second).Abs() > 250*time.Millisecond {
		t.Errorf("packets waited %v and %v, want about 1s and 4s", first, during)
	}
}
