package netsim

import (
	"errors"
	"io/fs"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// A scheduled link agrees with a naive one that counts its capacity one microsecond at a time.
func TestRateCurveMatchesNaiveModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var s Schedule[BitRate]
		var bitsByMicrosecond []int
		for i := range rapid.IntRange(1, 5).Draw(t, "steps") {
			length := rapid.IntRange(1, 20).Draw(t, "microseconds")
			megabits := rapid.IntRange(max(0, 1-i), 30).Draw(t, "Mbit/s")
			s.Steps = append(s.Steps, Step[BitRate]{time.Duration(length) * time.Microsecond, BitRate(megabits) * 1e6})
			for range length {
				bitsByMicrosecond = append(bitsByMicrosecond, megabits)
			}
		}
		start, size := rapid.IntRange(0, 500).Draw(t, "start"), rapid.IntRange(1, 300).Draw(t, "bytes")
		end, carried := start, 0
		for ; carried < 8*size; end++ {
			carried += bitsByMicrosecond[end%len(bitsByMicrosecond)]
		}

		c := newRateCurve(&s)
		from, to := time.Duration(start)*time.Microsecond, time.Duration(end)*time.Microsecond
		if got := c.transmitEnd(from, size); got <= to-time.Microsecond || got > to {
			t.Errorf("the transmission ends at %v, want the microsecond before %v", got, to)
		}
		if got := c.bitsBetween(from, to); got != int64(carried) {
			t.Errorf("%d bits from %v to %v, want %d", got, from, to, carried)
		}
	})
}

// arrivalTimes sends a full packet from a1 to b1 at each of the given times, and returns -1 for a dropped one.
func arrivalTimes(m *Model, sent ...time.Duration) []time.Duration {
	var arrivals []time.Duration
	for _, now := range sent {
		at, ok, _ := m.Send(now, "a1", "b1", MTU, seeded(1))
		if !ok {
			at = -1
		}
		arrivals = append(arrivals, at)
	}
	return arrivals
}

func TestScheduleChangesRateAndDelay(t *testing.T) {
	m := homeModel(t, `schedule = [
		{ for = "1s", up = "12Mbit/s", delay = "5ms" },
		{ for = "1s", up = "1.2Mbit/s" },
		{ for = "1s", up = "0", delay = "0" },
	]`)
	got := arrivalTimes(m, 0, 1000*ms, 2500*ms, 3500*ms)
	if diff := cmp.Diff([]time.Duration{6 * ms, 1015 * ms, 3001 * ms, 3506 * ms}, got); diff != "" {
		t.Error(diff)
	}
	if at, _, _ := m.Send(3500*ms, "b1", "a1", MTU, seeded(1)); at != 3505*ms {
		t.Errorf("a packet into the zone arrived at %v, want 3.505s", at)
	}
	if err := m.SetZoneRates("a", packetPerMillisecond, 0); err != nil {
		t.Fatal(err)
	}
	if got := arrivalTimes(m, 5500*ms); got[0] != 5501*ms {
		t.Errorf("after SetZoneRates, a packet arrived at %v, want 5.501s", got[0])
	}
}

// The queue of a scheduled link holds a fixed number of bytes, however long they have to wait.
func TestScheduledQueueOutlastsAnOutage(t *testing.T) {
	m := homeModel(t, `queue = "4ms"
		schedule = [{ for = "1s", up = "0" }, { for = "1s", up = "12Mbit/s" }]`)
	if diff := cmp.Diff([]time.Duration{1001 * ms, 1002 * ms, 1003 * ms, -1}, arrivalTimes(m, 0, 0, 0, 0)); diff != "" {
		t.Error(diff)
	}
}

// loadWithTrace loads a topology from a subdirectory. Its zone a has a trace with the given key and content.
func loadWithTrace(key, trace string) (Topology, error) {
	files := fstest.MapFS{
		"net/home.toml": {Data: []byte(twoNodes + `zone = [{ name = "a", ` + key + ` = "traces/t" }, { name = "b" }]`)},
		"net/traces/t":  {Data: []byte(trace)},
	}
	return LoadTopology("net/home.toml", func(name string) ([]byte, error) { return fs.ReadFile(files, name) })
}

// As in mahimahi, each line of a trace delivers one packet, and unused lines are wasted.
func TestTraces(t *testing.T) {
	for _, c := range []struct {
		key, trace string
		sent, want []time.Duration
	}{
		{
			key:   "up_trace",
			trace: "1\n3\n3\n10\n",
			sent:  []time.Duration{0, 0, 0, 0, 0, 24 * ms},
			want:  []time.Duration{1 * ms, 2500 * time.Microsecond, 3 * ms, 10 * ms, 11 * ms, 30 * ms},
		},
		{
			key:   "up_trace",
			trace: "0\r\n\r\n5",
			sent:  []time.Duration{0, 0, 0},
			want:  []time.Duration{4500 * time.Microsecond, 5 * ms, 9500 * time.Microsecond},
		},
		{key: "down_trace", trace: "1000\n", sent: []time.Duration{0}, want: []time.Duration{0}},
		{
			key:   "delay_trace",
			trace: "100 20\n300 0.5\n",
			sent:  []time.Duration{99 * ms, 100 * ms, 200 * ms, 300 * ms},
			want:  []time.Duration{119 * ms, 119 * ms, 200500 * time.Microsecond, 320 * ms},
		},
	} {
		topo, err := loadWithTrace(c.key, c.trace)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(c.want, arrivalTimes(mustModel(t, topo), c.sent...)); diff != "" {
			t.Errorf("%s %q: %s", c.key, c.trace, diff)
		}
	}
}

func TestInvalidTraces(t *testing.T) {
	for _, c := range []struct{ key, trace, want string }{
		{"up_trace", "", "no time after 0"},
		{"up_trace", "5\n\n4\n", "line 3: the time goes back from 5ms to 4ms"},
		{"up_trace", "1.5\n", "line 1: want a time in whole milliseconds"},
		{"up_trace", "1 2\n", "line 1: want a time in whole milliseconds"},
		{"up_trace", "-1\n", "line 1: want numbers without a sign"},
		{"down_trace", "60000\n", "down: the mean rate of the schedule is below 1kbit/s"},
		{"down_trace", "90000000\n", "at most 24h0m0s for all steps"},
		{"delay_trace", "", "delay: 0 steps"},
		{"delay_trace", "5\n", "line 1: want a time and a delay"},
		{"delay_trace", "0 5\n", "line 1: the time 0s is not after 0s"},
	} {
		_, err := loadWithTrace(c.key, c.trace)
		if !errors.Is(err, ErrTopology) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s %q: %v, want %q", c.key, c.trace, err, c.want)
		}
	}
}

// Every trace that is accepted carries packets, and none of them arrives before it is sent.
//
//fuzz:others
func FuzzTrace(f *testing.F) {
	for _, trace := range []string{"0\n1\n3\n3\n10\n", "100 20\n300 0.5\n", "9223372036854\n", "1 9223372036854\n"} {
		f.Add(trace)
	}
	f.Fuzz(func(t *testing.T, trace string) {
		for _, key := range []string{"up_trace", "delay_trace"} {
			topo, err := loadWithTrace(key, trace)
			if errors.Is(err, ErrTopology) {
				continue
			}
			if err != nil {
				t.Fatalf("an error of no kind: %v", err)
			}
			if got := arrivalTimes(mustModel(t, topo), time.Hour, time.Hour); got[0] < time.Hour || got[1] < got[0] {
				t.Fatalf("packets sent after an hour arrived at %v", got)
			}
		}
	})
}
