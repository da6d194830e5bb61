package netsim

import (
	"fmt"
	"slices"
	"time"
)

// Stream models one direction of a TCP connection, which delivers bytes from one node to another in order and
// exactly once. It tracks only byte counts, not the data.
//
// The owner drives it: after every call, the owner must query NextEventTime and call AdvanceTo no later than
// that time. Packet loss, cuts and a receiver that stops reading only delay the stream, which retransmits
// forever. See DESIGN.md, "The stream", and DefaultTCP for the model and its parameters.
//
// Invariants: acked <= arrived <= sent <= queued; consumed <= arrived <= consumed + Receive; inFlight is the
// total size of the trains in state trainInFlight or trainMissing; missing trains exist only while the
// retransmission timer is armed or the sender is halted.
type Stream struct {
	tcp        TCPParams
	path, back *nodePair
	draw       RandFunc
	accepts    func(trainAt time.Duration) bool

	queued, sent, acked      int64 // sender's byte counts: passed to Send; sent at least once; acknowledged
	arrived, consumed        int64 // receiver's byte counts: received in order; read
	windowEnd, advertisedEnd int64 // end of the receive window: as known to the sender; as last advertised

	trains       []segmentTrain // ascending, contiguous; trains[0] has number base
	base         uint64
	nextExpected uint64   // all trains with lower numbers have arrived
	retransmits  []uint64 // numbers of trains to retransmit, ascending
	lost         int      // number of trains in state trainMissing

	reverse    *Stream      // the other direction of the connection, or nil
	delayedAck arrivalEvent // acknowledgement waiting for reverse data until delayedAck.at; at is 0 if none

	arrivals, acks arrivalQueue
	rtoDeadline    time.Duration // expiry of the retransmission timer; 0 if not armed
	windowUpdateAt time.Duration // when the receiver retries a window update; 0 if none is pending
	watch          bool          // the owner is waiting for acked to grow
	halted         bool          // the sender has stopped

	cc            congestionControl
	inFlight      int64
	rto           rtoEstimator
	lastSent      time.Duration
	transmissions uint64 // number of transmissions so far
	hasProbed     bool   // a tail loss probe was sent, and nothing has been acknowledged since
}

// segmentTrain is a burst of up to TCPParams.Train segments that is simulated as one packet.
type segmentTrain struct {
	end, size     int64 // stream offset of its end, and its size in bytes
	sentAt        time.Duration
	order         uint64 // sequence number of its latest transmission
	state         trainState
	arrived       bool // the receiver has it
	retransmitted bool // if set, it yields no round-trip time sample
}

type trainState uint8

const (
	trainInFlight trainState = iota // the train or its acknowledgement is in flight
	trainMissing                    // the train or its acknowledgement was lost, but the sender has not detected that
	trainQueued                     // detected as lost, and awaiting retransmission
	trainAcked                      // acknowledged
)

// arrivalEvent is the arrival of a train at the receiver, or of an acknowledgement at the sender.
type arrivalEvent struct {
	at           time.Duration
	train        uint64
	nextExpected uint64 // for an acknowledgement: all trains with lower numbers have arrived
	windowEnd    int64  // for an acknowledgement: the end of the receive window
	windowOnly   bool   // a window update that acknowledges no train
}

// arrivalQueue is a list of events, sorted by time and then by insertion.
type arrivalQueue []arrivalEvent

// push inserts an event. It belongs at the end, unless the network has reordered packets.
func (q *arrivalQueue) push(e arrivalEvent) {
	i := len(*q)
	for i > 0 && (*q)[i-1].at > e.at {
		i--
	}
	*q = slices.Insert(*q, i, e)
}

func (q arrivalQueue) nextTime() (time.Duration, bool) {
	if len(q) == 0 {
		return 0, false
	}
	return q[0].at, true
}

func (q *arrivalQueue) pop() arrivalEvent {
	e := (*q)[0]
	*q = dropFront(*q, 1)
	return e
}

// dropFront removes the first n elements. It moves a short remainder to the front of the array, so that a
// mostly idle stream does not allocate.
func dropFront[T any](list []T, n int) []T {
	if rest := list[n:]; len(rest) <= 8 {
		return list[:copy(list, rest)]
	}
	return list[n:]
}

