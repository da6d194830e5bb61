package pace

import "time"

const (
	// engageDelay is the queueing delay at which pacing starts, once it has lasted for engageTime or two
	// round trips, whichever is longer.
	engageDelay = 30 * time.Millisecond
	engageTime  = 125 * time.Millisecond
	// memory is how long pacing stays engaged after the last evidence of a queue.
	memory = 10 * time.Minute
	// rateMin is the lowest rate to which pacing slows a sender.
	rateMin = 32 << 10
	// floorPercent is the share of the capacity that the traffic keeps against other senders until a trial. It is low,
	// so that the queue drains if it is the node's own, on a link that has become slower.
	floorPercent = 10

	// drainInterval is the interval at which the queue is emptied, so that the base delay can be measured.
	drainInterval = 15 * time.Second
	// A trial without pacing lasts until the rate has not risen for trialTime. It starts after another sender's queue
	// has held the rate down for contestedTime, and usually at least trialInterval after the previous one.
	trialTime     = 3 * time.Second
	contestedTime = 2 * time.Second
	trialInterval = 30 * time.Second
	// A delay that stays within flatBand for flatTime, while the rate falls, is not caused by a queue.
	flatBand = 3 * time.Millisecond
	flatTime = 1500 * time.Millisecond
	// saturatedTime is how long data must back up in TCP, at a steady rate, for the link to count as saturated.
	saturatedTime = time.Second
	// shortQueueDelay is the mean delay from which a queue counts as kept full by TCP; see trackShortQueue.
	shortQueueDelay = 800 * time.Microsecond
)

// policy holds the parameters that differ between foreground and background traffic.
type policy struct {
	// The target queueing delay is delay plus the transmission time of queuedBytes. The second term gives the
	// slower of two senders the higher target, so that their rates converge.
	delay       time.Duration
	queuedBytes int64
}

var (
	foregroundPolicy = policy{delay: 12 * time.Millisecond, queuedBytes: 16 << 10}
	backgroundPolicy = policy{delay: 8 * time.Millisecond, queuedBytes: 4 << 10}
)

// Sample is one observation of the uplink.
type Sample struct {
	Now time.Duration
	// Delay is the one-way queueing delay, and Jitter the part of it that may be noise.
	Delay, Jitter time.Duration
	// RTT is the round-trip time without queueing.
	RTT time.Duration
	// Delivered is the rate at which the peers are receiving data.
	Delivered int64
	// Foreground is set if any of the traffic has foreground priority.
	Foreground bool
	// Limited is set if a sender is waiting because of the Controller's rate, and Backlogged if senders are
	// waiting for TCP.
	Limited, Backlogged bool
}

// Controller chooses the sending rate at which an uplink is full and its queue short. It imposes no rate
// until it has seen a queue. The zero value is ready to use. It is not safe for concurrent use.
type Controller struct {
	engaged bool
	rate    int64 // the output; 0 while not engaged, and during a trial
	// steady is the integral term: the rate at which the queue is expected to stay as it is. During a trial, it is
	// the rate that has been achieved.
	steady int64
	// capacity is the estimated rate of the saturated link, as last confirmed at confirmedAt. It is 0 if
	// unknown. capacityAtQueue is its value when a queue was last seen.
	capacity, capacityAtQueue int64
	confirmedAt               time.Duration
	// verified is set once the rate has held the queue at its target, which shows that capacity is right.
	verified bool
	// share is 90 % of the rate that plain TCP achieved in the last trial, or 0 if the queue has been short since.
	share int64
	// baseShift is the part of the measured delay that was found to be a longer path.
	baseShift time.Duration

	updatedAt time.Duration
	smoothed  int64         // Sample.Delivered, averaged over a second
	meanDelay time.Duration // the delay in a short queue, averaged over a second
	lastDelay time.Duration // the previous Sample.Delay
	peakDelay time.Duration // the highest lasting delay since contestedFor was 0
	// How long each condition has held without interruption.
	queuedFor, emptyFor, contestedFor time.Duration

	drainEnd, trialEnd time.Duration
	flat, saturated    plateau
}

