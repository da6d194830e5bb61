package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/netsim/loopback"
)

// restartedNode runs granary node restart at the first node of a cluster.
type restartedNode struct {
	*cluster.Node
	c     *populatedCluster
	admin string // host:port
}

// runRestartSteps tests granary node restart in a cluster that starts on a release, so that it can return to it.
func runRestartSteps(ctx context.Context, s *testEnv, r release, releaseBinary string) {
	opts := cluster.Options{Binary: releaseBinary, Folder: filepath.Join(s.folder, "restart")}
	n := restartedNode{c: new(populatedCluster)}
	if !s.runStep("version "+r.version+" runs on three nodes", func() (err error) {
		n.c.Cluster, err = cluster.StartThreeNodes(ctx, opts)
		return err
	}) {
		return
	}
	defer n.c.Close()
	n.Node = n.c.Nodes[0]

	into := func(binary string, restart func(context.Context) error) func(context.Context) error {
		return func(ctx context.Context) error { return errors.Join(n.install(binary), restart(ctx)) }
	}
	for _, step := range []struct {
		name string
		run  func(context.Context) error
	}{
		{"one node gets a binary and addresses that can be replaced", n.prepare},
		{"it restarts into this build", into(s.binary, n.restart)},
		{"a restart fails no request of a client that never retries", n.restartUnderLoad},
		{"a restart swaps the addresses of S3 and K2V", n.swapAddresses},
		{"it warns a load balancer, and restarts into " + r.version, into(releaseBinary, n.restartBehindBalancer)},
	} {
		if !s.runStep(step.name, func() error { return errors.Join(step.run(ctx), n.c.writeAndVerify(ctx)) }) {
			return
		}
	}
}

// prepare gives the node its own copy of the binary, and moves its addresses from the environment, which a restart
// keeps, to the configuration file.
func (n *restartedNode) prepare(ctx context.Context) error {
	ports, err := loopback.Reserve(1)
	if err != nil {
		return err
	}
	n.admin = ports[0]
	n.Setenv("GRANARY_ADMIN_LISTEN=" + n.admin)
	n.Unsetenv("GRANARY_S3_LISTEN")
	n.Unsetenv("GRANARY_K2V_LISTEN")

	shared := n.Binary()
	n.SetBinary(n.DataDir + "-granary")
	if err := errors.Join(n.install(shared), n.c.WaitConnected(ctx), n.Stop(ctx), n.saveAddresses()); err != nil {
		return err
	}
	_, err = n.Restart(ctx)
	return errors.Join(err, n.c.WaitConnected(ctx))
}

// install replaces the node's binary, as a package manager does. A child process writes the copy: if this process did,
// a concurrent fork could hold it open, and executing it would fail with ETXTBSY.
func (n *restartedNode) install(binary string) error {
	if out, err := exec.Command("install", binary, n.Binary()).CombinedOutput(); err != nil {
		return fmt.Errorf("install %s: %w: %s", binary, err, out)
	}
	return nil
}

func (n *restartedNode) saveAddresses() error {
	path := filepath.Join(n.DataDir, "granary.toml")
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	text = regexp.MustCompile(`\[(s3|k2v)\]\n(\w.*\n)*`).ReplaceAll(text, nil)
	return os.WriteFile(path, fmt.Appendf(text, "\n[s3]\nlisten = %q\n[k2v]\nlisten = %q\n", n.S3, n.K2V), 0o600)
}

func (n *restartedNode) restart(ctx context.Context) error {
	if _, err := n.RunCommand(ctx, "node", "restart", "--wait", "2m"); err != nil {
		return fmt.Errorf("%w\n%s", err, n.LogTail(10))
	}
	return n.c.WaitConnected(ctx)
}

// restartWhile calls f repeatedly during a restart, until it fails.
func (n *restartedNode) restartWhile(ctx context.Context, interval time.Duration, f func() error) (err error) {
	done := make(chan error, 1)
	go func() { done <- n.restart(ctx) }()
	for tick := time.Tick(interval); err == nil && len(done) == 0; <-tick {
		err = f()
	}
	return errors.Join(err, <-done)
}

// restartUnderLoad writes and reads through the restarting node. Each request has its own connection, because closing
// an idle one can always cross a request.
func (n *restartedNode) restartUnderLoad(ctx context.Context) error {
	client, err := minio.NewCore(n.S3, &minio.Options{
		Creds:      credentials.NewStaticV4(n.c.Key.ID, n.c.Key.Secret, ""),
		Region:     cluster.Region,
		Transport:  &http.Transport{DisableKeepAlives: true},
		MaxRetries: 1,
	})
	if err != nil {
		return err
	}
	if err := client.MakeBucket(ctx, "restart", minio.MakeBucketOptions{}); err != nil {
		return err
	}

	v := content.Content{Size: 50_000}
	return n.restartWhile(ctx, 20*time.Millisecond, func() error {
		v.ID++
		_, err := client.PutObject(ctx, "restart", "key", v.Reader(), v.Size, "", "", minio.PutObjectOptions{})
		if err != nil {
			return err
		}
		return expectObject(ctx, client, "restart", "key", v)
	})
}

// swapAddresses fails unless the node closes both of its old sockets before it opens a new one.
func (n *restartedNode) swapAddresses(ctx context.Context) error {
	n.S3, n.K2V = n.K2V, n.S3
	return errors.Join(n.saveAddresses(), n.restart(ctx))
}

// restartBehindBalancer probes an idle node every second. It must report three times that it is stopping, which is what
// HAProxy and Kubernetes require by default.
func (n *restartedNode) restartBehindBalancer(ctx context.Context) error {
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
	if err := errors.Join(probe(), n.restartWhile(ctx, time.Second, probe)); err != nil {
		return err
	}
	if warnings < 3 {
		return fmt.Errorf("only %d probes found the node stopping", warnings)
	}
	return nil
}
