//go:build linux

package wan

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"granary/netsim"
)

// NodesMax is the maximum number of nodes in a network.
const NodesMax = 250

// BufferMax limits the bytes that are in flight in one network.
const BufferMax = 256 << 20

// Options configure a network. The zero value is valid.
type Options struct {
	// Queue is the longest time that a packet may wait for busy links; it is dropped otherwise. The default
	// is 100 ms. It never shortens the queue that a zone of the topology declares.
	Queue time.Duration
	// Seed seeds the random jitter and loss. Runs with equal seeds still differ, because real processes
	// decide when packets are sent.
	Seed uint64
	// Congestion is the TCP congestion control of the nodes, such as "cubic". The default is the host's. See
	// DESIGN.md, "Congestion control", for a host that does not allow the algorithm in namespaces.
	Congestion string
	// Sysctl holds kernel settings to apply in every namespace, such as net.ipv4.tcp_slow_start_after_idle. A
	// namespace starts with the host's settings.
	Sysctl map[string]string
}

// ErrPrivilege means that the process is not allowed to create namespaces and devices.
var ErrPrivilege = errors.New(
	"network namespaces and TUN devices need root (CAP_NET_ADMIN and CAP_SYS_ADMIN)")

// Network is a running emulated network: one Linux network namespace per node, and a router that delays and
// drops the packets between them. Its methods are safe for concurrent use.
type Network struct {
	nodes       []node
	gateways    []*gateway
	publicAddrs int // number of public addresses assigned to gateways so far
	offload     bool
	router      *router
	ended       chan struct{}
	err         error // the router's error; valid once ended is closed
	once        sync.Once
}

// node is a node of the topology and its namespace.
type node struct {
	netsim.Node
	addr    netip.Addr
	ns      *namespace
	gateway *gateway // nil unless its zone is behind NAT
	// upWait and downWait are the longest waits that the queues of its zone declare.
	upWait, downWait time.Duration
}

// baseAddr is the network address. The nodes' addresses follow it consecutively.
var baseAddr = netip.AddrFrom4([4]byte{10, 86, 0, 0})

// addrOf returns the address of the node at the given index in the topology.
func addrOf(index int) netip.Addr {
	b := baseAddr.As4()
	binary.BigEndian.PutUint16(b[2:], uint16(index+1))
	return netip.AddrFrom4(b)
}

// CheckPrivileges returns nil if this process can create a network, or an error that explains the missing
// requirement.
func CheckPrivileges() error {
	s, err := newNamespace(addrOf(0), true)
	if err != nil {
		return wrapPrivilegeError(err)
	}
	return s.close()
}

func wrapPrivilegeError(err error) error {
	if errors.Is(err, unix.EPERM) || errors.Is(err, unix.EACCES) {
		return fmt.Errorf("%w: %w", ErrPrivilege, err)
	}
	return err
}

// StartNetwork creates a network for t and starts its router. The node at index i has the address 10.86.0.0 + i + 1.
// If its zone is behind NAT, the third byte is 2 plus the zone's index, and other zones cannot reach that address.
//
// Errors: ErrPrivilege, ErrNoNftables, netsim.ErrTopology, or a system error. All resources are released on error.
func StartNetwork(t netsim.Topology, o Options) (_ *Network, err error) {
	o.Queue = cmp.Or(o.Queue, 100*time.Millisecond)
	if len(t.Nodes) == 0 || len(t.Nodes) > NodesMax || len(t.Zones) > NodesMax {
		return nil, fmt.Errorf("topology %q: %w: %d nodes in %d zones, want 1 to %d of each", t.Name,
			netsim.ErrTopology, len(t.Nodes), len(t.Zones), NodesMax)
	}
	model, err := netsim.NewModel(t)
	if err != nil {
		return nil, err
	}
	n := &Network{offload: !hasLoss(t), ended: make(chan struct{})}
	defer func() {
		if err != nil {
			n.closeNamespaces()
		}
	}()
	for i, z := range t.Zones {
		if z.NAT {
			if err := n.addGateway(i, z.Name); err != nil {
				return nil, fmt.Errorf("NAT of zone %s: %w", z.Name, err)
			}
		}
	}
	for i, one := range t.Nodes {
		zone, addr := t.ZoneOf(one.Name), addrOf(i)
		if zone.NAT {
			addr = privateAddr(slices.Index(t.Zones, zone), i+1)
		}
		s, err := newNamespace(addr, n.offload)
		if err != nil {
			return nil, fmt.Errorf("node %s: %w", one.Name, wrapPrivilegeError(err))
		}
		g, _ := n.findGateway(zone.Name)
		upWait, downWait := declaredWaits(zone)
		n.nodes = append(n.nodes, node{Node: one, addr: addr, ns: s, gateway: g, upWait: upWait, downWait: downWait})
		if err := s.setSysctls(o.Sysctl); err != nil {
			return nil, fmt.Errorf("node %s: %w", one.Name, err)
		}
		if o.Congestion != "" {
			if err := s.setCongestionControl(o.Congestion, addr); err != nil {
				return nil, fmt.Errorf("node %s: congestion control %q: %w", one.Name, o.Congestion, err)
			}
		}
	}
	n.router, err = newRouter(model, n.nodes, n.gateways, o.Queue, rand.NewPCG(o.Seed, 0).Uint64)
	if err != nil {
		return nil, err
	}
	go func() {
		defer close(n.ended)
		n.err = n.router.run()
	}()
	return n, nil
}

