package node

import (
	"context"
	"slices"

	"granary/core/api/admin"
	"granary/core/api/admin/peer"
	"granary/core/api/s3"
	"granary/core/service/backuplog"
	"granary/core/service/health"
	"granary/core/service/loss"
	"granary/core/service/merge"
	"granary/core/service/pause"
	"granary/core/service/restart"
	"granary/core/service/verify"
	"granary/core/store/block/repair"
	"granary/core/store/object"
)

// createAdminComponents creates the components behind the admin API: the alert worker, the health monitor, the
// verifier, the loss tracker, the restart permits and the diagnosis.
func (n *Node) createAdminComponents(c Config) {
	env := n.Env()
	n.createAlertWorker(c)
	listOwnWarnings := func(ctx context.Context) (health.Warnings, error) {
		if c.ProcessInfo == nil { // the node runs without a host that could describe it
			return nil, nil
		}
		return n.diagnosis.OwnWarnings(ctx)
	}
	isServing := func() bool {
		isStopping := c.IsStopping != nil && c.IsStopping()
		return !isStopping && n.checkOwnReadiness() == nil
	}
	n.health = health.New(health.Config{
		Env:                 env,
		KV:                  c.KV,
		Disk:                c.Disk,
		Blocks:              n.blocks,
		Repair:              n.repair,
		Cluster:             n.cluster,
		Endpoint:            n.endpoint,
		OnMeasure:           n.alerts.StartIfConfigured,
		Jobs:                n.jobs,
		Group:               n.group,
		ListOwnWarnings:     listOwnWarnings,
		MeasureMetadataDisk: c.MeasureMetadataDisk,
		MerkleView:          n.tables.Store.MerkleView,
		IsServing:           isServing,
		ListCatchingUp:      n.tables.Repairer.NodesCatchingUp,
		SyncFailure:         n.tables.Repairer.SyncFailure,
		ListDataFaults:      func() (health.DataFaults, error) { return n.listDataFaults(c.MetadataFaults) },
		Space:               n.space,
	})
	n.verifier = verify.New(verify.Config{
		Env:             env,
		KV:              c.KV,
		Identity:        c.Identity,
		Cluster:         n.cluster,
		Buckets:         n.buckets,
		Objects:         n.objects,
		Items:           n.items,
		Blocks:          n.blocks,
		Endpoint:        n.endpoint,
		Inspector:       n.inspector,
		Jobs:            n.jobs,
		OnSuspectedLoss: n.reportSuspectedLoss,
	})
	n.losses = loss.NewTracker(loss.TrackerConfig{
		Env:       env,
		KV:        c.KV,
		Tables:    n.tables,
		Objects:   n.objects,
		Inspector: n.inspector,
		Verifier:  n.verifier,
	})
	n.adminPeers = peer.NewEndpoint(n.endpoint)
	n.permits = restart.New(restart.Config{
		Env:       env,
		Cluster:   n.cluster,
		Registers: n.registers,
		Endpoint:  n.endpoint,
		Group:     n.group,
		Status:    n.health.Status,
		Restart:   c.Restart,
		Check:     c.CheckRestart,
	})
	n.createDiagnosis(c)
}

func (n *Node) reportSuspectedLoss(l object.SuspectedLoss) { n.losses.ReportSuspect(l) }

// listDataFaults returns this node's evidence of unreadable data. metadataFaults may be nil.
func (n *Node) listDataFaults(metadataFaults func() int64) (health.DataFaults, error) {
	unavailable, err := n.repair.CountUnavailableUpTo(1)
	rowReadErrors, _ := n.tables.Repairer.CountReadErrors() // the node's own status reports the error
	hasReadErrors := func(d repair.CorruptDisk) bool { return d.ReadErrors > 0 }
	rowsAwaitDisk := n.tables.Repairer.CountRowsAwaitingDisk() > 0
	return health.DataFaults{
		BlocksUnavailable: unavailable > 0,
		ObjectsLost:       n.losses.HasLostObjects(),
		RowsLost:          n.tables.Repairer.CountLostRows() > 0,
		RowsUnreadable:    n.tables.Repairer.HasRowsAwaitingRepair() || rowsAwaitDisk,
		RowsUnsupported:   n.tables.Store.UnsupportedRowError() != nil,
		MetadataDamaged:   metadataFaults != nil && metadataFaults() > 0,
		DiskReadErrors:    rowReadErrors > 0 || slices.ContainsFunc(n.repair.CorruptDisks(), hasReadErrors),
		RowsAwaitDisk:     rowsAwaitDisk,
	}, err
}

// Admin returns the node's admin API. The handler that was created last also answers the admin APIs of other nodes.
func (n *Node) Admin(c admin.Config) *admin.Handler {
	if c.TakeSnapshot != nil {
		n.merger.EnableSnapshots(c.TakeSnapshot)
	}
	h := admin.New(n.adminComponents(), c)
	h.ServePeers()
	return h
}

func (n *Node) adminComponents() admin.Components {
	return admin.Components{
		Env:         n.Env(),
		Clock:       n.clock,
		Cluster:     n.cluster,
		Tables:      n.tables,
		Blocks:      n.repair,
		Keys:        n.identities,
		Buckets:     n.buckets,
		Objects:     n.objects,
		Usage:       n.quotas,
		Previews:    n.lifecycle,
		Lifecycle:   n.expirer,
		Webhooks:    n.notifier,
		Replicator:  n.replicator,
		Health:      n.health,
		Verifier:    n.verifier,
		Losses:      n.diagnosis.Losses,
		Alerts:      n.alerts,
		Permits:     n.permits,
		Merger:      n.merger,
		OIDC:        n.oidc,
		Jobs:        n.jobs,
		Pause:       n.pause,
		Backups:     n.BackupLog(),
		Diagnosis:   &n.diagnosis,
		Items:       n.items,
		Tracer:      n.tracer,
		CodeEnabled: n.blocks.CodeEnabled,
		CheckPort:   n.transport.CheckPort,
		Endpoint:    n.adminPeers,
	}
}

// OperatorS3 returns a new endpoint for the S3 requests of operators, for admin.Config.S3.
func (n *Node) OperatorS3() *s3.OperatorHandler {
	c := n.s3Config
	c.Ready = n.Ready
	return s3.NewOperatorHandler(c)
}

// BackupLog returns the record of the cluster's backups.
func (n *Node) BackupLog() *backuplog.Log {
	return &backuplog.Log{Env: n.Env(), Cluster: n.cluster, Files: n.buckets.Cluster()}
}

// Health returns the monitor of the nodes' space usage and replica health.
func (n *Node) Health() *health.Monitor { return n.health }

// Verifier returns the component that reads and compares the replicas of objects.
func (n *Node) Verifier() *verify.Verifier { return n.verifier }

// Merger returns the component with which an operator merges the replicas of a rolled-back cluster.
func (n *Node) Merger() *merge.Merger { return n.merger }

// Pause returns the component that holds back destructive jobs until an operator has confirmed a recovery.
func (n *Node) Pause() *pause.Gate { return n.pause }
