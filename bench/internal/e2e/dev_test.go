package e2e

import (
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/proctest"
	"granary/bench/internal/slow"
)

// startupTimeMax is the time within which a --dev node must become ready, even on a busy machine.
const startupTimeMax = 2 * time.Second

// TestDev tests a --dev node with every installed client.
func TestDev(test *testing.T) {
	t := proctest.StartParallel(test)
	c, took, err := cluster.StartDev(t.Context(), t.Options())
	t.Own(c, err)
	if took > startupTimeMax {
		t.Errorf("ready after %v, want less than %v", took, startupTimeMax)
	}

	run := func(name string, check func(*proctest.T, *cluster.Cluster)) {
		t.Run(name, func(t *proctest.T) { check(t, c) })
	}
	run("env", checkEnvCommand)
	run("minio-go", checkMinioClient)
	run("aws", checkAWSCLI)
	run("boto3", checkBoto3)
	run("rclone", checkRclone)
	run("s3cmd", checkS3cmd)
	run("restic", checkRestic)
	run("bad input", checkInvalidRequests)
	run("stalled clients", checkStalledClients)
	run("restart", checkRestart)
	run("env without a server", checkEnvWithoutServer)
}

// checkEnvCommand evaluates the output of granary env in a shell, as the README instructs, and checks the
// variables.
func checkEnvCommand(t *proctest.T, c *cluster.Cluster) {
	n := c.Nodes[0]
	const script = `eval "$("$0" env)" && printf '%s\n' "$AWS_ENDPOINT_URL" "$AWS_ACCESS_KEY_ID"` +
		` "$AWS_SECRET_ACCESS_KEY" "$AWS_REGION" "$AWS_DEFAULT_REGION"`
	out := t.Get(runWithInput(t.Context(), "sh", n.Env(), "", "-c", script, n.Binary()))
	want := strings.Join([]string{"http://" + n.S3, c.Key.ID, c.Key.Secret, cluster.Region, cluster.Region}, "\n")
	if got := strings.TrimSpace(out); got != want {
		t.Errorf("the shell got\n%s\nwant\n%s", got, want)
	}
}

// checkStalledClients checks that fast clients make progress while 200 others, which exceed the memory budget, are
// stalled in the middle of uploads and downloads.
func checkStalledClients(t *proctest.T, c *cluster.Cluster) {
	for _, kind := range []slow.TrafficPattern{slow.Uploads, slow.Downloads} {
		defer t.Get(slow.StartClients(t.Context(), c, kind, 100, 0)).Close()
	}
	puts, gets, err := slow.RunFastClients(t.Context(), c, 4, 3*time.Second, 0, 1<<40)
	t.Must(errors.Join(append(append(puts.Failed, gets.Failed...), err)...))
	if len(puts.Latencies) == 0 || len(gets.Latencies) == 0 {
		t.Errorf("%d uploads and %d downloads ended", len(puts.Latencies), len(gets.Latencies))
	}
}

// checkRestart checks that SIGTERM stops the node cleanly, and that its objects and its key survive.
func checkRestart(t *proctest.T, c *cluster.Cluster) {
	client := t.Get(c.S3Client(0))
	before := t.Get(client.ListBuckets(t.Context()))
	restartWith(t, c.Nodes[0], t.Binary)
	if after := t.Get(client.ListBuckets(t.Context())); fmt.Sprint(before) != fmt.Sprint(after) {
		t.Errorf("buckets were %v, are %v", before, after)
	}
	expectObject(t, client, minioBucket, restartTestKey, restartTestContent)
}

// checkEnvWithoutServer stops the node and checks that granary env fails with an explanation.
func checkEnvWithoutServer(t *proctest.T, c *cluster.Cluster) {
	t.Must(c.Nodes[0].Stop(t.Context()))
	out, err := c.Nodes[0].RunCommand(t.Context(), "env")
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok || exit.ExitCode() != 1 || out != "" || len(exit.Stderr) == 0 {
		t.Errorf("it printed %q and ended with %v; want exit code 1, and a reason on standard error alone", out, err)
	}
}
