package integration

import "time"

// pollUntil is like Sched.RunUntil, but evaluates done at most once in 20 ms of simulated time. RunUntil evaluates it
// after every step of every task, which can cost more than the simulation itself.
func (w *testWorld) pollUntil(limit time.Duration, done func() bool) error {
	var next time.Duration
	return w.Sched.RunUntil(limit, func() bool {
		if w.Sched.Now() < next {
			return false
		}
		next = w.Sched.Now() + 20*time.Millisecond
		return done()
	})
}
