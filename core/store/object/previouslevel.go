package object

import (
	"context"
	"maps"
	"slices"

	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// guardBlockLists returns commit itself if replicas check the block lists of a commit. Below feature level 4 they do
// not, and a migration may have passed between the lists and their row. The result then writes the lists once more
// before the request is acknowledged, now that a row makes later migrations copy them.
func (uw *uploadWriter) guardBlockLists(ctx context.Context, commit commitFunc) commitFunc {
	if uw.s.features.Has(replica.FeatureRequiredDependents) {
		return commit
	}
	return func(c commitContent, speculative *table.SpeculativeCommit) error {
		if err := commit(c, speculative); err != nil {
			return err
		}
		if len(c.storedAhead) == 0 {
			return nil
		}
		var rows []replica.Row
		for _, sort := range slices.Sorted(maps.Keys(c.storedAhead)) {
			rows = append(rows, c.storedAhead[sort])
		}
		subject := "block list of " + model.QuoteKey(Key(uw.ref.Key))
		err := uw.s.tables.WriteDependents(table.WithoutThrottle(ctx), subject, model.PartitionKeyOf(uw.ref.Bucket),
			uw.began, rows)
		return failureAfterDecision(subject, err)
	}
}
