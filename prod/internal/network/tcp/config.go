package tcp

import (
	"cmp"
	"time"

	"granary/core/lib/link"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/prod/internal/system/fdlimit"
)

// Config configures a Transport. All fields except Identity have usable zero values.
type Config struct {
	// Identity is the node's key, as returned by LoadOrCreateNodeKey. It is required.
	Identity rpc.Identity
	// Listen is the host:port at which to accept connections. If empty, the transport only dials.
	Listen string
	// Advertise is the address that other nodes dial. It defaults to the listen address.
	Advertise string
	// MapAddr, if not nil, returns the address to dial in place of the one that a peer advertises.
	MapAddr func(advertised string) string
	// HandshakeTimeout limits the duration of incoming and outgoing handshakes. The default of 25 s suits the slowest
	// path, because the accepting end knows neither the caller nor its round-trip time. A dial usually has a shorter
	// limit; see rpc.Target.Timeout.
	HandshakeTimeout time.Duration
	// HandshakesMax limits concurrent incoming handshakes with an inbound.ConnLimiter. The limit applies
	// separately to the addresses of known members and to all others. The default is 256, or less if file
	// descriptors are scarce.
	HandshakesMax int
	// Log and Meter receive reports of evicted and refused handshakes. Either may be nil.
	Log   rt.Logger
	Meter rt.Meter
}

func (c Config) withDefaults() Config {
	c.HandshakeTimeout = cmp.Or(c.HandshakeTimeout, link.TimeoutFactorMax*5*time.Second)
	c.HandshakesMax = cmp.Or(c.HandshakesMax, min(256, 1+fdlimit.Current()/32))
	return c
}

const (
	// acceptQueueLen is the number of connections that can wait for Accept. Further ones are closed.
	acceptQueueLen = 256
	// acceptRetryDelay is the pause after a failed accept, which usually means that the process is out of
	// file descriptors.
	acceptRetryDelay = 50 * time.Millisecond
	// keepIdle is the silence after which TCP sends keepalive probes. It exceeds the longest ping interval of
	// package rpc, so that a working connection never pays for both.
	keepIdle     = 110 * time.Second
	keepInterval = 5 * time.Second
	keepCount    = 3
)
