package bucket

import (
	"granary/core/cluster/paxos"
	"granary/core/lib/hlc"
	"granary/core/lib/limit"
	"granary/core/rt"
	"granary/core/store/internal/global"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// ClusterStore is a node's interface to the state of the whole cluster: replicated files, the settings and
// delayed requests that are stored in them, shared webhooks, and locks. It has no access to buckets, so a
// change that must be validated against them, such as [Store.SetClusterMaxRetention], is a method of Store.
// It is safe for concurrent use.
type ClusterStore struct {
	env       rt.Env
	global    *global.Client
	tables    *table.Tables
	files     replica.Table[fileRow]
	webhooks  replica.Table[webhookRow]
	registers *paxos.Registers
	clock     *hlc.Clock
	group     *rt.Group

	editQueues *limit.KeyedMutex[string] // this node's queue for each edit lock
}

func newClusterStore(c Config, client *global.Client) *ClusterStore {
	global.RegisterFetch(client, c.Rows.webhooks, "webhook")
	global.RegisterFetch(client, c.Rows.files, "file")
	return &ClusterStore{
		env:        c.Env,
		global:     client,
		tables:     c.Tables,
		files:      c.Rows.files,
		webhooks:   c.Rows.webhooks,
		registers:  c.Registers,
		clock:      c.Clock,
		group:      c.Group,
		editQueues: limit.NewKeyedMutex[string](c.Env),
	}
}
