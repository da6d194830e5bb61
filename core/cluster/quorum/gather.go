package quorum

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"granary/core/lib/timing"
	"granary/core/rt"
)

// Gather yields replies in order of arrival until no tally is Waiting. The caller must add each reply to the
// tallies. If no reply arrives for hedgeDelay (0 disables hedging), Gather calls another node or, if all have
// been called, switches to hedged verdicts. It also calls another node whenever no call is outstanding.
//
// If ctx ends, Gather stops without a verdict and Err returns the reason.
//
// Source: Dean and Barroso, "The Tail at Scale" (hedged requests).
func (r *Round[R]) Gather(ctx context.Context, hedgeDelay time.Duration,
	tallies ...*Tally) iter.Seq[Reply[R]] {
	hedged := false
	waits := func(t *Tally) bool { return t.Verdict(hedged) == Waiting }
	return func(yield func(Reply[R]) bool) {
		defer timing.From(ctx).Begin(timing.Metadata).End()
		for slices.ContainsFunc(tallies, waits) {
			if r.Outstanding() == 0 && !r.CallNext() {
				return
			}

			reply, err := r.Next(ctx, hedgeDelay)
			switch {
			case errors.Is(err, rt.ErrTimeout):
				if !r.CallNext() {
					// No node is left to call. From now on, wait without a timer, and let the tallies settle
					// for a retry.
					hedged, hedgeDelay = true, 0
				}
			case err != nil:
				r.err = err
				return
			case !yield(reply):
				return
			}
		}
	}
}

// Err returns the error that made Gather stop without a verdict, or nil.
func (r *Round[R]) Err() error { return r.err }

// ToAnswer converts the reply to a WriteAnswer with the given vote, or with Failed if the call returned an
// error.
func (r Reply[R]) ToAnswer(vote Vote) WriteAnswer {
	if r.Err != nil {
		return WriteAnswer{Vote: Failed, Err: r.Err}
	}
	return WriteAnswer{Vote: vote}
}