// NewStream returns an idle stream on an established connection between two nodes. roundTrip is the
// round-trip time measured by the handshake, or 0. accepts is called on each arrival and reports whether the
// receiver accepts data; rejected data counts as lost, and a nil function accepts everything. Errors:
// ErrUnknownName, ErrTCP.
func (m *Model) NewStream(
	from, to string, t TCPParams, roundTrip time.Duration, draw RandFunc, accepts func(at time.Duration) bool,
) (*Stream, error) {
	if err := t.Validate(); err != nil {
		return nil, err
	}
	path, err := m.lookupPair(from, to)
	if err != nil {
		return nil, err
	}
	back, err := m.lookupPair(to, from)
	if err != nil {
		return nil, err
	}
	s := newStream(path, back, t, roundTrip)
	s.draw, s.accepts = draw, accepts
	return s, nil
}

func newStream(path, back *nodePair, t TCPParams, roundTrip time.Duration) *Stream {
	s := &Stream{tcp: t, path: path, back: back, cc: newCongestionControl(t)}
	s.windowEnd, s.advertisedEnd = t.Receive, t.Receive
	if roundTrip > 0 {
		s.rto.addSample(roundTrip)
	}
	return s
}

// PairStreams makes a and b the two directions of one connection, so that each stream's acknowledgements are
// piggybacked on the other's data. Call it before sending. Afterwards, the owner must query NextEventTime on
// both streams after a call on either.
func PairStreams(a, b *Stream) { a.reverse, b.reverse = b, a }

// ArrivedBytes returns the total number of bytes received in order.
func (s *Stream) ArrivedBytes() int64 { return s.arrived }

// UnackedBytes returns the number of bytes passed to Send and not yet acknowledged, which is the occupancy of the
// send buffer.
func (s *Stream) UnackedBytes() int64 { return s.queued - s.acked }

// CongestionWindow returns the congestion window in bytes, for an owner that sizes its send buffer accordingly.
func (s *Stream) CongestionWindow() int64 { return s.cc.cwnd }

// WatchAcks sets whether the owner is waiting for UnackedBytes to decrease. If so, NextEventTime also
// includes acknowledgements that have no other effect.
func (s *Stream) WatchAcks(on bool) { s.watch = on }

// HaltSender stops the sender. Data in flight still arrives, but no more is sent or retransmitted.
func (s *Stream) HaltSender() { s.halted, s.rtoDeadline = true, 0 }

// Send queues n more bytes for transmission.
func (s *Stream) Send(now time.Duration, n int) {
	s.AdvanceTo(now)
	s.queued += int64(n)
	s.sendPending(now)
}

// Consume records that the receiving application has read n bytes. It panics if fewer have arrived.
func (s *Stream) Consume(now time.Duration, n int) {
	s.consumed += int64(n)
	if s.consumed > s.arrived {
		panic(fmt.Sprintf("netsim: consumed %d bytes of %d that arrived", s.consumed, s.arrived))
	}
	if s.windowUpdateAt == 0 && s.consumed+s.tcp.Receive-s.advertisedEnd >= s.tcp.Receive/2 {
		s.sendWindowUpdate(now)
	}
}

// sendWindowUpdate advertises a larger receive window to the sender. If the packet is lost, it schedules a
// retry.
func (s *Stream) sendWindowUpdate(now time.Duration) {
	s.windowUpdateAt = 0
	at, ok := s.back.send(now, s.tcp.Header, s.draw)
	if !ok {
		s.windowUpdateAt = now + s.rto.baseRTO(s.tcp)
		return
	}
	s.advertisedEnd = s.consumed + s.tcp.Receive
	s.acks.push(arrivalEvent{
		at:           at,
		nextExpected: s.nextExpected,
		windowEnd:    s.advertisedEnd,
		windowOnly:   true,
	})
}

// NextEventTime returns when AdvanceTo must be called next, or false if no event is pending.
func (s *Stream) NextEventTime() (time.Duration, bool) {
	due, ok := s.arrivals.nextTime()
	consider := func(at time.Duration, is bool) {
		if is && (!ok || at < due) {
			due, ok = at, true
		}
	}
	if !s.halted && (s.watch || s.sent < s.queued || len(s.retransmits) > 0 || s.lost > 0) {
		consider(s.acks.nextTime())
	}
	consider(s.rtoDeadline, s.rtoDeadline != 0)
	consider(s.windowUpdateAt, s.windowUpdateAt != 0)
	consider(s.delayedAck.at, s.delayedAck.at != 0)
	return due, ok
}

