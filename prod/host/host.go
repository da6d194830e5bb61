// Package host gives a store of your own the runtime of a real granary node: goroutines and real clocks, TLS over TCP,
// and the storage engines, which sync every write. Studies run the stores of sim/testbed on it.
//
// This package is not public API, and may change at any time.
package host

import (
	"errors"
	"os"
	"path/filepath"

	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/prod/internal/network/tcp"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/system/sched"
)

// Options describe a node. All fields are required.
type Options struct {
	Identity rpc.Identity
	Listen   string // the host:port for other nodes
	Dir      string // for the node's data; it is created if necessary
	Logger   rt.Logger
	// Fail is called if the metadata store has failed, and must end the process.
	Fail func(error)
}

// Host holds the resources of a node until its process ends.
type Host struct {
	Env       rt.Env
	Transport rpc.Transport
	KV        kv.Store

	dir string
}

// NodeID returns the ID of the node with the given identity.
func NodeID(identity rpc.Identity) rt.NodeID { return tcp.NodeIDOf(identity) }

// Open listens for other nodes, and opens the metadata store.
func Open(o Options) (h *Host, err error) {
	if err := os.MkdirAll(o.Dir, 0o700); err != nil {
		return nil, err
	}
	h = &Host{Env: sched.New(NodeID(o.Identity), sched.Options{Logger: o.Logger}), dir: o.Dir}
	if h.Transport, err = tcp.Listen(tcp.Config{Identity: o.Identity, Listen: o.Listen, Log: o.Logger}); err != nil {
		return nil, err
	}
	storage := bolt.DefaultOptions()
	storage.Failed = o.Fail
	if h.KV, err = bolt.Open(h.Env, filepath.Join(o.Dir, "meta.db"), storage); err != nil {
		return nil, errors.Join(err, h.Transport.Close())
	}
	return h, nil
}

// OpenDisk opens the directory "blocks" as a disk of content-addressed files. Call it at most once.
func (h *Host) OpenDisk() (block.Disk, error) {
	return diskfs.Open(h.Env, diskfs.Options{Root: filepath.Join(h.dir, "blocks")})
}
