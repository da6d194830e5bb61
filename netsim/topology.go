package netsim

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Limits on topologies and packets.
const (
	FileMax   = 1 << 20   // size of a topology file, in bytes
	NodesMax  = 10_000    // nodes
	LinksMax  = 100_000   // directed links
	NameMax   = 64        // length of a name or address, in bytes
	DelayMax  = time.Hour // one-way delay of a path
	RateMin   = BitRate(1_000)
	RateMax   = BitRate(1_000_000_000_000)
	PacketMax = 1 << 20 // bytes per call of Send
)

// AnyNode is a wildcard that matches every node in a fault. It is not a valid zone or node name.
const AnyNode = "*"

// Topology describes a network. The zero value is a valid network without nodes.
type Topology struct {
	Name  string
	Zones []Zone
	Nodes []Node
	// Between is the default path between nodes in different zones, and Inside between nodes in the same
	// zone; a Link overrides them. All nodes of a directed pair of zones share Between.Bandwidth, whereas
	// each directed pair of nodes has its own Inside.Bandwidth, as on a switch.
	Between, Inside Path
	Links           []Link
}

// Zone is a group of nodes at one location that share an uplink and a downlink. Its settings apply to the
// packets that leave or enter it, in addition to those of their Path.
type Zone struct {
	Name string
	// Up and Down limit the total traffic that leaves and enters the zone. Zero means unlimited.
	Up, Down BitRate
	// Queue is the longest time that a packet waits for the uplink or the downlink. A packet that would wait
	// longer is dropped. Zero means unlimited.
	Queue time.Duration
	// UpQueue and DownQueue replace Queue for one direction, unless they are zero.
	UpQueue, DownQueue time.Duration
	// UpSchedule and DownSchedule, if not nil, are rates that change over time. Up or Down must then be zero. The
	// queue of such a link has a fixed size: the bytes that it carries at its mean rate in the queue's time.
	UpSchedule, DownSchedule *Schedule[BitRate]
	// DelaySchedule, if not nil, is a one-way delay that changes over time.
	DelaySchedule *Schedule[time.Duration]
	// Extra, if not nil, is a random one-way delay. All packets of the zone share its stalls, as on Wi-Fi.
	Extra *DelayDistribution
	// Bursts are periods of loss, which all packets of the zone share.
	Bursts LossBursts
	// Reorder lets packets overtake each other.
	Reorder Reordering
	// CrossTraffic competes with the nodes for the uplink and the downlink.
	CrossTraffic CrossTraffic
	// NAT is whether the zone has no open port: its nodes can dial out, but accept connections only from each
	// other. A Model carries packets regardless; the layer that has connections enforces this.
	NAT bool
}

// Queues returns the queue of the uplink and that of the downlink. Zero means unlimited.
func (z Zone) Queues() (up, down time.Duration) {
	return cmp.Or(z.UpQueue, z.Queue), cmp.Or(z.DownQueue, z.Queue)
}

// Node is a machine in a zone.
type Node struct {
	Name, Zone string
	// Address is the address that other nodes dial. It defaults to Name.
	Address string
}

// Path holds the properties of a network path in one direction. The zero value has no delay, no loss and
// unlimited bandwidth.
type Path struct {
	Delay     time.Duration // one way
	Jitter    time.Duration // uniform in Delay ± Jitter; at most Delay
	Loss      LossRate      // independent for each packet
	Bandwidth BitRate
	// Extra, if not nil, is a random delay that is added to Delay. It is independent for each directed pair of nodes.
	Extra *DelayDistribution
}

// Link overrides the directed path from one zone or node to another. If From and To are the same zone, it
// sets the path within that zone. A node link takes precedence over a link between the nodes' zones.
//
// The Bandwidth of a zone link is shared by all nodes of the two zones. The Bandwidth of a node link is
// dedicated, but its packets also traverse the zone link.
type Link struct {
	From, To string
	Path
}

