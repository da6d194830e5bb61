// Package race implements "bench race", which looks for data races in real processes. It runs three nodes
// built with -race under a mixed load in which clients cancel some of their requests. Meanwhile one node is
// killed and another is stopped, and both are restarted. It fails if the race detector reports anything, or
// if the load did not exercise the intended operations.
//
//	go build -race -o bin/granary-race ./prod/cmd/granary
//	go run ./bench race -granary bin/granary-race
package race

import (
	"context"
	"debug/buildinfo"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
)

// Main runs the race subcommand.
func Main(ctx context.Context, h *harness.Harness) error {
	var binary string
	h.ProgramFlag(&binary, "granary", "bin/granary-race", "`path` of a granary binary built with -race")
	duration := h.Flags.Duration("time", time.Minute, "duration of the load, not counting the restarts")
	if err := h.Setup(ctx); err != nil {
		return err
	}
	if err := checkRaceBuild(binary); err != nil {
		return err
	}
	h.KeepOnFailure = true
	// Every process, including the CLI, writes its reports to this path followed by its process id.
	reports := filepath.Join(h.Dir, "race-report")
	options := cluster.Options{
		Binary: binary,
		Folder: h.Dir,
		Env:    []string{"GORACE=atexit_sleep_ms=0 log_path=" + reports},
	}
	err := exerciseCluster(ctx, options, *duration)
	if err = errors.Join(err, printRaceReports(reports)); err != nil {
		return err
	}
	fmt.Println("no data race was reported")
	return nil
}

// checkRaceBuild rejects a binary built without the race detector, which would always pass.
func checkRaceBuild(path string) error {
	info, err := buildinfo.ReadFile(path)
	if err != nil {
		return err
	}
	if !slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		return fmt.Errorf("%s was not built with -race", path)
	}
	return nil
}

// printRaceReports prints the race detector's files, and returns an error if there are any.
func printRaceReports(prefix string) error {
	files, err := filepath.Glob(prefix + ".*")
	if err != nil || len(files) == 0 {
		return err
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		fmt.Printf("%s:\n%s\n", file, text)
	}
	return fmt.Errorf("the race detector reported data races in %d processes", len(files))
}

// exerciseCluster creates a cluster, runs the load and the restarts, and stops the nodes.
func exerciseCluster(ctx context.Context, options cluster.Options, duration time.Duration) (err error) {
	c, err := cluster.StartThreeNodes(ctx, options)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	webhook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
	}))
	defer webhook.Close()
	if err := createBuckets(ctx, c, webhook.URL); err != nil {
		return err
	}
	l, err := startLoad(ctx, c)
	if err != nil {
		return err
	}
	err = restartNodesUnderLoad(ctx, c, duration/5)
	return errors.Join(err, l.stopAndReport(os.Stdout), c.Stop(ctx))
}

// createBuckets creates the buckets of the load, each with settings that exercise different code paths.
func createBuckets(ctx context.Context, c *cluster.Cluster, webhook string) error {
	var commands [][]string
	for _, name := range buckets {
		commands = append(commands, []string{"bucket", "create", name, "--owner", c.Key.ID})
	}
	commands = append(commands, []string{"bucket", "consistency", weakBucket, "read-after-write"},
		[]string{"bucket", "notify", versionedBucket, webhook})
	for _, args := range commands {
		if _, err := c.Nodes[0].RunCommand(ctx, args...); err != nil {
			return err
		}
	}
	client, err := c.S3Client(0)
	if err != nil {
		return err
	}
	return client.EnableVersioning(ctx, versionedBucket)
}

// restartNodesUnderLoad kills one node and stops another one, restarts each, and starts background jobs. It lets the
// load run for pause before each step.
func restartNodesUnderLoad(ctx context.Context, c *cluster.Cluster, pause time.Duration) error {
	first := c.Nodes[0]
	stopped := c.Nodes[1]
	killed := c.Nodes[2]
	restart := func(n *cluster.Node) error { _, err := n.Restart(ctx); return err }
	command := func(args ...string) error { _, err := first.RunCommand(ctx, args...); return err }
	steps := []func() error{
		func() error { return killed.Kill(ctx) },
		func() error { return restart(killed) },
		func() error { return errors.Join(command("scrub", "start"), command("verify", "--full")) },
		func() error { return errors.Join(stopped.Stop(ctx), restart(stopped)) },
		func() error { return c.WaitConnected(ctx) },
	}
	for _, step := range steps {
		time.Sleep(pause)
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}
