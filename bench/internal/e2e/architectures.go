package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
	k2v "granary/core/api/k2v/client"
	"granary/core/s3/auth"
)

const codedBucket = "coded"

// mixedCluster is a cluster whose nodes run builds for two processor architectures.
type mixedCluster struct {
	populatedCluster
	native, foreign string            // the paths of the builds
	coded           []content.Content // the objects in codedBucket
	item            string            // the expected value of the K2V item
}

// runArchitectureScenario checks that builds for two architectures understand each other's messages and files. It
// does nothing without the flag -foreign.
func runArchitectureScenario(ctx context.Context, s *testEnv) {
	if s.foreignBinary == "" {
		return
	}
	s.printHeading("Nodes of two architectures, with encryption at rest")
	c := mixedCluster{native: s.binary, foreign: s.foreignBinary}
	defer func() {
		if c.Cluster != nil {
			c.Close()
		}
	}()

	exercise := func() error {
		return errors.Join(c.writeAndVerify(ctx), c.writeCodedObjects(ctx), c.verifyCodedObjects(ctx),
			c.appendToItem(ctx))
	}
	for _, step := range []struct {
		name string
		run  func() error
	}{
		{"a foreign node creates a cluster, and two native nodes join it",
			func() error { return c.start(ctx, filepath.Join(s.folder, "architectures")) }},
		{"the foreign node verifies checksums", func() error { return c.checkForeignChecksums(ctx) }},
		{"it computes a layout with the code 2+1", func() error {
			return errors.Join(c.EnableErasureCode(ctx), c.SetCodedClass(ctx, codedBucket))
		}},
		{"every node writes objects and a K2V item, and reads those of the others", exercise},
		{"a native node computes another layout", func() error { return c.changeCapacity(ctx, c.Nodes[1]) }},
		{"all nodes are killed, and the other architecture takes over each directory",
			func() error { return c.swapArchitectures(ctx) }},
		{"every node reads the old data, and writes more", exercise},
		{"both architectures decode fragments without any one node", func() error { return c.readDegraded(ctx) }},
		{"the nodes stop cleanly, and both builds find all directories intact",
			func() error { return c.stopAndCheck(ctx) }},
	} {
		if !s.runStep(step.name, step.run) {
			return
		}
	}
}

// start creates a cluster of three nodes, of which the first is foreign, and its buckets.
func (c *mixedCluster) start(ctx context.Context, folder string) error {
	opts := cluster.Options{Binary: c.foreign, Folder: folder, Env: []string{"GRANARY_GC_MAX_REQUEST_DURATION=1m"}}
	key, err := cluster.RunStandalone(ctx, opts, "config", "keygen")
	if err != nil {
		return err
	}
	keyFile := filepath.Join(folder, "encryption.key")
	if err := os.WriteFile(keyFile, []byte(key), 0o600); err != nil {
		return err
	}
	opts.Env = append(opts.Env, "GRANARY_ENCRYPTION_KEY_FILE="+keyFile)
	if c.Cluster, err = cluster.StartFirstNode(ctx, opts, 3); err != nil {
		return err
	}

	opts.Binary = c.native
	if err := errors.Join(c.AddNode(ctx, opts), c.AddNode(ctx, opts), c.CreateDefaultKey(ctx)); err != nil {
		return err
	}
	client, err := c.S3Client(0)
	if err != nil {
		return err
	}
	return errors.Join(client.MakeBucket(ctx, codedBucket, minio.MakeBucketOptions{}),
		client.MakeBucket(ctx, minioBucket, minio.MakeBucketOptions{}))
}

func (c *mixedCluster) checkForeignChecksums(ctx context.Context) error {
	client, err := c.S3Client(0)
	if err != nil {
		return err
	}
	return checkObjectFeatures(ctx, client)
}

// writeCodedObjects writes an object through each node, and waits until only its fragments are stored.
func (c *mixedCluster) writeCodedObjects(ctx context.Context) error {
	clients, err := allClients(c.Cluster)
	if err != nil {
		return err
	}
	for _, client := range clients {
		v := content.Content{ID: uint64(1000 + len(c.coded)), Size: 1<<20 + 1}
		_, err := client.PutObject(ctx, codedBucket, fmt.Sprint(v.ID), v.Reader(), v.Size, "", "",
			minio.PutObjectOptions{})
		if err != nil {
			return err
		}
		if err := c.WaitFragments(ctx, cluster.FullBlocks(v.Bytes()), time.Minute); err != nil {
			return err
		}
		c.coded = append(c.coded, v)
	}
	return nil
}

