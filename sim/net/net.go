package net

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/netsim"
	"granary/sim/sched"
)

// Options configure the network stack of the simulated hosts. Start from DefaultOptions.
type Options struct {
	TCP netsim.TCPParams
	// SendBuffer is the maximum number of unacknowledged bytes per direction; beyond it Write blocks. As in
	// Linux, the buffer is auto-tuned to twice the congestion window, up to this limit. On a slow path, data
	// is therefore queued for about two round trips rather than behind megabytes.
	SendBuffer int64
	// TLSRounds is the number of handshake round trips that follow the TCP handshake. With 0, keys are
	// exchanged during the TCP handshake.
	TLSRounds int
	// DialTimeout is the initial retransmission timeout of each handshake round; it doubles with every
	// retransmission. Dial fails with ErrUnreachable after Tries unanswered packets.
	DialTimeout time.Duration
	Tries       int
	// Linger is how long a closed connection keeps sending buffered data.
	Linger time.Duration
	// Backlog is the maximum number of connections waiting for Accept; further connections are reset.
	Backlog int
	// Observe, if not nil, is called synchronously for each event. It must not block.
	Observe func(Event)
}

// DefaultOptions returns the parameters of an untuned Linux host. TCP is netsim.DefaultTCP, with a send
// buffer of 4 MiB (tcp_wmem). TLS is 1.3 without resumption. There are 7 SYNs, repeated after 1, 2, 4 … s
// (tcp_syn_retries). The linger time is a minute, and the backlog 1024.
func DefaultOptions() Options {
	return Options{
		TCP:         netsim.DefaultTCP(),
		SendBuffer:  4 << 20,
		TLSRounds:   1,
		DialTimeout: time.Second,
		Tries:       7,
		Linger:      time.Minute,
		Backlog:     1024,
	}
}

// ErrOptions is wrapped by every error that Options.Validate returns.
var ErrOptions = errors.New("bad network options")

// Validate returns an error that lists all invalid options, or nil.
func (o Options) Validate() error {
	var problems []string
	check := func(ok bool, format string, args ...any) {
		if !ok {
			problems = append(problems, fmt.Sprintf(format, args...))
		}
	}
	check(o.SendBuffer >= 1, "SendBuffer %d, want 1 or more", o.SendBuffer)
	check(o.TLSRounds >= 0 && o.TLSRounds <= 8, "TLSRounds %d, want 0 to 8", o.TLSRounds)
	check(o.DialTimeout > 0 && o.DialTimeout <= time.Hour, "DialTimeout %v, want above 0 and at most 1h", o.DialTimeout)
	check(o.Tries >= 1 && o.Tries <= 20, "Tries %d, want 1 to 20", o.Tries)
	check(o.Linger >= 0, "Linger %v, want 0 or more", o.Linger)
	check(o.Backlog >= 1, "Backlog %d, want 1 or more", o.Backlog)
	if err := o.TCP.Validate(); err != nil {
		problems = append(problems, err.Error())
	}
	if problems == nil {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrOptions, strings.Join(problems, "; "))
}

// Sizes on the wire, in bytes: a bare TCP packet, and the flights of a TLS 1.3 handshake with Ed25519
// certificates on both sides. The dialling side sends the first and the third flight; the third one travels
// ahead of its data.
const (
	emptyPacketBytes    = 60
	clientHelloBytes    = 360
	serverHelloBytes    = 1000
	clientFinishedBytes = 800
)

// ErrReset is returned by Read and Write after the peer has reset the connection.
var ErrReset = errors.New("connection reset")

// EventKind identifies the type of a network Event.
type EventKind string

// Network event kinds.
const (
	Open    EventKind = "net/open"    // a Dial succeeded
	Send    EventKind = "net/send"    // Write handed bytes to the stream
	Deliver EventKind = "net/deliver" // bytes became readable at the receiver
	Close   EventKind = "net/close"   // one end was closed
	Reset   EventKind = "net/reset"   // one end received a reset
)

