package e2e

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/internal/proctest"
)

// The names and log messages in this file are those of sim/cmd/nextlevel/testdata/bucket.go.

// findNextBinary returns the build with a feature level that exists only for upgrade tests.
func findNextBinary(t *proctest.T) string {
	path := t.Get(filepath.Abs("bin/granary-next"))
	if _, err := os.Stat(path); err != nil {
		t.Fatalf("%v: make e2e builds it", err)
	}
	return path
}

// checkUngatedRow makes the next version write its new field before the upgrade is finished, and expects this build
// to refuse the row. Otherwise a successful rollback would prove nothing.
func checkUngatedRow(t *proctest.T) {
	c := t.StartDev(t.Options())
	n := c.Nodes[0]
	restartWith(t, n, findNextBinary(t))
	makeBucket(t, t.Get(c.S3Client(0)), "ungated")
	t.Must(n.Stop(t.Context()))
	n.SetBinary(t.Binary)
	out, err := n.RunCommand(t.Context(), "check")
	if err == nil || !strings.Contains(out+err.Error(), "unknown key 999") {
		t.Errorf("granary check ended with %v, and has not reported the key 999:\n%s", err, out)
	}
}

// killDuringMigration kills a node twice while it migrates the bucket index. All nodes must then complete their
// migrations, and list the same buckets as before.
func (c *populatedCluster) killDuringMigration(n *cluster.Node) {
	t := c.t
	for _, message := range []string{"resumed=false", "resumed=true"} {
		awaitLogText(t, n, message)
		t.Must(n.Kill(t.Context()))
		t.Must(n.Start())
	}
	awaitCluster(t, c.Cluster)
	c.writeAndVerify()
	for i, client := range t.Clients(c.Cluster) {
		awaitLogText(t, c.Nodes[i], "the bucket index is migrated")
		buckets := t.Get(client.ListBuckets(t.Context()))
		for _, v := range c.objects {
			name := fmt.Sprint("stock", v.ID)
			if !slices.ContainsFunc(buckets, func(b minio.BucketInfo) bool { return b.Name == name }) {
				t.Fatalf("%s does not list the bucket %s", c.Nodes[i].Name, name)
			}
		}
	}
}

// expectOldBinariesRefuse kills all nodes, so that their logs await replay, and runs older binaries on their
// directories.
func (c *populatedCluster) expectOldBinariesRefuse(binaries ...string) {
	t := c.t
	for _, n := range c.Nodes {
		t.Must(n.Kill(t.Context()))
		t.Command(n, "check")
		before := checksumDataDir(t, n)
		snapshots := t.Get(filepath.Glob(filepath.Join(n.DataDir, "snapshots", "upgrade-*.db")))
		if len(snapshots) == 0 {
			t.Fatalf("%s has no upgrade snapshot", n.Name)
		}
		snapshot := strings.TrimSuffix(filepath.Base(snapshots[0]), ".db")
		for _, binary := range binaries {
			n.SetBinary(binary)
			expectRefusal(t, n, "too old", "server")
			expectRefusal(t, n, "too old", "check")
			expectRefusal(t, n, "too old", "snapshot", "restore", snapshot)
		}
		if !maps.Equal(before, checksumDataDir(t, n)) {
			t.Errorf("the directory of %s has changed", n.Name)
		}
	}
}

// checksumDataDir returns an entry for each path in a node's data directory, with the checksum of a regular file.
func checksumDataDir(t *proctest.T, n *cluster.Node) map[string][sha256.Size]byte {
	sums := map[string][sha256.Size]byte{}
	t.Must(filepath.WalkDir(n.DataDir, func(path string, e fs.DirEntry, err error) error {
		var raw []byte
		if err == nil && e.Type().IsRegular() {
			raw, err = os.ReadFile(path)
		}
		sums[path] = sha256.Sum256(raw)
		return err
	}))
	return sums
}
