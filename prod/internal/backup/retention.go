package backup

import (
	"context"
	"math"
	"slices"
	"time"

	"granary/prod/internal/backup/repository"
)

// The settings of a scheduled job are lost together with its machine, so the backup stores them. Source: DESIGN.md,
// "Retention".

// defaultRetention supplies the values that a job does not state, for a backup that has no retention yet.
var defaultRetention = repository.Retention{Keep: 30, KeepMonthly: 12}

// pruneIntervalMax is the time after one nightly prune within which the next one is expected.
const pruneIntervalMax = 48 * time.Hour

// JobSettings describes the scheduled job that makes a run. It contains no secrets.
type JobSettings struct {
	Retention RetentionRequest `json:"retention,omitzero"`
	Flags     []string         `json:"flags,omitempty"` // the other flags, as separate arguments
}

// FindJobSettings returns the settings of the last job that has made any of the runs, which are ordered oldest first.
// It returns nil if there was none.
func FindJobSettings(runs []repository.Run) *JobSettings {
	for _, run := range slices.Backward(runs) {
		if summary, err := SummaryOf(run); err == nil && summary.Job != nil {
			return summary.Job
		}
	}
	return nil
}

// RetentionRequest has the values of a repository.Retention that the owner has stated. The others are nil.
type RetentionRequest struct {
	Keep        *int `json:"keep,omitempty"`
	KeepMonthly *int `json:"keep_monthly,omitempty"`
}

// IsComplete reports whether the request states every value.
func (q RetentionRequest) IsComplete() bool { return q.Keep != nil && q.KeepMonthly != nil }

// Override returns r with the stated values in place of its own, even if they are lower.
func (q RetentionRequest) Override(r repository.Retention) repository.Retention {
	if q.Keep != nil {
		r.Keep = *q.Keep
	}
	if q.KeepMonthly != nil {
		r.KeepMonthly = *q.KeepMonthly
	}
	return r
}

// Extend returns the shortest retention that satisfies both the request and the stored retention.
func (q RetentionRequest) Extend(stored repository.Retention) repository.Retention {
	wanted := q.Override(stored)
	return repository.Retention{
		Keep:        max(wanted.Keep, stored.Keep),
		KeepMonthly: max(wanted.KeepMonthly, stored.KeepMonthly),
	}
}

// Shortens reports whether any stated value is lower than the stored one.
func (q RetentionRequest) Shortens(stored repository.Retention) bool {
	return q.Override(stored) != q.Extend(stored)
}

// CountExpiredRuns returns the number of the given runs, ordered oldest first, that a retention does not keep.
func CountExpiredRuns(ctx context.Context, repo *repository.Repository, runs []repository.Run,
	r repository.Retention) (int, error) {
	return repo.CountExpiredRuns(ctx, runs, r.Keep, SelectMonthlyRuns(runs, r.KeepMonthly))
}

// storeJobRetention stores the retention of the job, if there is one, as far as that needs no confirmation. The cluster
// must be entitled to add to the given runs.
func (c *creation) storeJobRetention(ctx context.Context, runs []repository.Run) error {
	if c.Job == nil {
		return nil
	}
	stored, err := c.repo.Retention(ctx)
	if err != nil {
		return err
	}

	wanted := c.Job.Retention.Extend(stored)
	if stored.IsZero() {
		if wanted, err = c.chooseFirstRetention(ctx, runs); err != nil {
			return err
		}
	}
	if wanted == stored {
		return nil
	}
	return c.repo.SetRetention(ctx, wanted)
}

// chooseFirstRetention returns the retention for a backup that has none. It returns the zero value if that would need
// a default, and the owner may have chosen something longer on a machine that no longer exists.
func (c *creation) chooseFirstRetention(ctx context.Context, runs []repository.Run) (none repository.Retention,
	err error) {
	request := c.Job.Retention
	candidate := request.Override(defaultRetention)
	if request.IsComplete() {
		return candidate, nil
	}

	wasRecovered := slices.ContainsFunc(runs, func(run repository.Run) bool { return run.Cluster != c.clusterID })
	if wasRecovered {
		return none, nil
	}

	// The job's machine can also be replaced while its cluster lives on. The backup then has runs that the defaults
	// would have removed. Manual runs since the last prune must not count, because they always make a surplus.
	lastPrune, err := c.repo.LastPruneTime(ctx)
	if err != nil {
		return none, err
	}
	runs = slices.DeleteFunc(slices.Clone(runs), func(run repository.Run) bool {
		return run.End.After(lastPrune) && run.End.Before(lastPrune.Add(pruneIntervalMax))
	})
	unlimited := repository.Retention{Keep: math.MaxInt, KeepMonthly: math.MaxInt}
	expiredByRequest, err := CountExpiredRuns(ctx, c.repo, runs, request.Override(unlimited))
	if err != nil {
		return none, err
	}
	expiredWithDefaults, err := CountExpiredRuns(ctx, c.repo, runs, candidate)
	if err != nil {
		return none, err
	}
	if expiredWithDefaults > expiredByRequest {
		return none, nil
	}
	return candidate, nil
}
