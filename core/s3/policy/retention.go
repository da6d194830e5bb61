package policy

import (
	"strconv"
	"time"
)

// retainUntil returns the retain-until date that a request sets. It does not consider the bucket's default
// retention.
func retainUntil(r *Request) (time.Time, bool) {
	until, err := time.Parse(time.RFC3339, r.objectHeaders().Get("X-Amz-Object-Lock-Retain-Until-Date"))
	return until, err == nil
}

// retainUntilDate returns a request's retain-until date in seconds since the Unix epoch.
func retainUntilDate(r *Request) (string, bool) {
	until, ok := retainUntil(r)
	return strconv.FormatInt(until.Unix(), 10), ok
}

// remainingRetentionDays returns the number of days from the request's time to its retain-until date, rounded
// up.
func remainingRetentionDays(r *Request) (string, bool) {
	const day = 24 * 60 * 60 * 1000 // in milliseconds, since a time.Duration overflows after 292 years
	until, ok := retainUntil(r)
	if !ok {
		return "", false
	}
	remaining := max(0, until.UnixMilli()-r.Time.UnixMilli())
	return strconv.FormatInt((remaining+day-1)/day, 10), true
}
