package transfer

import (
	"math"
	"sync/atomic"
	"time"
)

const (
	// Workers is the number of transfers of any size that a bulk operation runs at a time.
	Workers = 16
	// WindowTransfersMax is the number of small transfers that a Window adds to those.
	WindowTransfersMax = 96
	// UnknownSize stands for the size of a transfer that may be large.
	UnknownSize = math.MaxInt64

	// windowBytesMin is one second of traffic at 2 Mbit/s. windowBytesMax bounds the memory.
	windowBytesMin = 256 << 10
	windowBytesMax = 4 << 20
	// requestBytes estimates what a transfer sends besides its content.
	requestBytes = 1 << 10
	// promptDuration separates the transfers that have waited for round trips from those that have waited in a queue.
	promptDuration = 2 * time.Second
)

// Window admits small transfers in addition to a fixed number of workers, which alone would leave a long line idle
// while they wait for responses. It limits the bytes in flight, as TCP does: each prompt transfer widens the window by
// its size, and each slow one narrows it by as much.
//
// The zero value is ready to use, and is safe for concurrent use.
type Window struct {
	transfers, bytes atomic.Int64 // in flight
	growth           atomic.Int64 // the window's size beyond windowBytesMin
}

// TryBegin reports whether a transfer of size bytes fits. If so, the caller must call End.
func (w *Window) TryBegin(size int64) bool {
	if size > windowBytesMax {
		return false
	}
	transfers, bytes := w.transfers.Add(1), w.bytes.Add(size+requestBytes)
	if transfers <= WindowTransfersMax && bytes <= windowBytesMin+w.growth.Load() {
		return true
	}
	w.release(size)
	return false
}

// End records how long an admitted transfer has taken.
func (w *Window) End(size int64, took time.Duration) {
	change := size + requestBytes
	if took > promptDuration {
		change = -change
	}
	// A concurrent call may overwrite this change, which only delays the adaptation.
	w.growth.Store(min(max(w.growth.Load()+change, 0), windowBytesMax-windowBytesMin))
	w.release(size)
}

func (w *Window) release(size int64) {
	w.transfers.Add(-1)
	w.bytes.Add(-size - requestBytes)
}
