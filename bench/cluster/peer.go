package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"

	"granary/netsim/loopback"
)

// StartMinIO starts a MinIO server with one drive, and waits until it serves requests. o.Binary is the path
// of the minio binary. The cluster's key is the root user.
func StartMinIO(ctx context.Context, o Options) (*Cluster, error) {
	return startPeer(ctx, o, "minio", func(c *Cluster, n *Node) ([]string, error) {
		n.env = append(n.env, "MINIO_ROOT_USER="+c.Key.ID, "MINIO_ROOT_PASSWORD="+c.Key.Secret, "MINIO_BROWSER=off",
			"MINIO_UPDATE=off")
		_, tlsArgs, err := c.configureMinIOTLS(o)
		return slices.Concat([]string{"server", "--quiet", "--address", n.S3}, tlsArgs, []string{n.DataDir}), err
	})
}

// StartSeaweedFS starts all services of SeaweedFS in one process, and waits until it stores objects. o.Binary
// is the path of the weed binary. The cluster's key is an administrator.
func StartSeaweedFS(ctx context.Context, o Options) (*Cluster, error) {
	return startPeer(ctx, o, "seaweedfs", func(c *Cluster, n *Node) ([]string, error) {
		n.env = append(n.env, "AWS_ACCESS_KEY_ID="+c.Key.ID, "AWS_SECRET_ACCESS_KEY="+c.Key.Secret)
		port := func(address string) string { return strings.TrimPrefix(address, "127.0.0.1:") }
		args := []string{"server", "-dir", n.DataDir, "-ip", "127.0.0.1", "-ip.bind", "127.0.0.1", "-s3",
			"-s3.port", port(n.S3), "-s3.port.iceberg", "0", "-volume.max", "200", "-master.volumeSizeLimitMB", "64",
			"-master.telemetry=false"}
		flags := []string{"-master.port", "-master.port.grpc", "-volume.port", "-volume.port.grpc", "-filer.port",
			"-filer.port.grpc", "-s3.port.grpc"}
		addresses, err := loopback.Reserve(len(flags))
		for i, address := range addresses {
			args = append(args, flags[i], port(address))
		}
		return args, err
	})
}

// StartVersitygw starts versitygw with its POSIX backend and versioning, and waits until it stores objects. o.Binary is
// the path of its binary, and o.Folder must support extended attributes. The cluster's key is the root user.
func StartVersitygw(ctx context.Context, o Options) (*Cluster, error) {
	return startPeer(ctx, o, "versitygw", func(c *Cluster, n *Node) ([]string, error) {
		n.env = append(n.env, "ROOT_ACCESS_KEY="+c.Key.ID, "ROOT_SECRET_KEY="+c.Key.Secret)
		versions := n.DataDir + "-versions"
		args := []string{"--quiet", "--port", n.S3, "posix", "--versioning-dir", versions, n.DataDir}
		return args, os.MkdirAll(versions, 0o700)
	})
}

// StartCeph starts Ceph's S3 gateway, and waits until it stores objects. o.Binary is the path of a script that takes a
// directory and the addresses of the gateway and of a monitor. The cluster's key is an ordinary user.
func StartCeph(ctx context.Context, o Options) (*Cluster, error) {
	return startPeer(ctx, o, "ceph", func(c *Cluster, n *Node) ([]string, error) {
		n.env = append(n.env, "ACCESS_KEY="+c.Key.ID, "SECRET_KEY="+c.Key.Secret)
		return []string{n.DataDir, n.S3, n.Peers}, nil
	})
}

