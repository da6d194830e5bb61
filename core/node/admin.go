package node

import (
	"context"
	"granary/core/api/admin"
	"granary/core/api/admin/peer"
	"granary/core/api/s3"
	"granary/core/internal/service/merge"
	"granary/core/service/health"
	"granary/core/service/loss"
	"granary/core/service/restart"
	"granary/core/service/verify"
	"granary/core/store/table"
	"granary/core/store/table/repair"
)

// createAdminComponents creates the components behind the admin API: the alert worker, the health monitor, the
// verifier and the restart permits.
func (n *Node) createAdminComponents(c Config) {
	env := n.Env()
	n.createAlertWorker(c)
	n.health = health.New(health.Config{Env: env, KV: c.KV, Disk: c.Disk, Blocks: n.blocks, Repair: n.repair,
		Cluster: n.cluster, Endpoint: n.endpoint, OnMeasure: n.alerts.StartIfConfigured})
	n.verifier = verify.New(verify.Config{Env: env, KV: c.KV, Identity: c.Identity, Cluster: n.cluster,
		Buckets: n.buckets, Objects: n.objects, Items: n.items, Blocks: n.blocks, Endpoint: n.endpoint,
		Inspector: n.inspector, Jobs: n.jobs})
	n.adminPeers = peer.NewEndpoint(n.endpoint)
	n.permits = restart.New(restart.Config{Env: env, Cluster: n.cluster, Registers: n.registers,
		Endpoint: n.endpoint, Group: n.group, Status: n.health.Status, Restart: c.Restart,
		Check: c.CheckRestart})
}

// freeSpaceCheck returns a function that fails if the node cannot accept more data. It checks the node's
// capacity first, and then calls disk if that is not nil.
func (n *Node) freeSpaceCheck(capacity func(*health.Monitor) error, disk func() error) func() error {
	return func() error {
		if err := capacity(n.health); err != nil || disk == nil {
			return err
		}
		return disk()
	}
}

// Admin returns the node's admin API. The caller sets the process-level fields of c, and Admin fills in the
// node's components. The handler that was created last also answers the admin APIs of other nodes.
func (n *Node) Admin(c admin.Config) *admin.Handler {
	c.Peers = n.adminPeers
	if c.TakeSnapshot != nil {
		n.merger.EnableSnapshots(c.TakeSnapshot)
	}
	return n.newAdminHandler(c)
}

// newAdminHandler is like Admin, but the handler has no part in the reports of the whole cluster.
func (n *Node) newAdminHandler(c admin.Config) *admin.Handler {
	c.Env, c.Cluster, c.Buckets, c.Jobs = n.Env(), n.cluster, n.buckets, n.jobs
	c.Keys, c.Directory, c.Places = n.identities, n.identities, n.buckets
	c.Blocks, c.Rows = n.repair, rowMaintainer{n.tables.Repairer, n.tables}
	c.Objects, c.GarbageBytes, c.Previews = n.objects, n.reclaimer.GarbageBytes, n.lifecycle
	c.Versions = n.objects
	c.Usage, c.Webhooks, c.Replicator = n.quotas, n.notifier, n.replicator
	c.Health, c.Verifier, c.Permits = n.health, n.verifier, n.permits
	c.Losses = &loss.Inventory{Env: c.Env, Tables: n.tables, Buckets: n.buckets, Inspector: n.inspector,
		Items: n.items, Verifier: n.verifier, IsBlockLost: n.repair.IsLost}
	c.CheckPort, c.Alerts, c.MailKey = n.transport.CheckPort, n.alerts, mailReservation.Owner
	c.Tracer, c.Accounts, c.OIDC, c.Passwords = n.tracer, n.identities, n.oidc, n.passwords
	c.Lifecycle, c.CodeEnabled, c.Merger = n.expirer, n.blocks.CodeEnabled, n.merger
	return admin.New(c)
}

// rowMaintainer combines the parts of the tables that operators can see and control.
type rowMaintainer struct {
	*repair.Repairer
	tables *table.Tables
}

// UnsupportedRowError implements admin.TableMaintainer.
func (m rowMaintainer) UnsupportedRowError() error { return m.tables.Store.UnsupportedRowError() }

// ExpediteClusterGC implements admin.TableMaintainer.
func (m rowMaintainer) ExpediteClusterGC(ctx context.Context) error {
	return m.tables.ExpediteClusterGC(ctx)
}

// OperatorS3 returns a new endpoint for the S3 requests of operators, for admin.Config.S3.
func (n *Node) OperatorS3() *s3.OperatorHandler { return s3.NewOperatorHandler(n.s3Config) }

// Health returns the monitor of the nodes' space usage and replica health.
func (n *Node) Health() *health.Monitor { return n.health }

// Verifier returns the component that reads and compares the replicas of objects.
func (n *Node) Verifier() *verify.Verifier { return n.verifier }

// Merger returns the component with which an operator merges the replicas of a rolled-back cluster.
func (n *Node) Merger() *merge.Merger { return n.merger }
