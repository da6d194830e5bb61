package policy

import (
	"strconv"
	"time"
)

// remainingRetentionDays returns the number of days from the request's time to its retain-until date, rounded
// up. It does not consider the bucket's default retention.
func remainingRetentionDays(r *Request) (string, bool) {
	const day = 24 * 60 * 60 * 1000 // in milliseconds, since a time.Duration overflows after 292 years
	until, err := time.Parse(time.RFC3339, r.Header.Get("X-Amz-Object-Lock-Retain-Until-Date"))
	if err != nil {
		return "", false
	}
	remaining := max(0, until.UnixMilli()-r.Time.UnixMilli())
	return strconv.FormatInt((remaining+day-1)/day, 10), true
}
