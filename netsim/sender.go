package netsim

import (
	"slices"
	"time"
)

// This file implements the sender of a Stream: congestion control, acknowledgement processing and
// retransmission.
//
// Source: RFC 5681 (slow start, congestion avoidance, restart after idle); RFC 6298 (retransmission timeout);
// RFC 8985 (a train is lost if a later one is acknowledged, since packets stay in order); RFC 2861 and 7661
// (an unused congestion window stops growing and decays).

// sendPending sends as much as the congestion and receive windows allow, retransmissions first.
func (s *Stream) sendPending(now time.Duration) {
	if s.halted || (len(s.retransmits) == 0 && s.sent == s.queued) {
		return
	}
	if s.inFlight == 0 && !s.tcp.KeepWindow && now-s.lastSent > s.rto.baseRTO(s.tcp) {
		s.cwnd = min(s.cwnd, int64(s.tcp.InitialWindow*s.tcp.Segment))
	}
	for len(s.retransmits) > 0 {
		t := s.trainAt(s.retransmits[0])
		if s.inFlight > 0 && s.inFlight+t.size > s.cwnd {
			return
		}
		t.retransmitted = true
		s.transmitTrain(now, s.retransmits[0])
		s.retransmits = dropFront(s.retransmits, 1)
	}
	for s.sent < s.queued {
		n := s.nextTrainSize()
		if n == 0 {
			return
		}
		s.sent += n
		s.trains = append(s.trains, segmentTrain{end: s.sent, size: n})
		s.transmitTrain(now, s.base+uint64(len(s.trains))-1)
		s.decayUnusedWindow(now)
	}
}

// decayUnusedWindow halves the unused part of the congestion window after each retransmission timeout during
// which it was never half full, so that a low-rate flow does not keep a large window.
func (s *Stream) decayUnusedWindow(now time.Duration) {
	if s.tcp.KeepWindow || 2*s.inFlight >= s.cwnd {
		s.used, s.usedAt = 0, now
		return
	}
	s.used = max(s.used, s.inFlight)
	if now-s.usedAt < s.rto.baseRTO(s.tcp) {
		return
	}
	if enough := max(s.used, int64(s.tcp.InitialWindow*s.tcp.Segment)); enough < s.cwnd {
		s.ssthresh = max(s.ssthresh, s.cwnd/4*3)
		s.cwnd = (s.cwnd + enough) / 2
	}
	s.used, s.usedAt = 0, now
}

// nextTrainSize returns the size in bytes of the next burst of new data that the congestion and receive
// windows allow, or 0 if the sender must wait. Less than a full segment is sent only if it is all the
// remaining data or no data is in flight.
func (s *Stream) nextTrainSize() int64 {
	segment := int64(s.tcp.Segment)
	train := segment
	if !s.path.isLossy() {
		train *= int64(s.tcp.Train)
	}
	left := min(s.queued-s.sent, train)
	n := min(left, s.cwnd-s.inFlight, s.windowEnd-s.sent)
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
		s.rtoDeadline = t.sentAt + s.rto.currentRTO(s.tcp)
	}
}

// handleAck processes an acknowledgement that arrives at the sender.
func (s *Stream) handleAck(e arrivalEvent) {
	s.windowEnd = max(s.windowEnd, e.windowEnd)
	before := s.inFlight
	order := uint64(0)
	fresh := int64(0)
	if !e.windowOnly && e.train >= s.base {
		t := s.trainAt(e.train)
		order = t.order
		if !t.retransmitted {
			s.rto.addSample(e.at - t.sentAt)
		}
		fresh += s.markAcked(e.train)
	}
	for n := s.base; n < e.nextExpected; n++ {
		fresh += s.markAcked(n)
	}
	s.dropAcked()
	if fresh > 0 {
		s.growWindow(before, fresh)
		s.rto.backoff = 0
		s.detectLosses(order)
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

// growWindow enlarges the congestion window for newly acknowledged bytes, if at least half of the window was
// in use.
func (s *Stream) growWindow(flight, fresh int64) {
	switch {
	case 2*flight < s.cwnd:
	case s.cwnd < s.ssthresh:
		s.cwnd += fresh
	default:
		s.cwnd += int64(s.tcp.Segment) * fresh / s.cwnd
	}
	s.cwnd = min(s.cwnd, s.tcp.Window)
}

// detectLosses queues for retransmission the missing trains that were sent before the transmission just
// acknowledged. It halves the congestion window once per loss episode.
func (s *Stream) detectLosses(order uint64) {
	if s.lost == 0 {
		return
	}
	episode := false
	for i := range s.trains {
		if t := &s.trains[i]; t.state == trainMissing && t.order < order {
			episode = episode || t.order >= s.recover
			s.queueRetransmit(uint64(i) + s.base)
		}
	}
	if episode {
		s.ssthresh = max(s.inFlight/2, 2*int64(s.tcp.Segment))
		s.cwnd = s.ssthresh
		s.recover = s.transmissions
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
		s.rtoDeadline = now + s.rto.currentRTO(s.tcp)
	}
}

// handleRTO handles a retransmission timeout: it queues all missing trains for retransmission, shrinks the
// congestion window to one segment, and doubles the timeout.
func (s *Stream) handleRTO(now time.Duration) {
	s.rtoDeadline = 0
	if s.rto.backoff == 0 {
		s.ssthresh = max(s.inFlight/2, 2*int64(s.tcp.Segment))
		s.recover = s.transmissions
	}
	s.cwnd = int64(s.tcp.Segment)
	s.rto.backoff++
	for i := range s.trains {
		if s.trains[i].state == trainMissing {
			s.queueRetransmit(s.base + uint64(i))
		}
	}
	s.sendPending(now)
}
