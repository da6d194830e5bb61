package netsim

import (
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"time"
)

// MTU is the maximum size of a packet on the wire, in bytes. Larger sends are modeled as several back-to-back
// packets.
const MTU = 1500

// RandFunc returns 64 uniformly random bits, like (*rand.Rand).Uint64. The Model calls it a varying number of
// times per packet.
type RandFunc func() uint64

// ErrUnknownName means that a name is not a node or, for a fault, not a node, a zone or AnyNode.
var ErrUnknownName = errors.New("unknown name in the topology")

// Model simulates packet delivery over a topology. It is not safe for concurrent use.
//
// Determinism: its results depend only on the topology and the sequence of calls, including their times and
// random values.
type Model struct {
	topo      Topology
	now       time.Duration // time of the most recent send
	nodes     map[string]*nodeState
	zones     map[string]*zoneState
	links     map[[2]string]Path // as declared in the topology
	pairs     map[[2]string]*nodePair
	zoneLinks map[[2]string]*sharedLink // shared links, by directed pair of zones
	rules     []faultRule               // active faults, in order of creation
	origin    *origin                   // nil until Synchronize is called
}

// nodeState is the model's state for a node.
type nodeState struct {
	name string
	zone *zoneState
}

// nodePair is the directed path from one node to another. Invariant: its arrival times never decrease, apart
// from the delay that a Reordering adds; last is the most recent one.
type nodePair struct {
	m        *Model
	from, to *nodeState
	path     Path
	out      []*sharedLink // links on the sending side, in order
	in       *sharedLink   // downlink of the receiving zone, or nil
	last     time.Duration

	extraDelay  *delayProcess  // for path.Extra, or nil
	impairments []*impairments // of the zones whose boundaries the path crosses
}

// NewModel returns a model of t at time 0, without faults. It returns the errors of Topology.Validate.
func NewModel(t Topology) (*Model, error) {
	if err := t.Validate(); err != nil {
		return nil, err
	}
	m := &Model{
		topo:      t,
		nodes:     map[string]*nodeState{},
		zones:     map[string]*zoneState{},
		links:     map[[2]string]Path{},
		pairs:     map[[2]string]*nodePair{},
		zoneLinks: map[[2]string]*sharedLink{},
	}
	m.topo.Nodes = nil
	for _, z := range t.Zones {
		m.zones[z.Name] = &zoneState{
			name:        z.Name,
			impairments: newImpairments(z),
			cross:       newCrossFlows(z.CrossTraffic, t.Between, 0),
		}
		m.zones[z.Name].setLinks(z)
	}
	for _, l := range t.Links {
		m.links[[2]string{l.From, l.To}] = l.Path
	}
	for _, n := range t.Nodes {
		m.topo.Nodes = append(m.topo.Nodes, n)
		m.nodes[n.Name] = &nodeState{name: n.Name, zone: m.zones[n.Zone]}
	}
	return m, nil
}

func newSharedLink(r BitRate) *sharedLink {
	if r == 0 {
		return nil
	}
	return &sharedLink{rate: r}
}

// Topology returns the current topology, including added nodes. The caller must not modify it.
func (m *Model) Topology() Topology { return m.topo }

// Path returns the declared path from one node to another, ignoring faults and the settings of their zones.
// Errors: ErrUnknownName.
func (m *Model) Path(from, to string) (Path, error) {
	p, err := m.lookupPair(from, to)
	if err != nil {
		return Path{}, err
	}
	return p.path, nil
}

// Send sends a packet of size bytes at time now. It returns the time at which the whole packet has arrived,
// or false if the packet is lost or finds a full queue. A packet from a node to itself arrives immediately.
//
// Units: size is bytes on the wire, from 1 to PacketMax. A size above MTU represents several back-to-back
// packets, each with its own jitter and chance of loss. They arrive together with the slowest one, and are
// all lost if any is.
//
// Ordering: packets from one node to another arrive in the order in which they were sent, possibly at the
// same time, unless one of their zones has a Reordering.
//
// Errors: ErrUnknownName. Send panics if now decreases or size is out of range.
//
// Cost: a few random values, and the simulation of both zones' cross traffic since their last packet. Only the
// first packet between two nodes allocates.
func (m *Model) Send(now time.Duration, from, to string, size int, draw RandFunc) (time.Duration, bool, error) {
	p, err := m.lookupPair(from, to)
	if err != nil {
		return 0, false, err
	}
	at, ok := p.send(now, size, draw)
	return at, ok, nil
}

