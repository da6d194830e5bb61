package repository

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"
)

// Retention states which runs the owner of a backup wants to keep. The zero value means that none is stored.
type Retention struct {
	Keep        int `json:"keep"`         // the number of recent complete runs; at least 1
	KeepMonthly int `json:"keep_monthly"` // the number of months whose last complete run is kept as well
}

// IsZero reports whether r stands for the absence of a retention.
func (r Retention) IsZero() bool { return r == Retention{} }

// String formats the retention as the flags that state it.
func (r Retention) String() string {
	return fmt.Sprintf("--keep %d --keep-monthly %d", r.Keep, r.KeepMonthly)
}

// retentionState is the stored form of a Retention. It is the data of a record, and every later run repeats it, so
// that a few lost files can neither remove it nor bring back an earlier one.
type retentionState struct {
	Revision int       `json:"revision"` // counts from 1, and orders the changes regardless of the clock
	Value    Retention `json:"value"`
}

// loadRetention returns the latest revision that any record or run has.
func (r *Repository) loadRetention(ctx context.Context) (latest retentionState, err error) {
	consider := func(s retentionState) {
		if s.Revision > latest.Revision {
			latest = s
		} else if s.Revision == latest.Revision { // two machines may have made a change at the same time
			latest.Value.Keep = max(latest.Value.Keep, s.Value.Keep)
			latest.Value.KeepMonthly = max(latest.Value.KeepMonthly, s.Value.KeepMonthly)
		}
	}

	records, err := r.findRecords(ctx, retentionType)
	if err != nil {
		return retentionState{}, err
	}
	for _, rec := range records {
		var s retentionState
		if err := json.Unmarshal(rec.Data, &s); err != nil {
			return retentionState{}, fmt.Errorf("decode retention %s: %w", rec.ID, err)
		}
		consider(s)
	}

	runs, err := r.findRuns(ctx, snapshotType)
	for _, run := range runs {
		consider(run.Retention)
	}
	return latest, err
}

// Retention returns the value of the last SetRetention, or the zero value if there was none.
func (r *Repository) Retention(ctx context.Context) (Retention, error) {
	s, err := r.loadRetention(ctx)
	return s.Value, err
}

// SetRetention stores a retention durably, even if the destination is full. It removes no runs. After an error, either
// the former or the new retention applies.
func (r *Repository) SetRetention(ctx context.Context, value Retention) error {
	if value.Keep < 1 || value.KeepMonthly < 0 {
		return fmt.Errorf("invalid retention %v", value)
	}
	return r.retryIfFull(ctx, func(bool) error {
		former, err := r.loadRetention(ctx)
		if err != nil {
			return err
		}
		if r.repairErr != nil { // an unreadable record may have a later revision
			return r.repairErr
		}
		data, err := json.Marshal(retentionState{Revision: former.Revision + 1, Value: value})
		if err != nil {
			return err
		}
		for range 2 { // each copy goes to a pack of its own
			if err := r.saveRecords(ctx, r.newRecord(retentionType, data)); err != nil {
				return err
			}
		}
		return nil
	})
}

// CountExpiredRuns returns the number of runs that Prune would remove if the backup had only the given ones, and none
// of them were damaged or being read.
func (r *Repository) CountExpiredRuns(ctx context.Context, runs []Run, keep int, monthly []RunID) (int, error) {
	c, err := r.loadCatalog(ctx)
	if err != nil {
		return 0, err
	}
	c.runs = slices.DeleteFunc(c.runs, func(stored storedRun) bool {
		return !slices.ContainsFunc(runs, func(run Run) bool { return run.ID == stored.ID })
	})
	_, removed := c.selectRuns(keep, monthly)
	return len(removed), nil
}

// LastPruneTime returns the time at which the last Prune began, by the destination's clock, or else the zero time.
func (r *Repository) LastPruneTime(ctx context.Context) (time.Time, error) {
	listed, err := r.storage.listPrefixes(ctx, clockBlob)
	return listed[clockBlob].Timestamp, err
}
