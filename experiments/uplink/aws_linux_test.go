package uplink

import (
	"bytes"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/report"
	"granary/core/lib/golden"
)

var binDir = flag.String("bin", "", "absolute path of the `directory` with the binaries granary and wan")

// With its default settings, the AWS CLI uploads 100 MB through 10 Mbit/s without a retry. No study can show that,
// because it depends on the timeouts of that program.
func TestAWSCLINeedsNoRetry(t *testing.T) {
	if *binDir == "" {
		t.Skip(`needs root, the AWS CLI and -bin; run.sh runs it`)
	}
	c, network := startSlowCluster(t)
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, content.Content{ID: 1, Size: 100_000_000}.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}

	for _, args := range [][]string{{"mb", "s3://uplink"}, {"cp", file, "s3://uplink/file"}} {
		args = append([]string{"--debug", "--endpoint-url", "http://" + c.Nodes[0].S3, "s3"}, args...)
		var log bytes.Buffer
		cmd := exec.CommandContext(t.Context(), "aws", args...)
		cmd.Env = append(slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "AWS_") }),
			"AWS_ACCESS_KEY_ID="+c.Key.ID, "AWS_SECRET_ACCESS_KEY="+c.Key.Secret, "AWS_DEFAULT_REGION="+cluster.Region,
			"AWS_CONFIG_FILE="+os.DevNull, "NO_PROXY=127.0.0.1", "no_proxy=127.0.0.1")
		cmd.SysProcAttr, cmd.Stderr = cluster.DieWithParent(), &log
		err := network.RunInNamespace(c.Nodes[0].Name, cmd.Run)
		if retries := strings.Count(log.String(), "Retry needed"); err != nil || retries > 0 {
			t.Fatalf("aws %v: %d retries: %v\n%s", args, retries, err, log.Bytes()[max(log.Len()-2000, 0):])
		}
	}
}

// startSlowCluster starts granary in the three homes of the topology, with uplinks of 10 Mbit/s.
func startSlowCluster(t *testing.T) (*cluster.Cluster, *cluster.Emulator) {
	wan := filepath.Join(*binDir, "wan")
	network := golden.Must(cluster.StartEmulator(wan, "topology.toml", "-congestion", "cubic"))
	t.Cleanup(func() { network.Shutdown() })
	network.Places = network.Places[:3]
	for _, node := range network.Places {
		if err := network.SetZoneRates(node.Zone, 10_000_000, 0); err != nil {
			t.Fatal(err)
		}
	}
	o := cluster.Options{Binary: filepath.Join(*binDir, "granary"), Folder: t.TempDir()}
	c := golden.Must(network.StartSystem(t.Context(), report.Current, o))
	t.Cleanup(func() { c.Close() })
	return c, network
}
