package netsim

import (
	"math"
	"math/rand/v2"
	"time"
)

// UploadsMax is the maximum number of competing uploads in a zone.
const UploadsMax = 64

// never is later than any event.
const never = time.Duration(math.MaxInt64)

// CrossTraffic is the traffic of other devices in a zone. It lasts from time 0 until Model.SetCrossTraffic
// replaces it. It shares the zone's rates and queues with the nodes, but no loss, stall or fault applies to it. The
// zero value has none.
type CrossTraffic struct {
	// Uploads is the number of TCP connections that send as fast as they can, to a server with the delay and
	// jitter of Topology.Between.
	Uploads int
	// Up and Down are the rates of flows that send full packets at a constant rate, regardless of losses, as a
	// video call roughly does. Zero means no flow.
	Up, Down BitRate
}

func (v *topologyValidator) checkCrossTraffic(what string, z Zone) {
	c := z.CrossTraffic
	if c.Uploads < 0 || c.Uploads > UploadsMax {
		v.addProblem("%s: %d uploads, want 0 to %d", what, c.Uploads, UploadsMax)
	}
	v.checkRate(what+": up", c.Up)
	v.checkRate(what+": down", c.Down)

	// Without a rate, the traffic would have no effect. Without a queue, its backlog could grow forever.
	upQueue, downQueue := z.Queues()
	isUpLimited := (z.Up != 0 || z.UpSchedule != nil) && upQueue != 0
	isDownLimited := (z.Down != 0 || z.DownSchedule != nil) && downQueue != 0
	if (c.Uploads > 0 || c.Up != 0) && !isUpLimited {
		v.addProblem("%s: the zone's uplink needs a rate and a queue", what)
	}
	if c.Down != 0 && !isDownLimited {
		v.addProblem("%s: the zone's downlink needs a rate and a queue", what)
	}
}

// AdvanceCrossTraffic simulates the cross traffic of all zones up to the time now, which must not be after the next
// send. Send does that too, so this changes no result. A caller that runs in real time uses it to spread the work
// of a long pause.
func (m *Model) AdvanceCrossTraffic(now time.Duration) {
	for _, z := range m.topo.Zones {
		m.zones[z.Name].cross.advanceTo(now)
	}
}

// SetCrossTraffic replaces a zone's cross traffic from the time now, which must not be after the next send. Uploads
// begin with slow start. Errors: ErrUnknownName, or ErrTopology, in which case the model is unchanged.
func (m *Model) SetCrossTraffic(now time.Duration, zone string, traffic CrossTraffic) error {
	z, spec, err := m.editZone(zone, func(spec *Zone) { spec.CrossTraffic = traffic })
	if err != nil {
		return err
	}
	z.cross.advanceTo(now)
	z.cross = newCrossFlows(spec.CrossTraffic, m.topo.Between, now)
	z.cross.attach(z.up, z.down)
	return nil
}

// crossFlows simulates the CrossTraffic of a zone. A Model has no timers, so the flows lag behind, and catch up
// whenever a node uses the zone's links. Their jitter is a fixed sequence, so that catching up takes no random
// values from the caller.
type crossFlows struct {
	// out and in are the paths between a device in the zone and a distant server. They belong to a private Model,
	// which has its own clock and counters, no faults, and only the zone's links in common with the nodes.
	out, in  *nodePair
	uploads  []*Stream
	constant []constantFlow
	draw     RandFunc
	start    time.Duration
	started  bool
}

// constantFlow sends a full packet at a fixed interval.
type constantFlow struct {
	path           *nodePair
	interval, next time.Duration
}

// newCrossFlows returns nil for a zone without cross traffic. between is the topology's path between zones.
func newCrossFlows(spec CrossTraffic, between Path, start time.Duration) *crossFlows {
	if spec == (CrossTraffic{}) {
		return nil
	}
	// At a full drop-tail queue, a flow with regular timing takes the free places from one with jitter.
	// Source: Floyd and Jacobson, "On traffic phase effects in packet-switched gateways", 1992.
	path := Path{Delay: between.Delay, Jitter: between.Jitter}
	private := &Model{}
	device, server := &nodeState{zone: &zoneState{}}, &nodeState{zone: &zoneState{}}
	c := &crossFlows{
		out:   &nodePair{m: private, from: device, to: server, path: path},
		in:    &nodePair{m: private, from: server, to: device, path: path},
		draw:  rand.NewPCG(1, 1).Uint64,
		start: start,
	}
	for range spec.Uploads {
		s := newStream(c.out, c.in, DefaultTCP(), 2*path.Delay)
		s.draw = c.draw
		c.uploads = append(c.uploads, s)
	}
	if spec.Up != 0 {
		c.constant = append(c.constant, constantFlow{path: c.out, interval: spec.Up.transmitTime(MTU), next: start})
	}
	if spec.Down != 0 {
		c.constant = append(c.constant, constantFlow{path: c.in, interval: spec.Down.transmitTime(MTU), next: start})
	}
	return c
}

// attach routes the flows over the given links, either of which may be nil. It does nothing if c is nil.
func (c *crossFlows) attach(up, down *sharedLink) {
	if c == nil {
		return
	}
	c.out.out = nil
	c.out.appendLink(up)
	c.in.in = down
}

// advanceTo sends, in time order, all packets that are due by now. It does nothing if c is nil.
func (c *crossFlows) advanceTo(now time.Duration) {
	if c == nil {
		return
	}
	if !c.started {
		c.started = true
		for _, s := range c.uploads {
			s.queued = math.MaxInt64
			s.sendPending(c.start)
		}
	}
	for c.handleNextEvent(now) {
	}
}

// handleNextEvent advances the flow with the earliest event, or returns false if none is due by now.
func (c *crossFlows) handleNextEvent(now time.Duration) bool {
	first := never
	var upload *Stream
	for _, s := range c.uploads {
		if at, ok := s.NextEventTime(); ok && at < first {
			first, upload = at, s
		}
	}
	var flow *constantFlow
	for i := range c.constant {
		if f := &c.constant[i]; f.next < first {
			first, flow = f.next, f
		}
	}

	switch {
	case first > now:
		return false
	case flow != nil:
		flow.path.send(first, MTU, c.draw)
		flow.next += flow.interval
	default:
		upload.AdvanceTo(first)
		upload.Consume(max(first, c.out.m.now), int(upload.arrived-upload.consumed))
	}
	return true
}
