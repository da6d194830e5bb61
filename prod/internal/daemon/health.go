package daemon

import (
	"math"

	"granary/core/service/health"
	"granary/core/service/verify"
)

// registerHealthGauges registers the capacity and replication metrics. Unknown values are NaN, which triggers
// no alert.
func (d *Daemon) registerHealthGauges() {
	ctx := d.env.Background()
	ofCluster := func(name string, f func(health.ClusterSurvey) float64) {
		d.meter.RegisterGaugeFunc(name, func() float64 {
			if s, err := d.node.Health().Survey(ctx); err == nil {
				return f(s)
			}
			return math.NaN()
		})
	}

	ofCluster("partitions_degraded",
		func(s health.ClusterSurvey) float64 { return float64(s.DegradedPartitions()) })
	ofCluster("cluster_free_bytes", func(s health.ClusterSurvey) float64 { return float64(s.Space().Free) })
	ofNode := func(name string, f func(health.SpaceUsage) int64) {
		d.meter.RegisterGaugeFunc(name, func() float64 {
			if fill := d.node.Health().LocalSpace(ctx); !fill.Unknown {
				return float64(f(fill))
			}
			return math.NaN()
		})
	}

	ofNode("node_used_bytes", func(f health.SpaceUsage) int64 { return f.Used })
	ofNode("node_free_bytes", func(f health.SpaceUsage) int64 { return f.Free })
	ofNode("node_days_left", func(f health.SpaceUsage) int64 { return int64(f.DaysLeft) })
	d.meter.RegisterGaugeFunc("admin_requests_delayed", func() float64 {
		if all, err := d.node.Buckets().Cluster().DelayedRequests(); err == nil {
			return float64(len(all))
		}
		return math.NaN()
	})
	d.meter.RegisterGaugeTable("report", verifyColumns, d.yieldVerificationMetrics)
	d.meter.RegisterGaugeFunc("backup_completed_timestamp_seconds", d.lastBackupTime)
}

func (d *Daemon) lastBackupTime() (ended float64) {
	log := d.node.BackupLog()
	all, err := log.Destinations()
	if err != nil {
		return math.NaN()
	}
	for _, destination := range all {
		for _, run := range destination.Runs {
			ended = max(ended, float64(run.Ended))
		}
	}
	return ended
}

// verifyColumns lists the verification metrics, in the order in which yieldVerificationMetrics yields their values.
var verifyColumns = []string{
	"verify_ended_timestamp_seconds", "verify_degraded_objects", "verify_unreadable_objects",
}

// yieldVerificationMetrics yields the results of the latest verification and of the latest complete verification.
func (d *Daemon) yieldVerificationMetrics(yield func(string, []float64) bool) {
	last, complete, err := d.node.Verifier().LatestReports()
	if err != nil {
		d.log.Warn("cannot collect verification metrics", "err", err)
	}
	row := func(name string, r *verify.Report) bool {
		return r == nil ||
			yield(name, []float64{float64(r.Ended.Unix()), float64(r.ObjectsWithFewerCopies(r.Replicas)),
				float64(r.ObjectsWithFewerCopies(1))})
	}
	if row("last", last) {
		row("complete", complete)
	}
}
