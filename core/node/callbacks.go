package node

import (
	"context"
	"fmt"
	"time"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// The methods in this file are the callbacks of the node's components. Most reach a component that is created after the
// caller, so a method value of that component itself would be bound to a nil pointer.

func (n *Node) isBlockLost(ctx context.Context, h block.Hash) bool { return n.repair.IsLost(ctx, h) }

func (n *Node) lookUpBucket(ctx context.Context, name string) (bucket.Bucket, error) {
	return n.buckets.ByNameLocal(ctx, name)
}

func (n *Node) checkLifecycleRules(ctx context.Context, b *bucket.Bucket) error {
	return n.expirer.CheckRules(ctx, b)
}

func (n *Node) readDefaultQuota() (int64, error) { return n.buckets.Cluster().DefaultQuota() }

func (n *Node) readMaxLinkLifetime() (time.Duration, error) {
	return n.buckets.Cluster().MaxLinkLifetime()
}

func (n *Node) readSignInLimit() (time.Time, error) { return n.buckets.Cluster().SignInLimitStart() }

func (n *Node) startSignInLimit(ctx context.Context) error {
	if n.cluster.RequireFeature(bucket.FeatureSignInLimit) != nil {
		return nil
	}
	return n.buckets.Cluster().StartSignInLimit(ctx, n.env.Wall())
}

func (n *Node) removeFromBuckets(ctx context.Context, id identity.KeyID, principals []string) error {
	return n.buckets.RemovePrincipal(ctx, id, principals)
}

// hasFailedDisk reports whether a member is known to have a failed or hung disk.
func (n *Node) hasFailedDisk(id rt.NodeID) bool {
	return n.cluster.Disks().DiskStateOf(id)&membership.DisksFailed != 0
}

// RestoreReferences starts a search for block references that this node has lost although other nodes still have their
// objects. No block is removed until the search has finished or the node restarts. A single node needs no search: a
// restore loses both together, and AcceptRemainingRows makes up for damage.
func (n *Node) RestoreReferences() {
	if len(n.cluster.DataHolders()) > 1 {
		n.reclaimer.RestoreReferences()
	}
}

// listBucketIDs returns the IDs of all buckets, once this node's copy of them is current.
func (n *Node) listBucketIDs(ctx context.Context) (ids []bucket.BucketID, err error) {
	if err := n.buckets.AwaitLease(ctx); err != nil {
		return nil, err
	}
	all, err := n.buckets.LocalBuckets()
	for _, b := range all {
		ids = append(ids, b.ID)
	}
	return ids, err
}

// checkDataFits implements membership.Config.CheckDataFits.
func (n *Node) checkDataFits(ctx context.Context, next *layout.Version) error {
	stored, err := n.storedBytes()
	if err != nil {
		return err
	}
	if stored > next.UsableCapacity() {
		return fmt.Errorf("%d bytes are stored, but the usable capacity with three replicas is %d",
			stored, next.UsableCapacity())
	}
	return n.health.CheckRowsFit(ctx, next)
}

// checkDrained implements membership.Config.CheckDrained.
func (n *Node) checkDrained(ctx context.Context, id rt.NodeID) error {
	survey, err := n.health.Survey(ctx)
	if err != nil {
		return err
	}
	for _, member := range n.cluster.Status().Nodes {
		if member.ID == id && survey.DependsOnFormerReplica(member) {
			return membership.ErrHasData
		}
	}
	return nil
}

// storedBytes returns the total size of the objects and multipart uploads that this node holds.
func (n *Node) storedBytes() (sum uint64, err error) {
	all, err := n.buckets.LocalBuckets()
	if err != nil {
		return 0, err
	}
	for _, b := range all {
		usage, _, err := n.objects.LocalUsage(b.ID)
		if err != nil {
			return 0, err
		}
		sum += uint64(usage.Bytes + usage.UploadBytes)
	}
	return sum, nil
}
