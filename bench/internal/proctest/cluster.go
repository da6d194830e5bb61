package proctest

import (
	"encoding/json"
	"os"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
)

// Options returns the options for a new cluster of the binary under test. env has the form KEY=value.
func (t *T) Options(env ...string) cluster.Options {
	return cluster.Options{Binary: t.Binary, Folder: t.Get(os.MkdirTemp(t.Dir, "")), Env: env}
}

// Own takes the results of a function that starts a cluster, and closes that cluster when the test ends.
func (t *T) Own[C interface{ Close() error }](c C, err error) C {
	t.Helper()
	t.Must(err)
	t.Cleanup(func() { t.Check(c.Close()) })
	return c
}

// StartThreeNodes starts a cluster of three zones, which lasts until the test ends.
func (t *T) StartThreeNodes(o cluster.Options) *cluster.Cluster {
	t.Helper()
	return t.Own(cluster.StartThreeNodes(t.ctx, o))
}

// StartDev starts a single node with --dev, which lasts until the test ends.
func (t *T) StartDev(o cluster.Options) *cluster.Cluster {
	t.Helper()
	c, _, err := cluster.StartDev(t.ctx, o)
	return t.Own(c, err)
}

// Clients returns an S3 client for each node.
func (t *T) Clients(c *cluster.Cluster) (clients []*minio.Core) {
	for i := range c.Nodes {
		clients = append(clients, t.Get(c.S3Client(i)))
	}
	return clients
}

// Command runs a granary command that must succeed, and returns its standard output.
func (t *T) Command(n *cluster.Node, args ...string) string {
	t.Helper()
	out, err := n.RunCommand(t.ctx, args...)
	if err != nil {
		t.Fatalf("%s: %v\n%s", n.Name, err, out)
	}
	return out
}

// Query runs a granary command with --json. It returns errors, so that Eventually can repeat it.
func (t *T) Query[V any](n *cluster.Node, args ...string) (answer V, err error) {
	out, err := n.RunCommand(t.ctx, append(args, "--json")...)
	if err == nil {
		err = json.Unmarshal([]byte(out), &answer)
	}
	return answer, err
}
