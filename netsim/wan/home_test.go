//go:build linux

package wan

import (
	"testing"
	"time"

	"granary/netsim"
)

// The router applies a zone's settings, and its own limit on queues does not shorten those of the zone.
func TestZoneSettingsDelayRealPackets(t *testing.T) {
	const wait = 150 * time.Millisecond
	for name, zone := range map[string]netsim.Zone{
		"an outage": {
			Queue: 10 * time.Millisecond,
			UpSchedule: &netsim.Schedule[netsim.BitRate]{
				Steps: []netsim.Step[netsim.BitRate]{{Duration: wait}, {Duration: time.Hour, Value: 10e6}},
			},
		},
		"an extra delay": {
			Extra: &netsim.DelayDistribution{Percentiles: []netsim.Percentile{{Delay: wait}}},
		},
		// The first packet of the cross traffic is sent at time 0, and occupies the uplink for 150 ms.
		"cross traffic": {Up: 80_000, UpQueue: time.Second, CrossTraffic: netsim.CrossTraffic{Up: netsim.RateMin}},
	} {
		t.Run(name, func(t *testing.T) {
			topo := two(netsim.Path{})
			zone.Name = "a"
			topo.Zones[0] = zone
			n := up(t, topo, Options{Queue: time.Millisecond})
			a, b := socket(t, n, "a1"), socket(t, n, "b1")
			const count = 3
			for range count {
				if _, err := a.WriteToUDPAddrPort([]byte{1}, at(n, 1)); err != nil {
					t.Fatal(err)
				}
			}
			b.SetReadDeadline(time.Now().Add(time.Minute))
			for range count {
				if _, err := b.Read(make([]byte, 10)); err != nil {
					t.Fatal(err, n.Stats(false))
				}
				if now := n.router.now(); now < wait {
					t.Errorf("a packet arrived %v after the start, want at least %v", now, wait)
				}
			}
		})
	}
}

// Bursts of loss apply to single segments, like any other loss.
func TestBurstsDisableOffload(t *testing.T) {
	for name, want := range map[string]bool{"bursts": true, "reorder": true, "wifi": false} {
		topo, err := netsim.Preset(name)
		if err != nil || hasLoss(topo) != want {
			t.Errorf("%s: hasLoss is not %v: %v", name, want, err)
		}
	}
}
