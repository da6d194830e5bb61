package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"granary/bench/parallel"
	"granary/core/api/admin"
	"granary/core/api/admin/statusapi"
)

// Region is the S3 region of every test cluster.
const Region = "us-east-1"

// Options configures the processes of a cluster. Binary and Folder are required.
type Options struct {
	Binary string   // path of granary
	Folder string   // empty directory for data and logs; created if missing, and not removed by Close
	Env    []string // added to the environment of every process, as KEY=value

	// LogFolder is an existing directory for the logs, if they should not be in Folder.
	LogFolder string
	// Cgroup, if not empty, is the directory of the Linux control group in which the servers run.
	Cgroup string
	// Replicas, if not 0, replaces the default of a cluster that is started from specs: three for granary, and one per
	// zone for Garage. It must be at least 2.
	Replicas int
	// Code is the erasure code of a granary cluster that is started from specs, such as "2+1". Replicas must be its
	// number of fragments.
	Code string
	// Capacity, if not 0, is the capacity in bytes of the granary nodes that are started from specs.
	Capacity uint64
	// GarageNoSync keeps Garage's default of acknowledging writes without an fsync.
	GarageNoSync bool
	// GarageK2V enables Garage's K2V API, which not every build has.
	GarageK2V bool
	// GarageWeb, if not empty, is the address at which a single Garage node serves BUCKET.web.localhost.
	GarageWeb string
	// GarageConsistency is Garage's consistency_mode, or empty for its default.
	GarageConsistency string
	// MinIOOwnDrives means that each node's directory is a mount point, so a MinIO cluster needs no test mode.
	MinIOOwnDrives bool
	// MinIOTLS makes MinIO use TLS. It has one port, so that applies to its clients as well as between its nodes. An
	// Emulator does not support it.
	MinIOTLS bool
}

// AccessKey is an access key that may create buckets.
type AccessKey struct{ ID, Secret string }

// Cluster is a set of running node processes. It is not safe for concurrent use.
type Cluster struct {
	Nodes    []*Node
	Key      AccessKey
	SourceIP net.IP // local address for new clients; nil means any

	dial dialFunc // nil for plain TCP in this process's network
}

// dialFunc connects to an address of a node, for example from that node's network namespace.
type dialFunc func(node int, address string) (net.Conn, error)

// StartDev starts a single node with --dev, waits until it is ready, and returns the startup time.
func StartDev(ctx context.Context, o Options) (*Cluster, time.Duration, error) {
	n, err := newNode(o, "dev", "")
	if err != nil {
		return nil, 0, err
	}
	c := &Cluster{Nodes: []*Node{n}}
	took, err := n.Restart(ctx)
	if err == nil {
		c.Key, err = n.devKey()
	}
	if err != nil {
		return nil, 0, errors.Join(err, c.Close())
	}
	return c, took, nil
}

// devKey reads the access key that a --dev node stores in its data directory.
func (n *Node) devKey() (AccessKey, error) {
	var k struct {
		ID     string `json:"key_id"`
		Secret string `json:"secret"`
	}
	raw, err := os.ReadFile(n.DataDir + "/dev.json")
	if err == nil {
		err = json.Unmarshal(raw, &k)
	}
	return AccessKey(k), err
}

