//go:build damage

package main

import (
	"os"
	"time"
)

// The binary of "make damage" makes the same decisions as a release, but within seconds. The environment variables let
// a small store behave like a large one; bench/internal/damage sets them.
func init() {
	tuning.SnapshotRetry = time.Second
	tuning.LargeSnapshotInterval = 1500 * time.Millisecond
	tuning.RecheckInterval = 2 * time.Second
	tuning.AbsentDiskGrace = 2 * time.Second
	tuning.ReportInterval = time.Second
	if os.Getenv("DAMAGE_FREQUENT_DISK_SNAPSHOTS") != "" {
		tuning.DiskSnapshotInterval = 3 * time.Second
	}
	if os.Getenv("DAMAGE_ABOVE_SNAPSHOT_SIZE") != "" {
		tuning.LargeSnapshotBytes = 4096
	}
	if os.Getenv("DAMAGE_ABOVE_VERIFY_SIZE") != "" {
		tuning.VerifyBytes = 4096
	}
}
