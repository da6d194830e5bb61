package reclaim

import (
	"bytes"
	"context"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/job"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
)

// Topology provides the placement of replicas, and the names of nodes for messages.
type Topology interface {
	View(layout.Prefix) (migration.View, error)
	Describe(rt.NodeID) string
}

// Config holds the dependencies of a Reclaimer. All fields except PageRefs are required.
type Config struct {
	Env      rt.Env
	Tables   *table.Tables
	Rows     *model.Tables
	Blocks   *block.Store
	Clock    *hlc.Clock
	Topology Topology
	Endpoint *rpc.Endpoint
	Jobs     *job.Registry
	Group    *rt.Group
	// ListBuckets returns the IDs of all buckets. Only RestoreReferences needs it.
	ListBuckets func(context.Context) ([]bucket.BucketID, error)
	// PageRefs is the number of references in a page of the orphan scan. Only tests set it.
	PageRefs int
}

// Reclaimer holds a node's two jobs that release block references, and answers the look-ups of owners.
type Reclaimer struct {
	Releases *ReleaseQueue
	Orphans  *OrphanScanner

	config  Config
	garbage *garbageCounter
}

// New returns a node's Reclaimer and registers its RPC handlers. It must be called before any row is merged, because
// it connects the release queue to the transactions that free content.
func New(c Config) *Reclaimer {
	r := &Reclaimer{
		Releases: &ReleaseQueue{config: c, job: c.Jobs.NewJob(refReleaseSpec)},
		Orphans:  newOrphanScanner(c),
		config:   c,
		garbage:  &garbageCounter{config: c, lock: c.Env.NewLock()},
	}
	c.Rows.OnFreed = r.Releases.add
	c.Tables.Store.OnExpediteGC(r.Orphans.job.Wake)
	rpc.Handle(c.Endpoint, methodFindOrphans, r.handleFindOrphans)
	rpc.Handle(c.Endpoint, methodFindUnused, r.handleFindUnused)
	return r
}

// CheckRecord validates an entry of the release queue. known is false for any other key.
func CheckRecord(key, value []byte) (known bool, err error) {
	if !bytes.HasPrefix(key, keyRelease) {
		return false, nil
	}
	_, _, err = decodeReleaseEntry(key, value)
	return true, err
}