// startPeer starts another S3 store as a cluster of one node. configure sets the node's environment and
// returns its command line.
func startPeer(ctx context.Context, o Options, name string,
	configure func(*Cluster, *Node) ([]string, error)) (*Cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, 4*readyTimeout)
	defer cancel()
	n, err := newNode(o, name, name)
	if err != nil {
		return nil, err
	}
	c := &Cluster{Nodes: []*Node{n}, Key: AccessKey{ID: randomHex(10), Secret: randomHex(20)}}
	args, err := configure(c, n)
	if err = errors.Join(err, os.MkdirAll(n.DataDir, 0o700)); err != nil {
		return nil, err
	}
	client, err := c.S3Client(0)
	if err == nil {
		err = n.StartProcess(args...)
	}
	if err == nil {
		err = n.awaitCondition(ctx, "serve", func() error { return probeWrite(ctx, client) })
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// probeWrite stores an object in a temporary bucket, since a store may list buckets before it can write.
func probeWrite(ctx context.Context, client *minio.Core) error {
	const bucket, size = "probe", 4096
	exists, err := client.BucketExists(ctx, bucket)
	if err == nil && !exists {
		err = client.MakeBucket(ctx, bucket, minio.MakeBucketOptions{})
	}
	if err == nil {
		_, err = client.Client.PutObject(ctx, bucket, "k", strings.NewReader(strings.Repeat("x", size)), size,
			minio.PutObjectOptions{})
	}
	if err == nil {
		err = client.RemoveObject(ctx, bucket, "k", minio.RemoveObjectOptions{})
	}
	if err != nil {
		return err
	}
	return client.RemoveBucket(ctx, bucket)
}

// StartMinIOCluster starts three MinIO servers with one drive each and the code 2+1, and waits until they serve
// requests. The servers use TLS only with o.MinIOTLS. o.Binary is the path of the minio binary.
func StartMinIOCluster(ctx context.Context, o Options) (*Cluster, error) {
	c := &Cluster{}
	var addresses []string
	for i := range 3 {
		n, err := newNode(o, fmt.Sprint("minio", i+1), "")
		if err != nil {
			return nil, err
		}
		address := n.S3
		if _, err := os.Stat("/.dockerenv"); err == nil {
			// In a container, MinIO waits forever for a drive's host to stop being a loopback address.
			address = strings.Replace(address, "127.0.0.1", "0.0.0.0", 1)
			n.env = append(n.env, "_MINIO_SERVER_LOCAL="+address)
		}
		c.Nodes, addresses = append(c.Nodes, n), append(addresses, address)
	}
	return c.startMinIONodes(ctx, o, addresses, func(n *Node) string { return n.S3 })
}

// startMinIONodes runs MinIO on the nodes of c, and returns c once they serve requests. The nodes reach each other at
// the given addresses. listenAddress returns the single address on which a node serves both clients and peers.
func (c *Cluster) startMinIONodes(ctx context.Context, o Options, addresses []string,
	listenAddress func(*Node) string) (*Cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, 4*readyTimeout)
	defer cancel()
	c.Key = AccessKey{ID: randomHex(10), Secret: randomHex(20)}
	scheme, tlsArgs, err := c.configureMinIOTLS(o)
	if err != nil {
		return nil, err
	}
	parity := len(c.Nodes) / 2 // MinIO's default for up to nine drives
	var drives []string
	for i, n := range c.Nodes {
		if !o.MinIOOwnDrives {
			n.Setenv("MINIO_CI_CD=on") // allows drives on the root file system
		}
		n.env = append(n.env, "MINIO_ROOT_USER="+c.Key.ID, "MINIO_ROOT_PASSWORD="+c.Key.Secret, "MINIO_BROWSER=off",
			"MINIO_UPDATE=off", fmt.Sprint("MINIO_STORAGE_CLASS_STANDARD=EC:", parity))
		drives = append(drives, scheme+"://"+addresses[i]+n.DataDir)
	}
	for _, n := range c.Nodes {
		n.serverArgs = slices.Concat([]string{"server", "--quiet", "--address", listenAddress(n)}, tlsArgs, drives)
		if err := errors.Join(os.MkdirAll(n.DataDir, 0o700), n.Start()); err != nil {
			return nil, errors.Join(err, c.Close())
		}
	}
	for i, n := range c.Nodes {
		client, err := c.S3Client(i)
		if err == nil {
			err = n.awaitCondition(ctx, "serve", func() error { return probeWrite(ctx, client) })
		}
		if err != nil {
			return nil, errors.Join(err, c.Close())
		}
	}
	return c, nil
}
