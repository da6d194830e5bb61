package net

import (
	"hash/crc32"
	"time"

	"granary/core/rt"
	"granary/netsim"
	"granary/sim/sched"
)

// flow is one direction of a connection. It holds the payload bytes, while a netsim.Stream models how many of
// them have arrived.
//
// The stream's sequence space consists of the handshake prefix, the payload and, as in TCP, one byte for the
// FIN. Invariant: the timer is armed for the stream's next event. poll restores this after every call, and
// also for the reverse flow, whose acknowledgements may have been piggybacked on the data.
type flow struct {
	net       *Net
	from, to  *Conn
	stream    *netsim.Stream
	reverse   *flow // the other direction
	prefix    int64
	written   int64
	consumed  int64 // payload bytes read by the receiver
	delivered int64 // stream bytes for which the reader has been woken
	fin       bool
	hidden    bool     // the connection is not yet visible to the accepting node
	chunks    [][]byte // unread payload, starting at chunks[0][offset]
	offset    int
	timer     *sched.Timer
	due       time.Duration // when the timer fires
}

func (n *Net) newFlow(from, to *Conn, prefix int64, roundTrip time.Duration) *flow {
	f := &flow{net: n, from: from, to: to, prefix: prefix, hidden: prefix > 0}
	accepts := func(time.Duration) bool { return to.acceptsPackets() }
	s, err := n.model.NewStream(from.t.node, to.t.node, n.opts.TCP, roundTrip, n.draw, accepts)
	if err != nil {
		rt.Break("sim/net: %v", err)
	}
	f.stream, f.timer = s, n.sched.NewTimer(f.onTimer)
	return f
}

// sendHandshakeTail sends the dialer's last TLS handshake flight, which precedes the payload in the stream.
func (f *flow) sendHandshakeTail() {
	f.stream.Send(f.net.sched.Now(), int(f.prefix))
	f.wakeAndRearm()
}

// readableBytes returns the number of payload bytes that have arrived but have not been read.
func (f *flow) readableBytes() int64 {
	return max(0, min(f.stream.ArrivedBytes()-f.prefix, f.written)-f.consumed)
}

// atEOF reports whether the whole payload has been read and the FIN has arrived.
func (f *flow) atEOF() bool {
	return f.fin && f.consumed == f.written && f.stream.ArrivedBytes() == f.prefix+f.written+1
}

// read fills p with bytes that have arrived.
func (f *flow) read(p []byte) int {
	for n := 0; n < len(p); {
		head := f.chunks[0][f.offset:]
		m := copy(p[n:], head)
		n += m
		f.offset += m
		if m == len(head) {
			f.chunks[0] = nil
			f.chunks, f.offset = f.chunks[1:], 0
		}
	}
	f.consumed += int64(len(p))
	f.stream.Consume(f.net.sched.Now(), len(p))
	f.wakeAndRearm()
	return len(p)
}

// writableBytes returns how many of n bytes fit into the send buffer. If the buffer is nearly full, it
// returns 0 and asks the stream to signal when space frees up.
func (f *flow) writableBytes(n int) int {
	f.stream.AdvanceTo(f.net.sched.Now())
	f.wakeAndRearm()
	free := f.freeSpace()
	if free < min(int64(n), f.wakeThreshold()) {
		f.stream.WatchAcks(true)
		f.wakeAndRearm()
		return 0
	}
	return int(min(int64(n), free))
}

// sendBufferSize returns the current size of the auto-tuned send buffer.
func (f *flow) sendBufferSize() int64 {
	tcp := &f.net.opts.TCP
	return min(f.net.opts.SendBuffer, 2*max(f.stream.CongestionWindow(), int64(tcp.InitialWindow*tcp.Segment)))
}

// freeSpace returns the unused bytes of the send buffer. It is negative if the buffer has shrunk.
func (f *flow) freeSpace() int64 { return f.sendBufferSize() - f.stream.UnackedBytes() }

// wakeThreshold returns the free space at which a blocked writer is woken.
func (f *flow) wakeThreshold() int64 { return (f.sendBufferSize() + 3) / 4 }

// write passes a copy of p to the stream.
func (f *flow) write(p []byte) {
	f.net.recordEvent(Event{
		Kind:   Send,
		Conn:   f.from.number,
		From:   f.from.t.node,
		To:     f.to.t.node,
		Bytes:  int64(len(p)),
		Digest: crc32.Checksum(p, castagnoli),
		Data:   p,
	})
	f.chunks = append(f.chunks, append([]byte(nil), p...))
	f.written += int64(len(p))
	f.stream.Send(f.net.sched.Now(), len(p))
	f.wakeAndRearm()
}

// sendFIN appends the end-of-stream marker.
func (f *flow) sendFIN() {
	f.fin = true
	f.stream.Send(f.net.sched.Now(), 1)
	f.wakeAndRearm()
}

// onTimer advances the stream, first halting it if the sender is dead or its linger time has expired.
func (f *flow) onTimer() {
	c := f.from
	if !c.t.alive() || (c.closed && f.net.sched.Now()-c.closedAt > f.net.opts.Linger) {
		f.stream.HaltSender()
	}
	f.stream.AdvanceTo(f.net.sched.Now())
	f.wakeAndRearm()
}

// wakeAndRearm wakes the reader and the writer if they can make progress, and rearms the timers. It never blocks or
// yields.
func (f *flow) wakeAndRearm() {
	if arrived := f.stream.ArrivedBytes(); arrived > f.delivered {
		f.onArrival(arrived)
	}
	if f.freeSpace() >= f.wakeThreshold() {
		f.from.wakeWriter()
	}
	f.armTimer()
	f.reverse.armTimer()
}

// armTimer schedules the timer for the stream's next event.
func (f *flow) armTimer() {
	due, ok := f.stream.NextEventTime()
	switch {
	case !ok:
		f.timer.Stop()
	case !f.timer.Pending() || due != f.due:
		f.due = due
		f.timer.Reset(due - f.net.sched.Now())
	}
}

// onArrival wakes the reader after new bytes have arrived. Once the handshake prefix is complete, it also
// queues the connection for Accept.
func (f *flow) onArrival(total int64) {
	f.net.recordEvent(Event{
		Kind:  Deliver,
		Conn:  f.from.number,
		From:  f.from.t.node,
		To:    f.to.t.node,
		Bytes: total - f.delivered,
	})
	f.delivered = total
	if f.hidden && total >= f.prefix {
		f.hidden = false
		f.stream.Consume(f.net.sched.Now(), int(f.prefix))
		if !f.to.t.enqueueAccepted(f.to) {
			f.to.broken = ErrReset
			f.to.sendReset()
		}
	}
	f.to.reader.Unpark()
}
