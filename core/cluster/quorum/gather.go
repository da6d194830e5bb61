package quorum

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"granary/core/rt"
)

// Gather yields replies, in the order of arrival, until no tally waits for more. The caller adds what each
// reply means to the tallies. After a silence of hedgeDelay (0: never) Gather asks another node, or, if all
// were asked, takes hedged verdicts from then on. It also asks another node when no call is outstanding.
// Source: Dean and Barroso, "The Tail at Scale" (hedged requests).
//
// Gather ends early without a verdict if ctx ends; Err says why.
func (r *Round[R]) Gather(ctx context.Context, hedgeDelay time.Duration,
	tallies ...*Tally) iter.Seq[Reply[R]] {
	hedged := false
	waits := func(t *Tally) bool { return t.Verdict(hedged) == Waiting }
	return func(yield func(Reply[R]) bool) {
		for slices.ContainsFunc(tallies, waits) {
			if r.Outstanding() == 0 && !r.More() {
				return
			}
			reply, err := r.Next(ctx, hedgeDelay)
			switch {
			case errors.Is(err, rt.ErrTimeout):
				if !r.More() {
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

// Err is why Gather ended without a verdict; nil if it did not.
func (r *Round[R]) Err() error { return r.err }

// Answer is the answer of a replica whose call succeeded and means vote. If the call failed, it is Failed.
func (r Reply[R]) Answer(vote Vote) Answer {
	if r.Err != nil {
		return Answer{Vote: Failed, Err: r.Err}
	}
	return Answer{Vote: vote}
}
