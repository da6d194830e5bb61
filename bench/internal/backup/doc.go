// Package backup implements "bench backup", which measures granary backup and fails if it misses a target. It needs
// Linux. -only selects one part, and a part is skipped if a program that it needs is not given:
//
//   - speed: a first and an unchanged run to MinIO, beside rclone sync.
//   - memory: the peak memory of backing up and restoring many tiny versions.
//   - line: recoveries over emulated home lines, and a recovery and a run across an outage. It needs root.
//   - idle: the anonymous memory of an idle server, compared with the binary in -before.
//   - destinations: TestBackupOfWholeCluster, with MinIO and Garage as its destination.
package backup