// Event records an open, send, delivery, close or reset on a connection.
type Event struct {
	Kind     EventKind
	At       time.Duration
	Conn     uint64 // connections are numbered from 1
	From, To string // sender and receiver; for Open, Close and Reset, the local and remote node
	Bytes    int64  // for Deliver, stream bytes including the handshake and the FIN
	Digest   uint32 // Send: CRC-32C of the bytes
	Data     []byte // Send: the bytes; valid only until Options.Observe returns
}

// Net is the network that connects the nodes of a simulated cluster.
type Net struct {
	sched      *sched.Sched
	model      *netsim.Model
	opts       Options
	draw       netsim.RandFunc
	hosts      map[string]string      // node by address
	addrs      map[string]string      // address by node
	names      map[string]uint64      // digest by node, for the trace hash
	transports map[string]*Transport  // the latest transport of each node
	gateways   map[string]*natGateway // by zone
	conns      uint64
}

// New returns a network without any transports. It draws from the run's random stream "net".
//
// Errors: ErrOptions.
func New(s *sched.Sched, m *netsim.Model, o Options) (*Net, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	gateways := map[string]*natGateway{}
	for _, z := range m.Topology().Zones {
		if z.NAT {
			gateways[z.Name] = &natGateway{timeout: DefaultNATTimeout}
		}
	}
	return &Net{
		gateways:   gateways,
		sched:      s,
		model:      m,
		opts:       o,
		draw:       s.Rand("net").Uint64,
		hosts:      map[string]string{},
		addrs:      map[string]string{},
		names:      map[string]uint64{},
		transports: map[string]*Transport{},
	}, nil
}

// Model returns the underlying network model, through which faults are injected and healed.
func (n *Net) Model() *netsim.Model { return n.model }

// NodeIDOf returns the node ID (the public key) of an identity.
func NodeIDOf(id rpc.Identity) rt.NodeID {
	return rt.NodeID(ed25519.NewKeyFromSeed(id.Seed[:]).Public().(ed25519.PublicKey))
}

// indexAddrs records the addresses of the nodes that were added to the topology since the last call.
func (n *Net) indexAddrs() {
	nodes := n.model.Topology().Nodes
	for _, node := range nodes[len(n.addrs):] {
		n.hosts[node.Addr()], n.addrs[node.Name] = node.Name, node.Addr()
	}
}

// resolveAddr returns the name of the node with the given address.
func (n *Net) resolveAddr(addr string) (string, bool) {
	n.indexAddrs()
	name, ok := n.hosts[addr]
	return name, ok
}

// Addr returns the current address of a node, or "" if the topology has no such node.
func (n *Net) Addr(node string) string {
	n.indexAddrs()
	return n.addrs[node]
}

// SetAddr moves a stopped node to another address, at which it replaces any other node.
func (n *Net) SetAddr(node, addr string) {
	if old := n.Addr(node); n.hosts[old] == node {
		delete(n.hosts, old)
	}
	n.hosts[addr], n.addrs[node] = node, addr
}

// sendPacket sends a packet of size bytes and calls f on arrival. f is not called if the packet is lost.
func (n *Net) sendPacket(from, to string, size int, f func()) {
	now := n.sched.Now()
	at, ok, err := n.model.Send(now, from, to, size, n.draw)
	if err != nil {
		rt.Break("sim/net: %v", err)
	}
	if ok {
		n.sched.After(at-now, f)
	}
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// recordEvent adds an event to the trace hash and passes it to the observer.
func (n *Net) recordEvent(e Event) {
	e.At = n.sched.Now()
	n.sched.AddToTrace(string(e.Kind),
		uint64(e.At), e.Conn, n.nameDigest(e.From), n.nameDigest(e.To), uint64(e.Bytes), uint64(e.Digest))
	if n.opts.Observe != nil {
		n.opts.Observe(e)
	}
}

// nameDigest returns a digest of a node's name for the trace hash.
func (n *Net) nameDigest(node string) uint64 {
	sum, ok := n.names[node]
	if !ok {
		sum = uint64(crc32.Checksum([]byte(node), castagnoli))
		n.names[node] = sum
	}
	return sum
}
