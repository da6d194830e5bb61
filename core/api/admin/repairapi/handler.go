package repairapi

import (
	"context"

	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/peer"
	"granary/core/cluster/membership"
	"granary/core/rt"
	"granary/core/service/loss"
	"granary/core/service/verify"
	"granary/core/store/block/repair"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/table"
)

// Handler serves the operations on integrity and repair. Its fields must not change once it is in use. It is
// safe for concurrent use.
type Handler struct {
	Env      rt.Env
	Cluster  *membership.Cluster
	Buckets  *bucket.Store
	Objects  *object.Store
	Blocks   *repair.Service
	Tables   *table.Tables
	Verifier *verify.Verifier
	Losses   *loss.Inventory
	Peers    *peer.Client
	Delays   *lockapi.Handler
	// TakeSnapshot takes a metadata snapshot, which continues if ctx ends first. It is nil if snapshots are disabled.
	TakeSnapshot func(ctx context.Context) (name string, err error)
}
