package backup

import (
	"context"
	"iter"
	"slices"

	"granary/prod/internal/backup/repository"
)

// findRun returns the newest earlier run whose summary matches. Its ID is empty if there is none.
func (c *creation) findRun(matches func(Summary) bool) repository.Run {
	for _, run := range c.earlier {
		if matches(run.summary) {
			return run.Run
		}
	}
	return repository.Run{}
}

// previousRun returns the newest earlier run. Its ID is empty if there is none.
func (c *creation) previousRun() repository.Run { return c.findRun(func(Summary) bool { return true }) }

// findBases returns the runs with which a bucket's versions are compared, newest first: the newest that has listed all
// of them, and the later ones of the same cluster.
func (c *creation) findBases(bucket string) (bases []repository.Run) {
	for _, run := range c.earlier {
		if len(bases) > 0 && bases[0].Cluster != run.Cluster {
			bases = nil
		}
		bases = append(bases, run.Run)
		if !slices.Contains(run.summary.Partial, bucket) {
			break
		}
	}
	return bases
}

// readBase joins the manifests of the bases. Each continues where the newer ones have ended.
func (b *bucketBackup) readBase(ctx context.Context) iter.Seq2[*record, error] {
	return func(yield func(*record, error) bool) {
		last := &record{}
		for _, run := range b.bases {
			end := last
			for r, err := range readEarlier[record](ctx, b.creation, run, versionsFile(b.name)) {
				if err != nil {
					yield(nil, err)
					return
				}
				isCovered := r.Key < end.Key || (r.Key == end.Key && r.Write >= end.Write)
				if isCovered {
					continue
				}
				r.run, last = run.ID, r
				if !yield(r, nil) {
					return
				}
			}
		}
	}
}

// keepRuns protects runs from pruning. It ignores those with an empty ID.
func (c *creation) keepRuns(runs ...repository.Run) {
	for _, run := range runs {
		if run.ID != "" {
			c.keep[run.ID] = true
		}
	}
}
