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

// Options are the parameters of the hosts. Start from DefaultOptions.
type Options struct {
	TCP netsim.TCP
	// SendBuffer is the maximum number of bytes that one direction may have written and not acknowledged;
	// beyond that Write waits. As in Linux the buffer grows to that size: it holds twice the congestion
	// window until that exceeds SendBuffer. So on a slow path data wait in the buffer for about two round
	// trips, not behind megabytes.
	SendBuffer int64
	// TLSRounds is the number of round trips after that of TCP until a connection is open. 0: the keys are
	// exchanged in the first one.
	TLSRounds int
	// DialTimeout is how long the first packet of each round of a dial waits for its answer. The wait doubles
	// with each repetition. After Tries packets Dial fails with ErrUnreachable.
	DialTimeout time.Duration
	Tries       int
	// Linger is how long a closed connection continues to send data that were written before.
	Linger time.Duration
	// Backlog is the maximum number of connections that wait for Accept; further ones are reset.
	Backlog int
	// Observe, if not nil, is called for each event, at once. It must not wait.
	Observe func(Event)
}

// DefaultOptions returns the parameters of an untuned Linux host. TCP is netsim.DefaultTCP, with a send
// buffer of 4 MiB (tcp_wmem). TLS is 1.3 without resumption. There are 7 SYNs, repeated after 1, 2, 4 … s
// (tcp_syn_retries). The linger time is a minute, and the backlog 1024.
func DefaultOptions() Options {
	return Options{
		TCP: netsim.DefaultTCP(), SendBuffer: 4 << 20, TLSRounds: 1,
		DialTimeout: time.Second, Tries: 7, Linger: time.Minute, Backlog: 1024,
	}
}

// ErrOptions is the kind of every fault in Options.
var ErrOptions = errors.New("bad network options")

// Validate reports all faults at once, or nil.
func (o Options) Validate() error {
	var faults []string
	check := func(ok bool, format string, args ...any) {
		if !ok {
			faults = append(faults, fmt.Sprintf(format, args...))
		}
	}
	check(o.SendBuffer >= 1, "SendBuffer %d, want 1 or more", o.SendBuffer)
	check(o.TLSRounds >= 0 && o.TLSRounds <= 8, "TLSRounds %d, want 0 to 8", o.TLSRounds)
	check(o.DialTimeout > 0 && o.DialTimeout <= time.Hour, "DialTimeout %v, want above 0 and at most 1h",
		o.DialTimeout)
	check(o.Tries >= 1 && o.Tries <= 20, "Tries %d, want 1 to 20", o.Tries)
	check(o.Linger >= 0, "Linger %v, want 0 or more", o.Linger)
	check(o.Backlog >= 1, "Backlog %d, want 1 or more", o.Backlog)
	if err := o.TCP.Validate(); err != nil {
		faults = append(faults, err.Error())
	}
	if faults == nil {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrOptions, strings.Join(faults, "; "))
}

// Sizes on the wire, in bytes: a bare TCP packet, and the flights of a TLS 1.3 handshake with Ed25519
// certificates on both sides. The dialling side sends the first and the third flight; the third one travels
// ahead of its data.
const (
	bareBytes   = 60
	helloBytes  = 360
	answerBytes = 1000
	proofBytes  = 800
)

// ErrReset is returned by Read and Write when the other end no longer knows the connection.
var ErrReset = errors.New("connection reset")

// Kind is the kind of an Event.
type Kind string

// The kinds of events.
const (
	Open    Kind = "net/open"    // a Dial succeeded
	Send    Kind = "net/send"    // Write handed bytes to the stream
	Deliver Kind = "net/deliver" // bytes can be read
	Close   Kind = "net/close"   // one end was closed
	Reset   Kind = "net/reset"   // one end learned that the other does not know the connection
)

// Event is what happened on a connection at a moment of virtual time.
type Event struct {
	Kind     Kind
	At       time.Duration
	Conn     uint64 // connections are numbered from 1
	From, To string // nodes: the direction of the bytes, or the end that acted and the other end
	Bytes    int64  // Deliver: bytes of the stream, including the handshake and one for the end
	Digest   uint32 // Send: CRC-32C of the bytes
}

// Net is the network of one world.
type Net struct {
	sched *sched.Sched
	model *netsim.Model
	opts  Options
	draw  netsim.Draw
	hosts map[string]string     // node by address
	names map[string]uint64     // digest by node, for the trace hash
	known int                   // number of nodes of the topology that are in hosts
	at    map[string]*Transport // the latest transport of each node
	conns uint64
}

// New returns a network on which no node has a transport yet. It uses the random stream "net" of the run.
// Errors: ErrOptions.
func New(s *sched.Sched, m *netsim.Model, o Options) (*Net, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	return &Net{
		sched: s, model: m, opts: o, draw: s.Rand("net").Uint64,
		hosts: map[string]string{}, names: map[string]uint64{}, at: map[string]*Transport{},
	}, nil
}

// Model returns the underlying model, in which faults can be made and undone.
func (n *Net) Model() *netsim.Model { return n.model }

// PeerOf returns the id that an identity proves.
func PeerOf(id rpc.Identity) rt.NodeID {
	return rt.NodeID(ed25519.NewKeyFromSeed(id.Seed[:]).Public().(ed25519.PublicKey))
}

// host returns the node that has the address.
func (n *Net) host(addr string) (string, bool) {
	nodes := n.model.Topology().Nodes
	for _, node := range nodes[n.known:] {
		n.hosts[node.Addr()] = node.Name
	}
	n.known = len(nodes)
	name, ok := n.hosts[addr]
	return name, ok
}

// packet sends size bytes and calls f when they arrive, if they do.
func (n *Net) packet(from, to string, size int, f func()) {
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

// note adds an event to the trace hash and calls the observer.
func (n *Net) note(e Event) {
	e.At = n.sched.Now()
	n.sched.Fold(string(e.Kind),
		uint64(e.At), e.Conn, n.nameOf(e.From), n.nameOf(e.To), uint64(e.Bytes), uint64(e.Digest))
	if n.opts.Observe != nil {
		n.opts.Observe(e)
	}
}

// nameOf returns a digest of a node's name for the trace hash.
func (n *Net) nameOf(node string) uint64 {
	sum, ok := n.names[node]
	if !ok {
		sum = uint64(crc32.Checksum([]byte(node), castagnoli))
		n.names[node] = sum
	}
	return sum
}
