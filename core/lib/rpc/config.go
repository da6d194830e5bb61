package rpc

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/lib/hlc"
	"granary/core/lib/pace"
	"granary/core/rt"
)

// The range of supported protocol versions. Version 3 is that of granary 0.1; the lower ones were never released.
// Raising VersionLowest ends rolling upgrades from older releases, which docs/how-to/upgrade.md restricts.
const (
	VersionLowest  = 3
	VersionHighest = 3
)

// MessageMax is the maximum encoded size of a request or response message, in bytes. Larger data must be sent
// as a Body.
const MessageMax = 4 << 20

// Clock is the part of the node's hybrid logical clock (see hlc.Clock) that an Endpoint uses.
type Clock interface {
	// Last returns the highest timestamp issued or merged.
	Last() hlc.Stamp
	// Merge advances the clock so that later timestamps exceed s. It must not block.
	Merge(s hlc.Stamp)
}

// Route is the address at which to dial a peer, and the identity to present.
type Route struct {
	Addr string
	As   *Identity // nil: the node's own identity
}

// Hooks holds callbacks into the upper layers. They are called frequently from many tasks, and must not
// block, except for OnLevel.
type Hooks struct {
	// Route returns the route to a peer; ok is false if the peer is unknown. If Route is nil, all peers are
	// unknown.
	Route func(peer rt.NodeID) (route Route, ok bool)
	// Permit reports whether a peer may call a method with a request that reserves the given number of bytes.
	// If nil, every admitted peer may call every method.
	Permit func(peer rt.NodeID, method string, bytes int64) bool
	// Zone returns the zone of a node, or "" if it is unknown. Bulk traffic with other zones is paced and
	// limited. If Zone is nil, no traffic is.
	Zone func(node rt.NodeID) string
	// Layout returns the layout version to include in every message. If nil, the version is 0.
	Layout func() uint64
	// OnLayout, if not nil, is called when a received message has a layout version other than Layout's.
	OnLayout func(from rt.NodeID, version uint64)
	// Level returns the feature level to include in every message. If nil, the level is 0. A peer that does not
	// support it fails the handshake.
	Level func() uint16
	// OnLevel, if not nil, is called before a message with a higher level than Level's is processed. The
	// connection stalls until it returns, so it may wait for the disk, but not for a peer. An error closes the
	// connection.
	OnLevel func(from rt.NodeID, level uint16) error
	// Piggyback, if not nil, returns up to PiggybackMax bytes to attach to each ping and pong on Meta
	// connections. answer is true for a pong. It must not block.
	Piggyback func(answer bool) []byte
	// OnPiggyback, if not nil, receives the bytes that a peer attached to a ping or pong. It must not block,
	// and must not modify or retain them. For a pong, asked is the time at which this node sent the ping, so
	// the bytes are newer than that. For a peer's own ping, asked is 0.
	OnPiggyback func(from rt.NodeID, news []byte, asked time.Duration)
	// OnPing, if not nil, receives the bytes that a peer attached to a ping, like OnPiggyback, together with the time
	// at which the ping was sent, on the peer's monotonic clock. It is not called for mere keepalives.
	OnPing func(from rt.NodeID, piggyback []byte, sentAt time.Duration)
	// Hello, if not nil, returns up to PiggybackMax bytes to attach to the hello of a new connection with a peer.
	Hello func(to rt.NodeID) []byte
	// OnHello, if not nil, receives the bytes that a peer attached to its hello, if there are any. It is called
	// before the connection carries any call. An error closes the connection.
	OnHello func(from rt.NodeID, attachment []byte) error
	// OnCallback, if not nil, is called when a peer asks this node to dial it; see Endpoint.RequestCallback.
	OnCallback func(from rt.NodeID)
}

// PiggybackMax is the maximum number of bytes that upper layers may attach to a ping or pong.
const PiggybackMax = 256

