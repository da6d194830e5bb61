//go:build linux

package clients

import (
	"context"
	"path/filepath"

	"granary/bench/cluster"
	"granary/bench/report"
)

// peerStore is another S3 store, used as the source of an import or the destination of bucket replication.
type peerStore struct {
	name    string // also the argument for the install script
	version string // as pinned in the install script
	program string
	start   func(context.Context, cluster.Options) (*cluster.Cluster, error)
}

// The stores that granary exchanges objects with.
var (
	minioPeer     = peerStore{"minio", "2025-01-20", "minio", cluster.StartMinIO}
	seaweedfsPeer = peerStore{"seaweedfs", "4.18", "weed", cluster.StartSeaweedFS}
	garagePeer    = peerStore{"garage", "2.2.0", "garage", startGarageNode}
	cephPeer      = peerStore{"ceph", "16.2.15", "ceph.sh", cluster.StartCeph}
	versitygwPeer = peerStore{"versitygw", "1.12.0", "versitygw", cluster.StartVersitygw}
)

func startGarageNode(ctx context.Context, o cluster.Options) (*cluster.Cluster, error) {
	return cluster.StartSystem(ctx, report.Garage, o, 1)
}

// startPeer installs a store if necessary, and starts it with its data in folder. The caller must close it.
func (e *testEnv) startPeer(ctx context.Context, p peerStore, folder string) (*cluster.Cluster, error) {
	if err := e.installClient(ctx, p.name); err != nil {
		return nil, err
	}
	return p.start(ctx, cluster.Options{Binary: filepath.Join(e.cacheDir, p.name, "bin", p.program), Folder: folder})
}
