package inbound

import (
	"net"
	"time"
)

const (
	// bulkBytes is the number of bytes after which a connection counts as an upload.
	bulkBytes = 64 << 10
	// pauseMin is the shortest pause between two reads that indicates backpressure.
	pauseMin = 200 * time.Millisecond
	// steadyBytes is the number of bytes to be read without a pause before the receive buffer may grow. It
	// exceeds what a node with a slow uplink accepts at once.
	steadyBytes = 8 << 20
)

// unreadLimiter keeps the kernel's receive buffer small unless the server consumes a connection's data
// steadily. Otherwise the buffer grows until it swallows a whole part. The client then starts to wait for the
// response, and times out while a slow uplink is still carrying the data.
type unreadLimiter struct {
	// limit limits or frees the receive buffer, and reports whether the connection supports that.
	limit func(on bool) bool

	started, limited, unsupported bool
	steady                        int64     // bytes read since the last pause
	readEnded                     time.Time // zero before the connection counts as an upload
}

func newUnreadLimiter(c net.Conn) unreadLimiter {
	return unreadLimiter{limit: func(on bool) bool { return limitUnreadBytes(c, on) }}
}

// beforeRead must be called before each read, and afterRead after it. now returns the current time.
func (u *unreadLimiter) beforeRead(now func() time.Time) {
	switch {
	case u.unsupported:
	case !u.started && u.steady >= bulkBytes, u.started && now().Sub(u.readEnded) >= pauseMin:
		u.started, u.steady = true, 0
		u.setLimited(true)
	case u.steady >= steadyBytes:
		u.setLimited(false)
	}
}

func (u *unreadLimiter) afterRead(n int, now func() time.Time) {
	u.steady += int64(n)
	if u.started && !u.unsupported {
		u.readEnded = now()
	}
}

func (u *unreadLimiter) setLimited(on bool) {
	if u.limited != on {
		u.limited, u.unsupported = on, !u.limit(on)
	}
}