// Config holds the limits of an Endpoint. Start from DefaultConfig.
type Config struct {
	// Clock provides the timestamp of every message. It is required.
	Clock Clock
	// Feature is the highest feature level that this node supports, which it announces to peers.
	Feature uint32

	// MetaWindowBytes and BulkWindowBytes bound the data that one stream buffers at the receiver.
	MetaWindowBytes int
	BulkWindowBytes int
	// QueueMaxBytes limits the bytes queued for sending on one connection. When the queue is full, callers
	// wait until their deadline.
	QueueMaxBytes int
	// RequestsMax bounds the requests in progress for one peer.
	RequestsMax int
	// InboundMaxBytes limits the memory reserved for the messages and bodies of requests in progress, across
	// all peers. A request with a body reserves one window. A single peer may use at most three quarters, so
	// a compromised node cannot crowd out the calls that remove it.
	InboundMaxBytes int64
	// BulkConnsMax is the maximum number of Bulk connections dialled to one peer. An additional connection is
	// opened when each existing connection has two calls in progress.
	BulkConnsMax int
	// ParallelMax is the maximum number of parallel connections to one peer (see Endpoint.EnsureParallelConns).
	// ParallelTotalMax is the maximum across all peers, allocated first come, first served. A parallel
	// connection is closed after being unused for ParallelIdleTimeout.
	ParallelMax         int
	ParallelTotalMax    int
	ParallelIdleTimeout time.Duration
	// CallsPerConn is the number of calls after which a connection is replaced. If 0, it is replaced only
	// when its stream numbers are exhausted.
	CallsPerConn uint32
	// AcceptedMax is the maximum number of accepted connections per peer and class. Beyond it, the oldest is
	// closed.
	AcceptedMax int

	// PingEvery is the ping interval on each dialled connection, except idle Bulk connections. The accepting
	// end also pings when it has not sent for one and a half intervals, because the dialler's pings may be
	// queued behind data.
	PingEvery time.Duration
	// SilenceMax is the time without received data after which a connection is closed. Detection may take up
	// to half a PingEvery longer. It must be at least twice PingEvery. Like the next two timeouts, it is
	// stretched on a slow path; see link.StretchTimeout.
	SilenceMax time.Duration
	// DialTimeout limits the time to connect, and HelloTimeout the subsequent exchange of hello frames.
	DialTimeout  time.Duration
	HelloTimeout time.Duration
	// BackoffMin and BackoffMax bound the backoff after a failed dial, during which calls to the peer fail
	// immediately. The backoff doubles with every failure, and is reset when the peer connects to this node.
	BackoffMin time.Duration
	BackoffMax time.Duration

	// UploadLimit and DownloadLimit limit the Bulk traffic to and from all other zones together.
	UploadLimit, DownloadLimit pace.Timetable

	// EncodeSelf makes calls to the local node encode and decode their messages like remote calls.
	EncodeSelf bool
	// Intercept, if not nil, is called in place of every handler, also for calls from the local node. It runs the
	// handler by calling handle, and its result replaces the handler's error. The simulator uses it to place faults at
	// single messages.
	Intercept func(ctx context.Context, from rt.NodeID, method string, handle func(context.Context) error) error
}

// DefaultConfig returns limits that suit most clusters. The caller must set Clock.
func DefaultConfig() Config {
	return Config{
		MetaWindowBytes:     256 << 10,
		BulkWindowBytes:     1<<20 + 64<<10, // a whole block and its message, without stalling
		QueueMaxBytes:       1 << 20,
		RequestsMax:         1024,
		InboundMaxBytes:     128 << 20,
		BulkConnsMax:        4,
		ParallelMax:         80,  // one block, at 10 TCP segments per connection
		ParallelTotalMax:    480, // six distant peers; about 30 MiB
		ParallelIdleTimeout: 10 * time.Minute,
		AcceptedMax:         128,
		PingEvery:           time.Second,
		SilenceMax:          3 * time.Second,
		DialTimeout:         5 * time.Second,
		HelloTimeout:        5 * time.Second,
		BackoffMin:          100 * time.Millisecond,
		BackoffMax:          time.Second,
	}
}

// Validate checks the configuration and reports all invalid fields at once.
func (c Config) Validate() error {
	var errs []error
	atLeast := func(name string, value, low int64) {
		if value < low {
			errs = append(errs, fmt.Errorf("rpc config: %s is %d, want at least %d", name, value, low))
		}
	}

	atMost := func(name string, value, high int64) {
		if value > high {
			errs = append(errs, fmt.Errorf("rpc config: %s is %d, want at most %d", name, value, high))
		}
	}

	if c.Clock == nil {
		errs = append(errs, errors.New("rpc config: Clock is not set"))
	}
	atLeast("MetaWindowBytes", int64(c.MetaWindowBytes), 1)
	atLeast("BulkWindowBytes", int64(c.BulkWindowBytes), 1)
	atMost("MetaWindowBytes", int64(c.MetaWindowBytes), windowMax)
	atMost("BulkWindowBytes", int64(c.BulkWindowBytes), windowMax)
	atLeast("QueueMaxBytes", int64(c.QueueMaxBytes), 2*payloadMax)
	atLeast("RequestsMax", int64(c.RequestsMax), 1)
	atLeast("InboundMaxBytes", c.InboundMaxBytes, MessageMax+int64(max(c.MetaWindowBytes, c.BulkWindowBytes)))
	atLeast("BulkConnsMax", int64(c.BulkConnsMax), 1)
	atLeast("ParallelMax", int64(c.ParallelMax), 0)
	atLeast("ParallelTotalMax", int64(c.ParallelTotalMax), 0)
	atLeast("ParallelIdleTimeout", int64(c.ParallelIdleTimeout), 1)
	atLeast("AcceptedMax", int64(c.AcceptedMax), 1)
	atLeast("PingEvery", int64(c.PingEvery), int64(time.Millisecond))
	atLeast("SilenceMax", int64(c.SilenceMax), 2*int64(c.PingEvery))
	atLeast("DialTimeout", int64(c.DialTimeout), 1)
	atLeast("HelloTimeout", int64(c.HelloTimeout), 1)
	atLeast("BackoffMin", int64(c.BackoffMin), 1)
	atLeast("BackoffMax", int64(c.BackoffMax), int64(c.BackoffMin))
	return errors.Join(errs...)
}

func (c Config) windowFor(class Class) int {
	if class == Bulk {
		return c.BulkWindowBytes
	}
	return c.MetaWindowBytes
}