// UniformTopology returns a topology of zones a, b, c … with perZone nodes each, named a1, a2 … b1 ….
//
// It panics unless there are 1 to 26 zones.
func UniformTopology(name string, zones, perZone int, between, inside Path) Topology {
	if zones < 1 || zones > 26 {
		panic(fmt.Sprintf("netsim: %d zones: Regular makes 1 to 26", zones))
	}
	t := Topology{Name: name, Between: between, Inside: inside}
	for z := range zones {
		zone := string(rune('a' + z))
		t.Zones = append(t.Zones, Zone{Name: zone})
		for n := range perZone {
			t.Nodes = append(t.Nodes, Node{Name: fmt.Sprint(zone, n+1), Zone: zone})
		}
	}
	return t
}

// HomeTopology returns a topology with one zone per given uplink rate, named as by UniformTopology. The zones
// have a round-trip time of 24 ms, uplink queues of 200 ms, unlimited downlinks and no NAT.
func HomeTopology(perZone int, uplinks ...BitRate) Topology {
	t := UniformTopology("homes", len(uplinks), perZone, Path{Delay: 12 * time.Millisecond}, Path{})
	for i, up := range uplinks {
		t.Zones[i].Up, t.Zones[i].Queue = up, 200*time.Millisecond
	}
	return t
}

// ZoneOf returns the zone of the named node, or the zero Zone if there is no such node.
func (t *Topology) ZoneOf(node string) Zone {
	if n := slices.IndexFunc(t.Nodes, func(n Node) bool { return n.Name == node }); n >= 0 {
		if z := slices.IndexFunc(t.Zones, func(z Zone) bool { return z.Name == t.Nodes[n].Zone }); z >= 0 {
			return t.Zones[z]
		}
	}
	return Zone{}
}

// CanDial reports whether NAT allows one node to open a connection to another.
func (t *Topology) CanDial(from, to string) bool {
	zone := t.ZoneOf(to)
	return !zone.NAT || zone.Name == t.ZoneOf(from).Name
}

// ErrTopology is wrapped by all errors from Validate and ParseTopology.
var ErrTopology = errors.New("bad topology")

// Validate reports all problems in t at once.
func (t *Topology) Validate() error {
	c := topologyValidator{kind: map[string]string{}, addr: map[string]string{}}
	if len(t.Nodes) > NodesMax || len(t.Zones) > NodesMax {
		c.addProblem("%d zones, %d nodes: at most %d of each", len(t.Zones), len(t.Nodes), NodesMax)
	}
	if len(t.Links) > LinksMax {
		c.addProblem("%d links: at most %d", len(t.Links), LinksMax)
	}
	for _, z := range t.Zones {
		c.checkZone(z)
	}
	for _, n := range t.Nodes {
		c.checkNode(n)
	}
	c.checkPath("between", t.Between)
	c.checkPath("inside", t.Inside)
	seen := map[[2]string]bool{}
	for _, l := range t.Links {
		c.checkLink(l, seen)
	}
	return c.toError(t.Name)
}

// topologyValidator accumulates the problems in a topology. kind maps each name to "zone" or "node".
type topologyValidator struct {
	kind, addr map[string]string
	problems   []string
}

func (v *topologyValidator) addProblem(format string, args ...any) {
	v.problems = append(v.problems, fmt.Sprintf(format, args...))
}

func (v *topologyValidator) toError(name string) error {
	if len(v.problems) == 0 {
		return nil
	}
	return fmt.Errorf("topology %q: %w:\n  %s", name, ErrTopology, strings.Join(v.problems, "\n  "))
}

