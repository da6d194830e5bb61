package bucket

import (
	"granary/core/lib/limit"
	"granary/core/store/table/replica"
)

// ClusterStore is a node's interface to the state of the whole cluster: replicated files, the settings and
// delayed requests that are stored in them, shared webhooks, and locks. It has no access to buckets, so a
// change that must be validated against them, such as [Store.SetClusterMaxRetention], is a method of Store.
// It is safe for concurrent use.
type ClusterStore struct {
	*dependencies
	files    replica.Table[fileRow]
	webhooks replica.Table[webhookRow]

	editQueues *limit.KeyedMutex[string] // this node's queue for each edit lock
}
