package e2e

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"granary/bench/cluster"
)

// startupTimeMax is the time within which a --dev node must become ready, even on a busy machine.
const startupTimeMax = 2 * time.Second

// runDevScenario tests a --dev node with every installed client.
func runDevScenario(ctx context.Context, s *testEnv) {
	s.printHeading("One machine: granary server --dev")
	var c *cluster.Cluster
	opts := cluster.Options{Binary: s.binary, Folder: filepath.Join(s.folder, "single")}
	began := s.runStep("a --dev store starts", func() error {
		store, took, err := cluster.StartDev(ctx, opts)
		if err != nil {
			return err
		}
		c = store
		s.printNote("ready after %.0f ms", 1000*took.Seconds())
		if took > startupTimeMax {
			return fmt.Errorf("ready after %v, want less than %v", took, startupTimeMax)
		}
		return nil
	})
	if c == nil || !began {
		return
	}
	defer c.Close()
	s.runStep(`eval "$(granary env)" exports what clients need`, func() error { return checkEnvCommand(ctx, c) })
	runMinioSteps(ctx, s, c)
	for _, tool := range tools {
		tool.runSteps(ctx, s, c)
	}
	checkInvalidRequests(ctx, s, c)
	s.runStep("200 stalled clients that exceed the memory budget do not block other clients",
		func() error { return checkStalledClients(ctx, c) })
	s.runStep("SIGTERM stops it cleanly, and objects and key survive the restart",
		func() error { return checkRestart(ctx, c) })
	s.runStep("granary env fails with a reason when no server answers",
		func() error { return checkEnvWithoutServer(ctx, c) })
}

// checkEnvCommand evaluates the output of granary env in a shell, as the README instructs, and checks the
// variables.
func checkEnvCommand(ctx context.Context, c *cluster.Cluster) error {
	n := c.Nodes[0]
	script := `eval "$(` + shellQuote(n.Binary()) +
		` env)" && printf '%s\n' "$AWS_ENDPOINT_URL" "$AWS_ACCESS_KEY_ID"` +
		` "$AWS_SECRET_ACCESS_KEY" "$AWS_REGION" "$AWS_DEFAULT_REGION"`
	cmd := exec.CommandContext(ctx, "sh", "-c", script)
	cmd.Env = n.Env()
	out, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("sh: %w: %s", err, out)
	}
	want := strings.Join([]string{"http://" + n.S3, c.Key.ID, c.Key.Secret, cluster.Region, cluster.Region},
		"\n")
	if got := strings.TrimSpace(string(out)); got != want {
		return fmt.Errorf("the shell got\n%s\nwant\n%s", got, want)
	}
	return nil
}

// shellQuote quotes s as a single shell word.
func shellQuote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }

// checkRestart restarts the node and checks that its data is intact.
func checkRestart(ctx context.Context, c *cluster.Cluster) error {
	client, err := c.S3Client(0)
	if err != nil {
		return err
	}
	before, err := client.ListBuckets(ctx)
	if err != nil {
		return err
	}
	if err := c.Nodes[0].Stop(ctx); err != nil {
		return err
	}
	if _, err := c.Nodes[0].Restart(ctx); err != nil {
		return err
	}
	after, err := client.ListBuckets(ctx)
	if err != nil {
		return err
	}
	if fmt.Sprint(before) != fmt.Sprint(after) {
		return fmt.Errorf("buckets were %v, are %v", before, after)
	}
	return expectObjectAfterRestart(ctx, client)
}

// checkEnvWithoutServer stops the node and checks that granary env fails with an explanation.
func checkEnvWithoutServer(ctx context.Context, c *cluster.Cluster) error {
	if err := c.Nodes[0].Stop(ctx); err != nil {
		return err
	}
	out, err := c.Nodes[0].RunCommand(ctx, "env")
	var exit *exec.ExitError
	switch {
	case !errors.As(err, &exit):
		return fmt.Errorf("it printed %q, and ended with %v", out, err)
	case exit.ExitCode() != 1:
		return fmt.Errorf("exit code %d, want 1: %w", exit.ExitCode(), err)
	case out != "" || len(exit.Stderr) == 0:
		return fmt.Errorf("want a reason on standard error alone, got %q and %q", out, exit.Stderr)
	}
	return nil
}
