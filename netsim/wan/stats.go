package wan

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"granary/netsim"
)

// Stats holds a router's counters since its start or the last reset.
type Stats struct {
	Packets   int64 // delivered; a train counts as one
	Bytes     int64
	Lost      int64 // dropped by random loss or a cut
	Dropped   int64 // dropped because a link's queue was full
	Overflown int64 // dropped because the router held BufferMax bytes, or a device rejected the packet
	Strange   int64 // unroutable: not IPv4, or a destination that is unknown or behind another zone's NAT
	// Zones holds the traffic on each zone's uplink and downlink, by zone name.
	Zones map[string]netsim.ZoneTraffic
	// RealTime reports whether the router has real-time scheduling.
	RealTime bool
	// Errors is the distribution of how late packets were delivered.
	Errors DelayHistogram
}

// bucketWidth is the resolution of a DelayHistogram.
const bucketWidth = 10 * time.Microsecond

// DelayHistogram counts how late the router delivered packets, in 10 µs buckets up to 10 ms, and tracks the
// maximum.
type DelayHistogram struct {
	Count [1001]int64 // the last bucket counts all larger values
	Total int64
	Max   time.Duration
}

func (h *DelayHistogram) add(d time.Duration) {
	d = max(d, 0)
	h.Count[min(int(d/bucketWidth), len(h.Count)-1)]++
	h.Total++
	h.Max = max(h.Max, d)
}

// Quantile returns the given quantile of the timing errors, in thousandths, rounded up to a bucket boundary.
// The result is at most Max, and 0 if there were no packets.
func (h *DelayHistogram) Quantile(perMille int64) time.Duration {
	need := (h.Total*perMille + 999) / 1000
	for i, n := range h.Count {
		if need -= n; need <= 0 && i < len(h.Count)-1 && h.Total > 0 {
			return min(time.Duration(i+1)*bucketWidth, h.Max)
		}
	}
	return h.Max
}

// String returns the counters as readable text, over several lines.
func (s Stats) String() string {
	text := fmt.Sprintf("delivered   %d packets or trains, %d bytes\n", s.Packets, s.Bytes)
	text += fmt.Sprintf("lost %d to random loss or cuts\n", s.Lost)
	text += fmt.Sprintf("dropped %d at full link queues, %d at the router's buffer limit, ", s.Dropped, s.Overflown)
	text += fmt.Sprintf("%d to unknown addresses\n", s.Strange)
	for _, name := range slices.Sorted(maps.Keys(s.Zones)) {
		text += fmt.Sprintf("zone %s sent %d bytes and received %d\n", name, s.Zones[name].Sent, s.Zones[name].Received)
	}
	e := &s.Errors
	text += fmt.Sprintf("packets were late by at most %v (median), %v (99 %%), %v (99.9 %%), %v (all)",
		e.Quantile(500), e.Quantile(990), e.Quantile(999), e.Max)
	if !s.RealTime {
		text += "\nreal-time scheduling was denied: packets will be late on a busy machine"
	}
	return text
}
