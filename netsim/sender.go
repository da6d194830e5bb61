package netsim

import (
	"slices"
	"time"
)

// This file implements the sender of a Stream: acknowledgement processing and retransmission.
//
// Source: RFC 6298 (retransmission timeout); RFC 8985 (a train is lost if a later one is acknowledged, and a probe
// reveals a loss at the end of a transfer).

// probeSlack is added to the two round trips that precede a tail loss probe. Source: Linux's TCP_TIMEOUT_MIN_US.
const probeSlack = 2 * time.Millisecond

// sendPending sends as much as the congestion and receive windows allow, retransmissions first.
func (s *Stream) sendPending(now time.Duration) {
	if s.halted || (len(s.retransmits) == 0 && s.sent == s.queued) {
		return
	}
	if s.acked == s.sent {
		s.endPause(now)
	}

	for len(s.retransmits) > 0 && s.hasRoomFor(s.trainAt(s.retransmits[0])) {
		s.retransmitFirst(now)
	}
	for len(s.retransmits) == 0 && s.sent < s.queued {
		n := s.nextTrainSize()
		if n == 0 {
			break
		}
		s.sent += n
		s.trains = append(s.trains, segmentTrain{end: s.sent, size: n})
		s.transmitTrain(now, s.base+uint64(len(s.trains))-1)
	}
	s.cc.recordUsage(s.acked, s.sent, s.inFlight)
}

// endPause accounts for the time since the last transmission, when all earlier data has been acknowledged.
func (s *Stream) endPause(now time.Duration) {
	pause := now - s.lastSent
	s.lastSent = now
	s.cc.curve.skipPause(pause)
	if timeouts := int64((pause - 1) / s.rto.baseRTO(s.tcp)); timeouts > 0 && !s.tcp.KeepWindow {
		s.cc.restartAfterIdle(timeouts, int64(s.tcp.InitialWindow*s.tcp.Segment))
	}
}

// hasRoomFor reports whether a train may be retransmitted now. The first retransmission of a recovery never waits.
// Neither does one into an empty network, because a train can be larger than the whole window.
func (s *Stream) hasRoomFor(t *segmentTrain) bool {
	startsRecovery := s.cc.phase == phaseRecovery && s.cc.recovery.sent == 0
	return startsRecovery || s.inFlight == 0 || s.inFlight+t.size <= s.cc.cwnd
}

// retransmitFirst sends the oldest train that awaits retransmission.
func (s *Stream) retransmitFirst(now time.Duration) {
	s.trainAt(s.retransmits[0]).retransmitted = true
	s.transmitTrain(now, s.retransmits[0])
	s.retransmits = dropFront(s.retransmits, 1)
}

// nextTrainSize returns the size in bytes of the next burst of new data that the congestion and receive
// windows allow, or 0 if the sender must wait. Less than a full segment is sent only if it is all the
// remaining data or no data is in flight.
func (s *Stream) nextTrainSize() int64 {
	segment := int64(s.tcp.Segment)
	train := segment * int64(s.tcp.Train)
	if s.queued-s.sent > segment && (s.path.isLossy() || !s.path.hasRoomForTrains(train)) {
		train = segment
	}
	left := min(s.queued-s.sent, train)
	n := min(left, s.cc.cwnd-s.inFlight, s.windowEnd-s.sent)
	if n <= 0 || (n < left && n < segment && s.inFlight > 0) {
		return 0
	}
	if n < left && n > segment {
		n -= n % segment
	}
	return n
}

func (s *Stream) transmitTrain(now time.Duration, number uint64) {
	t := s.trainAt(number)
	segments := (t.size + int64(s.tcp.Segment) - 1) / int64(s.tcp.Segment)
	at, ok := s.path.send(now, int(t.size+segments*int64(s.tcp.Header)), s.draw)
	t.state = trainInFlight
	t.sentAt = now
	t.order = s.transmissions
	s.transmissions++
	s.inFlight += t.size
	s.cc.recovery.sent += t.size
	s.lastSent = now
	if s.reverse != nil && s.reverse.delayedAck.at != 0 {
		s.reverse.enqueueAck(s.reverse.delayedAck.train, at, ok)
	}
	if !ok {
		s.markMissing(t)
		return
	}
	s.arrivals.push(arrivalEvent{at: at, train: number})
}

// markMissing records that the latest transmission of the segment burst t will never be acknowledged, and
// arms the retransmission timer.
func (s *Stream) markMissing(t *segmentTrain) {
	t.state = trainMissing
	s.lost++
	if s.rtoDeadline == 0 && !s.halted {
		s.rtoDeadline = t.sentAt + s.lossTimeout()
	}
}

