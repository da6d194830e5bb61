package e2e

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
)

// The names and log messages in this file are those of sim/cmd/nextlevel/testdata/bucket.go.

// checkUngatedRow makes the next version write its new field before the upgrade is finished, and expects this build
// to refuse the row. Otherwise a successful rollback would prove nothing.
func checkUngatedRow(ctx context.Context, s *testEnv) error {
	c, _, err := cluster.StartDev(ctx, cluster.Options{Binary: s.binary, Folder: filepath.Join(s.folder, "ungated")})
	if err != nil {
		return err
	}
	defer c.Close()
	n := c.Nodes[0]
	client, err := c.S3Client(0)
	if err = errors.Join(err, n.Stop(ctx)); err != nil {
		return err
	}
	n.SetBinary(s.nextBinary)
	if _, err := n.Restart(ctx); err != nil {
		return err
	}
	if err := errors.Join(client.MakeBucket(ctx, "ungated", minio.MakeBucketOptions{}), n.Stop(ctx)); err != nil {
		return err
	}
	n.SetBinary(s.binary)
	return expectErrorText(checkDataDir(ctx, n), "unknown key 999")
}

// killDuringMigration kills a node twice while it migrates the bucket index. All nodes must then complete their
// migrations, and list the same buckets as before.
func (c *populatedCluster) killDuringMigration(ctx context.Context, n *cluster.Node) error {
	for _, message := range []string{"resumed=false", "resumed=true"} {
		if err := errors.Join(awaitLogText(ctx, n, message), n.Kill(ctx), n.Start()); err != nil {
			return err
		}
	}
	if err := errors.Join(n.WaitReady(ctx), c.WaitConnected(ctx), c.writeAndVerify(ctx)); err != nil {
		return err
	}
	clients, err := allClients(c.Cluster)
	if err != nil {
		return err
	}
	for i, n := range c.Nodes {
		if err := awaitLogText(ctx, n, "the bucket index is migrated"); err != nil {
			return err
		}
		buckets, err := clients[i].ListBuckets(ctx)
		for _, v := range c.objects {
			name := fmt.Sprint("stock", v.ID)
			if !slices.ContainsFunc(buckets, func(b minio.BucketInfo) bool { return b.Name == name }) {
				return errors.Join(err, fmt.Errorf("%s does not list the bucket %s", n.Name, name))
			}
		}
	}
	return nil
}

// checkOldBinariesRefuse kills all nodes, so that their logs await replay, and runs older binaries on their
// directories.
func (c *populatedCluster) checkOldBinariesRefuse(ctx context.Context, binaries ...string) error {
	for _, n := range c.Nodes {
		if err := errors.Join(n.Kill(ctx), checkDataDir(ctx, n)); err != nil {
			return err
		}
		before, err := checksumDataDir(n)
		snapshots, _ := filepath.Glob(filepath.Join(n.DataDir, "snapshots", "upgrade-*.db"))
		if err != nil || len(snapshots) == 0 {
			return errors.Join(err, fmt.Errorf("%s has %d upgrade snapshots", n.Name, len(snapshots)))
		}
		snapshot := strings.TrimSuffix(filepath.Base(snapshots[0]), ".db")
		for _, binary := range binaries {
			n.SetBinary(binary)
			for _, args := range [][]string{{"server"}, {"check"}, {"snapshot", "restore", snapshot}} {
				_, err := n.RunCommand(ctx, args...)
				if err := expectErrorText(err, "too old"); err != nil {
					return fmt.Errorf("%s %s: %w", binary, args[0], err)
				}
			}
		}
		if after, err := checksumDataDir(n); err != nil || !maps.Equal(before, after) {
			return errors.Join(err, fmt.Errorf("the directory of %s has changed", n.Name))
		}
	}
	return nil
}

// checkDataDir runs granary check on a stopped node.
func checkDataDir(ctx context.Context, n *cluster.Node) error {
	if out, err := n.RunCommand(ctx, "check"); err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	return nil
}

// checksumDataDir returns an entry for each path in a node's data directory, with the checksum of a regular file.
func checksumDataDir(n *cluster.Node) (map[string][sha256.Size]byte, error) {
	sums := map[string][sha256.Size]byte{}
	return sums, filepath.WalkDir(n.DataDir, func(path string, e fs.DirEntry, err error) error {
		var raw []byte
		if err == nil && e.Type().IsRegular() {
			raw, err = os.ReadFile(path)
		}
		sums[path] = sha256.Sum256(raw)
		return err
	})
}

func expectErrorText(err error, text string) error {
	if err == nil || !strings.Contains(err.Error(), text) {
		return fmt.Errorf("want an error with %q, got: %v", text, err)
	}
	return nil
}

func awaitLogText(ctx context.Context, n *cluster.Node, text string) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	for tick := time.Tick(50 * time.Millisecond); ctx.Err() == nil; <-tick {
		if log, err := os.ReadFile(n.LogFile); err != nil || strings.Contains(string(log), text) {
			return err
		}
	}
	return fmt.Errorf("%s did not log %q:\n%s", n.Name, text, n.LogTail(5))
}
