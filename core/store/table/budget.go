package table

import (
	"cmp"
	"context"
	"time"

	"granary/core/rt"
)

// ScanLimits sizes the work of listings and range reads. Zero fields select the defaults. Tests set small
// values to get with a dozen deleted keys the behavior that otherwise takes a million.
type ScanLimits struct {
	// Rounds is the number of quorum round trips in a ScanBudget. The default is 32.
	Rounds int `json:"rounds,omitempty"`
	// RunRows is the maximum number of dead rows that one digest covers. The default is 1,000. A round covers
	// between 2 and 32 times as many.
	RunRows int `json:"runrows,omitempty"`
}

const (
	scanRoundsDefault = 32
	runRowsDefault    = 1000
	// scanTimeMax is the time after which a request starts no further round. A round that is still running
	// after twice this time is abandoned, well before replica.ReadTimeout.
	scanTimeMax = 3 * time.Second
)

func (l ScanLimits) withDefaults() ScanLimits {
	return ScanLimits{Rounds: cmp.Or(l.Rounds, scanRoundsDefault), RunRows: cmp.Or(l.RunRows, runRowsDefault)}
}

// ScanBudget limits the time and the round trips that one request spends on scanning. A nil budget is
// unlimited. It is not safe for concurrent use.
type ScanBudget struct {
	env    rt.Env
	start  time.Duration
	rounds int // remaining
}

// NewScanBudget returns the budget of a request that starts now.
func (t *Tables) NewScanBudget() *ScanBudget {
	return &ScanBudget{env: t.env, start: t.env.Now(), rounds: t.scan.Rounds}
}

// ScanLimits returns the limits in effect.
func (t *Tables) ScanLimits() ScanLimits { return t.scan }

// Exhausted reports whether the request should return the results that it has.
func (b *ScanBudget) Exhausted() bool {
	return b != nil && (b.rounds <= 0 || b.env.Now()-b.start >= scanTimeMax)
}

// RunRound calls round and charges it to the budget. optional must be set if the scan has advanced, so that the
// caller could return a truncated page instead. An optional round is skipped if the budget is exhausted, and
// abandoned if it takes too long. RunRound then returns false and no error.
func (b *ScanBudget) RunRound(ctx context.Context, optional bool, round func(context.Context) error) (
	completed bool, err error) {
	optional = optional && b != nil
	if optional {
		if b.Exhausted() {
			return false, nil
		}
		var cancel context.CancelFunc
		ctx, cancel = b.env.WithTimeout(ctx, b.start+2*scanTimeMax-b.env.Now())
		defer cancel()
	}
	if b != nil {
		b.rounds--
	}
	if err = round(ctx); err != nil && optional && ctx.Err() != nil {
		return false, nil
	}
	return err == nil, err
}

// RoundBytes returns the size limit of a replica's response after the given number of rounds. The first round
// cannot be abandoned, so it is small enough for a link of 1 Mbit/s.
func RoundBytes(rounds int) int { return pageBytesMax >> max(2-rounds, 0) }