// declaredWaits returns how long the queues of a zone let a packet wait for its uplink and its downlink, or zero
// for a queue that the zone does not declare. The queue of a link with a schedule is limited in bytes, not in time.
func declaredWaits(z netsim.Zone) (up, down time.Duration) {
	up, down = z.Queues()
	if up > 0 && z.UpSchedule != nil {
		up = netsim.DelayMax
	}
	if down > 0 && z.DownSchedule != nil {
		down = netsim.DelayMax
	}
	return up, down
}

// hasLoss reports whether any path or zone in the topology loses or reorders packets at random.
func hasLoss(t netsim.Topology) bool {
	return t.Between.Loss > 0 || t.Inside.Loss > 0 ||
		slices.ContainsFunc(t.Zones, func(z netsim.Zone) bool { return z.Bursts.Loss > 0 || z.Reorder.Share > 0 }) ||
		slices.ContainsFunc(t.Links, func(l netsim.Link) bool { return l.Loss > 0 })
}

// Close stops the router and releases the namespaces, dropping packets in flight. If the router had already
// failed, Close returns its error.
func (n *Network) Close() error {
	n.once.Do(func() {
		n.router.stop()
		<-n.ended
		n.err = errors.Join(n.err, n.closeNamespaces())
	})
	return n.err
}

func (n *Network) closeNamespaces() error {
	var errs []error
	for _, one := range n.nodes {
		errs = append(errs, one.ns.close())
	}
	for _, g := range n.gateways {
		errs = append(errs, g.close())
	}
	if n.router != nil {
		errs = append(errs, unix.Close(n.router.wakeFD))
	}
	return errors.Join(errs...)
}

// NodeInfo is the name, zone and address of a node.
type NodeInfo struct {
	Name, Zone string
	Addr       netip.Addr
}

// Nodes returns all nodes, in topology order.
func (n *Network) Nodes() []NodeInfo {
	var all []NodeInfo
	for _, one := range n.nodes {
		all = append(all, NodeInfo{one.Name, one.Zone, one.addr})
	}
	return all
}

func (n *Network) findNode(name string) (*node, error) {
	for i := range n.nodes {
		if n.nodes[i].Name == name {
			return &n.nodes[i], nil
		}
	}
	return nil, fmt.Errorf("node %q: %w: the nodes are %s", name, netsim.ErrUnknownName, n.nodeNames())
}

func (n *Network) nodeNames() string {
	var names []string
	for _, one := range n.nodes {
		names = append(names, one.Name)
	}
	return strings.Join(names, " ")
}

// StartCommand starts a command in the namespace of a node.
func (n *Network) StartCommand(name string, cmd *exec.Cmd) error {
	one, err := n.findNode(name)
	if err != nil {
		return err
	}
	return runInNamespace(one.ns.file, cmd.Start)
}

// RunInNamespace runs f on a thread in a node's namespace. Sockets that f opens stay in that namespace. f must not
// hand such work to other goroutines, which run outside the namespace.
func (n *Network) RunInNamespace(name string, f func() error) error {
	one, err := n.findNode(name)
	if err != nil {
		return err
	}
	return runInNamespace(one.ns.file, f)
}

