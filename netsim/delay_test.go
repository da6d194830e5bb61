package netsim

import (
	"slices"
	"testing"
	"time"
)

func mustParse(t *testing.T, text string) Topology {
	t.Helper()
	topo, err := ParseTopology([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return topo
}

// twoNodes declares the nodes of the zones a and b. It must precede the tables of a topology file.
const twoNodes = `node = [{ name = "a1", zone = "a" }, { name = "b1", zone = "b" }]` + "\n"

// homeModel returns a model of two zones without delay, of which zone a has the given settings.
func homeModel(t *testing.T, settings string) *Model {
	t.Helper()
	return mustModel(t, mustParse(t, twoNodes+"[[zone]]\nname = \"b\"\n[[zone]]\nname = \"a\"\n"+settings))
}

// shareAtMost returns the share of the values that do not exceed limit.
func shareAtMost(values []time.Duration, limit time.Duration) float64 {
	n := 0
	for _, v := range values {
		if v <= limit {
			n++
		}
	}
	return float64(n) / float64(len(values))
}

// Packets see the declared percentiles at any rate, although they stay in order. With independent delays, nearly
// every packet of the dense flow would wait for a slow predecessor.
func TestDelaysFollowPercentiles(t *testing.T) {
	for _, c := range []struct {
		name, extra string
		want        map[time.Duration]float64 // share of the packets above each delay
	}{
		{
			name:  "a heavy tail",
			extra: `{ p50 = "0ms", p80 = "4ms", p95 = "15ms", p100 = "40ms" }`,
			want:  map[time.Duration]float64{0: 0.5, 2 * ms: 0.35, 4 * ms: 0.2, 15 * ms: 0.05, 40 * ms: 0},
		},
		{
			name:  "a peak above the minimum",
			extra: `{ p0 = "5ms", p10 = "15ms", p80 = "16ms", p95 = "30ms" }`,
			want:  map[time.Duration]float64{5*ms - 1: 1, 15 * ms: 0.9, 16 * ms: 0.2, 30*ms - 1: 0.05, 30 * ms: 0},
		},
	} {
		for _, interval := range []time.Duration{3 * ms, time.Second} {
			ofPath := twoNodes + `zone = [{ name = "a" }, { name = "b" }]` + "\nbetween.extra = " + c.extra
			for _, m := range []*Model{homeModel(t, "extra = "+c.extra), mustModel(t, mustParse(t, ofPath))} {
				draw, delays := seeded(1), make([]time.Duration, 50_000)
				for i := range delays {
					now := time.Duration(i) * interval
					at, _, _ := m.Send(now, "a1", "b1", 100, draw)
					delays[i] = at - now
				}
				for limit, want := range c.want {
					if got := 1 - shareAtMost(delays, limit); got < 0.88*want || got > 1.12*want {
						t.Errorf("%s, every %v: %.4f are above %v, want %v", c.name, interval, got, limit, want)
					}
				}
			}
		}
	}
}

// A zone's stall delays its packets in both directions, and none of those within the zone.
func TestZoneSharesItsStalls(t *testing.T) {
	topo := HomeTopology(2, 0, 0, 0)
	topo.Zones[0].Extra = &DelayDistribution{Percentiles: []Percentile{{Rank: million, Delay: time.Second}}}
	m, draw := mustModel(t, topo), seeded(1)
	out, _, _ := m.Send(0, "a1", "b1", 100, draw)
	in, _, _ := m.Send(0, "c1", "a2", 100, draw)
	inside, _, _ := m.Send(0, "a1", "a2", 100, draw)
	if out <= 12*ms || in != out || inside != 0 {
		t.Errorf("packets out of, into and inside the zone took %v, %v and %v", out, in, inside)
	}
}

// The preset reproduces the round trips to the access point that its source reports.
func TestWiFiPresetMatchesItsSource(t *testing.T) {
	topo, err := Preset("wifi")
	if err != nil {
		t.Fatal(err)
	}
	m, draw := mustModel(t, topo), seeded(1)
	trips := make([]time.Duration, 50_000)
	for i := range trips {
		now := time.Duration(i) * time.Second
		there, _, _ := m.Send(now, "a1", "b1", 100, draw)
		back, _, _ := m.Send(there, "b1", "a1", 100, draw)
		trips[i] = back - now - 28*ms
	}
	slices.Sort(trips)
	for percent, want := range map[int]time.Duration{50: 3 * ms, 90: 20 * ms, 99: 250 * ms} {
		if got := trips[len(trips)*percent/100]; got < want*3/4 || got > want*5/4 {
			t.Errorf("p%d is %v, want about %v", percent, got, want)
		}
	}
}

func TestParseRank(t *testing.T) {
	for key, want := range map[string]int64{"p0": 0, "p5": 50_000, "p50": 500_000, "p999": 999_000, "p100": million} {
		if got, ok := parseRank(key); !ok || got != want {
			t.Errorf("%s: rank %d, %v; want %d", key, got, ok, want)
		}
	}
	for _, key := range []string{"", "p", "50", "p500", "p05", "p-1", "p+1", "p9999999", "max"} {
		if got, ok := parseRank(key); ok {
			t.Errorf("%s: taken for the rank %d", key, got)
		}
	}
}
