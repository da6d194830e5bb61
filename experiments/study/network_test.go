package study

import (
	"fmt"
	"strings"
	"testing"
)

func loadNetwork(t *testing.T, preset, changes string) (*study, error) {
	const text = "topology = %q\nduration = '1s'\nclients = [{ at = ['a1'], rate = 1, mix = { put = 100 } }]\n" +
		"[network]\n%s"
	return load(writeStudy(t, fmt.Sprintf(text, preset, changes), [2]string{"up", "1\n2\n"}), Options{})
}

// A study's setting displaces whatever in its topology would override or exclude it, and the report shows the result.
func TestNetworkSettingsTakeEffect(t *testing.T) {
	for _, c := range []struct{ preset, changes, want string }{
		{"cable", `between.delay = "150ms"`, "a1 b1, c1, d1 150ms 4ms 0.1%"},
		{"lossy", `between.loss = "10%"`, "a1 b1, c1, d1 50ms 0s 10%"},
		{"dsl", `link = [{ from = "a", to = "b", delay = "5ms" }]`, "a1 b1 5ms, back 20ms"},
		{"dsl", `link = [{ from = "b", to = "a", both = true, delay = "5ms" }]`, "a1 b1 5ms 0s"},
		{"dsl", `zone = [{ name = "a", queue = "50ms" }]`, "a 1Mbit/s 16Mbit/s 50ms 50ms"},
		{"dsl", `zone = [{ name = "a", up = "unlimited" }]`, "a unlimited 16Mbit/s"},
		{"homes", `zone = [{ name = "a", up_trace = "up" }]`, "a 12Mbit/s to 12Mbit/s 100Mbit/s"},
		{"homes", `zone = [{ name = "a", schedule = [{ for = "1s", up = "0" }, { for = "1s", up = "1Mbit/s" }] }]`,
			"a 0 to 1Mbit/s 100Mbit/s"},
		{"lte", `zone = [{ name = "a", up = "2Mbit/s" }]`, "a 2Mbit/s 30Mbit/s"},
		{"starlink", `zone = [{ name = "a", up = "2Mbit/s" }]`, "a 2Mbit/s 100Mbit/s 200ms 200ms delay 0 to 45ms"},
	} {
		s, err := loadNetwork(t, c.preset, c.changes)
		if err != nil {
			t.Errorf("%s with %s: %v", c.preset, c.changes, err)
			continue
		}
		checkContains(t, fmt.Sprint(s.describeNetwork()), c.want)
	}
}

func TestPathsWithoutEffectAreRefused(t *testing.T) {
	for _, changes := range []string{`inside.delay = "1ms"`, `between.loss = "1%"
		link = [
		  { from = "a", to = "b", both = true, loss = "2%" },
		  { from = "a", to = "c", both = true, loss = "2%" },
		  { from = "b1", to = "c1", both = true, loss = "2%" },
		]`} {
		if _, err := loadNetwork(t, "homes", changes); err == nil || !strings.Contains(err.Error(), "has no effect") {
			t.Errorf("%s: got %v, want a refusal", changes, err)
		}
	}
}

func TestScheduleKeepsTheRatesOfTheTopology(t *testing.T) {
	const zone = `zone = [{ name = "a", %s schedule = [{ for = "1s", delay = "0s" }, { for = "1s", delay = "9ms" }] }]`
	_, err := loadNetwork(t, "lte", fmt.Sprintf(zone, ""))
	checkContains(t, fmt.Sprint(err), "would replace the topology's")
	if _, err := loadNetwork(t, "lte", fmt.Sprintf(zone, `up = "2Mbit/s",`)); err != nil {
		t.Error(err)
	}
}
