package soak

import (
	"testing"
	"time"
)

func TestGrowthCheck(t *testing.T) {
	for _, test := range []struct {
		name  string
		usage func(minute int) int
		leaks bool
	}{
		{name: "warm-up", usage: func(minute int) int { return min(minute, 15) }, leaks: false},
		{name: "periodic collection", usage: func(minute int) int { return 10 + minute%8 }, leaks: false},
		{name: "one descriptor a minute", usage: func(minute int) int { return 40 + minute }, leaks: true},
	} {
		var s timeSeries
		for minute := range 60 {
			at := time.Duration(minute) * time.Minute
			s = append(s, sample{at, "descriptors", "a", 50},
				sample{at, "descriptors", "b", float64(test.usage(minute))})
		}
		if _, err := s.checkGrowth(time.Hour); (err != nil) != test.leaks {
			t.Errorf("%s: got the error %v, want a leak: %t", test.name, err, test.leaks)
		}
	}
}
