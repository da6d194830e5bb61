package netsim

import (
	"math/bits"
	"slices"
	"sort"
	"time"
)

// Limits on schedules.
const (
	StepsMax  = 1 << 22        // steps of one schedule
	PeriodMax = 24 * time.Hour // total duration of its steps
)

// Schedule is a rate or a delay that changes over time. Its steps follow each other from time 0, unless
// Model.Synchronize has shifted them, and repeat after the last one.
// A Schedule must not be modified once a Model uses it.
type Schedule[T BitRate | time.Duration] struct {
	Steps []Step[T]
}

// Step is a period during which a scheduled value is constant. A rate of zero is an outage, during which
// packets wait in the queue. It does not mean "unlimited", as it does elsewhere.
type Step[T BitRate | time.Duration] struct {
	Duration time.Duration // positive
	Value    T
}

// timeline finds the step of a schedule that applies at a given time.
type timeline[T BitRate | time.Duration] struct {
	steps  []Step[T]
	starts []time.Duration // starts[i] is the offset of steps[i] in the period
	period time.Duration
	shift  time.Duration // converts the model's time to that of the steps; less than period
}

// newTimeline returns nil for a nil schedule.
func newTimeline[T BitRate | time.Duration](s *Schedule[T]) *timeline[T] {
	if s == nil {
		return nil
	}
	t := &timeline[T]{steps: s.Steps}
	for _, step := range s.Steps {
		t.starts = append(t.starts, t.period)
		t.period += step.Duration
	}
	return t
}

// seek shifts the timeline, so that it has the given position at the time now. The position may be negative.
func (t *timeline[T]) seek(now, position time.Duration) {
	t.shift = ((position-now)%t.period + t.period) % t.period
}

// stepIndex returns the index of the step that applies at the given time, which includes the shift.
func (t *timeline[T]) stepIndex(at time.Duration) int {
	i, isStart := slices.BinarySearch(t.starts, at%t.period)
	if isStart {
		return i
	}
	return i - 1
}

// rateCurve converts between times and the number of bits that a link with a scheduled rate can carry.
type rateCurve struct {
	*timeline[BitRate]
	// bitsBefore[i] is the capacity of all steps before steps[i]. Its extra last element is the capacity of a
	// whole period, which PeriodMax and RateMax keep below 2^57.
	bitsBefore []int64
}

// newRateCurve returns nil for a nil schedule.
func newRateCurve(s *Schedule[BitRate]) *rateCurve {
	if s == nil {
		return nil
	}
	c := &rateCurve{timeline: newTimeline(s), bitsBefore: []int64{0}}
	for i, step := range s.Steps {
		c.bitsBefore = append(c.bitsBefore, c.bitsBefore[i]+step.Value.bitsIn(step.Duration))
	}
	return c
}

func (c *rateCurve) bitsPerPeriod() int64 { return c.bitsBefore[len(c.steps)] }

func (c *rateCurve) meanRate() BitRate {
	return BitRate(mulDiv(c.bitsPerPeriod(), int64(time.Second), int64(c.period)))
}

// bitsIntoPeriod returns the capacity between the start of the current period and the given time.
func (c *rateCurve) bitsIntoPeriod(at time.Duration) int64 {
	i := c.stepIndex(at)
	return c.bitsBefore[i] + c.steps[i].Value.bitsIn(at%c.period-c.starts[i])
}

// bitsBetween returns the capacity of the interval from start to end.
func (c *rateCurve) bitsBetween(start, end time.Duration) int64 {
	start, end = start+c.shift, end+c.shift
	periods := int64(end/c.period - start/c.period)
	return periods*c.bitsPerPeriod() + c.bitsIntoPeriod(end) - c.bitsIntoPeriod(start)
}

// transmitEnd returns when n bytes have been transmitted, if their transmission begins at start.
func (c *rateCurve) transmitEnd(start time.Duration, n int) time.Duration {
	start += c.shift

	// Count from the start of the current period, and find the period and the step that carry the last bit.
	last := c.bitsIntoPeriod(start) + 8*int64(n)
	periods := (last - 1) / c.bitsPerPeriod()
	last -= periods * c.bitsPerPeriod()
	i := sort.Search(len(c.steps), func(i int) bool { return c.bitsBefore[i+1] >= last })

	stepStart := (start/c.period+time.Duration(periods))*c.period + c.starts[i]
	return stepStart - c.shift + c.steps[i].Value.timeForBits(last-c.bitsBefore[i])
}

// mulDiv returns a × b / c, rounded down, without overflow in the product. The arguments must not be negative,
// and the result must fit.
func mulDiv(a, b, c int64) int64 {
	hi, lo := bits.Mul64(uint64(a), uint64(b))
	q, _ := bits.Div64(hi, lo, uint64(c))
	return int64(q)
}

// checkSchedule validates the steps of s, whose values may range from 0 to valueMax. It reports whether they are
// valid, and stops at the first problem, because a trace may repeat it a million times.
func checkSchedule[T BitRate | time.Duration](v *topologyValidator, what string, s *Schedule[T], valueMax T) bool {
	if len(s.Steps) == 0 || len(s.Steps) > StepsMax {
		v.addProblem("%s: %d steps, want 1 to %d", what, len(s.Steps), StepsMax)
		return false
	}
	var period time.Duration
	for i, step := range s.Steps {
		if step.Duration <= 0 || step.Duration > PeriodMax-period {
			v.addProblem("%s: step %d lasts %v, want more than 0, and at most %v for all steps",
				what, i+1, step.Duration, PeriodMax)
			return false
		}
		if step.Value < 0 || step.Value > valueMax {
			v.addProblem("%s: step %d has %v, want 0 to %v", what, i+1, step.Value, valueMax)
			return false
		}
		period += step.Duration
	}
	return true
}

// checkRateSchedule validates the schedule, if any, of an uplink or downlink whose constant rate is given.
func (v *topologyValidator) checkRateSchedule(what string, s *Schedule[BitRate], constant BitRate) {
	if s == nil {
		return
	}
	if constant != 0 {
		v.addProblem("%s: has both a constant rate of %v and a schedule or trace; remove one", what, constant)
	}
	if checkSchedule(v, what, s, RateMax) && newRateCurve(s).meanRate() < RateMin {
		v.addProblem("%s: the mean rate of the schedule is below %v", what, RateMin)
	}
}