// verifyCodedObjects reads every coded object through each running node.
func (c *mixedCluster) verifyCodedObjects(ctx context.Context) error {
	clients, err := allClients(c.Cluster)
	if err != nil {
		return err
	}
	for i, n := range c.Nodes {
		if !n.Running() {
			continue
		}
		for _, v := range c.coded {
			if err := expectObject(ctx, clients[i], codedBucket, fmt.Sprint(v.ID), v); err != nil {
				return fmt.Errorf("%s: %w", n.Name, err)
			}
		}
	}
	return nil
}

// appendToItem appends the name of each node to a K2V item. The write uses a causality token from another node.
func (c *mixedCluster) appendToItem(ctx context.Context) error {
	clientOf := func(n *cluster.Node) *k2v.Client {
		return &k2v.Client{
			HTTP:     http.DefaultClient,
			Endpoint: "http://" + n.K2V,
			Bucket:   minioBucket,
			Now:      time.Now,
			Region:   cluster.Region,
			Key:      auth.KeyID(c.Key.ID),
			Secret:   auth.Secret(c.Key.Secret),
		}
	}
	for i, writer := range c.Nodes {
		reader := c.Nodes[(i+1)%len(c.Nodes)]
		item, err := clientOf(reader).Read(ctx, "nodes", "names")
		if err != nil && !errors.Is(err, k2v.ErrNoSuchItem) {
			return err
		}
		if got := string(slices.Concat(item.Values...)); got != c.item {
			return fmt.Errorf("the item is %q on %s, want %q", got, reader.Name, c.item)
		}
		c.item += writer.Name
		if _, err := clientOf(writer).Insert(ctx, "nodes", "names", item.Token, k2v.Value(c.item)); err != nil {
			return err
		}
	}
	return nil
}

// changeCapacity applies a layout in which a node has a new capacity.
func (c *mixedCluster) changeCapacity(ctx context.Context, n *cluster.Node) error {
	if _, err := n.RunCommand(ctx, "layout", "assign", n.Name, "--capacity", "1G"); err != nil {
		return err
	}
	if _, err := n.RunCommand(ctx, "layout", "apply", "--confirm", "usable_capacity_reduced"); err != nil {
		return err
	}
	return c.WaitLayoutStable(ctx)
}

// swapArchitectures kills all nodes, so that their logs await replay, and starts each with the other build.
func (c *mixedCluster) swapArchitectures(ctx context.Context) error {
	if err := c.Close(); err != nil {
		return err
	}
	for _, n := range c.Nodes {
		if n.Binary() == c.native {
			n.SetBinary(c.foreign)
		} else {
			n.SetBinary(c.native)
		}
		if err := n.Start(); err != nil {
			return err
		}
	}
	return errors.Join(c.WaitReady(ctx), c.WaitConnected(ctx))
}

// readDegraded reads the coded objects while each node in turn is down, so that every pair of fragments is used.
func (c *mixedCluster) readDegraded(ctx context.Context) error {
	for _, n := range c.Nodes {
		if err := errors.Join(n.Kill(ctx), c.verifyCodedObjects(ctx)); err != nil {
			return err
		}
		if err := errors.Join(n.Start(), c.WaitReady(ctx), c.WaitConnected(ctx)); err != nil {
			return err
		}
	}
	return nil
}

// stopAndCheck stops the nodes, and lets both builds verify the metadata and the blocks of each.
func (c *mixedCluster) stopAndCheck(ctx context.Context) error {
	if err := c.Stop(ctx); err != nil {
		return err
	}
	for _, n := range c.Nodes {
		if packs, _ := filepath.Glob(n.DataDir + "/blocks/packs/*.pack"); len(packs) == 0 && suitsPacks(n.DataDir) {
			return fmt.Errorf("%s has no packs", n.Name)
		}
		for _, binary := range []string{c.native, c.foreign} {
			n.SetBinary(binary)
			if out, err := n.RunCommand(ctx, "check", "--blocks"); err != nil {
				return fmt.Errorf("%w\n%s", err, out)
			}
		}
	}
	return nil
}

// suitsPacks reports whether a path is on ext4 or XFS.
func suitsPacks(path string) bool {
	const ext4, xfs = 0xef53, 0x58465342
	var stat syscall.Statfs_t
	return syscall.Statfs(path, &stat) == nil && (stat.Type == ext4 || stat.Type == xfs)
}
