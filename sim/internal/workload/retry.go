package workload

import "time"

const (
	// AttemptsMax is the number of attempts that the AWS SDKs make by default.
	AttemptsMax = 3
	// retryIDStep is added to the ID of an operation for each further attempt, because the checkers need every write
	// to have its own value.
	retryIDStep = 1 << 32
)

// executeWithRetries executes an operation until it succeeds, and calls Config.OnGiveUp after AttemptsMax failures. It
// pauses for one and then two seconds, which is the most that the SDKs do.
func (r *runner) executeWithRetries(op *Op) {
	var failures []string
	for attempt := *op; len(failures) < AttemptsMax; attempt.ID += retryIDStep {
		if len(failures) > 0 {
			r.c.Env.Sleep(r.c.Env.Background(), time.Duration(len(failures))*time.Second)
		}
		delete(r.failures, op.Client)
		r.executeOp(&attempt)
		failure, hasFailed := r.failures[op.Client]
		if !hasFailed {
			return
		}
		failures = append(failures, failure)
	}
	r.c.OnGiveUp(*op, failures)
}
