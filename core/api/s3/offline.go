package s3

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"granary/core/store/bucket"
)

// headerOffline marks a response that a cut-off node served from its own copy, and that may therefore be stale.
// Its value is the number of seconds since the node was last in contact with a quorum.
const headerOffline = "X-Granary-Offline"

// OfflineReads decides which requests a node serves while it is cut off. *bucket.Store implements it.
type OfflineReads interface {
	// AdmitOfflineRead returns nil unless a read of the bucket is to be served offline.
	AdmitOfflineRead(ctx context.Context, name string) *bucket.OfflineRead
}

// beginOfflineRead switches a read to this node's own copy if the node is cut off and the bucket allows that.
// It precedes the first lookup of a bucket or access key. admitted is nil unless the decision was already made.
func (exc *exchange) beginOfflineRead(admitted *bucket.OfflineRead) {
	method := exc.r.HTTP.Method
	isRead := method == http.MethodGet || method == http.MethodHead || method == http.MethodOptions
	if exc.h.config.Offline == nil || exc.r.BucketName == "" || !isRead {
		return
	}
	if admitted == nil {
		admitted = exc.h.config.Offline.AdmitOfflineRead(exc.r.Context, exc.r.BucketName)
	}
	if admitted != nil {
		exc.r.Offline = admitted
		exc.w.SetHeader(headerOffline, strconv.FormatInt(int64(admitted.Age()/time.Second), 10))
	}
}
