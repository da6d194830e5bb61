package campaign

import (
	"math/rand/v2"
	"time"

	"granary/core/lib/crdt"
	"granary/sim/fault"
)

const (
	// retriesTopic is the topic of the plans in which a K2V item gets more writes than it retains IDs, while a
	// replica is away with a copy of a retried write.
	retriesTopic = "retries"
	// retriesStream is the random stream of drawRetries.
	retriesStream = 233
)

var retriesRareStates = []string{"an item kept the old ID of a retried write"}

// drawRetries fills in a plan with one client, which updates an item through a gateway. The gateway's nearest replica
// fails during one of the first writes, and returns after the last.
func (p *Plan) drawRetries(stream func(uint64) *rand.Rand) {
	c, r := &p.Config, stream(retriesStream)
	upTo := func(d time.Duration) time.Duration { return time.Duration(r.Int64N(int64(d))) }

	c.Focused = true
	c.Zones = 3
	c.Nodes = []string{"a1", "b1", "c1", "a2"}
	c.Gateways = []string{"a2"}
	c.Delay = time.Millisecond + upTo(4*time.Millisecond)
	c.IntraZoneDelay = 200 * time.Microsecond
	c.drawSimulatorSettings(stream(2))
	c.NoSync = false
	c.drawTiming(r)
	c.drawGCAge(stream(7), false)
	c.Settle = reconnectTime
	c.ItemUpdates = crdt.SupersededMax + 60 + r.IntN(40)

	// The replica fails during a short partition. Otherwise it would almost always have sent its copy to the others.
	cutAt := upTo(200 * time.Millisecond)
	failure := pick(r, []fault.Kind{fault.Crash, fault.Crash, fault.Kill, fault.Isolate, fault.Suspend})
	p.Faults = []fault.Event{
		{At: cutAt, Kind: fault.Partition, On: "a", For: 100*time.Millisecond + upTo(time.Second)},
		{At: cutAt + upTo(100*time.Millisecond), Kind: failure, On: "a1", For: workloadDuration},
	}
}
