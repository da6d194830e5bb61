package diagnosis

import (
	"context"
	"fmt"
	"strings"
	"time"

	"granary/core/lib/phrase"
	"granary/core/service/bucketworker"
	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/core/store/bucket"
)

// lagWarningsMax limits the status warnings about webhooks, and those about bucket replication.
const lagWarningsMax = 5

// lagWarnings returns a status warning for each webhook and each replication destination that is behind.
func (h *Service) lagWarnings(ctx context.Context) (warnings health.Warnings) {
	some, err := h.Buckets.Search(bucket.SearchQuery{In: bucket.WithDestinations(), Limit: 1})
	if err != nil || len(some) == 0 {
		return nil // the status must work on a damaged node, whose corruption has its own warning
	}
	nodes := h.Health.ConnectedMembers()
	warnings = describeLags(h.Webhooks.Lags(ctx, nodes), "notify")
	return append(warnings, describeLags(h.Replicator.Lags(ctx, nodes), "replicate")...)
}

// describeLags turns lags into warnings that refer to a subcommand of granary bucket.
func describeLags(lags []bucketworker.Lag, command string) (warnings health.Warnings) {
	for i, l := range lags {
		if i == lagWarningsMax {
			warnings.Add(health.Warning{
				Kind:    warning.BucketLagging,
				Subject: command,
				Title: fmt.Sprintf("%s %s behind", phrase.Count(int64(len(lags)-i), "more destination"),
					phrase.Agree(int64(len(lags)-i), "is", "are")),
				Cause:  fmt.Sprintf("The status lists only the first %d.", lagWarningsMax),
				Remedy: fmt.Sprintf("To check a bucket, run `granary bucket %s BUCKET`.", command),
			})
			break
		}
		state := fmt.Sprintf("is %v behind", l.Age.Truncate(time.Second))
		if l.Stopped {
			state = "has stopped"
		} else if len(l.Omitted) > 0 && l.Age < bucketworker.LagThreshold {
			state = "is incomplete, because the destination drops " + strings.Join(l.Omitted, ", ")
		}
		warnings.Add(health.Warning{
			Kind:    warning.BucketLagging,
			Subject: l.Bucket + ": " + l.Consumer,
			Title:   fmt.Sprintf("%s of bucket %s %s", l.Consumer, l.Bucket, state),
			Cause:   "The destination has not received all changes to the bucket.",
			Remedy: fmt.Sprintf("To see the backlog and the last error, run `granary bucket %s %s`.",
				command, l.Bucket),
		})
	}
	return warnings
}
