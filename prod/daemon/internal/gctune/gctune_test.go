package gctune

import "testing"

func TestGCPercent(t *testing.T) {
	for _, c := range []struct {
		live, scanned uint64 // MiB
		want          int
	}{{0, 0, 400}, {8, 8, 200}, {64, 4, 25}, {200, 200, 50}, {8000, 4, 10}} {
		if got := gcPercent(c.live<<20, c.scanned<<20); got != c.want {
			t.Errorf("%+v: %d %%", c, got)
		}
	}
}
