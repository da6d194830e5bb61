package netsim

import "time"

// Constants of Cubic and HyStart, with the values of Linux's net/ipv4/tcp_cubic.c.
const (
	// cubicBeta is the share of the window that remains after a loss, in 1024ths.
	cubicBeta = 717
	// hystartWindowMin is the window, in segments, from which HyStart may end slow start.
	hystartWindowMin = 16
	// hystartSamples is the number of acknowledgements at the start of a round whose round-trip times are compared
	// with the minimum.
	hystartSamples = 8
	// hystartAckGapMax is the longest gap between two acknowledgements of one unbroken series.
	hystartAckGapMax = 2 * time.Millisecond
	// hystartRiseMin and hystartRiseMax bound the rise of the round-trip time that ends slow start.
	hystartRiseMin, hystartRiseMax = 4 * time.Millisecond, 16 * time.Millisecond
)

// congestionPhase is the loss recovery state of a sender.
type congestionPhase uint8

const (
	phaseOpen     congestionPhase = iota // no loss is being repaired
	phaseRecovery                        // an acknowledgement or a probe timeout revealed a loss
	phaseTimeout                         // the retransmission timer expired
)

// congestionControl computes a sender's congestion window as Linux does by default. All sizes and stream offsets
// are in bytes.
//
// Source: RFC 9438 (Cubic); Ha and Rhee, "Taming the elephants", 2011 (HyStart); RFC 6937 (proportional rate
// reduction); RFC 2861 (a window that is not used stops growing, and an idle one shrinks).
type congestionControl struct {
	segment, cwndMax int64
	cwnd, ssthresh   int64
	minRTT           time.Duration // 0 until there is a sample

	phase    congestionPhase
	phaseEnd int64 // the phase returns to phaseOpen when this offset is acknowledged

	usage    windowUsage
	curve    cubicCurve
	round    hystartRound
	recovery recoveryProgress
}

// windowUsage records how much of the window the sender has used during the last round trip.
type windowUsage struct {
	peak    int64 // the most bytes in flight
	wasFull bool  // the window kept the sender from sending
	end     int64 // the round trip ends when this offset is acknowledged
}

// recoveryProgress counts the bytes of the current phaseRecovery.
type recoveryProgress struct {
	priorCwnd, delivered, sent int64
}

// ackSample describes an acknowledgement of new data, and the sender's state after it.
type ackSample struct {
	at                    time.Duration
	rtt                   time.Duration // 0 if the data was retransmitted
	fresh                 int64         // the bytes that it acknowledges for the first time
	acked, sent, inFlight int64
	revealsLoss           bool
}

func newCongestionControl(t TCPParams) congestionControl {
	return congestionControl{
		segment:  int64(t.Segment),
		cwndMax:  t.Window,
		cwnd:     min(int64(t.InitialWindow*t.Segment), t.Window),
		ssthresh: t.Window,
	}
}

// recordUsage notes the bytes in flight after the sender has sent all that it could.
func (c *congestionControl) recordUsage(acked, sent, inFlight int64) {
	isFull := inFlight+c.segment > c.cwnd
	isNewPeak := !c.usage.wasFull && inFlight > c.usage.peak
	if isFull || isNewPeak || acked >= c.usage.end {
		c.usage = windowUsage{peak: inFlight, wasFull: isFull, end: sent}
	}
}

// restartAfterIdle halves the window once for each retransmission timeout that a pause has lasted, down to
// initial.
func (c *congestionControl) restartAfterIdle(timeouts, initial int64) {
	c.ssthresh = max(c.ssthresh, c.cwnd/4*3)
	c.cwnd = max(c.cwnd>>timeouts, min(c.cwnd, initial))
}

// handleAck adjusts the window for an acknowledgement.
func (c *congestionControl) handleAck(a ackSample) {
	if a.rtt > 0 && (c.minRTT == 0 || a.rtt < c.minRTT) {
		c.minRTT = a.rtt
	}

	if c.phase != phaseOpen && a.acked >= c.phaseEnd {
		if c.phase == phaseRecovery {
			c.cwnd = c.ssthresh
		}
		c.phase = phaseOpen
	}
	if a.revealsLoss {
		c.startRecovery(a.sent)
	}

	if c.phase == phaseRecovery {
		c.reduceProportionally(a)
		return
	}
	if c.cwnd < c.ssthresh && c.round.seesFullPath(a, c) {
		c.ssthresh = c.cwnd
	}
	c.growWindow(a)
}

// growWindow enlarges the window, unless the sender has not needed the present one.
func (c *congestionControl) growWindow(a ackSample) {
	switch {
	case c.cwnd < c.ssthresh && c.usage.wasFull:
		c.cwnd = min(c.cwnd+a.fresh, c.ssthresh)
	case c.cwnd < c.ssthresh:
		c.cwnd = max(c.cwnd, min(c.cwnd+a.fresh, c.ssthresh, 2*c.usage.peak))
	case c.usage.wasFull:
		c.cwnd = min(c.cwnd+c.curve.increase(a, c), c.cwndMax)
	}
}

// startRecovery reacts to a loss, at most once for all data up to the offset sent.
func (c *congestionControl) startRecovery(sent int64) {
	if c.phase != phaseOpen {
		return
	}
	c.phase, c.phaseEnd = phaseRecovery, sent
	c.recovery = recoveryProgress{priorCwnd: c.cwnd}
	c.ssthresh = max(c.cwnd*cubicBeta/1024, 2*c.segment)

	// A flow that loses packets below its previous maximum probably has a new competitor, and leaves it some room.
	plateau := c.cwnd
	if c.cwnd < c.curve.plateau {
		plateau = c.cwnd * (1024 + cubicBeta) / 2048
	}
	c.curve = cubicCurve{plateau: plateau}
}

