package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/proctest"
	"granary/core/api/admin/repairapi"
	"granary/core/cluster/membership"
	"granary/core/store/block"
)

// With these speed limits, a scrub and a rebuild of jobBlocks blocks take a quarter of an hour.
const (
	slowJobs     = "resync=12K,scrub=12K"
	jobBlocks    = 300
	jobBlockSize = 34_000
)

// jobTimeout limits the wait for a background job.
const jobTimeout = 3 * time.Minute

// interruptedJobs changes the version of a cluster while its first node scrubs and its last node rebuilds a disk.
type interruptedJobs struct {
	*populatedCluster
	// blocks are the blocks that the last node held on its former disk, and newDisk is the one that replaces it.
	blocks  []cluster.StoredBlock
	newDisk string
}

// TestRollback rolls clusters back to the previous release: one with granary node restart, and one while long jobs are
// running.
func TestRollback(test *testing.T) {
	t := proctest.StartParallel(test)
	release := buildCommit(t, membership.PreviousCommit)
	t.Run("restart", func(t *proctest.T) { checkNodeRestart(t, release) })
	t.Run("jobs", func(t *proctest.T) { rollBackDuringJobs(t, release) })
}

// rollBackDuringJobs upgrades a cluster of the release, starts the two jobs, rolls it back and upgrades it again. Both
// jobs must then finish, and must have missed no block.
func rollBackDuringJobs(t *proctest.T, release string) {
	j := interruptedJobs{populatedCluster: startRelease(t, release), newDisk: filepath.Join(t.Dir, "new-disk")}
	j.storeBlocks()
	j.install(t.Binary, slowJobs)
	t.Must(os.Mkdir(j.newDisk, 0o700))
	t.Must(j.Nodes[2].ReplaceDisk(t.Context(), j.newDisk))
	t.Command(j.Nodes[0], "scrub", "start")
	t.Eventually(jobTimeout, j.checkRunning)

	j.install(release, slowJobs)
	t.Eventually(jobTimeout, j.checkRunning)

	j.install(t.Binary, "resync=unlimited,scrub=unlimited")
	t.Eventually(jobTimeout, j.checkFinished)
	j.writeAndVerify()
}

// storeBlocks uploads jobBlocks objects of one block each, and waits until every node has them.
func (j *interruptedJobs) storeBlocks() {
	client := j.t.Get(j.S3Client(0))
	makeBucket(j.t, client, "jobs")
	for id := range uint64(jobBlocks) {
		putObject(j.t, client, "jobs", fmt.Sprint(id), content.Content{ID: id, Size: jobBlockSize})
	}
	j.t.Eventually(jobTimeout, func() (err error) {
		for _, n := range j.Nodes {
			if j.blocks, err = n.StoredBlocks(); len(j.blocks) < jobBlocks {
				return errors.Join(err, fmt.Errorf("%s has %d of %d blocks", n.Name, len(j.blocks), jobBlocks))
			}
		}
		return nil
	})
}

// install restarts the nodes in turn. It does not ask whether they may stop, since a rebuild rules that out.
func (j *interruptedJobs) install(binary, speedLimits string) {
	for _, n := range j.Nodes {
		n.Setenv("GRANARY_JOBS_SPEED_LIMITS=" + speedLimits)
		restartWith(j.t, n, binary)
	}
	j.t.Must(j.WaitConnected(j.t.Context()))
}

// checkRunning returns nil if both jobs are running. The rebuild must have advanced since its node last started.
func (j *interruptedJobs) checkRunning() error {
	scrub, err := j.t.Query[repairapi.ScrubStatus](j.Nodes[0], "scrub", "status")
	if pass := scrub.Current; err != nil || pass == nil || pass.Ended != nil || pass.NamesOnly {
		return errors.Join(err, fmt.Errorf("no scrub is running: %+v", pass))
	}

	fetched, metricsErr := j.Nodes[2].BlocksResynced(j.t.Context())
	missing, err := j.countMissing()
	if fetched == 0 || missing == 0 {
		err = errors.Join(err, fmt.Errorf("the rebuild has fetched %d blocks, and lacks %d", fetched, missing))
	}
	return errors.Join(metricsErr, err)
}

func (j *interruptedJobs) checkFinished() error {
	scrub, err := j.t.Query[repairapi.ScrubStatus](j.Nodes[0], "scrub", "status")
	if pass := scrub.Last; err != nil || pass == nil || len(pass.Disks) != 1 || pass.Disks[0].Checked < jobBlocks {
		return errors.Join(err, fmt.Errorf("the scrub has not checked all %d blocks: %+v", jobBlocks, pass))
	}
	if scrub.Last.Missing > 0 {
		return fmt.Errorf("the scrub took %d blocks for missing", scrub.Last.Missing)
	}

	missing, err := j.countMissing()
	if missing > 0 {
		return errors.Join(err, fmt.Errorf("the new disk lacks %d blocks", missing))
	}
	return err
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
