package plan

// fillTolerance is the distance from a limit, as a share of the data, at which the limit counts as reached.
const fillTolerance = 1e-12

// evenShares returns the share of one node of each class in the most even optimal solution, given the optimal
// usable capacity in the unit of the classes' capacities. The simplex method's own solution is an arbitrary
// vertex, which may fill one node and leave a similar one empty.
//
// This is progressive filling: all shares grow in proportion to their upper limits until they add up to the
// number of replicas. A domain whose shares exceed 1 holds some data twice. A level allows replicas − spread
// such repeats in total, and once they are used up, its domains stop growing at 1. These constraints form a
// polymatroid, so the filling cannot stop early.
func evenShares(all []nodeClass, levels []failureLevel, replicas int, usable float64) []float64 {
	held := make([]float64, len(all)) // sum of the shares of each class
	rate := make([]float64, len(all)) // growth of held as the filling goes from 0 to 1, or 0 once stopped
	for i, c := range all {
		rate[i] = c.size() * min(1, c.capacity/usable)
	}

	for remaining := 1.0; remaining > fillTolerance; {
		for _, l := range levels {
			l.stopRepeats(held, rate, replicas)
		}
		missing, growth := float64(replicas)-sumOf(held), sumOf(rate)
		if missing <= fillTolerance || growth == 0 {
			break
		}
		step := min(remaining, missing/growth)
		for _, l := range levels {
			step = min(step, l.stepToNextLimit(held, rate, replicas))
		}
		for i := range held {
			held[i] += step * rate[i]
		}
		remaining -= step
	}

	for i, c := range all {
		held[i] /= c.size()
	}
	return held
}

// stopRepeats stops the growth of the domains that hold all data, if the level allows no more repeats.
func (l *failureLevel) stopRepeats(held, rate []float64, replicas int) {
	domains := l.sumByDomain(held)
	if l.repeatsLeft(domains, replicas) > fillTolerance {
		return
	}
	for i, d := range l.domainOf {
		if domains[d] >= 1-fillTolerance {
			rate[i] = 0
		}
	}
}

// stepToNextLimit returns how far the filling can advance, up to 1, before another domain holds all data or
// the level's repeats are used up.
func (l *failureLevel) stepToNextLimit(held, rate []float64, replicas int) float64 {
	domains := l.sumByDomain(held)
	step := 1.0
	repeatRate := 0.0
	for d, growth := range l.sumByDomain(rate) {
		if domains[d] >= 1-fillTolerance {
			repeatRate += growth
		} else if growth > 0 {
			step = min(step, (1-domains[d])/growth)
		}
	}
	if repeatRate > 0 {
		step = min(step, l.repeatsLeft(domains, replicas)/repeatRate)
	}
	return step
}

// repeatsLeft returns how much more the domains may hold beyond one copy of the data each.
func (l *failureLevel) repeatsLeft(domains []float64, replicas int) float64 {
	left := float64(replicas - l.spread)
	for _, held := range domains {
		left -= max(0, held-1)
	}
	return left
}

// sumByDomain adds up one value per node class for each domain.
func (l *failureLevel) sumByDomain(values []float64) []float64 {
	sums := make([]float64, l.count)
	for i, d := range l.domainOf {
		sums[d] += values[i]
	}
	return sums
}

func sumOf(values []float64) (sum float64) {
	for _, v := range values {
		sum += v
	}
	return sum
}