// reduceProportionally spreads the reduction of the window over the round trip of the recovery. If the losses
// alone have taken the bytes in flight below the target, the sender approaches it by slow start instead.
func (c *congestionControl) reduceProportionally(a ackSample) {
	r := &c.recovery
	r.delivered += a.fresh
	allowance := r.delivered*c.ssthresh/r.priorCwnd - r.sent
	if a.inFlight <= c.ssthresh {
		allowance = max(r.delivered-r.sent, a.fresh)
		if !a.revealsLoss {
			allowance += c.segment
		}
		allowance = min(allowance, c.ssthresh-a.inFlight)
	}
	c.cwnd = max(a.inFlight+max(allowance, 0), c.segment)
}

// handleTimeout shrinks the window to one segment, and forgets what Cubic has learned about the path.
func (c *congestionControl) handleTimeout(sent int64) {
	c.startRecovery(sent)
	c.phase, c.phaseEnd = phaseTimeout, sent
	c.cwnd = c.segment
	c.curve = cubicCurve{}
	c.round = hystartRound{}
	c.minRTT = 0
}

// cubicCurve is the window as a function of the time since the last loss. It rises steeply at first, is flat around
// the window at which that loss occurred, and then rises ever faster.
type cubicCurve struct {
	plateau int64 // the window of the flat part; 0 if there was no loss

	// The other fields are set when congestion avoidance begins.
	origin     int64         // the larger of plateau and the window at that time; 0 before
	flatAt     time.Duration // when the curve reaches origin
	renoWindow int64         // the window of a Reno flow with the same average rate
}

// increase returns the growth of the window for an acknowledgement during congestion avoidance.
func (k *cubicCurve) increase(a ackSample, c *congestionControl) int64 {
	// The curve is origin + 0.4 × (t − flatAt)³, in segments and seconds.
	if k.origin == 0 {
		k.origin, k.renoWindow = max(k.plateau, c.cwnd), c.cwnd
		cubedMillis := (k.origin - c.cwnd) * 2500 / c.segment * 1e6
		k.flatAt = a.at + time.Duration(cubeRoot(cubedMillis))*time.Millisecond
	}
	const spanMax = 100_000 // in ms; the cube of a much longer time would overflow
	millis := min(max((a.at+c.minRTT-k.flatAt).Milliseconds(), -spanMax), spanMax)
	target := k.origin + millis*millis*millis/2_500_000*c.segment/1000

	// On short or lossy paths, the curve is slower than Reno. To match Reno despite its smaller reductions, Cubic
	// adds 3 × (1 − β) / (1 + β) segments per round trip.
	k.renoWindow += a.fresh * c.segment * 3 * (1024 - cubicBeta) / (1024 + cubicBeta) / c.cwnd
	perRoundTrip := max(target, k.renoWindow, c.cwnd) - c.cwnd

	if k.plateau == 0 {
		perRoundTrip = max(perRoundTrip, c.cwnd/20)
	}
	return a.fresh * min(perRoundTrip, c.cwnd/2) / c.cwnd
}

// skipPause keeps the curve from rising during a time without traffic.
func (k *cubicCurve) skipPause(pause time.Duration) { k.flatAt += pause }

// cubeRoot returns the largest integer whose cube is at most n, for n ≥ 0.
func cubeRoot(n int64) (root int64) {
	for bit := int64(1) << 20; bit > 0; bit >>= 1 {
		if r := root | bit; r*r*r <= n {
			root = r
		}
	}
	return root
}

// hystartRound holds the measurements of one round trip of slow start.
type hystartRound struct {
	end       int64 // the round ends when more than this offset is acknowledged
	start     time.Duration
	seriesEnd time.Duration // the last acknowledgement that has followed the first without a gap
	samples   int64
	minRTT    time.Duration
	hasEnded  bool // HyStart has ended slow start, which it does once between two timeouts
}

// seesFullPath reports whether slow start should end before it causes a loss: either acknowledgements have arrived
// without a gap for half a round trip, or a queue has raised the round-trip time.
func (r *hystartRound) seesFullPath(a ackSample, c *congestionControl) bool {
	if r.hasEnded || a.rtt == 0 {
		return false
	}
	if a.acked > r.end {
		*r = hystartRound{end: a.sent, start: a.at, seriesEnd: a.at, minRTT: a.rtt}
	}
	if c.cwnd < hystartWindowMin*c.segment {
		return false
	}

	// A real receiver acknowledges every second segment, so the acknowledgement of a train stands for several.
	acks := max(a.fresh/(2*c.segment), 1)
	if a.at-r.seriesEnd <= time.Duration(acks)*hystartAckGapMax {
		r.seriesEnd = a.at
	}
	isSeriesLong := r.seriesEnd-r.start > (c.minRTT+time.Millisecond)/2

	r.minRTT = min(r.minRTT, a.rtt)
	rise := min(max(c.minRTT/8, hystartRiseMin), hystartRiseMax)
	isQueueGrowing := r.samples >= hystartSamples && r.minRTT > c.minRTT+rise
	r.samples += acks

	r.hasEnded = isSeriesLong || isQueueGrowing
	return r.hasEnded
}
