package health

import (
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/store/block/repair"
)

// measureFetchRate returns nodeReport.FetchRate.
func (m *Monitor) measureFetchRate() int64 {
	resync := m.Jobs.Find(repair.ResyncJob)
	if resync == nil || !m.isMigrating() {
		return 0
	}
	return int64(resync.State().BytesRate)
}

// MigrationEstimate describes the blocks that the running migration copies. It omits the rows, whose sizes are costly
// to estimate.
type MigrationEstimate struct {
	Bytes, BytesLeft int64
	// TimeLeft is that of the slowest node at its present rate. It is 0 if some node has no rate yet.
	TimeLeft time.Duration
}

// EstimateMigration returns the zero value if no migration is running.
func (s ClusterSurvey) EstimateMigration() (estimate MigrationEstimate) {
	c := s.cluster
	if c.Change == nil || c.Before == nil {
		return estimate
	}

	perPartition := s.estimateFormerPartitionBytes()
	hasAllRates := true
	for _, n := range c.Nodes {
		had, gains := countPartitionChanges(c.Before, c.Layout, n)
		total := perPartition * gains
		estimate.Bytes += total
		if n.Synced >= c.Layout.Number {
			continue
		}

		report := s.reports[n.ID]
		received := max(0, report.Blocks-perPartition*had)
		left := max(0, total-received)
		estimate.BytesLeft += left
		if left > 0 && report.FetchRate <= 0 {
			hasAllRates = false
		} else if left > 0 {
			seconds := min(left/report.FetchRate+1, forecastDaysMax*24*60*60)
			estimate.TimeLeft = max(estimate.TimeLeft, time.Duration(seconds)*time.Second)
		}
	}
	if !hasAllRates {
		estimate.TimeLeft = 0
	}
	return estimate
}

// estimateFormerPartitionBytes estimates the size of the blocks in a partition during a migration. It prefers the
// nodes that gain no partitions. Those that have begun to drop some underestimate it, so the highest figure counts.
func (s ClusterSurvey) estimateFormerPartitionBytes() (size int64) {
	for _, n := range s.cluster.Nodes {
		had, gains := countPartitionChanges(s.cluster.Before, s.cluster.Layout, n)
		if had > 0 && gains == 0 {
			size = max(size, s.reports[n.ID].Blocks/had)
		}
	}
	if size == 0 {
		return s.EstimatePartitionBytes()
	}
	return size
}

// countPartitionChanges returns how many partitions of the new layout a node held before, and how many it gains.
func countPartitionChanges(before, after *layout.Version, n membership.NodeStatus) (had, gains int64) {
	for p := range after.Params.Partitions {
		former := layout.Partition(p * before.Params.Partitions / after.Params.Partitions)
		if slices.Contains(before.Replicas(former), n.ID) {
			had++
		} else if slices.Contains(after.Replicas(layout.Partition(p)), n.ID) {
			gains++
		}
	}
	return had, gains
}
