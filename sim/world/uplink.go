package world

import (
	"slices"
	"time"

	"granary/netsim"
)

// UplinkUsage describes the traffic of a zone during a call of MeasureUplink.
type UplinkUsage struct {
	netsim.ZoneTraffic
	// Elapsed is the virtual time that the call took.
	Elapsed time.Duration
	// MedianDelay and MaxDelay are the waiting times in the uplink's queue, which add to the zone's ping.
	MedianDelay, MaxDelay time.Duration
}

// uplinkSampleInterval is the interval at which MeasureUplink samples the queue.
const uplinkSampleInterval = 10 * time.Millisecond

// MeasureUplink calls f, which must advance the simulation, and returns the zone's traffic during that time.
// Calls may be nested, to observe several zones. Errors: netsim.ErrUnknownName.
func (w *World) MeasureUplink(zone string, f func()) (UplinkUsage, error) {
	model, start := w.Net.Model(), w.Sched.Now()
	before, err := model.Traffic(zone)
	if err != nil {
		return UplinkUsage{}, err
	}
	var delays []time.Duration
	var sample func()
	timer := w.Sched.NewTimer(func() { sample() })
	sample = func() {
		delay, _ := model.UplinkDelay(w.Sched.Now(), zone)
		delays = append(delays, delay)
		timer.Reset(uplinkSampleInterval)
	}
	sample()
	f()
	timer.Stop()
	after, _ := model.Traffic(zone)
	slices.Sort(delays)
	return UplinkUsage{
		ZoneTraffic: netsim.ZoneTraffic{
			Sent:     after.Sent - before.Sent,
			Received: after.Received - before.Received,
			Dropped:  after.Dropped - before.Dropped,
		},
		Elapsed:     w.Sched.Now() - start,
		MedianDelay: delays[len(delays)/2],
		MaxDelay:    delays[len(delays)-1],
	}, nil
}
