package s3

import (
	"context"
	"net/http"
	"time"

	"granary/core/store/bucket"
	"granary/core/store/table"
)

// headerOffline marks a response that a cut-off node served from its own copy, and that may therefore be stale.
// Its value is the number of seconds since the node was last in contact with a quorum.
const headerOffline = "X-Granary-Offline"

// OfflineReads decides which requests a node serves while it is cut off. *bucket.Store implements it.
type OfflineReads interface {
	// AdmitOfflineRead returns nil unless a read of the bucket is to be served offline.
	AdmitOfflineRead(ctx context.Context, name string) *bucket.OfflineRead
}

var (
	// opsOffline are the operations that a cut-off node serves. Many clients begin with one of the last two.
	opsOffline = opsReadObject | opsOf(opHeadBucket, opGetBucketLocation)
	// opsOfflineListing are the operations that also need bucket.OfflineReads.Listings.
	opsOfflineListing = opsOf(opListObjects, opListObjectsV2, opListObjectVersions)
)

// beginOfflineRead switches a read to this node's own copy if the node is cut off and the bucket allows that.
// It precedes the first lookup of a bucket or access key. admitted is nil unless the decision was already made.
func (c *request) beginOfflineRead(admitted *bucket.OfflineRead) {
	method := c.http.Method
	if c.h.offline == nil || c.bucketName == "" ||
		method != http.MethodGet && method != http.MethodHead && method != http.MethodOptions {
		return
	}
	if admitted == nil {
		admitted = c.h.offline.AdmitOfflineRead(c.ctx, c.bucketName)
	}
	if admitted != nil {
		c.offline, c.authorizer, c.keys = admitted, admitted, admitted
		c.objects = c.objects.WithOptions(table.ReadOptions{Consistency: table.Eventual, Offline: true})
		c.setHeader(headerOffline, itoa(int64(admitted.Age()/time.Second)))
	}
}

// checkOfflineOperation refuses an offline request that needs more than a possibly stale read of one object.
func (c *request) checkOfflineOperation() error {
	var reason string
	switch level := c.headers[headerConsistency]; {
	case len(level) > 0 && level[0] != table.Eventual.String():
		reason = "cannot provide the requested consistency level"
	case opsOfflineListing.has(c.opID) && !c.bucket.OfflineReads.Listings:
		reason = "offline listings are not enabled for this bucket"
	case !(opsOffline | opsOfflineListing).has(c.opID):
		reason = "serves only reads of objects"
	default:
		return nil
	}
	return wrapError("ServiceUnavailable",
		"This node is cut off from the cluster, and "+reason+". Try another node.", table.ErrOffline)
}