// plateau is the start of a period in which a measurement has not changed.
type plateau struct {
	since, delay time.Duration
	delivered    int64
}

// Rate returns the rate at which to send, or 0 for no limit.
func (c *Controller) Rate() int64 { return c.rate }

// InTrial reports whether pacing is suspended in order to find out what plain TCP achieves beside another sender.
func (c *Controller) InTrial() bool { return c.engaged && c.rate == 0 }

// HasShortQueue reports whether the traffic keeps a queue filled that is too short for pacing. Such a link drops
// the excess.
func (c *Controller) HasShortQueue() bool { return c.meanDelay >= shortQueueDelay }

// Capacity returns the estimated rate of the link if it was recently saturated, and 0 otherwise.
func (c *Controller) Capacity(now time.Duration) int64 {
	if now-c.confirmedAt > memory {
		return 0
	}
	return c.capacity
}

// Resume must be called when samples resume after a pause, and before the first sample.
func (c *Controller) Resume(now time.Duration) {
	if c.Capacity(now) == 0 {
		c.release()
	}
	if c.engaged && now-c.updatedAt > contestedTime {
		// A rate above the capacity stays, because short transfers can find a faster link only together.
		c.steady, c.share = max(c.steady, c.capacity*9/10), 0
		c.rate = c.steady
		c.trialEnd = min(c.trialEnd, c.updatedAt)
		c.drainEnd = now
		c.contestedFor = 0
	}
	c.updatedAt = now
	c.queuedFor = 0
	c.emptyFor = 0
	c.flat, c.saturated = plateau{since: now}, plateau{since: now}
}

// release stops pacing and forgets the capacity.
func (c *Controller) release() {
	*c = Controller{updatedAt: c.updatedAt, baseShift: c.baseShift}
}

// Update adjusts the rate to a sample. Samples should be some tens of milliseconds apart.
func (c *Controller) Update(s Sample) {
	elapsed := min(s.Now-c.updatedAt, 100*time.Millisecond)
	c.updatedAt = s.Now
	s.Delivered, s.RTT = min(s.Delivered, rateMax), min(s.RTT, time.Second)
	if c.rate != 0 {
		// After a retransmission, TCP delivers all the data behind the lost packet at once.
		s.Delivered = min(s.Delivered, c.capacity*3/2)
	}

	c.smoothed += scale(s.Delivered-c.smoothed, elapsed, time.Second)
	c.trackShortQueue(s, elapsed)
	c.baseShift = min(c.baseShift, s.Delay)
	s.Delay = max(s.Delay-c.baseShift-s.Jitter, 0)
	switch {
	case !c.engaged:
		c.detectSaturation(s)
		c.detectQueue(s, elapsed)
	case s.Now < c.trialEnd:
		c.continueTrial(s)
	case c.isLongerPath(s):
		c.baseShift += s.Delay
		c.release()
	case c.steady > 3*c.capacityAtQueue || c.Capacity(s.Now) == 0:
		c.release() // the link has become faster, or was never the bottleneck
	default:
		c.steer(s, elapsed)
	}
}

// trackShortQueue averages the delay of a queue that TCP fills without being held back by the rate. It also runs while
// pacing is engaged, because a few retransmitted probes can start that on a link whose queue never reaches the target.
//
// TCP keeps filling and emptying such a queue, whereas a longer path adds a constant delay. A sample therefore counts
// only up to a multiple of its change.
func (c *Controller) trackShortQueue(s Sample, elapsed time.Duration) {
	delay, change := s.Delay-s.Jitter, (s.Delay-c.lastDelay).Abs()-s.Jitter
	c.lastDelay = s.Delay

	// While the senders pause or wait for the rate, a low delay is no evidence against a short queue.
	isFilledByTCP := s.Backlogged && !s.Limited
	if !isFilledByTCP && delay < foregroundPolicy.delay {
		return
	}
	if !isFilledByTCP || delay >= engageDelay {
		delay = 0
	}
	c.meanDelay += time.Duration(scale(int64(max(min(delay, 8*change), 0)-c.meanDelay), elapsed, time.Second))
}

