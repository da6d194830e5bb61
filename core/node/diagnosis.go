package node

import (
	"granary/core/service/diagnosis"
	"granary/core/service/loss"
)

// createDiagnosis fills in the diagnosis, which the alert worker and the health monitor already refer to.
func (n *Node) createDiagnosis(c Config) {
	losses := &loss.Inventory{
		Env:         n.Env(),
		Tables:      n.tables,
		Buckets:     n.buckets,
		Inspector:   n.inspector,
		Items:       n.items,
		Verifier:    n.verifier,
		Tracker:     n.losses,
		IsBlockLost: n.repair.IsLost,
	}
	n.diagnosis = diagnosis.Service{
		Env:          n.Env(),
		Cluster:      n.cluster,
		Buckets:      n.buckets,
		Keys:         n.identities,
		Blocks:       n.repair,
		Tables:       n.tables,
		Usage:        n.quotas,
		Webhooks:     n.notifier,
		Replicator:   n.replicator,
		Health:       n.health,
		Verifier:     n.verifier,
		Losses:       losses,
		Alerts:       n.alerts,
		Merger:       n.merger,
		Pause:        n.pause,
		Backups:      n.BackupLog(),
		Passwords:    n.passwords,
		Jobs:         n.jobs,
		ProcessInfo:  c.ProcessInfo,
		GarbageBytes: n.reclaimer.GarbageBytes,
		MailKey:      mailReservation.Owner,
	}
}

// Diagnosis returns the service that judges the node and its cluster.
func (n *Node) Diagnosis() *diagnosis.Service { return &n.diagnosis }
