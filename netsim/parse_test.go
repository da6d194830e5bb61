package netsim

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

const whole = `
name = "whole"

[between]
delay = "50ms"
jitter = "10ms"
bandwidth = "200Mbit/s"

[inside]
delay = "0.25ms"

[[zone]]
name = "paris"
up = "1Gbit/s"
down = "2Gbit/s"
[[zone]]
name = "lille"

[[node]]
name = "p1"
zone = "paris"
address = "10.0.0.1"
[[node]]
name = "l1"
zone = "lille"

[[link]]
from = "p1"
to = "l1"
loss = "0.5%"

[[link]]
from = "paris"
to = "lille"
both = true
delay = "5ms"
jitter = "0"

[[link]]
from = "paris"
to = "paris"
bandwidth = "10Gbit/s"
`

func TestParse(t *testing.T) {
	got, err := ParseTopology([]byte(whole))
	if err != nil {
		t.Fatal(err)
	}
	short := Path{Delay: 5 * ms, Bandwidth: 200e6}
	want := Topology{
		Name:    "whole",
		Zones:   []Zone{{Name: "paris", Up: 1e9, Down: 2e9}, {Name: "lille"}},
		Nodes:   []Node{{Name: "p1", Zone: "paris", Address: "10.0.0.1"}, {Name: "l1", Zone: "lille"}},
		Between: Path{Delay: 50 * ms, Jitter: 10 * ms, Bandwidth: 200e6},
		Inside:  Path{Delay: 250 * time.Microsecond},
		Links: []Link{
			{From: "paris", To: "lille", Path: short},
			{From: "lille", To: "paris", Path: short},
			{From: "paris", To: "paris", Path: Path{Delay: 250 * time.Microsecond, Bandwidth: 10e9}},
			{From: "p1", To: "l1", Path: Path{Delay: 5 * ms, Loss: 5000}},
		},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

const invalidZones = `
[[zone]]
name = "a"
up = "1Mbit/s"
schedule = [{ for = "1s", up = "2Mbit/s" }, { for = "1s", down = "2Mbit/s" }]
up_trace = "t"
delay_trace = "t"
[[zone]]
name = "b"
schedule = [{ up = "2Mbit/s" }]
extra = { median = "1ms", p50 = "2ms", p99 = "1ms" }
bursts = { every = "1s", length = "2s" }
reorder = { share = "1%" }
cross_traffic = { uploads = 100, down = "1Mbit/s" }
[[zone]]
name = "c"
queue = "1s"
down_queue = "unlimited"
schedule = [{ for = "0", delay = "1ms" }]
`

func TestParseReportsEveryError(t *testing.T) {
	for _, c := range []struct {
		name, file string
		want       []string
	}{
		{
			name: "unknown keys",
			file: "nam = 1\n[between]\nlatency = \"1ms\"\n[[zone]]\nname = \"a\"\nregion = 2\n",
			want: []string{`line 1, column 1: unknown key "nam"`, `line 3, column 1: unknown key "between.latency"`,
				`line 6, column 1: unknown key "zone.region"`},
		},
		{name: "a float", file: "[between]\ndelay = 0.5\n", want: []string{"line 2, column 9"}},
		{name: "no TOML", file: "[between\n", want: []string{"line 1"}},
		{
			name: "quantities",
			file: `[between]
delay = "5"
jitter = "0.5ns"
loss = "1.23456%"
bandwidth = "1Tbit/s"`,
			want: []string{`between: delay: "5": want a number and a unit (h, m, s, ms, us, ns)`,
				`between: jitter: "0.5ns": too large, or not a whole number of ns`,
				`between: loss: "1.23456%": too large, or not a whole number of ppm`,
				`between: bandwidth: "1Tbit/s": unknown unit "Tbit/s"`},
		},
		{
			name: "values",
			file: "[between]\ndelay = \"2h\"\njitter = \"3h\"\nloss = \"101%\"\nbandwidth = \"1bit/s\"\n",
			want: []string{"between: delay 2h0m0s, want 0 to 1h0m0s",
				"between: jitter 3h0m0s, want 0 to the delay, 2h0m0s",
				"between: loss 1010000 ppm", "between: bandwidth: 1 bit/s, want 1000 to 1000000000000"},
		},
		{
			name: "names",
			file: `zone = [{name = "a"}, {name = "a"}, {name = "*"}, {name = "b c"}]
node = [{name = "a", zone = "a"}, {name = "n", zone = "x"}, {name = "m", zone = "a", address = "n"}]
link = [{from = "a", to = "q"}, {from = "n", to = "a"}, {from = "n", to = "n"},
  {from = "a", to = "a"}, {from = "a", to = "a"}]`,
			want: []string{`zone "a": the name is taken by a zone`, `zone "*": a name is`, `zone "b c": a name is`,
				`node "a": the name is taken by a zone`, `node "n": zone "x" is not declared`,
				`node "m": address "n" is that of node "n"`, `link "a" to "q": "q" is not declared`,
				`link "n" to "a": joins a node and a zone`, `link "n" to "n": joins a node to itself`,
				`link "a" to "a": declared twice`},
		},
		{
			name: "zone settings",
			file: invalidZones,
			want: []string{
				`zone "a": up: has both a constant rate of 1Mbit/s and a schedule or trace`,
				`zone "a": schedule: down: step 2 sets it, so the first step must too`,
				`zone "a": up_trace: the schedule sets the same value`,
				`zone "a": delay_trace: "t": only a topology that is loaded from a file can name a trace`,
				`zone "b": schedule: step 1 needs "for"`,
				`zone "b": extra: unknown key "median"`,
				`zone "b": extra: p99 is 1ms, want 2ms to 1h0m0s`,
				`zone "b": bursts: length 2s and every 1s`,
				`zone "b": bursts: loss 0 ppm`,
				`zone "b": reorder: delay 0s`,
				`zone "b": cross_traffic: 100 uploads, want 0 to 64`,
				`zone "b": cross_traffic: the zone's uplink needs a rate and a queue`,
				`zone "b": cross_traffic: the zone's downlink needs a rate and a queue`,
				`zone "c": queue limits both directions`,
				`zone "c": delay: step 1 lasts 0s`,
			},
		},
		{name: "size", file: strings.Repeat("#", FileMax+1), want: []string{"at most 1048576"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			topo, err := ParseTopology([]byte(c.file))
			if !errors.Is(err, ErrTopology) {
				t.Fatalf("got %v and %v, want ErrTopology", topo, err)
			}
			for _, want := range c.want {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("no %q in\n%v", want, err)
				}
			}
		})
	}
}

func TestQuantityIsExact(t *testing.T) {
	for _, c := range []struct {
		s     string
		units []unit
		want  int64
	}{
		{s: "0", units: timeUnits, want: 0},
		{s: "0.25ms", units: timeUnits, want: 250_000},
		{s: "1.000000001s", units: timeUnits, want: 1_000_000_001},
		{s: "0.1%", units: lossUnits, want: 1000},
		{s: "0.0001%", units: lossUnits, want: 1},
		{s: "7ppm", units: lossUnits, want: 7},
		{s: "2.5Gbit/s", units: rateUnits, want: 2_500_000_000},
		{s: "10kbit/s", units: rateUnits, want: 10_000},
	} {
		if got, err := parseQuantity(c.s, c.units); got != c.want || err != nil {
			t.Errorf("%q: %d, %v; want %d", c.s, got, err, c.want)
		}
	}
	for _, s := range []string{
		"", "ms", ".ms", "1.ms", ".5ms", "1..2ms", "-1ms", "1 ms", "99999999999h", "1e3ms", "1,5ms",
	} {
		if got, err := parseQuantity(s, timeUnits); err == nil {
			t.Errorf("%q: taken for %d", s, got)
		}
	}
}

// A formatted quantity parses back to the same value.
func TestQuantitiesRoundTrip(t *testing.T) {
	for _, v := range []int64{1, 999, 1000, 10_000, 123_456, 1e6, 25e8} {
		if got, err := parseQuantity(LossRate(v).String(), lossUnits); got != v || err != nil {
			t.Errorf("%v: %d, %v", LossRate(v), got, err)
		}
		if got, err := parseQuantity(BitRate(v).String(), rateUnits); got != v || err != nil {
			t.Errorf("%v: %d, %v", BitRate(v), got, err)
		}
	}
}

// Every topology that ParseTopology accepts is valid and makes a model.
//
//fuzz:others
func FuzzParse(f *testing.F) {
	f.Add([]byte(whole))
	f.Add([]byte(invalidZones))
	for _, name := range PresetNames() {
		data, err := os.ReadFile("presets/" + name + ".toml")
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}
	f.Add([]byte("[between]\ndelay = \"1.5ms\"\nloss = \"0.5%\"\n[[link]]\nfrom = \"\"\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		topo, err := ParseTopology(data)
		if err != nil {
			if !errors.Is(err, ErrTopology) {
				t.Fatalf("an error of no kind: %v", err)
			}
			return
		}
		m, err := NewModel(topo)
		if err != nil {
			t.Fatalf("taken by Parse, refused by NewModel: %v", err)
		}
		if n := len(topo.Nodes); n > 0 {
			draw := seeded(1)
			if _, _, err := m.Send(0, topo.Nodes[0].Name, topo.Nodes[n-1].Name, 100, draw); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestLimitsAreNotZero(t *testing.T) {
	for _, key := range []string{"up", "down", "queue", "up_queue", "down_queue"} {
		if _, err := ParseTopology([]byte(`zone = [{ name = "a", ` + key + ` = "0" }]`)); err == nil {
			t.Errorf("%s may be 0", key)
		}
		got, err := ParseTopology([]byte(`zone = [{ name = "a", ` + key + ` = "unlimited" }]`))
		if err != nil || got.Zones[0] != (Zone{Name: "a"}) {
			t.Errorf("an unlimited %s gives %v, %v", key, got, err)
		}
	}
	if _, err := ParseTopology([]byte(`between.bandwidth = "0Mbit/s"`)); err == nil {
		t.Error("bandwidth may be 0")
	}
}