// detectQueue engages pacing if the queue has been long for some time.
func (c *Controller) detectQueue(s Sample, elapsed time.Duration) {
	c.queuedFor = extendIf(s.Delay > engageDelay, c.queuedFor, elapsed)
	if c.queuedFor < max(engageTime, 2*s.RTT) || s.Delivered < rateMin {
		return
	}
	c.engaged, c.capacity = true, max(s.Delivered, 2*rateMin)
	c.rate = c.capacity
	c.steady = c.capacity
	c.smoothed = c.capacity
	c.capacityAtQueue = c.capacity
	c.confirmedAt, c.drainEnd = s.Now, s.Now
}

// detectSaturation measures the capacity of a link that is saturated without a long queue, as behind a router
// with active queue management. Such a link needs no pacing.
func (c *Controller) detectSaturation(s Sample) {
	switch {
	case !s.Backlogged || s.Delivered < rateMin || s.Delivered > c.saturated.delivered*3/2:
		c.saturated = plateau{since: s.Now, delivered: s.Delivered}
	case s.Now-c.saturated.since >= max(saturatedTime, 8*s.RTT):
		c.capacity, c.confirmedAt = max(c.smoothed, s.Delivered), s.Now
	}
	if c.capacity != 0 {
		c.capacity = max(c.capacity, c.smoothed)
	}
}

// continueTrial extends a trial for as long as the rate keeps rising. TCP needs many round trips to obtain its share,
// and a full queue makes each of them long.
func (c *Controller) continueTrial(s Sample) {
	// The average alone would still include a rate from before the link became slower.
	if achieved := min(c.smoothed, s.Delivered); achieved > c.steady*9/8 {
		c.steady, c.trialEnd = achieved, s.Now+trialTime
		c.capacity = max(c.capacity, c.steady)
		c.capacityAtQueue = c.capacity
	}
}

// isLongerPath reports whether the delay has ignored a large reduction of the rate, which a queue would not.
func (c *Controller) isLongerPath(s Sample) bool {
	if (s.Delay-c.flat.delay).Abs() > flatBand+s.Jitter/2 || s.Delay < backgroundPolicy.delay {
		c.flat = plateau{since: s.Now, delay: s.Delay}
	}
	c.flat.delivered = max(c.flat.delivered, min(s.Delivered, c.smoothed))
	return s.Now-c.flat.since >= flatTime && s.Delay > c.target(s) && c.flat.delivered-c.smoothed > c.capacity/4
}

// target returns the queueing delay to aim for.
func (c *Controller) target(s Sample) time.Duration {
	p := backgroundPolicy
	if s.Foreground {
		p = foregroundPolicy
	}
	return p.delay + min(time.Duration(p.queuedBytes*int64(time.Second)/c.steady), 2*p.delay)
}