func (v *topologyValidator) checkZone(z Zone) {
	what := fmt.Sprintf("zone %q", z.Name)
	v.checkName(what, z.Name, "zone")
	v.checkRate(what+": up", z.Up)
	v.checkRate(what+": down", z.Down)
	v.checkDelay(what+": queue", z.Queue)
	v.checkDelay(what+": up_queue", z.UpQueue)
	v.checkDelay(what+": down_queue", z.DownQueue)
	v.checkRateSchedule(what+": up", z.UpSchedule, z.Up)
	v.checkRateSchedule(what+": down", z.DownSchedule, z.Down)
	if z.DelaySchedule != nil {
		checkSchedule(v, what+": delay", z.DelaySchedule, DelayMax)
	}
	v.checkDistribution(what+": extra", z.Extra)
	v.checkBursts(what+": bursts", z.Bursts)
	v.checkReordering(what+": reorder", z.Reorder)
	v.checkCrossTraffic(what+": cross_traffic", z)
}

func (v *topologyValidator) checkDelay(what string, d time.Duration) {
	if d < 0 || d > DelayMax {
		v.addProblem("%s %v, want 0 to %v", what, d, DelayMax)
	}
}

func (v *topologyValidator) checkNode(n Node) {
	what := fmt.Sprintf("node %q", n.Name)
	v.checkName(what, n.Name, "node")
	if v.kind[n.Zone] != "zone" {
		v.addProblem("%s: zone %q is not declared", what, n.Zone)
	}
	addr := n.Addr()
	if len(addr) > NameMax {
		v.addProblem("%s: address of %d bytes, at most %d", what, len(addr), NameMax)
	}
	if other, taken := v.addr[addr]; taken && other != n.Name {
		v.addProblem("%s: address %q is that of node %q", what, addr, other)
	}
	v.addr[addr] = n.Name
}

func (v *topologyValidator) checkName(what, name, kind string) {
	switch {
	case name == "" || name == AnyNode || len(name) > NameMax || strings.ContainsFunc(name, isUnprintable):
		v.addProblem("%s: a name is 1 to %d printable ASCII bytes without blanks, and not %q", what, NameMax, AnyNode)
	case v.kind[name] != "":
		v.addProblem("%s: the name is taken by a %s", what, v.kind[name])
	default:
		v.kind[name] = kind
	}
}

func isUnprintable(r rune) bool { return r <= ' ' || r > '~' }

func (v *topologyValidator) checkRate(what string, r BitRate) {
	if r != 0 && (r < RateMin || r > RateMax) {
		v.addProblem("%s: %d bit/s, want %d to %d or 0 for no limit",
			what, int64(r), int64(RateMin), int64(RateMax))
	}
}

func (v *topologyValidator) checkPath(what string, p Path) {
	v.checkDelay(what+": delay", p.Delay)
	if p.Jitter < 0 || p.Jitter > p.Delay {
		v.addProblem("%s: jitter %v, want 0 to the delay, %v", what, p.Jitter, p.Delay)
	}
	if p.Loss < 0 || p.Loss > TotalLoss {
		v.addProblem("%s: loss %d ppm, want 0 to %d", what, int64(p.Loss), int64(TotalLoss))
	}
	v.checkRate(what+": bandwidth", p.Bandwidth)
	v.checkDistribution(what+": extra", p.Extra)
}

func (v *topologyValidator) checkLink(l Link, seen map[[2]string]bool) {
	what := fmt.Sprintf("link %q to %q", l.From, l.To)
	from, to := v.kind[l.From], v.kind[l.To]
	switch {
	case from == "":
		v.addProblem("%s: %q is not declared", what, l.From)
	case to == "":
		v.addProblem("%s: %q is not declared", what, l.To)
	case from != to:
		v.addProblem("%s: joins a %s and a %s; want two zones or two nodes", what, from, to)
	case from == "node" && l.From == l.To:
		v.addProblem("%s: joins a node to itself", what)
	}
	ends := [2]string{l.From, l.To}
	if seen[ends] {
		v.addProblem("%s: declared twice", what)
	}
	seen[ends] = true
	v.checkPath(what, l.Path)
}

// Addr returns the address that other nodes dial: Address, or the name.
func (n Node) Addr() string {
	if n.Address == "" {
		return n.Name
	}
	return n.Address
}