// Cut drops all packets between a and b, which are nodes, zones or netsim.AnyNode. Errors: netsim.ErrUnknownName.
func (n *Network) Cut(a, b string) error {
	return n.updateModel(func(m *netsim.Model) error { return m.Cut(a, b) })
}

// LimitMTU silently drops large packets from one node or zone to another; see netsim.Model.LimitMTU.
func (n *Network) LimitMTU(from, to string, mtu int) error {
	return n.updateModel(func(m *netsim.Model) error { return m.LimitMTU(from, to, mtu) })
}

// Heal undoes a Cut with the same names. If both are netsim.AnyNode, it undoes all cuts. Errors:
// netsim.ErrUnknownName.
func (n *Network) Heal(a, b string) error {
	return n.updateModel(func(m *netsim.Model) error {
		if a == netsim.AnyNode && b == netsim.AnyNode {
			m.HealAllCuts()
			return nil
		}
		return m.Heal(a, b)
	})
}

// SetLink replaces the directed path between two zones or two nodes. It rejects a lossy path if the network
// was started without any loss; see DESIGN.md, "Large packets". Errors: netsim.ErrTopology.
func (n *Network) SetLink(l netsim.Link) error {
	if l.Loss > 0 && n.offload {
		return fmt.Errorf("loss of %s from %s to %s: %w: the network was brought up without any loss; "+
			"give its topology a loss of 1ppm somewhere, and bring it up again", l.Loss, l.From, l.To,
			netsim.ErrTopology)
	}
	return n.updateModel(func(m *netsim.Model) error { return m.SetLink(l) })
}

// SetZoneRates changes the rates of a zone's uplink and downlink; see netsim.Model.SetZoneRates.
func (n *Network) SetZoneRates(zone string, up, down netsim.BitRate) error {
	return n.updateModel(func(m *netsim.Model) error { return m.SetZoneRates(zone, up, down) })
}

// HoldRates suspends the schedules of rates; see netsim.Model.HoldRates.
func (n *Network) HoldRates() error {
	return n.updateModel(func(m *netsim.Model) error { m.HoldRates(); return nil })
}

// Synchronize restarts all conditions that vary over time; see netsim.Model.Synchronize.
func (n *Network) Synchronize(seed uint64, position time.Duration) error {
	return n.updateModel(func(m *netsim.Model) error { m.Synchronize(n.router.now(), seed, position); return nil })
}

// Path returns the directed path between two zones or two nodes. Errors: netsim.ErrUnknownName.
func (n *Network) Path(from, to string) (netsim.Path, error) {
	n.router.mu.Lock()
	defer n.router.mu.Unlock()
	t := n.router.model.Topology()
	for _, l := range t.Links {
		if l.From == from && l.To == to {
			return l.Path, nil
		}
	}
	for _, z := range t.Zones {
		switch {
		case z.Name != from:
		case from == to:
			return t.Inside, nil
		case slices.ContainsFunc(t.Zones, func(o netsim.Zone) bool { return o.Name == to }):
			return t.Between, nil
		}
	}
	p, err := n.router.model.Path(from, to)
	p.Bandwidth = 0 // the bandwidth limit belongs to the zone link
	return p, err
}

func (n *Network) updateModel(f func(*netsim.Model) error) error {
	n.router.mu.Lock()
	defer n.router.mu.Unlock()
	return f(n.router.model)
}

// Stats returns the router's counts of delivered and dropped packets and its timing errors, and resets them
// if reset is set.
func (n *Network) Stats(reset bool) Stats {
	n.router.mu.Lock()
	defer n.router.mu.Unlock()
	s := n.router.stats
	s.Zones = map[string]netsim.ZoneTraffic{}
	for _, z := range n.router.model.Topology().Zones {
		traffic, _ := n.router.model.Traffic(z.Name)
		s.Zones[z.Name] = traffic
		// The router cannot tell a full queue of the model from a loss.
		s.Lost, s.Dropped = s.Lost-traffic.Dropped, s.Dropped+traffic.Dropped
	}
	if reset {
		n.router.model.ResetTraffic()
		n.router.stats = Stats{RealTime: s.RealTime}
	}
	return s
}
