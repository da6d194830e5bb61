package e2e

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/proctest"
	"granary/netsim/loopback"
)

// restartedNode runs granary node restart at the first node of a cluster.
type restartedNode struct {
	*cluster.Node
	t     *proctest.T
	c     *populatedCluster
	admin string // host:port
}

// checkNodeRestart tests granary node restart in a cluster that starts on a release, so that it can return to it.
func checkNodeRestart(t *proctest.T, release string) {
	c := startRelease(t, release)
	n := restartedNode{Node: c.Nodes[0], t: t, c: c, admin: t.Get(loopback.Reserve(1))[0]}
	n.prepare()
	c.writeAndVerify()

	t.Log("it restarts into this build")
	n.install(t.Binary)
	n.restart()
	c.writeAndVerify()

	t.Log("a restart fails no request of a client that never retries")
	n.restartUnderLoad()
	c.writeAndVerify()

	t.Log("it swaps the addresses of S3 and K2V, for which it must close both sockets before it opens one")
	n.S3, n.K2V = n.K2V, n.S3
	n.saveAddresses()
	n.restart()
	c.writeAndVerify()

	t.Log("it warns a load balancer, and restarts into the release")
	n.install(release)
	n.restartBehindBalancer()
	c.writeAndVerify()
}

// prepare gives the node its own copy of the binary, and moves its addresses from the environment, which a restart
// keeps, to the configuration file.
func (n *restartedNode) prepare() {
	n.Setenv("GRANARY_ADMIN_LISTEN=" + n.admin)
	n.Unsetenv("GRANARY_S3_LISTEN")
	n.Unsetenv("GRANARY_K2V_LISTEN")

	t, shared := n.t, n.Binary()
	n.SetBinary(n.DataDir + "-granary")
	n.install(shared)
	t.Must(n.Stop(t.Context()))
	n.saveAddresses()
	t.Get(n.Restart(t.Context()))
	t.Must(n.c.WaitConnected(t.Context()))
}

// install replaces the node's binary, as a package manager does. A child process writes the copy: if this process did,
// a concurrent fork could hold it open, and executing it would fail with ETXTBSY.
func (n *restartedNode) install(binary string) { runProgram(n.t, "install", binary, n.Binary()) }

func (n *restartedNode) saveAddresses() {
	path := filepath.Join(n.DataDir, "granary.toml")
	text := regexp.MustCompile(`\[(s3|k2v)\]\n(\w.*\n)*`).ReplaceAll(n.t.Get(os.ReadFile(path)), nil)
	n.t.Must(os.WriteFile(path, fmt.Appendf(text, "\n[s3]\nlisten = %q\n[k2v]\nlisten = %q\n", n.S3, n.K2V), 0o600))
}

func (n *restartedNode) restart() {
	n.t.Command(n.Node, "node", "restart", "--wait", "2m")
	n.t.Must(n.c.WaitConnected(n.t.Context()))
}

// restartUnderLoad writes and reads through the restarting node. Each request has its own connection, because closing
// an idle one can always cross a request.
func (n *restartedNode) restartUnderLoad() {
	client := n.t.Get(minio.NewCore(n.S3, &minio.Options{
		Creds:      credentials.NewStaticV4(n.c.Key.ID, n.c.Key.Secret, ""),
		Region:     cluster.Region,
		Transport:  &http.Transport{DisableKeepAlives: true},
		MaxRetries: 1,
	}))
	makeBucket(n.t, client, "restart")
	v := content.Content{Size: 50_000}
	repeatDuring(n.t, 20*time.Millisecond, func() error {
		v.ID++
		return writeAndReadBack(n.t.Context(), client, "restart", "key", v)
	}, n.restart)
}

// restartBehindBalancer probes an idle node every second. It must report three times that it is stopping, the default
// threshold of HAProxy and Kubernetes.
func (n *restartedNode) restartBehindBalancer() {
	warnings := 0
	probe := func() error {
		if resp, err := http.Get("http://" + n.admin + "/readyz"); err == nil {
			text, _ := io.ReadAll(resp.Body)
			resp.Body.Close()
			if resp.StatusCode == http.StatusServiceUnavailable && bytes.Contains(text, []byte("stopping")) {
				warnings++
			}
		}
		return nil
	}
	n.t.Must(probe())
	repeatDuring(n.t, time.Second, probe, n.restart)
	if warnings < 3 {
		n.t.Errorf("only %d probes found the node stopping", warnings)
	}
}
