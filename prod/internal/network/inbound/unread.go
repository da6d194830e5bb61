package inbound

import (
	"net"
	"time"
)

const (
	// pauseMin is the shortest pause between two reads that indicates backpressure.
	pauseMin = 200 * time.Millisecond
	// steadyBytes is the number of bytes to be read without a pause before the receive buffer may grow. It
	// exceeds what a node with a slow uplink accepts at once.
	steadyBytes = 8 << 20
)

// unreadLimiter keeps the kernel's receive buffer small unless the server consumes a connection's data
// steadily. Otherwise the buffer grows until it swallows a whole part. The client then starts to wait for the
// response, and times out while a slow uplink is still carrying the data.
//
// The limit is set before the first read, which lets the buffer grow. Shrinking a buffer drops data that the client was
// invited to send, and costs it a retransmission timeout of 200 ms.
type unreadLimiter struct {
	// limit limits or frees the receive buffer, and reports whether the connection supports that.
	limit func(on bool) bool

	limited, unsupported bool
	steady               int64     // bytes read since the last pause
	readEnded            time.Time // zero before the first read, which thus follows a pause
}

func newUnreadLimiter(c net.Conn) unreadLimiter {
	return unreadLimiter{limit: func(on bool) bool { return limitUnreadBytes(c, on) }}
}

// beforeRead must be called before each read, and afterRead after it. now returns the current time.
func (u *unreadLimiter) beforeRead(now func() time.Time) {
	switch {
	case u.unsupported:
	case now().Sub(u.readEnded) >= pauseMin:
		u.steady = 0
		u.setLimited(true)
	case u.steady >= steadyBytes:
		u.setLimited(false)
	}
}

func (u *unreadLimiter) afterRead(n int, now func() time.Time) {
	u.steady += int64(n)
	if !u.unsupported {
		u.readEnded = now()
	}
}

func (u *unreadLimiter) setLimited(on bool) {
	if u.limited != on {
		u.limited, u.unsupported = on, !u.limit(on)
	}
}
