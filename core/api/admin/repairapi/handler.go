package repairapi

import (
	"context"

	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/peer"
	"granary/core/api/admin/route"
	"granary/core/cluster/membership"
	"granary/core/rt"
	"granary/core/service/loss"
	"granary/core/service/verify"
	"granary/core/store/block"
	"granary/core/store/block/repair"
	"granary/core/store/bucket"
)

// Handler serves the operations on integrity and repair. Its fields must not change once it is in use. It is
// safe for concurrent use.
type Handler struct {
	Env     rt.Env
	Cluster Cluster
	Buckets Buckets
	// Blocks is the node's block store. If nil, there are no blocks to scrub.
	Blocks BlockMaintainer
	// Rows is the node's metadata tables. If nil, the API cannot scrub rows or reclaim space.
	Rows TableMaintainer
	// Verifier reads and compares replicas. It is nil if the node has no health monitor.
	Verifier *verify.Verifier
	// Losses lists and discards lost data. It may be nil.
	Losses *loss.Inventory
	// TakeSnapshot takes a metadata snapshot, which continues if ctx ends first. It is nil if snapshots are disabled.
	TakeSnapshot func(ctx context.Context) (name string, err error)
	// Peers reaches the admin API of all members.
	Peers  *peer.Client
	Delays DelayGuard
}

// Cluster holds the methods of *membership.Cluster that this package uses.
type Cluster interface {
	// Status describes the cluster as this node sees it.
	Status() membership.Status
}

// Buckets holds the methods of *bucket.Store that this package uses.
type Buckets interface {
	// Search lists the buckets that match a query.
	Search(bucket.SearchQuery) ([]bucket.Bucket, error)
}

// BlockMaintainer scrubs a node's block store, and lists and marks its lost blocks. *repair.Service implements
// it.
type BlockMaintainer interface {
	// StartScrub starts a scrub now, unless one is running.
	StartScrub()
	// ScrubStatus returns the current or latest scrub pass, and the last completed pass that read block
	// contents.
	ScrubStatus() (now, last repair.ScrubPass)
	// ListLost lists the unavailable blocks and the blocks marked lost, starting after the given hash.
	ListLost(after block.Hash) ([]repair.LostBlock, error)
	// MarkLost marks blocks as lost if no node holds them.
	MarkLost(context.Context, []block.Hash) ([]error, error)
}

// TableMaintainer starts scrubs and garbage collection of a node's metadata tables. *table.Tables implements
// it.
type TableMaintainer interface {
	// StartScrub starts reading all rows to detect corrupt ones.
	StartScrub()
	// ExpediteClusterGC makes all nodes reclaim the space of overwritten and deleted data within minutes.
	ExpediteClusterGC(context.Context) error
}

// DelayGuard delays dangerous operations while any bucket has object lock. *lockapi.Handler implements it.
type DelayGuard interface {
	RunProtected(r route.Request, op lockapi.Operation, run func() error) error
}
