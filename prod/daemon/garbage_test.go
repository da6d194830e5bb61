package daemon

import "testing"

func TestGrowth(t *testing.T) {
	for live, want := range map[uint64]int{0: 600, 8 << 20: 300, 32 << 20: 75, 100 << 20: 50, 8 << 30: 50} {
		if got := growth(live); got != want {
			t.Errorf("%d MiB live: %d %%, want %d", live>>20, got, want)
		}
	}
}
