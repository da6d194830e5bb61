// Package bolt is the kv engine of production: one file of go.etcd.io/bbolt behind a write-ahead log.
//
// The group commit of core/lib/kv/group collects updates. Each group is one record of the log, with one sync.
// Checkpoints move the writes into the file, sorted by key. DESIGN.md lists what bbolt does not guarantee,
// and how this package adds it.
package bolt