// QueueDelay returns the total time that a packet of size bytes sent at now would wait for busy links. It
// reserves nothing. Send bounds only the queues of zones, so a caller that wants to bound all
// queues calls QueueDelay first and drops the packet itself. Errors: ErrUnknownName.
func (m *Model) QueueDelay(now time.Duration, from, to string, size int) (time.Duration, error) {
	p, err := m.lookupPair(from, to)
	if err != nil {
		return 0, err
	}
	p.advanceCrossTraffic(now)
	head := now
	for _, l := range p.out {
		_, s := l.findSlot(head, size)
		head = s.start
	}
	wait := head - now
	if p.in != nil {
		_, extra := m.activeFaults(p)
		arrival := head + p.path.Delay + extra.Delay
		_, s := p.in.findSlot(arrival, size)
		wait += s.start - arrival
	}
	return wait, nil
}

// SetLink replaces the directed path between two zones or two nodes, for packets sent afterwards. Packets in
// flight keep their arrival times and are not overtaken. The link's existing bandwidth reservations are
// discarded. Errors: ErrTopology, in which case the model is unchanged.
func (m *Model) SetLink(l Link) error {
	t, ends := m.topo, [2]string{l.From, l.To}
	t.Links = slices.Clone(t.Links)
	if i := slices.IndexFunc(t.Links, func(o Link) bool { return o.From == l.From && o.To == l.To }); i >= 0 {
		t.Links[i] = l
	} else {
		t.Links = append(t.Links, l)
	}
	if err := t.Validate(); err != nil {
		return err
	}
	m.topo = t
	m.links[ends] = l.Path
	if m.zones[l.From] != nil {
		m.zoneLinks[ends] = newSharedLink(l.Bandwidth)
	}
	m.rebuildRoutes()
	return nil
}

// rebuildRoutes updates the pairs of nodes after the topology has changed.
func (m *Model) rebuildRoutes() {
	for _, a := range m.topo.Nodes {
		for _, b := range m.topo.Nodes {
			if p := m.pairs[[2]string{a.Name, b.Name}]; p != nil {
				p.out, p.in = nil, nil
				p.impairments = nil
				m.buildRoute(p)
			}
		}
	}
}

func (m *Model) lookupPair(from, to string) (*nodePair, error) {
	ends := [2]string{from, to}
	if p := m.pairs[ends]; p != nil {
		return p, nil
	}
	a, b := m.nodes[from], m.nodes[to]
	if a == nil || b == nil {
		return nil, fmt.Errorf("from %q to %q: %w", from, to, ErrUnknownName)
	}
	p := &nodePair{m: m, from: a, to: b}
	m.buildRoute(p)
	m.pairs[ends] = p
	return p, nil
}

// buildRoute sets the path of p and the links that it traverses: the link between the two nodes, the sending
// zone's uplink, the link between the zones, and the receiving zone's downlink.
func (m *Model) buildRoute(p *nodePair) {
	if p.from == p.to {
		return
	}
	crossZone := p.from.zone != p.to.zone
	zonePair := [2]string{p.from.zone.name, p.to.zone.name}
	between, linked := m.links[zonePair]
	if !linked {
		between = m.topo.Inside
		if crossZone {
			between = m.topo.Between
		}
	}
	previous := p.path
	p.path = between
	if own, ok := m.links[[2]string{p.from.name, p.to.name}]; ok {
		p.path = own
		p.appendLink(newSharedLink(own.Bandwidth))
	}
	if p.path.Extra != previous.Extra {
		p.extraDelay = newDelayProcess(p.path.Extra)
		m.origin.startPathDelay(p)
	}
	if crossZone {
		p.appendLink(p.from.zone.up)
		p.in = p.to.zone.down
		for _, z := range []*zoneState{p.from.zone, p.to.zone} {
			if z.impairments != nil {
				p.impairments = append(p.impairments, z.impairments)
			}
		}
	}
	if crossZone || linked {
		if m.zoneLinks[zonePair] == nil {
			m.zoneLinks[zonePair] = newSharedLink(between.Bandwidth)
		}
		p.appendLink(m.zoneLinks[zonePair])
	} else {
		p.appendLink(newSharedLink(between.Bandwidth))
	}
}

