package study

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"granary/sim/fault"
)

// runMeasuredPeriod runs the plan and the sequence, and records them and the traffic in r.
func (w *workload) runMeasuredPeriod(r *run) error {
	w.sleepUntil(0)
	before, err := w.countZoneBytes()
	if err != nil {
		return err
	}
	var sequenceErr error
	waitForSequence := w.spawn(func() { r.CatchUp, sequenceErr = w.runSequence() })
	planErr := w.runPlan(r)
	waitForSequence()
	if c := r.CatchUp; c != nil && len(w.plan) > 0 && c.Period.To > c.Period.From {
		r.Faults = append(r.Faults, c.Period)
	}

	after, err := w.countZoneBytes()
	r.End, r.UplinkBytes = w.end(), map[string]int64{}
	for zone, sent := range after {
		r.ZoneBytes += sent - before[zone]
		for _, g := range w.Clients {
			if slices.ContainsFunc(g.At, func(node string) bool { return w.topology.ZoneOf(node).Name == zone }) {
				r.UplinkBytes[g.Name] += sent - before[zone]
			}
		}
	}
	for _, g := range w.Clients {
		for _, node := range g.At {
			zone := w.topology.ZoneOf(node).Name
			r.UplinkBytes[g.nameAt(node)] = after[zone] - before[zone]
		}
	}
	return errors.Join(planErr, sequenceErr, err)
}

// runPlan injects the faults and changes the layout, and returns at the end of the measured period. It records the
// periods of the faults in r.
func (w *workload) runPlan(r *run) error {
	var faults []fault.Event
	changes := map[time.Duration][]fault.Event{} // by the time at which they are applied
	for _, e := range w.plan {
		if e.Kind == fault.LayoutChange {
			changes[e.At+e.For] = append(changes[e.At+e.For], e)
			continue
		}
		faults = append(faults, e)
		label := fmt.Sprint(e.Kind, " ", e.On)
		if e.To != "" {
			label += ">" + e.To
		}
		r.Faults = append(r.Faults, period{e.At, e.At + cmp.Or(e.For, w.Duration.Duration-e.At), label})
	}

	checkFaults := w.startFaults(faults)
	for _, at := range slices.Sorted(maps.Keys(changes)) {
		if !w.sleepUntil(at) {
			return errors.Join(w.ctx.Err(), checkFaults())
		}
		start := w.elapsed() // later than at if an earlier migration was still in progress
		if err := w.changeLayout(changes[at]); err != nil {
			return errors.Join(fmt.Errorf("change the layout at %v: %w", at, err), checkFaults())
		}
		isRunning := true
		for isRunning && !w.isLayoutStable() {
			isRunning = w.sleepUntil(w.elapsed() + 100*time.Millisecond)
		}
		end := w.elapsed()
		r.Faults = append(r.Faults, period{start, end, "migration"})
		r.Migration += end - start
		r.IsMigrating = !isRunning
	}
	w.sleepUntil(w.Duration.Duration)
	return checkFaults()
}

// hasSequence reports whether any group of clients has a count.
func (v *variant) hasSequence() bool {
	return slices.ContainsFunc(v.Clients, func(g clientGroup) bool { return g.Count > 0 })
}

// runSequence runs the groups that have a count, one after another, and then measures the catch-up. Without faults,
// its last response ends the measured period. It returns nil if there is no such group.
func (w *workload) runSequence() (*catchUp, error) {
	if !w.hasSequence() {
		return nil, nil
	}
	for i := range w.Clients {
		if w.Clients[i].Count > 0 {
			waitAll(w.startClients(&w.Clients[i], uint64(i)))
		}
	}
	if len(w.plan) == 0 {
		w.stoppedAt.Store(int64(min(w.elapsed()+1, w.Duration.Duration))) // the period excludes its end
	}
	return w.measureCatchUp()
}

// The stored bytes are sampled at storageInterval. The nodes have caught up if these have not grown for quietTime.
const (
	storageInterval = 250 * time.Millisecond
	quietTime       = 5 * time.Second
)

// measureCatchUp finds the time at which the nodes store their last block. With faults, it watches them until the end
// of the study, because a node may begin its repair long after a fault has ended.
func (w *workload) measureCatchUp() (c *catchUp, err error) {
	from := w.elapsed()
	for _, e := range w.plan {
		if from = max(from, e.At); e.Kind != fault.LostBlocks { // that node restarts at once
			from = max(from, e.At+e.For)
		}
	}
	c = &catchUp{Period: period{from, from, "catch-up"}}
	c.StoredBytes, err = w.countStoredBytes()
	initial := c.StoredBytes
	for err == nil && w.ctx.Err() == nil && w.elapsed() < w.Duration.Duration && !(c.IsComplete && len(w.plan) == 0) {
		w.sleep(storageInterval)
		previous := c.StoredBytes
		if c.StoredBytes, err = w.countStoredBytes(); c.StoredBytes > previous {
			c.Period.To = max(c.Period.To, w.elapsed())
		}
		isRepaired := len(w.plan) == 0 || c.StoredBytes >= initial*99/100
		c.IsComplete = isRepaired && w.elapsed() >= c.Period.To+quietTime
	}
	return c, err
}
