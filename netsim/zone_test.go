package netsim

import (
	"errors"
	"testing"
	"time"
)

// An uplink of 12 Mbit/s sends one full packet per millisecond.
const packetPerMillisecond = BitRate(12_000_000)

func TestUplinkQueueIsSharedAndBounded(t *testing.T) {
	m, draw := mustModel(t, HomeTopology(2, packetPerMillisecond, 0, 0)), seeded(1)
	accepted := 0
	for i := range 300 {
		if _, ok, _ := m.Send(0, []string{"a1", "a2"}[i%2], []string{"b1", "c1"}[i%2], MTU, draw); ok {
			accepted++
		}
	}
	if _, ok, _ := m.Send(0, "a1", "a2", MTU, draw); !ok {
		t.Error("a full uplink dropped a packet within the zone")
	}
	got, _ := m.Traffic("a")
	if want := (ZoneTraffic{Sent: 201 * MTU, Dropped: 99}); accepted != 201 || got != want {
		t.Errorf("accepted %d packets and counted %+v, want 201 and %+v", accepted, got, want)
	}
	if got, _ := m.Traffic("b"); got != (ZoneTraffic{Received: 101 * MTU}) {
		t.Errorf("zone b counted %+v", got)
	}
	if wait, _ := m.UplinkDelay(50*ms, "a"); wait != 151*ms {
		t.Errorf("the queue is %v long after 50ms, want 151ms", wait)
	}
	m.ResetTraffic()
	if got, _ := m.Traffic("a"); got != (ZoneTraffic{}) {
		t.Errorf("counted %+v after a reset", got)
	}
}

func TestDownlinkQueueIsBounded(t *testing.T) {
	topo := HomeTopology(1, 0, 0)
	topo.Zones[1].Down = packetPerMillisecond
	m := mustModel(t, topo)
	for range 300 {
		m.Send(0, "a1", "b1", MTU, seeded(1))
	}
	if got, _ := m.Traffic("b"); got != (ZoneTraffic{Received: 201 * MTU, Dropped: 99}) {
		t.Errorf("counted %+v", got)
	}
}

func TestSetZoneRatesKeepsTheQueue(t *testing.T) {
	topo := HomeTopology(1, packetPerMillisecond, 0)
	m, draw := mustModel(t, topo), seeded(1)
	m.Send(0, "a1", "b1", 10*MTU, draw)
	if err := m.SetZoneRates("a", packetPerMillisecond/2, 0); err != nil {
		t.Fatal(err)
	}
	if at, _, _ := m.Send(0, "a1", "b1", MTU, draw); at != (10+2+12)*ms {
		t.Errorf("arrived at %v, want 24ms", at)
	}
	if topo.Zones[0].Up != packetPerMillisecond {
		t.Error("the caller's topology changed")
	}
	if err := m.SetZoneRates("a", 1, 0); !errors.Is(err, ErrTopology) {
		t.Errorf("a rate of 1 bit/s: %v", err)
	}
	if err := m.SetZoneRates("a1", 0, 0); !errors.Is(err, ErrUnknownName) {
		t.Errorf("a node instead of a zone: %v", err)
	}
}

// TCP without pacing uses the whole uplink, and keeps its queue more than half full.
func TestStreamFillsTheUplinkAndItsQueue(t *testing.T) {
	const size, rate = 24 << 20, 20_000_000
	m := mustModel(t, HomeTopology(1, rate, 0))
	s, err := m.NewStream("a1", "b1", DefaultTCP(), 24*ms, seeded(1), nil)
	if err != nil {
		t.Fatal(err)
	}
	s.Send(0, size)
	var now, waits, samples time.Duration
	for read := int64(0); read < size; read = s.ArrivedBytes() {
		now, _ = s.NextEventTime()
		s.AdvanceTo(now)
		s.Consume(now, int(s.ArrivedBytes()-read))
		wait, _ := m.UplinkDelay(now, "a")
		waits, samples = waits+wait, samples+1
	}
	if bound := BitRate(rate).transmitTime(size); now < bound || now > bound*11/10 || waits/samples < 100*ms {
		t.Errorf("took %v with a mean queue of %v; the bound is %v", now, waits/samples, bound)
	}
}

func TestCanDial(t *testing.T) {
	topo := HomeTopology(2, 0, 0, 0)
	topo.Zones[1].NAT, topo.Zones[2].NAT = true, true
	for dial, want := range map[[2]string]bool{
		{"b1", "a1"}: true,
		{"b1", "b2"}: true,
		{"a1", "b1"}: false,
		{"b1", "c1"}: false,
	} {
		if got := topo.CanDial(dial[0], dial[1]); got != want {
			t.Errorf("CanDial(%s, %s) = %v", dial[0], dial[1], got)
		}
	}
}

func TestEachDirectionHasItsQueue(t *testing.T) {
	m := homeModel(t, "up = \"12Mbit/s\"\ndown = \"12Mbit/s\"\nqueue = \"20ms\"\nup_queue = \"100ms\"")
	for range 300 {
		m.Send(0, "a1", "b1", MTU, seeded(1))
		m.Send(0, "b1", "a1", MTU, seeded(1))
	}
	if got, _ := m.Traffic("a"); got.Sent != 101*MTU || got.Received != 21*MTU {
		t.Errorf("counted %+v, want 101 packets sent and 21 received", got)
	}
}
