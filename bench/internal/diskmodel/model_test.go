package diskmodel

import (
	"testing"
	"time"
)

func TestTimesOfAccessPatterns(t *testing.T) {
	const requests, page = 100, 4 << 10
	for _, tt := range []struct {
		name         string
		write        bool
		size, stride int64
		want         time.Duration
		seeks        int64
	}{
		{name: "random reads", size: page, stride: 1 << 30, want: 803 * time.Millisecond, seeks: 100},
		{name: "sequential reads", size: 1.5e6, stride: 1.5e6, want: 1008 * time.Millisecond, seeks: 1},
		{name: "reads across small gaps", size: page, stride: 300e3, want: 206 * time.Millisecond, seeks: 1},
		{name: "random writes", write: true, size: page, stride: 1 << 30, want: 407 * time.Millisecond, seeks: 100},
		{name: "the cache sorts writes", write: true, size: page, stride: -page, want: 11 * time.Millisecond, seeks: 1},
	} {
		var m model
		var now time.Duration
		for i := range int64(requests) {
			start := 1<<30 + i*tt.stride
			if e := (extent{start, start + tt.size}); tt.write {
				now = m.write(now, e)
			} else {
				now = m.read(now, e)
			}
		}
		if got := m.flush(now).Round(time.Millisecond); got != tt.want || m.Seeks != tt.seeks {
			t.Errorf("%s: %v and %d seeks, want %v and %d", tt.name, got, m.Seeks, tt.want, tt.seeks)
		}
		m.flush(time.Hour)
		if got := m.Busy.Round(time.Millisecond); got != tt.want {
			t.Errorf("%s: busy for %v of an hour, want %v", tt.name, got, tt.want)
		}
	}
}
