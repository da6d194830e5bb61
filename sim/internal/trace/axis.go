package trace

import (
	"slices"
	"time"
)

// timeAxis maps virtual time to x coordinates. It is linear, except that long periods without events are
// shortened, so that a message of 50 ms remains visible beside a fault of ten seconds.
type timeAxis struct {
	times []time.Duration // the times of all events, sorted and distinct
	xs    []float64       // their coordinates
	idle  time.Duration   // periods longer than this are shortened
}

// newTimeAxis spreads at least two distinct times between left and right.
func newTimeAxis(times []time.Duration, idle time.Duration, left, right float64) *timeAxis {
	slices.Sort(times)
	a := &timeAxis{times: slices.Compact(times), xs: []float64{0}, idle: idle}
	for i := 1; i < len(a.times); i++ {
		length := a.times[i] - a.times[i-1]
		if a.shortenedBefore(i) {
			length = idle / 4
		}
		a.xs = append(a.xs, a.xs[i-1]+float64(length))
	}
	total := a.xs[len(a.xs)-1]
	for i, x := range a.xs {
		a.xs[i] = left + float64((right-left)*(x/total)) // the conversion prevents a fused multiply-add
	}
	return a
}

// shortenedBefore reports whether the period that ends at times[i] is shortened.
func (a *timeAxis) shortenedBefore(i int) bool { return i > 0 && a.times[i]-a.times[i-1] > a.idle }

// x returns the coordinate of an event's time. Times outside the axis are mapped to its ends.
func (a *timeAxis) x(t time.Duration) int {
	i, _ := slices.BinarySearch(a.times, t)
	return int(a.xs[min(i, len(a.xs)-1)])
}
