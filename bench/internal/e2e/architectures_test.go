package e2e

import (
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/proctest"
	k2v "granary/core/api/k2v/client"
	"granary/core/s3/auth"
)

var foreignBinary = flag.String("foreign", "", "`path` of a script that runs a build for another architecture")

const codedBucket = "coded"

// mixedCluster is a cluster whose nodes run builds for two processor architectures.
type mixedCluster struct {
	populatedCluster
	native, foreign string            // the paths of the builds
	coded           []content.Content // the objects in codedBucket
	item            string            // the expected value of the K2V item
}

// TestArchitectures checks that builds for two architectures understand each other's messages and files, with
// encryption at rest.
func TestArchitectures(test *testing.T) {
	t := proctest.StartParallel(test)
	if *foreignBinary == "" {
		t.Skip("needs -foreign; check-arm64.sh runs it")
	}
	ctx := t.Context()
	c := startMixedCluster(t)
	client := t.Get(c.S3Client(0))
	makeBucket(t, client, codedBucket)
	makeBucket(t, client, minioBucket)

	t.Log("the foreign node verifies checksums, and computes a layout with the code 2+1")
	checkObjectFeatures(t, client)
	t.Must(c.EnableErasureCode(ctx))
	t.Must(c.SetCodedClass(ctx, codedBucket))
	c.exercise()

	t.Log("a native node computes another layout")
	changeCapacity(t, c.Nodes[1])
	t.Must(c.WaitLayoutStable(ctx))

	t.Log("all nodes are killed, so that their logs await replay, and the other architecture takes over")
	t.Must(c.Close())
	for _, n := range c.Nodes {
		n.SetBinary(map[string]string{c.native: c.foreign, c.foreign: c.native}[n.Binary()])
		t.Must(n.Start())
	}
	awaitCluster(t, c.Cluster)
	c.exercise()

	t.Log("both architectures decode every pair of fragments")
	for _, n := range c.Nodes {
		t.Must(n.Kill(ctx))
		c.verifyCodedObjects()
		t.Must(n.Start())
		awaitCluster(t, c.Cluster)
	}

	t.Log("the nodes stop cleanly, and both builds find all directories intact")
	t.Must(c.Stop(ctx))
	for _, n := range c.Nodes {
		if packs, _ := filepath.Glob(n.DataDir + "/blocks/packs/*.pack"); len(packs) == 0 && suitsPacks(n.DataDir) {
			t.Errorf("%s has no packs", n.Name)
		}
		for _, binary := range []string{c.native, c.foreign} {
			n.SetBinary(binary)
			t.Command(n, "check", "--blocks")
		}
	}
}

// startMixedCluster creates a cluster of three nodes, of which the first is foreign.
func startMixedCluster(t *proctest.T) *mixedCluster {
	c := &mixedCluster{native: t.Binary, foreign: t.Get(filepath.Abs(*foreignBinary))}
	ctx, opts := t.Context(), t.Options("GRANARY_GC_MAX_REQUEST_DURATION=1m")
	opts.Binary = c.foreign
	keyFile := filepath.Join(t.Dir, "encryption.key")
	t.Must(os.WriteFile(keyFile, []byte(t.Get(cluster.RunStandalone(ctx, opts, "config", "keygen"))), 0o600))
	opts.Env = append(opts.Env, "GRANARY_ENCRYPTION_KEY_FILE="+keyFile)
	c.populatedCluster = populatedCluster{Cluster: t.Own(cluster.StartFirstNode(ctx, opts, 3)), t: t}

	opts.Binary = c.native
	t.Must(c.AddNode(ctx, opts))
	t.Must(c.AddNode(ctx, opts))
	t.Must(c.CreateDefaultKey(ctx))
	return c
}

// exercise lets every node write objects and a K2V item, and read those of the others.
func (c *mixedCluster) exercise() {
	c.writeAndVerify()
	for _, client := range c.t.Clients(c.Cluster) {
		v := content.Content{ID: uint64(1000 + len(c.coded)), Size: 1<<20 + 1}
		putObject(c.t, client, codedBucket, fmt.Sprint(v.ID), v)
		c.t.Must(c.WaitFragments(c.t.Context(), cluster.FullBlocks(v.Bytes()), time.Minute))
		c.coded = append(c.coded, v)
	}
	c.verifyCodedObjects()
	c.appendToItem()
}

// verifyCodedObjects reads every coded object through each running node.
func (c *mixedCluster) verifyCodedObjects() {
	for i, client := range c.t.Clients(c.Cluster) {
		if !c.Nodes[i].Running() {
			continue
		}
		for _, v := range c.coded {
			expectObject(c.t, client, codedBucket, fmt.Sprint(v.ID), v)
		}
	}
}

// appendToItem appends the name of each node to a K2V item. The write uses a causality token from another node.
func (c *mixedCluster) appendToItem() {
	t := c.t
	for i, writer := range c.Nodes {
		reader := c.Nodes[(i+1)%len(c.Nodes)]
		item, err := newK2VClient(reader, minioBucket, c.Key).Read(t.Context(), "nodes", "names")
		if !errors.Is(err, k2v.ErrNoSuchItem) {
			t.Must(err)
		}
		if got := string(slices.Concat(item.Values...)); got != c.item {
			t.Fatalf("the item is %q on %s, want %q", got, reader.Name, c.item)
		}
		c.item += writer.Name
		client := newK2VClient(writer, minioBucket, c.Key)
		t.Get(client.Insert(t.Context(), "nodes", "names", item.Token, k2v.Value(c.item)))
	}
}

func newK2VClient(n *cluster.Node, bucket string, key cluster.AccessKey) *k2v.Client {
	return &k2v.Client{
		HTTP:     http.DefaultClient,
		Endpoint: "http://" + n.K2V,
		Bucket:   bucket,
		Now:      time.Now,
		Region:   cluster.Region,
		Key:      auth.KeyID(key.ID),
		Secret:   auth.Secret(key.Secret),
	}
}

// suitsPacks reports whether a path is on ext4 or XFS.
func suitsPacks(path string) bool {
	const ext4, xfs = 0xef53, 0x58465342
	var stat syscall.Statfs_t
	return syscall.Statfs(path, &stat) == nil && (stat.Type == ext4 || stat.Type == xfs)
}
