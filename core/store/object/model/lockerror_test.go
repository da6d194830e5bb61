package model

import (
	"strings"
	"testing"
	"time"

	"granary/core/store/bucket"
)

// A refused deletion explains why a retention lasts beyond its date.
func TestRetentionErrorExplainsDowntime(t *testing.T) {
	const day = 24 * time.Hour
	date := time.Date(2030, 1, 10, 0, 0, 0, 0, time.UTC)
	before, after := date.Add(-day), date.Add(day)
	lock := LockState{Mode: bucket.Compliance, Until: date.UnixMilli(), ComplianceEnd: 10 * day}
	for want, now := range map[string]ClockReading{
		"(COMPLIANCE).":             {Wall: before, Compliance: 9 * day},
		"run for another 48h":       {Wall: before, Compliance: 8 * day},
		"run for another 24h":       {Wall: after, Compliance: 9 * day},
		"most nodes have confirmed": {Wall: after},
		"was off does not count":    {Wall: before, Compliance: 9 * day, Unconfirmed: after},
	} {
		if err := lock.CheckDelete(now, false); err == nil || !strings.Contains(err.Error()+".", want) {
			t.Errorf("at %+v: %v; want %q", now, err, want)
		}
	}
}
