package gctune

import "testing"

func TestGCPercent(t *testing.T) {
	for _, c := range []struct {
		live, scanned uint64 // MiB
		want          int
	}{
		{live: 0, scanned: 0, want: 400},
		{live: 8, scanned: 8, want: 200},
		{live: 64, scanned: 4, want: 25},
		{live: 200, scanned: 200, want: 50},
		{live: 8000, scanned: 4, want: 10},
	} {
		if got := gcPercent(c.live<<20, c.scanned<<20); got != c.want {
			t.Errorf("%+v: %d %%", c, got)
		}
	}
}
