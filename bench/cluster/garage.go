package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/minio/minio-go/v7"

	"granary/netsim/loopback"
)

// garageConfig uses Garage's defaults, except that it can enable fsync to match granary.
const garageConfig = `metadata_dir = "%[1]s/meta"
data_dir = "%[1]s/data"
metadata_fsync = %[8]t
data_fsync = %[8]t
replication_factor = %[2]d
rpc_bind_addr = %[3]q
rpc_public_addr = %[3]q
rpc_secret = %[4]q

[s3_api]
s3_region = %[5]q
api_bind_addr = %[6]q

[admin]
api_bind_addr = %[7]q
admin_token = %[4]q
`

// GarageCluster is a cluster of Garage 2 nodes, used for comparison with granary. Clients, resource usage and
// signals work as for a granary Cluster, and Node.RunCommand runs Garage commands.
type GarageCluster struct {
	Cluster
	Admin string // URL of the admin API of one node
	Token string // token for the admin API
}

// StartGarage starts Garage nodes, each in its own zone and with a full replica of the data, and creates an
// access key. o.Binary is the path of the garage binary.
func StartGarage(ctx context.Context, o Options, nodes int) (*GarageCluster, error) {
	ports, err := loopback.Reserve(3 * nodes)
	if err != nil {
		return nil, err
	}
	var specs []NodeSpec
	for i := range nodes {
		name := fmt.Sprint("garage", i+1)
		specs = append(specs, NodeSpec{Name: name, Zone: name, S3: ports[3*i], Peers: ports[3*i+1], K2V: ports[3*i+2]})
	}
	return startGarageFromSpecs(ctx, o, specs, nil)
}

// startGarageFromSpecs implements StartGarage, by default with one replica per zone. dial is as in Cluster.
func startGarageFromSpecs(ctx context.Context, o Options, specs []NodeSpec, dial dialFunc) (*GarageCluster, error) {
	ctx, cancel := context.WithTimeout(ctx, 4*readyTimeout)
	defer cancel()
	g := &GarageCluster{Token: randomHex(32)}
	g.Key = AccessKey{ID: "GK" + randomHex(12), Secret: randomHex(32)}
	g.dial = dial
	zones := map[string]bool{}
	for _, spec := range specs {
		zones[spec.Zone] = true
	}
	err := os.MkdirAll(o.Folder, 0o700)
	for len(g.Nodes) < len(specs) && err == nil {
		err = g.addNode(ctx, o, specs[len(g.Nodes)], cmp.Or(o.Replicas, len(zones)))
	}
	if err == nil {
		err = g.finishSetup(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, g.Close())
	}
	return g, nil
}

func randomHex(bytes int) string {
	b := make([]byte, bytes)
	rand.Read(b)
	return fmt.Sprintf("%x", b)
}

// ResumeGarage starts a single node on the data that StartGarage has left in o.Folder, without waiting for it.
func ResumeGarage(o Options, key AccessKey) (*Cluster, error) {
	n, err := newNode(o, "garage1", "garage1")
	if err != nil {
		return nil, err
	}
	g := &GarageCluster{Cluster: Cluster{Key: key}, Token: randomHex(32)}
	return &g.Cluster, g.startNode(o, n, 1)
}

// startNode writes the configuration of a node, starts it, and appends it to g.Nodes.
func (g *GarageCluster) startNode(o Options, n *Node, replicas int) error {
	ports, err := loopback.Reserve(1)
	if err != nil {
		return err
	}
	g.Admin = "http://" + ports[0]
	config := fmt.Appendf(nil, garageConfig, n.DataDir, replicas, n.Peers, g.Token, Region, n.S3, ports[0],
		!o.GarageNoSync)
	if o.GarageConsistency != "" {
		config = fmt.Appendf(nil, "consistency_mode = %q\n%s", o.GarageConsistency, config)
	}
	if o.GarageK2V {
		config = fmt.Appendf(config, "\n[k2v_api]\napi_bind_addr = %q\n", n.K2V)
	}
	if o.GarageWeb != "" {
		config = fmt.Appendf(config, "\n[s3_web]\nbind_addr = %q\nroot_domain = \".web.localhost\"\n", o.GarageWeb)
	}
	if err := os.WriteFile(n.DataDir+".toml", config, 0o600); err != nil {
		return err
	}
	n.Setenv("GARAGE_CONFIG_FILE=" + n.DataDir + ".toml")
	n.Setenv("RUST_LOG=warn") // by default Garage logs every request
	g.Nodes = append(g.Nodes, n)
	return n.StartProcess("server")
}

// addNode starts a Garage node, connects the other nodes to it, and assigns it a zone and capacity in the
// staged layout.
func (g *GarageCluster) addNode(ctx context.Context, o Options, spec NodeSpec, replicas int) error {
	n, others := o.PrepareNode(spec), g.Nodes
	if err := g.startNode(o, n, replicas); err != nil {
		return err
	}
	if err := n.retryCommand(ctx, "status"); err != nil {
		return err
	}
	address, err := n.RunCommand(ctx, "node", "id", "-q")
	if err != nil {
		return err
	}
	for _, other := range others {
		if err := other.retryCommand(ctx, "node", "connect", strings.TrimSpace(address)); err != nil {
			return err
		}
	}
	id, _, _ := strings.Cut(address, "@")
	role := "--capacity=100G"
	if spec.Gateway {
		role = "--gateway"
	}
	return g.Nodes[0].retryCommand(ctx, "layout", "assign", "-z", n.Zone, role, id)
}

// finishSetup applies the layout, imports the access key, and waits until all nodes accept it.
func (g *GarageCluster) finishSetup(ctx context.Context) error {
	for _, args := range [][]string{
		{"layout", "apply", "--version", "1"},
		{"key", "import", "--yes", "-n", "bench", g.Key.ID, g.Key.Secret},
		{"key", "allow", "--create-bucket", g.Key.ID},
	} {
		if err := g.Nodes[0].retryCommand(ctx, args...); err != nil {
			return err
		}
	}
	for i, n := range g.Nodes {
		client, err := g.S3Client(i)
		if err == nil {
			err = n.awaitCondition(ctx, "serve", func() error { return listBuckets(ctx, client) })
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func listBuckets(ctx context.Context, client *minio.Core) error {
	_, err := client.ListBuckets(ctx)
	return err
}

// retryCommand repeats a CLI command on the node until it succeeds, the context ends or the node exits.
func (n *Node) retryCommand(ctx context.Context, args ...string) error {
	return n.awaitCondition(ctx, "accept a command", func() error { _, err := n.RunCommand(ctx, args...); return err })
}