// isLossy reports whether the path loses or reorders packets at random.
func (p *nodePair) isLossy() bool {
	_, extra := p.m.activeFaults(p)
	return p.path.Loss+extra.Loss > 0 || slices.ContainsFunc(p.impairments, (*impairments).isLossy)
}

// hasRoomForTrains reports whether every queue of the path holds several trains of the given size. A queue takes or
// drops a train as a whole, so a shorter one would lose far more than it does with single packets.
func (p *nodePair) hasRoomForTrains(size int64) bool {
	const trainsMin = 4
	isShort := func(l *sharedLink) bool {
		return l != nil && l.queue != 0 && l.queue < l.rate.transmitTime(trainsMin*int(size))
	}
	return !isShort(p.in) && !slices.ContainsFunc(p.out, isShort)
}

// advanceCrossTraffic lets the cross traffic of both zones take its place in their queues, up to the time now.
func (p *nodePair) advanceCrossTraffic(now time.Duration) {
	p.from.zone.cross.advanceTo(now)
	p.to.zone.cross.advanceTo(now)
}

func (p *nodePair) appendLink(l *sharedLink) {
	if l != nil {
		p.out = append(p.out, l)
	}
}

// send implements Model.Send for this pair of nodes.
//
// Consecutive links use cut-through forwarding: on idle links, the transmission time is that of the slowest
// link, not the sum. A lost packet consumes bandwidth on the sending side, but not on the receiving zone's
// downlink.
func (p *nodePair) send(now time.Duration, size int, draw RandFunc) (time.Duration, bool) {
	p.m.advanceClock(now, size)
	if p.from == p.to {
		return now, true
	}
	cut, extra := p.m.activeFaults(p)
	if cut || p.m.exceedsMTU(p, size) {
		return 0, false
	}
	p.advanceCrossTraffic(now)
	head, tail := now, now
	for _, l := range p.out {
		if l.isFull(head, size) {
			p.from.zone.traffic.Dropped++
			return 0, false
		}
		s := l.reserveSlot(now, head, size)
		head, tail = s.start, max(tail, s.end)
	}
	crossZone := p.from.zone != p.to.zone
	if crossZone {
		p.from.zone.traffic.Sent += int64(size)
	}
	extra.Delay += p.extraDelay.sample(now, draw)
	var holdBack time.Duration
	for _, zone := range p.impairments {
		extra.Delay += zone.sampleDelay(now, draw)
		extra.Loss += zone.sampleLossRate(now, draw)
		holdBack += zone.sampleHoldBack(draw)
	}
	delay, lost := p.sampleDelayAndLoss(size, extra, draw)
	if lost {
		return 0, false
	}
	head, tail = head+delay, tail+delay
	if p.in != nil {
		if p.in.isFull(head, size) {
			p.to.zone.traffic.Dropped++
			return 0, false
		}
		tail = max(tail, p.in.reserveSlot(now, head, size).end)
	}
	if crossZone {
		p.to.zone.traffic.Received += int64(size)
	}
	p.last = max(p.last, tail)
	return p.last + holdBack, true
}

// advanceClock validates the arguments of a send and advances the model's time.
func (m *Model) advanceClock(now time.Duration, size int) {
	if now < m.now {
		panic(fmt.Sprintf("netsim: time goes back from %v to %v", m.now, now))
	}
	if size < 1 || size > PacketMax {
		panic(fmt.Sprintf("netsim: a packet of %d bytes, want 1 to %d", size, PacketMax))
	}
	m.now = now
}

// sampleDelayAndLoss splits size into MTU-sized packets, and returns the largest of their random delays and
// whether any of them is lost.
func (p *nodePair) sampleDelayAndLoss(size int, extra Path, draw RandFunc) (delay time.Duration, lost bool) {
	loss := p.path.Loss + extra.Loss
	jitter := p.path.Jitter + extra.Jitter
	worst := -jitter
	for range (size + MTU - 1) / MTU {
		if jitter > 0 {
			worst = max(worst, time.Duration(randBelow(draw, uint64(2*jitter)+1))-jitter)
		}
		if loss > 0 && LossRate(randBelow(draw, uint64(TotalLoss))) < loss {
			lost = true
		}
	}
	return p.path.Delay + extra.Delay + worst, lost
}

// randBelow maps one random value to the range [0, n). The bias is at most n parts in 2^64.
func randBelow(draw RandFunc, n uint64) uint64 {
	hi, _ := bits.Mul64(draw(), n)
	return hi
}
