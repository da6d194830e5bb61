package testbed

import "time"

// SetSampleIntervalForTest shortens the time after which a blocked task is noticed. Call it before any run.
func SetSampleIntervalForTest(d time.Duration) { sampleInterval = d }
