package conditional

import (
	"context"

	"granary/core/store/table/replica"
)

// Preempt completes the proposals for a row that may have been decided, withdraws all others, and returns the head of
// the resulting state. Unlike Resolve, it also rules out a proposal that only a silent replica has accepted.
//
// Errors: *quorum.Error; context errors.
func (c *Coordinator) Preempt(ctx context.Context, row replica.RowQuery, subject string) (replica.Head, error) {
	p := c.newClient(row, subject)
	var state replica.PaxosState
	err := p.retryPreempted(ctx, func() error {
		view, err := p.currentView()
		if err != nil {
			return err
		}
		b, err := p.nextBallot(ctx)
		if err != nil {
			return err
		}
		read, _, err := p.runPrepare(ctx, view, b, nil)
		if err != nil {
			return errPreempted // as in trySlowPath
		}
		defer read.Close()
		state, err = p.stateOf(read)
		if err != nil {
			return err
		}
		return p.closeBallotAtQuorum(ctx, view, b, read)
	})
	return state.Head, err
}
