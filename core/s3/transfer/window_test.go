package transfer

import (
	"testing"
	"time"
)

// TestWindowFollowsLine sends objects in waves, each of which takes three round trips and its time on the line.
func TestWindowFollowsLine(t *testing.T) {
	const roundTrips = 300 * time.Millisecond
	for name, c := range map[string]struct {
		size, bytesPerSecond int64
		wantMin, wantMax     int64 // transfers in a late wave
	}{
		"tiny objects on a slow line":   {1000, 250_000, WindowTransfersMax, WindowTransfersMax},
		"small objects on a fast line":  {30_000, 12_500_000, WindowTransfersMax, WindowTransfersMax},
		"small objects on a slow line":  {30_000, 250_000, 8, 16},
		"larger objects on a fast line": {200_000, 12_500_000, 20, 20},
		"large objects":                 {UnknownSize, 12_500_000, 0, 0},
	} {
		var w Window
		for wave := range 20 {
			var n int64
			for w.TryBegin(c.size) {
				n++
			}
			if wave >= 10 && (n < c.wantMin || n > c.wantMax) {
				t.Errorf("%s: %d transfers in wave %d, want %d to %d", name, n, wave, c.wantMin, c.wantMax)
			}
			for range n {
				w.End(c.size, roundTrips+time.Duration(n*c.size)*time.Second/time.Duration(c.bytesPerSecond))
			}
		}
	}
}