// StartThreeNodes creates a cluster of three nodes in three zones as an operator would: it runs init on one node
// and join on the other two, and creates an access key.
func StartThreeNodes(ctx context.Context, o Options) (*Cluster, error) {
	c, err := StartFirstNode(ctx, o, 3)
	if err != nil {
		return nil, err
	}
	err = c.AddNode(ctx, o)
	if err == nil {
		err = c.AddNode(ctx, o)
	}
	if err == nil {
		err = c.CreateDefaultKey(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// StartFirstNode starts the first node of a new cluster. Unless replicas is 1, the node waits for others to join before
// it serves requests.
func StartFirstNode(ctx context.Context, o Options, replicas int) (*Cluster, error) {
	n, err := newNode(o, "node1", "zone1")
	if err != nil {
		return nil, err
	}
	c := &Cluster{Nodes: []*Node{n}}
	if err := n.Init(ctx, replicas); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// Resume starts a single node on the data that StartFirstNode has left in o.Folder, without waiting for it.
func Resume(o Options, key AccessKey) (*Cluster, error) {
	n, err := newNode(o, "node1", "zone1")
	if err != nil {
		return nil, err
	}
	return &Cluster{Nodes: []*Node{n}, Key: key}, n.Start()
}

// StartWithoutCluster starts a node that waits for granary init. key is the access key that its cluster will have.
func StartWithoutCluster(ctx context.Context, o Options, key AccessKey) (*Cluster, error) {
	c, err := Resume(o, key)
	if err != nil {
		return nil, err
	}
	if err := c.Nodes[0].WaitAdmin(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// WaitAdmin waits until the node's admin API reports its status, which it does without a cluster too.
func (n *Node) WaitAdmin(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	return n.awaitCondition(ctx, "serve its admin API", func() error {
		return admin.GetStatus.Call(ctx, n.AdminClient(readyTimeout), statusapi.StatusQuery{Brief: true}, nil)
	})
}

// Init starts the node with "granary init" and waits until it prints a join token. With one replica it prints
// none, so Init waits until it is ready.
func (n *Node) Init(ctx context.Context, replicas int) error {
	if err := n.StartProcess("init", "--replicas", fmt.Sprint(replicas), "--zone", n.Zone); err != nil {
		return err
	}
	if replicas == 1 {
		return n.WaitReady(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	return n.awaitCondition(ctx, "create a cluster", func() error { _, err := n.printedJoinTokens(); return err })
}

var tokenPattern = regexp.MustCompile(`granary-join-[A-Za-z0-9_-]+`)

// printedJoinTokens returns the join tokens that the node has printed.
func (n *Node) printedJoinTokens() ([]string, error) {
	raw, err := os.ReadFile(n.LogFile)
	if err != nil {
		return nil, err
	}
	found := tokenPattern.FindAllString(string(raw), -1)
	if len(found) == 0 {
		return nil, errors.New("no join token in its output")
	}
	return found, nil
}

// NodeSpec describes a node with explicit addresses. Nodes created without one listen on free loopback ports.
type NodeSpec struct {
	Name, Zone string
	S3, Peers  string   // listen addresses, as host:port
	K2V        string   // listen address, as host:port; empty disables K2V
	Gateway    bool     // the node stores no data
	Prefix     []string // prepended to every command line of the node, for example to enter its network namespace
}

// StartFromSpecs creates a cluster from the given node specs, and an access key. The first node initializes the
// cluster. Unless o.Replicas is set, there are three replicas, and the storage nodes must span at least three zones.
func StartFromSpecs(ctx context.Context, o Options, specs []NodeSpec) (*Cluster, error) {
	if err := os.MkdirAll(o.Folder, 0o700); err != nil {
		return nil, err
	}
	c := &Cluster{}
	err := c.startNodes(ctx, o, specs)
	if err == nil {
		err = c.CreateDefaultKey(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// startNodes starts the nodes one at a time and applies a layout that includes all of them.
func (c *Cluster) startNodes(ctx context.Context, o Options, specs []NodeSpec) error {
	layoutFlags, applyFlags := []string{"--replicas", "3", "--min-zones", "3"}, []string(nil)
	if o.Replicas != 0 {
		layoutFlags = []string{"--replicas", fmt.Sprint(o.Replicas), "--zones", fmt.Sprint(countStorageZones(specs))}
		applyFlags = []string{"--yes"}
	}
	if o.Code != "" {
		layoutFlags = append(layoutFlags, "--code", o.Code, "--confirm", "no_spare_fragment")
	}

	for i, p := range specs {
		n := o.PrepareNode(p)
		args := append([]string{"init", "--zone", p.Zone}, layoutFlags...)
		member := func() error { _, err := n.printedJoinTokens(); return err }
		if i > 0 {
			token, err := c.JoinToken(ctx, i-1)
			if err != nil {
				return err
			}
			args = []string{"join", token, "--zone", p.Zone}
			member = func() error { return n.checkMember(ctx) }
		}
		if p.Gateway {
			args = append(args, "--gateway")
		} else if o.Capacity != 0 {
			args = append(args, "--capacity", fmt.Sprint(o.Capacity))
		}
		c.Nodes = append(c.Nodes, n)
		if err := n.StartProcess(args...); err != nil {
			return err
		}
		if err := n.awaitCondition(ctx, "become a member", member); err != nil {
			return err
		}
	}
	if err := c.WaitReady(ctx); err != nil {
		return err
	}
	// The initial layout was created as soon as enough zones were present, so a second one is needed for the
	// later nodes. Applying it fails until the first node sees all others online.
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	return c.Nodes[0].awaitCondition(ctx, "apply the layout", func() error {
		_, err := c.Nodes[0].RunCommand(ctx, append([]string{"layout", "apply"}, applyFlags...)...)
		return err
	})
}

func countStorageZones(specs []NodeSpec) int {
	zones := map[string]bool{}
	for _, spec := range specs {
		if !spec.Gateway {
			zones[spec.Zone] = true
		}
	}
	return len(zones)
}

// AddNode starts a node in a new zone and joins it to the cluster with a token from the first node.
func (c *Cluster) AddNode(ctx context.Context, o Options) error {
	index := len(c.Nodes) + 1
	n, err := newNode(o, fmt.Sprint("node", index), fmt.Sprint("zone", index))
	if err != nil {
		return err
	}
	token, err := c.JoinToken(ctx, index-2)
	if err != nil {
		return err
	}
	c.Nodes = append(c.Nodes, n)
	if err := n.StartProcess("join", token, "--zone", n.Zone); err != nil {
		return err
	}
	return n.awaitCondition(ctx, "join", func() error { return n.checkMember(ctx) })
}

// WipeAndRejoin wipes a node's data directory except for its node key, and any data key that encrypts it. It then joins
// the node again with a token from the first node.
func (c *Cluster) WipeAndRejoin(ctx context.Context, n *Node) error {
	if err := n.Kill(ctx); err != nil {
		return err
	}
	entries, err := os.ReadDir(n.DataDir)
	for _, e := range entries {
		if e.Name() != "node.key" && e.Name() != "ENCRYPTION" {
			err = errors.Join(err, os.RemoveAll(filepath.Join(n.DataDir, e.Name())))
		}
	}
	if err != nil {
		return err
	}
	token, err := c.JoinToken(ctx, len(c.Nodes))
	if err != nil {
		return err
	}
	if err := n.StartProcess("join", token, "--zone", n.Zone); err != nil {
		return err
	}
	return n.WaitReady(ctx)
}

// JoinToken returns the join token with the given index from the first node's output, or creates a new token
// if the node printed fewer.
func (c *Cluster) JoinToken(ctx context.Context, index int) (string, error) {
	first := c.Nodes[0]
	found, err := first.printedJoinTokens()
	if err != nil {
		return "", err
	}
	if index < len(found) {
		return found[index], nil
	}
	out, err := first.RunCommand(ctx, "node", "invite")
	if err != nil {
		return "", err
	}
	token := tokenPattern.FindString(out)
	if token == "" {
		return "", fmt.Errorf("granary node invite printed no token: %q", out)
	}
	return token, nil
}

// RunStandalone runs a command to completion on a node that belongs to no cluster, and returns its standard
// output.
func RunStandalone(ctx context.Context, o Options, args ...string) (string, error) {
	n, err := newNode(o, "outsider", "")
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	return n.RunCommand(ctx, args...)
}

// checkMember returns nil if the node belongs to a cluster, even one that is still waiting for more nodes.
func (n *Node) checkMember(ctx context.Context) error {
	err := n.CheckReady(ctx)
	if errors.Is(err, errNotReady) && !strings.Contains(err.Error(), "no cluster") {
		return nil
	}
	return err
}

// WaitReady waits until every node is ready to serve requests.
func (c *Cluster) WaitReady(ctx context.Context) error {
	for _, n := range c.Nodes {
		if err := n.WaitReady(ctx); err != nil {
			return err
		}
	}
	return nil
}

// WaitConnected polls the status of all nodes until each is connected to all others.
func (c *Cluster) WaitConnected(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	for _, n := range c.Nodes {
		err := n.awaitCondition(ctx, "connect to all others", func() error { return n.checkConnected(ctx) })
		if err != nil {
			return err
		}
	}
	return nil
}

// WaitLayoutStable waits until every node has completed the migration to the latest layout.
func (c *Cluster) WaitLayoutStable(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stableTimeout)
	defer cancel()
	for _, n := range c.Nodes {
		if err := Poll(ctx, time.Second, func() error { return n.CheckLayoutStable(ctx) }); err != nil {
			return err
		}
	}
	return nil
}

// CreateDefaultKey waits until the cluster is ready and creates a key that may create buckets and enable object lock.
func (c *Cluster) CreateDefaultKey(ctx context.Context) error {
	if err := c.WaitReady(ctx); err != nil {
		return err
	}
	key, err := c.Nodes[0].CreateKey(ctx, "bench", "--create-buckets", "--enable-object-lock")
	c.Key = key
	return err
}

// CreateKey creates an access key by running "granary key create" with the given flags.
func (n *Node) CreateKey(ctx context.Context, name string, flags ...string) (AccessKey, error) {
	out, err := n.RunCommand(ctx, append([]string{"key", "create", name, "--show-secret", "--json"}, flags...)...)
	if err != nil {
		return AccessKey{}, err
	}
	var key struct{ ID, Secret string }
	if err := json.Unmarshal([]byte(out), &key); err != nil || key.ID == "" || key.Secret == "" {
		return AccessKey{}, fmt.Errorf("granary key create printed %q: %w", out, err)
	}
	return AccessKey(key), nil
}

// Usage returns the total CPU time and memory of all node processes, which must be running.
func (c *Cluster) Usage() (ResourceUsage, error) {
	var sum ResourceUsage
	for _, n := range c.Nodes {
		u, err := n.Usage()
		if err != nil {
			return sum, err
		}
		sum.CPU += u.CPU
		sum.PeakRSS += u.PeakRSS
		sum.RSS += u.RSS
		sum.Anon += u.Anon
	}
	return sum, nil
}

// Stop stops all nodes concurrently, and returns an error if any does not exit cleanly.
func (c *Cluster) Stop(ctx context.Context) error {
	return parallel.All(len(c.Nodes), func(i int) error { return c.Nodes[i].Stop(ctx) })
}

// Close kills all processes that are still running.
func (c *Cluster) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	var errs []error
	for _, n := range c.Nodes {
		errs = append(errs, n.Kill(ctx))
	}
	return errors.Join(errs...)
}