// AdvanceTo processes, in time order, all packet arrivals, acknowledgements and timeouts that are due by now.
func (s *Stream) AdvanceTo(now time.Duration) {
	for s.handleNextEvent(now) {
	}
}

// handleNextEvent handles the earliest event, or returns false if none is due by now. Ties are broken in the order
// arrivals, acknowledgements, retransmission timeouts, window updates.
func (s *Stream) handleNextEvent(now time.Duration) bool {
	next := func(at time.Duration, ok bool) time.Duration {
		if !ok {
			return never
		}
		return at
	}
	arrival, ack := next(s.arrivals.nextTime()), next(s.acks.nextTime())
	alarm, update := next(s.rtoDeadline, s.rtoDeadline != 0), next(s.windowUpdateAt, s.windowUpdateAt != 0)
	first := min(arrival, ack, alarm, update, next(s.delayedAck.at, s.delayedAck.at != 0))
	switch {
	case first > now:
		return false
	case first == arrival:
		s.handleArrival(s.arrivals.pop())
	case first == ack:
		s.handleAck(s.acks.pop())
	case first == alarm:
		// The timeout is measured from when the train was sent, so it may be in the past.
		s.handleRTO(max(first, s.path.m.now))
	case first == update:
		s.sendWindowUpdate(max(first, s.path.m.now))
	default:
		s.sendDelayedAck(max(first, s.path.m.now))
	}
	return true
}

// trainAt returns the train, a burst of segments simulated as one packet, with the given sequence number.
func (s *Stream) trainAt(number uint64) *segmentTrain { return &s.trains[number-s.base] }

// handleArrival processes a train at the receiver: it marks the train as arrived, advances over contiguous
// data, and acknowledges it. A duplicate train, whose earlier acknowledgement was lost, is acknowledged
// again.
func (s *Stream) handleArrival(e arrivalEvent) {
	if s.accepts != nil && !s.accepts(e.at) {
		s.markAckLost(e.train)
		return
	}
	next := e.train == s.nextExpected
	if e.train >= s.base {
		s.trainAt(e.train).arrived = true
	}
	for s.nextExpected < s.base+uint64(len(s.trains)) && s.trainAt(s.nextExpected).arrived {
		s.arrived = s.trainAt(s.nextExpected).end
		s.nextExpected++
	}
	if s.reverse != nil && s.tcp.AckDelay > 0 && s.delayedAck.at == 0 && next && s.nextExpected == e.train+1 &&
		s.trainAt(e.train).size < 2*int64(s.tcp.Segment) {
		s.delayedAck = arrivalEvent{at: e.at + s.tcp.AckDelay, train: e.train}
		return
	}
	at, ok := s.back.send(e.at, s.tcp.Header, s.draw)
	s.enqueueAck(e.train, at, ok)
}

// enqueueAck schedules an acknowledgement to arrive at time at or, if ok is false, records its loss. It also
// covers any pending delayed acknowledgement.
func (s *Stream) enqueueAck(number uint64, at time.Duration, ok bool) {
	held := s.delayedAck
	s.delayedAck = arrivalEvent{}
	if !ok {
		if held.at != 0 {
			s.markAckLost(held.train)
		}
		s.markAckLost(number)
		return
	}
	s.advertisedEnd = s.consumed + s.tcp.Receive
	s.acks.push(arrivalEvent{
		at:           at,
		train:        number,
		nextExpected: s.nextExpected,
		windowEnd:    s.advertisedEnd,
	})
}

// sendDelayedAck sends the delayed acknowledgement by itself, because no reverse data was sent in time to
// carry it.
func (s *Stream) sendDelayedAck(now time.Duration) {
	number := s.delayedAck.train
	if s.accepts != nil && !s.accepts(now) {
		s.delayedAck = arrivalEvent{}
		s.markAckLost(number)
		return
	}
	at, ok := s.back.send(now, s.tcp.Header, s.draw)
	s.enqueueAck(number, at, ok)
}

// markAckLost records that no acknowledgement will arrive for a segment burst in flight, so that the sender
// eventually retransmits it.
func (s *Stream) markAckLost(number uint64) {
	if number >= s.base && s.trainAt(number).state == trainInFlight {
		s.markMissing(s.trainAt(number))
	}
}
