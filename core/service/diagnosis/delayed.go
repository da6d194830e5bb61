package diagnosis

import (
	"fmt"
	"time"

	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/core/store/bucket"
)

// delayedRequestWarnings returns a status warning for each admin request that is waiting because of object
// lock, so that an operator can cancel an unexpected one.
func (h *Service) delayedRequestWarnings() (warnings health.Warnings) {
	all, err := h.Buckets.Cluster().DelayedRequests()
	warnings.AddReadError(warning.RequestDelayed, "", "the admin requests that object lock has delayed cannot be read",
		err)
	for _, d := range all {
		warnings.Add(health.Warning{
			Kind:    warning.RequestDelayed,
			Subject: d.ShortID(),
			Title:   fmt.Sprintf("token %s has asked to %s", d.Token, d.Operation),
			Cause: fmt.Sprintf("This puts locked data at risk, so the request has to wait. The token may carry "+
				"it out from %s.", h.DescribeEndOfWait(d)),
			Remedy: fmt.Sprintf("If this is unexpected, run `granary object-lock cancel %s` and delete the "+
				"token.", d.ShortID()),
		})
	}
	return warnings
}

// DescribeEndOfWait returns the date at which a waiting period ends, and says so if downtime has extended it.
func (h *Service) DescribeEndOfWait(d bucket.DelayedRequest) string {
	date := time.UnixMilli(d.Ready).UTC()
	reached := h.Cluster.RetentionTime()
	untilDate, runningTime := max(date.Sub(h.Env.Wall()), 0), d.Reading-reached
	if reached == 0 || runningTime-untilDate < time.Minute {
		return date.Format(time.RFC3339)
	}
	return fmt.Sprintf("%s plus the cluster's downtime (only running time counts, of which %v remain; the request "+
		"expires at %s)", date.Format(time.RFC3339), runningTime.Round(time.Minute),
		time.UnixMilli(d.Expires).UTC().Format(time.RFC3339))
}
