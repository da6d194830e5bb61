package local

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// diskTransitions has a column for each DiskState, and a row for each DiskEventKind, in the order of their constants. A
// dot means that the state remains. A state after a slash applies to the last disk of a node.
const diskTransitions = `
event           in-use          read-only       failing   hung      at-start  absent  broken
WriteSucceeded  .               .               in-use    .         .         .       .
WriteFailed     broken/failing  broken/failing  broken/.  broken/.  .         .       .
SyncFailed      broken          broken          broken    broken    .         .       .
Unreadable      broken/.        broken/.        broken/.  broken/.  .         .       .
ReadOnly        read-only       .               read-only .         .         .       .
Writable        .               in-use          .         .         .         .       .
Hung            hung            hung            hung      .         .         .       .
Responded       .               .               .         in-use    .         .       .
Absent          absent          absent          absent    absent    absent    .       absent
Reopened        .               .               .         in-use    in-use    in-use  in-use
ReopenFailed    .               .               .         .         absent    .       .`

// healthAfter returns the health of a node's only disk after some events.
func healthAfter(kinds ...DiskEventKind) (h DiskHealth) {
	for _, kind := range kinds {
		h = h.After(DiskEvent{Kind: kind, Cause: ErrDisk, IsLastDisk: true}, 0)
	}
	return h
}

func healthInEachState() [diskStateCount]DiskHealth {
	return [...]DiskHealth{
		DiskInUse:       {},
		DiskReadOnly:    healthAfter(EventReadOnly),
		DiskWritesFail:  healthAfter(EventWriteFailed),
		DiskHung:        healthAfter(EventHung),
		DiskHungAtStart: UnopenedDisk(ErrHungAtStart, DiskGrace),
		DiskAbsent:      healthAfter(EventAbsent),
		DiskBroken:      healthAfter(EventSyncFailed),
	}
}

func TestEveryDiskTransition(t *testing.T) {
	rows := strings.Split(strings.TrimSpace(diskTransitions), "\n")
	names := strings.Fields(rows[0])[1:]
	for kind := range diskEventKindCount {
		cells := strings.Fields(rows[1+kind])
		for state, h := range healthInEachState() {
			wants := strings.Split(strings.ReplaceAll(cells[1+state], ".", names[state]), "/")
			for isLast, want := range map[bool]string{false: wants[0], true: wants[len(wants)-1]} {
				next := h.After(DiskEvent{Kind: kind, Cause: ErrDisk, IsLastDisk: isLast}, time.Second)
				if got := names[next.State()]; got != want {
					t.Errorf("%s after %s (last disk: %t) is %s, want %s", names[state], cells[0], isLast, got, want)
				}
			}
		}
	}
}

// TestDiskHealthInvariants follows every sequence of up to five events from every state.
func TestDiskHealthInvariants(t *testing.T) {
	var events []DiskEvent
	for _, isLast := range []bool{false, true} {
		for kind := range diskEventKindCount {
			events = append(events, DiskEvent{Kind: kind, Cause: ErrDisk, IsLastDisk: isLast})
		}
		for _, kind := range []DiskEventKind{EventWriteFailed, EventSyncFailed, EventUnreadable} {
			events = append(events, DiskEvent{Kind: kind, Cause: ErrDiskAbsent, IsLastDisk: isLast})
		}
	}

	reached := map[DiskHealth]bool{}
	for _, h := range healthInEachState() {
		reached[h] = true
	}
	for now := time.Minute; now <= 5*time.Minute; now += time.Minute {
		successors := map[DiskHealth]bool{}
		for h := range reached {
			for _, e := range events {
				next := h.After(e, now)
				if violation := findViolation(h, e, next, now); violation != "" {
					t.Fatalf("%s: %+v after %+v is %+v", violation, h, e, next)
				}
				successors[next] = true
			}
		}
		reached = successors
	}
}

func findViolation(h DiskHealth, e DiskEvent, next DiskHealth, now time.Duration) string {
	isAwaited := slices.Contains([]DiskState{DiskHung, DiskHungAtStart, DiskAbsent}, next.State())
	mayHaveLostFiles := h.IsOnline() && (!next.IsOnline() || e.Kind == EventUnreadable)
	canReturn := next.After(DiskEvent{Kind: EventResponded}, now).IsOnline() || next.IsReopenDue(now+retryDelayMax)
	switch {
	case (next.Cause() == nil) != (next.State() == DiskInUse):
		return "a disk has a cause exactly if it has a fault"
	case isAwaited != (next.AwaitedUntil() != 0):
		return "exactly the hung and absent disks have a grace period"
	case h.AwaitedUntil() != 0 && isAwaited && next.AwaitedUntil() != h.AwaitedUntil():
		return "further events do not move the end of a grace period"
	case next.Failures() < h.Failures(), mayHaveLostFiles && next.Failures() == h.Failures():
		return "each possible loss of files begins a new epoch"
	case e.Cause == ErrDiskAbsent && next.State() != DiskAbsent:
		return "an absence counts at once, whichever operation notices it"
	case !canReturn:
		return "no disk stays offline for good"
	case next.IsOnline() && next.IsReopenDue(now):
		return "an online disk keeps its handle"
	}
	return ""
}

func TestHangPreservesOtherFaults(t *testing.T) {
	for want, events := range map[DiskState][]DiskEventKind{
		DiskReadOnly:   {EventReadOnly, EventHung, EventResponded},
		DiskWritesFail: {EventHung, EventWriteFailed, EventResponded},
		DiskInUse:      {EventWriteFailed, EventHung, EventWriteSucceeded, EventResponded},
	} {
		if got := healthAfter(events...).State(); got != want {
			t.Errorf("the events %v lead to state %v, want %v", events, got, want)
		}
	}
}

func TestDiskThatKeepsBreakingReturnsRarely(t *testing.T) {
	var h DiskHealth
	var now time.Duration
	breakAndReturn := func() (delay time.Duration) {
		h = h.After(DiskEvent{Kind: EventSyncFailed, Cause: ErrDisk}, now)
		for !h.IsReopenDue(now + delay) {
			delay += time.Second
		}
		now += delay
		h = h.After(DiskEvent{Kind: EventReopened}, now)
		return delay
	}
	for _, seconds := range []time.Duration{10, 40, 160, 640, 2560, 10240, 40960, 86400, 86400} {
		if delay := breakAndReturn(); delay != seconds*time.Second {
			t.Fatalf("the disk returns after %v, want %v", delay, seconds*time.Second)
		}
	}
	now += 25 * time.Hour
	if delay := breakAndReturn(); delay != 10*time.Second {
		t.Errorf("after a day without errors, the disk returns after %v", delay)
	}
}
