package node

import (
	"errors"
	"net/http"

	k2vapi "granary/core/api/k2v"
	"granary/core/api/s3"
	"granary/core/api/web"
	"granary/core/cluster/membership"
	"granary/core/lib/hlc"
	"granary/core/lib/job"
	"granary/core/service/replication"
	"granary/core/store/block"
	"granary/core/store/block/repair"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/k2v"
	"granary/core/store/object"
	"granary/core/store/object/changefeed"
	"granary/core/store/object/inspect"
	"granary/core/store/table"
)

// S3 returns the S3 endpoint.
func (n *Node) S3() http.Handler { return n.s3 }

// K2V returns the K2V endpoint.
func (n *Node) K2V() http.Handler { return n.k2v }

// InternalEndpoints returns new S3 and K2V endpoints for services in the node's own process. They omit the protections
// against external clients: rate limits, the limit on buckets per key, K2V quotas and the audit log. Their
// requests are not traced.
func (n *Node) InternalEndpoints() (objects, items http.Handler) {
	s, k := n.s3Config, n.k2vConfig
	s.Rates = nil
	s.Audit = nil
	s.BucketsMax = 0
	s.Domain = nil
	s.Offline = nil // mail must never act on a stale or missing object
	k.Rates, k.Audit = nil, nil
	s.Tracer, k.Tracer = nil, nil
	// These services sign with the node's own clock, so their signatures are no check on the dates that they store.
	s.OnClientTime, k.OnClientTime = nil, nil
	s.Ready = func() error { return errors.Join(n.Ready(), n.clock.CheckLeap()) }
	k.Ready = s.Ready
	k.Quotas = nil // deleting mail writes K2V items, which must work even at a full quota
	return s3.New(s), k2vapi.New(k)
}

// WebsiteHandler returns the endpoint for static website hosting.
func (n *Node) WebsiteHandler() *web.Handler { return n.web }

// K2VStore returns the node's K2V store.
func (n *Node) K2VStore() *k2v.Store { return n.items }

// Cluster returns the node's view of the cluster's membership and layout.
func (n *Node) Cluster() *membership.Cluster { return n.cluster }

// Clock returns the node's hybrid logical clock.
func (n *Node) Clock() *hlc.Clock { return n.clock }

// Tables returns the replicated metadata tables.
func (n *Node) Tables() *table.Tables { return n.tables }

// Blocks returns the node's block store.
func (n *Node) Blocks() *block.Store { return n.blocks }

// BlockRepair returns the service that repairs and scrubs the node's blocks.
func (n *Node) BlockRepair() *repair.Service { return n.repair }

// Objects returns the node's object store.
func (n *Node) Objects() *object.Store { return n.objects }

// Changes returns the change feeds of buckets.
func (n *Node) Changes() *changefeed.Feed { return n.changes }

// Inspector returns the reader of this node's own copy of objects.
func (n *Node) Inspector() *inspect.Inspector { return n.inspector }

// Replicator returns the worker for bucket replication.
func (n *Node) Replicator() *replication.Worker { return n.replicator }

// Jobs returns the registry of the node's background jobs.
func (n *Node) Jobs() *job.Registry { return n.jobs }

// Identities returns the node's store of access keys, users and tokens.
func (n *Node) Identities() *identity.Store { return n.identities }

// Buckets returns the node's store of buckets and grants.
func (n *Node) Buckets() *bucket.Store { return n.buckets }
