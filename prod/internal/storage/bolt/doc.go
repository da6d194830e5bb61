// Package bolt is the production kv engine: a go.etcd.io/bbolt file behind a write-ahead log.
//
// Updates are batched by the group commit of core/lib/kv/group. Each group becomes one log record and costs
// one sync. Checkpoints move the logged writes into the bbolt file in key order, and large values into
// immutable value files. Compaction returns unused space of both to the file system. DESIGN.md lists the
// formats, and the guarantees that this package adds to bbolt's.
package bolt
