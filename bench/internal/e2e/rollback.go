package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/core/api/admin/repairapi"
	"granary/core/store/block"
)

// With these speed limits, a scrub and a rebuild of jobBlocks blocks take a quarter of an hour.
const (
	speedLimitsSetting = "GRANARY_JOBS_SPEED_LIMITS"
	slowJobs           = "resync=12K,scrub=12K"
	jobBlocks          = 300
	jobBlockSize       = 34_000
)

// interruptedJobs changes the version of a cluster while its first node scrubs and its last node rebuilds a disk.
type interruptedJobs struct {
	c *populatedCluster
	// blocks are the blocks that the last node held on its former disk, and newDisk is the one that replaces it.
	blocks  []cluster.StoredBlock
	newDisk string
}

// runRollbackScenario rolls clusters back to the previous release: one with granary node restart, and
// one while long jobs are running.
func runRollbackScenario(ctx context.Context, s *testEnv) {
	s.printHeading("Restarts and rollbacks")
	opts := cluster.Options{Folder: filepath.Join(s.folder, "rollback")}
	if !s.runStep("the previous release is built", func() (err error) {
		opts.Binary, err = buildCommit(ctx, previousRelease.commit, opts.Folder+"-release")
		return err
	}) {
		return
	}

	runRestartSteps(ctx, s, previousRelease, opts.Binary)
	s.runStep("a scrub and a rebuild survive a rollback and another upgrade",
		func() error { return rollBackDuringJobs(ctx, opts, s.binary) })
}

// rollBackDuringJobs starts a cluster on the release in opts. It upgrades the cluster to binary, starts the
// two jobs, rolls it back and upgrades it again. Both jobs must then finish, and must have missed no block.
func rollBackDuringJobs(ctx context.Context, opts cluster.Options, binary string) error {
	c, err := cluster.StartThreeNodes(ctx, opts)
	if err != nil {
		return err
	}
	defer c.Close()

	j := interruptedJobs{c: &populatedCluster{Cluster: c}, newDisk: filepath.Join(opts.Folder, "new-disk")}
	install := func(binary, speedLimits string) func(context.Context) error {
		return func(ctx context.Context) error { return j.install(ctx, binary, speedLimits) }
	}
	return runActions(ctx, c.WaitConnected, j.storeBlocks,
		install(binary, slowJobs), j.startJobs, j.awaitRunning,
		install(opts.Binary, slowJobs), j.awaitRunning,
		install(binary, "resync=unlimited,scrub=unlimited"), j.awaitFinished, j.c.writeAndVerify)
}

// storeBlocks uploads jobBlocks objects of one block each, and waits until every node has them.
func (j *interruptedJobs) storeBlocks(ctx context.Context) error {
	client, err := j.c.S3Client(0)
	if err != nil {
		return err
	}
	if err := client.MakeBucket(ctx, "jobs", minio.MakeBucketOptions{}); err != nil {
		return err
	}
	for id := range uint64(jobBlocks) {
		v := content.Content{ID: id, Size: jobBlockSize}
		_, err := client.PutObject(ctx, "jobs", fmt.Sprint(id), v.Reader(), v.Size, "", "", minio.PutObjectOptions{})
		if err != nil {
			return err
		}
	}

	return pollJobs(ctx, func() (err error) {
		for _, n := range j.c.Nodes {
			if j.blocks, err = n.StoredBlocks(); len(j.blocks) < jobBlocks {
				return errors.Join(err, fmt.Errorf("%s has %d of %d blocks", n.Name, len(j.blocks), jobBlocks))
			}
		}
		return nil
	})
}

// install restarts the nodes in turn. It does not ask whether they may stop, since a rebuild rules that out.
func (j *interruptedJobs) install(ctx context.Context, binary, speedLimits string) error {
	for _, n := range j.c.Nodes {
		if err := n.Stop(ctx); err != nil {
			return err
		}
		n.SetBinary(binary)
		n.Setenv(speedLimitsSetting + "=" + speedLimits)
		if _, err := n.Restart(ctx); err != nil {
			return err
		}
	}
	return j.c.WaitConnected(ctx)
}

func (j *interruptedJobs) startJobs(ctx context.Context) error {
	if err := os.Mkdir(j.newDisk, 0o700); err != nil {
		return err
	}
	if err := j.c.Nodes[2].ReplaceDisk(ctx, j.newDisk); err != nil {
		return err
	}
	_, err := j.c.Nodes[0].RunCommand(ctx, "scrub", "start")
	return err
}

// awaitRunning waits until both jobs are running. The rebuild must have advanced since its node last started.
func (j *interruptedJobs) awaitRunning(ctx context.Context) error {
	return pollJobs(ctx, func() error {
		var scrub repairapi.ScrubStatus
		if err := runJSONCommand(ctx, j.c.Nodes[0], &scrub, "scrub", "status"); err != nil {
			return err
		}
		if pass := scrub.Current; pass == nil || pass.Ended != nil || pass.NamesOnly {
			return fmt.Errorf("no scrub is running: %+v", pass)
		}

		fetched, err := j.c.Nodes[2].BlocksResynced(ctx)
		if err != nil {
			return err
		}
		missing, err := j.countMissing()
		if fetched == 0 || missing == 0 {
			return errors.Join(err, fmt.Errorf("the rebuild has fetched %d blocks, and lacks %d", fetched, missing))
		}
		return err
	})
}

func (j *interruptedJobs) awaitFinished(ctx context.Context) error {
	return pollJobs(ctx, func() error {
		var scrub repairapi.ScrubStatus
		if err := runJSONCommand(ctx, j.c.Nodes[0], &scrub, "scrub", "status"); err != nil {
			return err
		}
		if pass := scrub.Last; pass == nil || len(pass.Disks) != 1 || pass.Disks[0].Checked < jobBlocks {
			return fmt.Errorf("the scrub has not checked all %d blocks: %+v", jobBlocks, pass)
		}
		if scrub.Last.Missing > 0 {
			return fmt.Errorf("the scrub took %d blocks for missing", scrub.Last.Missing)
		}

		missing, err := j.countMissing()
		if missing > 0 {
			return errors.Join(err, fmt.Errorf("the new disk lacks %d blocks", missing))
		}
		return err
	})
}

// countMissing returns the number of blocks that the rebuild has yet to fetch.
func (j *interruptedJobs) countMissing() (missing int, err error) {
	rebuilt, err := cluster.LocateBlocks(j.newDisk)
	isRebuilt := map[block.Hash]bool{}
	for _, b := range rebuilt {
		isRebuilt[b.Hash] = true
	}
	for _, b := range j.blocks {
		if !isRebuilt[b.Hash] {
			missing++
		}
	}
	return missing, err
}

// pollJobs waits until check succeeds, and otherwise returns its last error.
func pollJobs(ctx context.Context, check func() error) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	return cluster.Poll(ctx, 500*time.Millisecond, check)
}
