package netsim

import (
	"hash/fnv"
	"math/rand/v2"
	"strings"
	"time"
)

// SchedulePeriod returns the length of the longest schedule or trace, or 0 if the topology has none.
func (t *Topology) SchedulePeriod() (period time.Duration) {
	for _, z := range t.Zones {
		period = max(period, z.UpSchedule.period(), z.DownSchedule.period(), z.DelaySchedule.period())
	}
	return period
}

func (s *Schedule[T]) period() (total time.Duration) {
	if s != nil {
		for _, step := range s.Steps {
			total += step.Duration
		}
	}
	return total
}

// HoldRates runs each link that has a schedule at its highest rate, until Synchronize is called. A system can thus be
// set up without meeting an outage, whose queue would last into the measurement.
func (m *Model) HoldRates() {
	hold := func(l *sharedLink) {
		if l != nil && l.curve != nil {
			for _, step := range l.curve.steps {
				l.rate = max(l.rate, step.Value)
			}
			l.curve = nil
		}
	}
	for _, z := range m.topo.Zones {
		hold(m.zones[z.Name].up)
		hold(m.zones[z.Name].down)
	}
}

// crossTrafficLead is the least time for which the cross traffic has been running after Synchronize. The seed adds up
// to as much again, and so chooses the phase of its congestion control.
const crossTrafficLead = 5 * time.Second

// Synchronize restarts all conditions that vary over time, so that systems whose set-up took different times meet the
// same network. At the time now, which must not be after the next send, all schedules and traces are at the given
// position, which may be negative. From then on, stalls and bursts of loss depend only on the seed and on the time that
// has elapsed. So does cross traffic, until it competes with the nodes. Jitter, independent loss and reordering are
// still drawn for each packet.
//
// It has no effect on a topology without such conditions.
func (m *Model) Synchronize(now time.Duration, seed uint64, position time.Duration) {
	m.origin = &origin{now, seed}
	for _, spec := range m.topo.Zones {
		z := m.zones[spec.Name]
		draw := m.origin.newDraw(spec.Name, "cross traffic")
		lead := crossTrafficLead + time.Duration(randBelow(draw, uint64(crossTrafficLead)))
		if z.cross = newCrossFlows(spec.CrossTraffic, m.topo.Between, max(now-lead, 0)); z.cross != nil {
			z.cross.draw = draw
			for _, upload := range z.cross.uploads {
				upload.draw = draw
			}
			z.up, z.down = nil, nil // the new flows fill the queues anew
		}
		z.setLinks(spec)
		for _, l := range []*sharedLink{z.up, z.down} {
			if l != nil && l.curve != nil {
				l.curve.seek(now, position)
			}
		}

		if im := z.impairments; im != nil {
			if im.delays != nil {
				im.delays.seek(now, position)
			}
			m.origin.startDelay(im.extra, spec.Name)
			im.slotEnd, im.burstDraw = now, m.origin.newDraw(spec.Name, "bursts")
		}
	}
	m.rebuildRoutes()
	for _, p := range m.pairs { //det:ok each pair has its own random stream
		m.origin.startPathDelay(p)
	}
}

// origin holds the arguments of the last call of Synchronize.
type origin struct {
	at   time.Duration
	seed uint64
}

// newDraw returns the random stream with the given name.
func (o *origin) newDraw(name ...string) RandFunc {
	h := fnv.New64a()
	h.Write([]byte(strings.Join(name, " ")))
	return rand.NewPCG(o.seed, h.Sum64()).Uint64
}

// startDelay restarts a delay at the origin, with a random stream of its own. It does nothing if either is nil.
func (o *origin) startDelay(p *delayProcess, name ...string) {
	if o != nil && p != nil {
		p.ownDraw = o.newDraw(name...)
		p.restart(o.at, p.ownDraw)
	}
}

func (o *origin) startPathDelay(p *nodePair) { o.startDelay(p.extraDelay, p.from.name, p.to.name) }
