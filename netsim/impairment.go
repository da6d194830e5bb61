package netsim

import "time"

// LossBursts describes periods of heavy packet loss. Time is divided into slots of Length, and each slot is a burst
// with the probability Length / Every. The zero value has no bursts.
//
// Source: the two-state channel of Gilbert, "Capacity of a burst-noise channel", 1960, in time instead of packets,
// so that a sender cannot shorten a burst by sending faster.
type LossBursts struct {
	Every  time.Duration // mean time from the start of one burst to the next
	Length time.Duration // at most Every
	Loss   LossRate      // during a burst; added to the path's own loss rate
}

// Reordering holds random packets back, so that later packets overtake them. The zero value keeps all in order.
type Reordering struct {
	Share LossRate // the probability that a packet is held back
	Delay time.Duration
}

func (v *topologyValidator) checkBursts(what string, b LossBursts) {
	if b == (LossBursts{}) {
		return
	}
	if b.Length <= 0 || b.Length > b.Every {
		v.addProblem("%s: length %v and every %v, want 0 < length <= every", what, b.Length, b.Every)
	}
	if b.Loss <= 0 || b.Loss > TotalLoss {
		v.addProblem("%s: loss %d ppm, want 1 to %d", what, int64(b.Loss), int64(TotalLoss))
	}
}

func (v *topologyValidator) checkReordering(what string, r Reordering) {
	if r == (Reordering{}) {
		return
	}
	if r.Share <= 0 || r.Share > million {
		v.addProblem("%s: share %d ppm, want 1 to %d", what, int64(r.Share), million)
	}
	if r.Delay <= 0 || r.Delay > DelayMax {
		v.addProblem("%s: delay %v, want more than 0 and at most %v", what, r.Delay, DelayMax)
	}
}

// impairments holds the state of the delays, losses and reordering that a zone adds to the packets that leave or
// enter it.
type impairments struct {
	delays  *timeline[time.Duration] // nil without a schedule
	extra   *delayProcess            // nil without a distribution
	bursts  LossBursts
	reorder Reordering

	slotEnd time.Duration // end of the latest slot in which a packet was sent
	inBurst bool          // whether that slot is a burst
	// burstDraw, if not nil, decides every slot in turn, so that the bursts do not depend on the traffic.
	burstDraw RandFunc
}

// newImpairments returns nil for a zone without any.
func newImpairments(z Zone) *impairments {
	if z.DelaySchedule == nil && z.Extra == nil && z.Bursts == (LossBursts{}) && z.Reorder == (Reordering{}) {
		return nil
	}
	return &impairments{
		delays:  newTimeline(z.DelaySchedule),
		extra:   newDelayProcess(z.Extra),
		bursts:  z.Bursts,
		reorder: z.Reorder,
	}
}

func (im *impairments) isLossy() bool { return im.bursts.Loss > 0 || im.reorder.Share > 0 }

// sampleDelay returns the scheduled and the random delay of a packet sent at now.
func (im *impairments) sampleDelay(now time.Duration, draw RandFunc) time.Duration {
	delay := im.extra.sample(now, draw)
	if im.delays != nil {
		delay += im.delays.steps[im.delays.stepIndex(now+im.delays.shift)].Value
	}
	return delay
}

// sampleLossRate returns the loss rate of the bursts if now is in one, and otherwise zero. Slots are independent, so
// without burstDraw only those with packets cost a random value.
func (im *impairments) sampleLossRate(now time.Duration, draw RandFunc) LossRate {
	b := im.bursts
	for b.Loss > 0 && now >= im.slotEnd {
		if im.burstDraw != nil {
			im.slotEnd, draw = im.slotEnd+b.Length, im.burstDraw
		} else {
			im.slotEnd = now - now%b.Length + b.Length
		}
		im.inBurst = randBelow(draw, uint64(b.Every)) < uint64(b.Length)
	}
	if im.inBurst {
		return b.Loss
	}
	return 0
}

// sampleHoldBack returns how long a packet is held back while others pass it.
func (im *impairments) sampleHoldBack(draw RandFunc) time.Duration {
	if im.reorder.Share > 0 && LossRate(randBelow(draw, million)) < im.reorder.Share {
		return im.reorder.Delay
	}
	return 0
}
