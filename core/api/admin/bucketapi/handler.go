package bucketapi

import (
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/peer"
	"granary/core/rt"
	"granary/core/service/expiration"
	"granary/core/service/notification"
	"granary/core/service/quota"
	"granary/core/service/replication"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object/expiry"
)

// Handler serves the operations on buckets. Its fields must not change once it is in use. It is safe for
// concurrent use.
type Handler struct {
	Env         rt.Env
	Buckets     *bucket.Store
	Keys        *identity.Store
	Usage       *quota.Enforcer
	Previews    *expiry.Expirer
	Lifecycle   *expiration.Worker
	Webhooks    *notification.Worker
	Replicator  *replication.Worker
	Peers       *peer.Client
	Access      *accessapi.Handler
	CodeEnabled func() bool // reports whether the newest layout has an erasure code
}