// steer is a proportional-integral controller of the queueing delay. A rate that exceeds the link's by one
// percent adds 10 ms of delay per second on any link, so relative changes need no tuning to the link's speed.
func (c *Controller) steer(s Sample, elapsed time.Duration) {
	if c.rate == 0 { // a trial has ended
		c.share = c.steady * 9 / 10
		c.verified = true
	}
	target := c.target(s)
	c.trackCapacity(s, target, elapsed)

	// response is the time in which the proportional term corrects an error: three times the feedback delay.
	response := 3 * (s.RTT + 50*time.Millisecond)
	offTarget := max(target-s.Delay, -response*3/4)
	settled := s.Now > c.drainEnd+response

	// The integral term rises only while the rate holds a sender back. A short queue says nothing about the
	// link if the senders are idle, or if the queue has just been drained on purpose.
	if offTarget < 0 || (s.Limited && settled) {
		c.steady += scale(scale(c.steady, offTarget, response), elapsed, 3*response)
	}

	// A queue that stays almost empty gives no hint of the spare capacity, so the increase accelerates.
	c.emptyFor = extendIf(s.Limited && settled && s.Delay < target/4, c.emptyFor, elapsed)
	if c.emptyFor > response/2 {
		c.steady += scale(scale(c.steady, min(c.emptyFor, 2*response), 4*response), elapsed, response)
	}

	floor := c.floor(s)
	// Data that TCP accepted earlier can keep the queue long. The link then still delivers at its full rate.
	c.steady = min(max(c.steady, floor, min(s.Delivered, c.capacity)*9/10), rateMax)
	c.rate = max(c.steady+scale(c.steady, offTarget, response), rateMin)
	if s.Delivered < max(c.capacity*6/10, floor*5/4) {
		c.rate = max(c.rate, floor)
	}

	// Backing off cannot shorten another sender's queue, so a long contest starts a trial without pacing. The
	// queue is also drained regularly, so that the base delay can be measured.
	switch {
	case c.trackContest(s, target, elapsed) && (s.Foreground || !c.verified):
		c.rate, c.steady = 0, rateMin
		c.trialEnd = s.Now + trialTime
		c.contestedFor = 0
	case s.Now < c.drainEnd:
		c.rate = max(c.rate/4, rateMin)
	case s.Now > c.drainEnd+drainInterval && s.Delay < 2*target:
		c.drainEnd = s.Now + 2*s.Delay + 50*time.Millisecond
	}
}

// trackContest reports whether another sender's queue has held the rate down for long enough to start a trial.
func (c *Controller) trackContest(s Sample, target, elapsed time.Duration) (needsTrial bool) {
	isDisplaced := c.smoothed < max(c.capacity*6/10, c.floor(s)*3/2)
	c.contestedFor = extendIf(isDisplaced && s.Delay > target+engageDelay/2, c.contestedFor, elapsed)

	// A queue that backing off has halved is probably the node's own. The peak rises slowly, so that a retransmitted
	// probe hardly counts.
	if c.contestedFor == 0 {
		c.peakDelay = 0
	}
	c.peakDelay += time.Duration(scale(int64(max(s.Delay-c.peakDelay, 0)), elapsed, time.Second))
	if s.Delay < c.peakDelay/2 {
		return false
	}

	// The node's own data needs one queueing delay to leave, and the report of that needs another.
	isNew := c.contestedFor >= contestedTime+2*s.Delay && (c.trialEnd == 0 || s.Now > c.trialEnd+trialInterval)
	// A queue that has stood since the last trial is another sender's, so the next trial need not wait as long.
	return isNew || c.contestedFor >= trialInterval/2
}

// floor returns the rate that the traffic keeps, however long another sender makes the queue.
func (c *Controller) floor(s Sample) int64 {
	floor := c.capacity * floorPercent / 100
	if c.share != 0 && (s.Foreground || c.share < floor) {
		floor = c.share
	}
	return max(floor, rateMin)
}

// trackCapacity moves the capacity towards the delivered rate. It falls only while foreground traffic holds
// the queue at its target, because otherwise a low rate is the result of yielding or of having little to send.
func (c *Controller) trackCapacity(s Sample, target, elapsed time.Duration) {
	onTarget := s.Limited && s.Delay > target/2 && s.Delay < target*3/2
	if onTarget && c.share != 0 {
		c.capacity, c.share = min(c.capacity, 2*c.share), 0 // the link may have become slower
	}
	if onTarget && s.Foreground {
		c.capacity += scale(c.smoothed-c.capacity, elapsed, time.Second)
	}
	c.capacity = max(c.capacity, c.smoothed, 2*rateMin)
	if s.Delay > target/2 {
		c.capacityAtQueue, c.confirmedAt = c.capacity, s.Now
	}
	c.verified = c.verified || onTarget
}

// extendIf returns the time for which a condition has held, given its previous value.
func extendIf(holds bool, held, elapsed time.Duration) time.Duration {
	if holds {
		return held + elapsed
	}
	return 0
}