// handleAck processes an acknowledgement that arrives at the sender.
func (s *Stream) handleAck(e arrivalEvent) {
	s.windowEnd = max(s.windowEnd, e.windowEnd)
	order := uint64(0)
	sample := ackSample{at: e.at}
	if !e.windowOnly && e.train >= s.base {
		t := s.trainAt(e.train)
		order = t.order
		if !t.retransmitted {
			sample.rtt = e.at - t.sentAt
			s.rto.addSample(sample.rtt)
		}
		sample.fresh += s.markAcked(e.train)
	}
	for n := s.base; n < e.nextExpected; n++ {
		sample.fresh += s.markAcked(n)
	}

	if sample.fresh > 0 {
		s.resolveMissing(order, &sample)
		s.dropAcked()
		sample.acked, sample.sent = s.acked, s.sent
		sample.inFlight = s.inFlight
		s.cc.handleAck(sample)
		s.rto.backoff, s.hasProbed = 0, false
		s.resetRTO(e.at)
	}

	// Acknowledgements are handled late while they have no effect. A loss that is noticed in the meantime can give
	// one of them something to send, and that cannot happen in the past.
	s.sendPending(max(e.at, s.path.m.now))
}

// markAcked marks the segment burst with the given number as acknowledged and returns its size in bytes, or 0
// if it was already acknowledged.
func (s *Stream) markAcked(number uint64) int64 {
	t := s.trainAt(number)
	switch t.state {
	case trainAcked:
		return 0
	case trainQueued:
		s.retransmits = slices.DeleteFunc(s.retransmits, func(n uint64) bool { return n == number })
	case trainMissing:
		s.lost--
		s.inFlight -= t.size
	default:
		s.inFlight -= t.size
	}
	t.state = trainAcked
	return t.size
}

// dropAcked forgets the oldest segment bursts that are both acknowledged and received in order, which frees
// their send buffer space.
func (s *Stream) dropAcked() {
	i := 0
	for i < len(s.trains) && s.trains[i].state == trainAcked && s.base+uint64(i) < s.nextExpected {
		s.acked = s.trains[i].end
		i++
	}
	s.trains, s.base = dropFront(s.trains, i), s.base+uint64(i)
}

// resolveMissing settles the missing trains that were sent before the transmission just acknowledged, and adds
// the outcome to sample. If only a train's own acknowledgement was lost, the selective acknowledgements of the
// later one cover it. The other trains are queued for retransmission.
func (s *Stream) resolveMissing(order uint64, sample *ackSample) {
	for i := 0; s.lost > 0 && i < len(s.trains); i++ {
		switch t, number := &s.trains[i], s.base+uint64(i); {
		case t.state != trainMissing || t.order >= order:
		case t.arrived:
			sample.fresh += s.markAcked(number)
		default:
			sample.revealsLoss = true
			s.queueRetransmit(number)
		}
	}
}

func (s *Stream) queueRetransmit(number uint64) {
	t := s.trainAt(number)
	t.state = trainQueued
	s.lost--
	s.inFlight -= t.size
	i, _ := slices.BinarySearch(s.retransmits, number)
	s.retransmits = slices.Insert(s.retransmits, i, number)
}

// resetRTO restarts the retransmission timer after new data is acknowledged.
func (s *Stream) resetRTO(now time.Duration) {
	s.rtoDeadline = 0
	if s.lost > 0 && !s.halted {
		s.rtoDeadline = now + s.lossTimeout()
	}
}

// mayProbe reports whether the next expiry of the retransmission timer sends a tail loss probe.
func (s *Stream) mayProbe() bool { return s.cc.phase == phaseOpen && !s.hasProbed }

// lossTimeout returns how long the sender waits for an acknowledgement before it probes or retransmits.
func (s *Stream) lossTimeout() time.Duration {
	rto := s.rto.currentRTO(s.tcp)
	// The acknowledgement of a single segment may be delayed, so its probe is not sent early.
	if s.mayProbe() && s.rto.srtt > 0 && s.inFlight > int64(s.tcp.Segment) {
		return min(2*s.rto.srtt+probeSlack, rto)
	}
	return rto
}

// handleRTO handles the expiry of the retransmission timer. Unless a probe is due, it queues all missing trains for
// retransmission, shrinks the congestion window to one segment, and doubles the timeout.
func (s *Stream) handleRTO(now time.Duration) {
	s.rtoDeadline = 0
	if s.mayProbe() {
		s.sendProbe(now)
		return
	}

	s.cc.handleTimeout(s.sent)
	s.rto.backoff++
	for i := range s.trains {
		if s.trains[i].state == trainMissing {
			s.queueRetransmit(s.base + uint64(i))
		}
	}
	s.sendPending(now)
}

// sendProbe retransmits the last missing train. Its acknowledgement reveals the earlier losses, so that a loss at
// the end of a transfer costs no more of the window than any other.
func (s *Stream) sendProbe(now time.Duration) {
	s.hasProbed = true
	last := len(s.trains) - 1
	for s.trains[last].state != trainMissing {
		last--
	}
	if !s.trains[last].arrived {
		s.cc.startRecovery(s.sent)
	}
	s.queueRetransmit(s.base + uint64(last))
	s.retransmitFirst(now)
	s.resetRTO(now)
}
