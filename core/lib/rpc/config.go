package rpc

import (
	"errors"
	"fmt"
	"time"

	"granary/core/lib/hlc"
	"granary/core/rt"
)

// The protocol versions that this code speaks.
const (
	VersionLowest  = 1
	VersionHighest = 1
)

// MessageMax is the longest message of a call, in bytes, encoded. What is longer goes into a body.
const MessageMax = 4 << 20

// Clock is the node's hybrid logical clock, an *hlc.Clock.
type Clock interface {
	// Last returns the highest stamp that was issued or merged.
	Last() hlc.Stamp
	// Merge makes every stamp that will be issued exceed s. It must not wait.
	Merge(s hlc.Stamp)
}

// Route says how to reach a peer.
type Route struct {
	Addr string
	As   *Identity // nil: the node's own identity
}

// Hooks are callbacks of upper layers. All are called often, from many tasks, and must not wait.
type Hooks struct {
	// Route returns how to reach a peer; ok is false if it is unknown. nil: no peer is known.
	Route func(peer rt.NodeID) (route Route, ok bool)
	// Permit decides whether a peer may call a method, by a request that takes so much memory. nil: every
	// admitted peer may call all.
	Permit func(peer rt.NodeID, method string, bytes int64) bool
	// Layout is the layout version that goes into every message. nil: 0.
	Layout func() uint64
	// OnLayout is called if a message has another layout version than Layout returns. nil: ignored.
	OnLayout func(from rt.NodeID, version uint64)
	// Piggyback returns bytes to add to pings and their answers on Meta connections, at most PiggybackMax;
	// nil: none. It is called for each, and must not wait. answer says for which of the two.
	Piggyback func(answer bool) []byte
	// OnPiggyback is called with the bytes that a peer sent. It must not wait, nor keep them. If they came
	// with an answer, asked is when this node sent the ping, so the bytes are newer than that. It is 0 if
	// they came with a peer's own ping. nil: ignored.
	OnPiggyback func(from rt.NodeID, news []byte, asked time.Duration)
}

// PiggybackMax is the most bytes that a ping carries for upper layers.
const PiggybackMax = 256

// Config holds the limits of an Endpoint. Start from DefaultConfig.
type Config struct {
	// Clock stamps every message. Required.
	Clock Clock
	// Feature is the feature level announced to peers.
	Feature uint32

	// MetaWindowBytes and BulkWindowBytes bound the data that one stream buffers at the receiver.
	MetaWindowBytes int
	BulkWindowBytes int
	// QueueMaxBytes bounds the bytes that wait to be sent on one connection. Beyond it callers wait within
	// their deadline.
	QueueMaxBytes int
	// RequestsMax bounds the requests in progress for one peer.
	RequestsMax int
	// InboundMaxBytes bounds the memory reserved for messages and bodies of the requests in progress, of all
	// peers together. A request with a body reserves a window. One peer gets three quarters at most, so a
	// stolen node cannot keep out the calls that remove it.
	InboundMaxBytes int64
	// BulkConnsMax is how many Bulk connections may be dialled to one peer. Another one is opened when all
	// have two calls in progress.
	BulkConnsMax int
	// ParallelMax is how many lanes may be open to one peer (Endpoint.ParallelConns), and ParallelTotalMax
	// how many to all peers together, first come, first served. ParallelRest is the time without use after
	// which a lane is closed.
	ParallelMax      int
	ParallelTotalMax int
	ParallelRest     time.Duration
	// CallsPerConn is after how many calls a connection is replaced by a new one. 0: when the stream
	// numbers are used up.
	CallsPerConn uint32
	// AcceptedMax is how many connections of one class are held open for one peer; the oldest gives way.
	AcceptedMax int

	// PingEvery is the time between pings on each dialled connection that does not rest. The other end pings
	// too if it has sent nothing for one and a half times as long. These pings may wait behind data.
	PingEvery time.Duration
	// SilenceMax is how long a connection may be silent before it is closed, which may take half of PingEvery
	// longer. At least twice PingEvery.
	SilenceMax time.Duration
	// DialTimeout bounds connecting, HelloTimeout the exchange of hellos after it.
	DialTimeout  time.Duration
	HelloTimeout time.Duration
	// BackoffMin and BackoffMax bound the time after a failed dial during which calls to the peer fail at
	// once. It doubles with every failure, and ends when the peer itself connects.
	BackoffMin time.Duration
	BackoffMax time.Duration

	// EncodeSelf encodes and decodes the messages of calls to the node itself too.
	EncodeSelf bool
}

// DefaultConfig returns the limits that suit most clusters. Clock is not set.
func DefaultConfig() Config {
	return Config{
		MetaWindowBytes:  256 << 10,
		BulkWindowBytes:  1<<20 + 64<<10, // a whole block and its envelope without a pause
		QueueMaxBytes:    1 << 20,
		RequestsMax:      1024,
		InboundMaxBytes:  128 << 20,
		BulkConnsMax:     4,
		ParallelMax:      80,  // a block, at 10 segments each
		ParallelTotalMax: 480, // of six far peers; some 30 MiB
		ParallelRest:     10 * time.Minute,
		AcceptedMax:      128,
		PingEvery:        time.Second,
		SilenceMax:       3 * time.Second,
		DialTimeout:      5 * time.Second,
		HelloTimeout:     5 * time.Second,
		BackoffMin:       100 * time.Millisecond,
		BackoffMax:       time.Second,
	}
}

// Validate reports every fault at once.
func (c Config) Validate() error {
	var faults []error
	atLeast := func(name string, value, low int64) {
		if value < low {
			faults = append(faults, fmt.Errorf("rpc config: %s is %d, want at least %d", name, value, low))
		}
	}
	if c.Clock == nil {
		faults = append(faults, errors.New("rpc config: Clock is not set"))
	}
	atLeast("MetaWindowBytes", int64(c.MetaWindowBytes), 1)
	atLeast("BulkWindowBytes", int64(c.BulkWindowBytes), 1)
	atLeast("-MetaWindowBytes", -int64(c.MetaWindowBytes), -windowMax)
	atLeast("-BulkWindowBytes", -int64(c.BulkWindowBytes), -windowMax)
	atLeast("QueueMaxBytes", int64(c.QueueMaxBytes), 2*payloadMax)
	atLeast("RequestsMax", int64(c.RequestsMax), 1)
	atLeast("InboundMaxBytes", c.InboundMaxBytes, MessageMax+int64(max(c.MetaWindowBytes, c.BulkWindowBytes)))
	atLeast("BulkConnsMax", int64(c.BulkConnsMax), 1)
	atLeast("LanesMax", int64(c.ParallelMax), 0)
	atLeast("LanesTotalMax", int64(c.ParallelTotalMax), 0)
	atLeast("LaneRest", int64(c.ParallelRest), 1)
	atLeast("AcceptedMax", int64(c.AcceptedMax), 1)
	atLeast("PingEvery", int64(c.PingEvery), int64(time.Millisecond))
	atLeast("SilenceMax", int64(c.SilenceMax), 2*int64(c.PingEvery))
	atLeast("DialTimeout", int64(c.DialTimeout), 1)
	atLeast("HelloTimeout", int64(c.HelloTimeout), 1)
	atLeast("BackoffMin", int64(c.BackoffMin), 1)
	atLeast("BackoffMax", int64(c.BackoffMax), int64(c.BackoffMin))
	return errors.Join(faults...)
}

func (c Config) window(class Class) int {
	if class == Bulk {
		return c.BulkWindowBytes
	}
	return c.MetaWindowBytes
}
