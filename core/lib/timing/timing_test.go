package timing

import (
	"context"
	"testing"
	"time"

	"granary/core/rt"
)

// manualClock is the Instruments of a test that is one task.
type manualClock struct{ now time.Duration }

func (c *manualClock) Now() time.Duration { return c.now }
func (c *manualClock) NewLock() rt.Locker { return c }
func (c *manualClock) Lock()              {}
func (c *manualClock) Unlock()            {}

func TestOverlappingWaitsAreChargedOnce(t *testing.T) {
	c := &manualClock{now: 100}
	r := Start(c)
	c.now += 1
	first, second := r.Begin(Blocks), r.Begin(Blocks)
	c.now += 2
	body := r.Begin(ClientBody)
	c.now += 4
	first.End()
	c.now += 8
	body.End()
	c.now += 16
	second.End()
	poll := r.Begin(Poll)
	c.now += 64
	poll.End()
	r.Begin(Commit) // still in progress at the end
	c.now += 3
	want := Stats{
		Total:      98,
		Stall:      16,
		StallPhase: Blocks,
		Phases:     [NumPhases]time.Duration{Other: 1, Blocks: 18, ClientBody: 12, Poll: 64, Commit: 3},
	}
	if got := r.Finish(); got != want || got.LongestPhase() != Poll {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

func TestSlowestReplicaHasTheLongestTotalWait(t *testing.T) {
	c := &manualClock{}
	r := Start(c)
	wait := func(node byte, first, d time.Duration) {
		since := c.now
		c.now += d
		r.AddReplicaWait(rt.NodeID{node}, first, since)
	}
	wait(1, 0, 10)
	wait(2, 10, 4)
	wait(2, 10, 4) // the same call
	wait(2, 18, 4)
	if got := r.Finish(); got.Replica != (rt.NodeID{2}) || got.ReplicaWait != 8 {
		t.Errorf("replica %d with a wait of %d, want replica 2 and 8", got.Replica[0], got.ReplicaWait)
	}
}

func TestTasksThatOutliveTheRequestChangeNothing(t *testing.T) {
	c := &manualClock{}
	r := Start(c)
	straggler := From(With(context.Background(), r))
	w := straggler.Begin(Blocks)
	c.now += 5
	want := r.Finish()
	c.now += 50
	w.End()
	straggler.AddReplicaWait(rt.NodeID{1}, 0, 0)
	if got := r.Finish(); got != want || got.Phases[Blocks] != 5 {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

func TestWorkWithoutARecordIsIgnored(t *testing.T) {
	for _, ctx := range []context.Context{rt.Forever, With(context.Background(), nil)} {
		r := From(ctx)
		r.Begin(Queue).End()
		r.AddReplicaWait(rt.NodeID{1}, r.Now(), r.Now())
		if got := r.Finish(); got != (Stats{}) {
			t.Errorf("got %+v", got)
		}
	}
}
