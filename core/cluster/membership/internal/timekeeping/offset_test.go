package timekeeping

import (
	"testing"
	"time"

	"granary/core/rt"
)

// Requests wait in the queue of this node's uplink, and the responses arrive at once.
func TestOneWayDelayIsNoClockOffset(t *testing.T) {
	const roundTrip = 4 * time.Second
	origin, voters := time.Unix(1e9, 0), []rt.NodeID{{1}, {2}, {3}}
	for ahead, wantsWarning := range map[time.Duration]bool{0: false, 10 * time.Second: true, -10 * time.Second: true} {
		reading := clockReading{delay: roundTrip / 2, wallAtZero: origin.Add(ahead)}
		clocks := peerClocks{readings: map[rt.NodeID]clockReading{voters[1]: reading, voters[2]: reading}}
		offset, _ := clocks.compareClocks(voters, voters[0], 0, origin)
		if (offset.Abs() > ClockWarn) != wantsWarning {
			t.Errorf("with peers that are %v ahead, the offset is %v", ahead, offset)
		}
	}
}
