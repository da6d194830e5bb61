//go:build linux

package scale

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/bench/internal/lights3"
	"granary/core/api/admin"
	"granary/core/api/admin/monitorapi"
	s3client "granary/core/s3/client"
)

// distantClients is the number of concurrent requests that fill a cluster of three zones.
const distantClients = 96

// startJobCluster starts three zones and, for a scenario with clients, measures their latency while idle.
func (t *trial) startJobCluster(ctx context.Context) (err error) {
	if err := t.startThreeZones(ctx); err != nil || !t.hasClients() {
		return err
	}
	if err := t.createBucket(ctx, probeBucket); err != nil {
		return err
	}
	t.idlePuts, err = t.probeLatency(func() error { return harness.Sleep(ctx, 2*time.Second) })
	return err
}

// removeSpeedLimits lets jobs run at full speed, unless the scenario measures the default settings.
func (t *trial) removeSpeedLimits(ctx context.Context, jobs ...string) (err error) {
	if t.hasClients() {
		return nil
	}
	for _, n := range t.cluster.Nodes {
		client := n.AdminClient(lights3.Timeout)
		for _, job := range jobs {
			err = errors.Join(err, admin.ThrottleJob.For(job).Call(ctx, client, monitorapi.ThrottleJobRequest{}, nil))
		}
	}
	return err
}

// measureCatchUp writes objects while a node is down, and measures how fast it fetches them.
func (t *trial) measureCatchUp(ctx context.Context) error {
	if err := t.startJobCluster(ctx); err != nil {
		return err
	}
	n := t.cluster.Nodes[2]
	if err := errors.Join(n.Kill(ctx), t.fillBucket(ctx, distantClients, t.jobObjects, t.jobObjectBytes)); err != nil {
		return err
	}
	if _, err := n.Restart(ctx); err != nil {
		return err
	}
	return t.measureResync(ctx, "catch-up", n)
}

// measureRebuild measures how fast a node restores its blocks, and then both its rows and its blocks.
func (t *trial) measureRebuild(ctx context.Context) error {
	if err := t.startJobCluster(ctx); err != nil {
		return err
	}
	if err := t.fillBucket(ctx, distantClients, t.jobObjects, t.jobObjectBytes); err != nil {
		return err
	}
	n := t.cluster.Nodes[2]
	disk := n.DataDir + "-new-disk"
	if err := errors.Join(t.awaitQuiet(ctx), n.ReplaceDisk(ctx, disk)); err != nil {
		return err
	}
	if err := t.measureResync(ctx, "disk rebuild", n); err != nil {
		return err
	}
	if err := errors.Join(n.Kill(ctx), os.RemoveAll(disk), t.cluster.WipeAndRejoin(ctx, n)); err != nil {
		return err
	}
	return t.measureResync(ctx, "node rebuild", n)
}

// measureResync measures a node that has just started without the bucket's blocks. The time before its first
// block consists mostly of fixed waiting periods, and is reported separately.
func (t *trial) measureResync(ctx context.Context, name string, n *cluster.Node) error {
	began := time.Now()
	if err := t.removeSpeedLimits(ctx, "resync", "anti-entropy", "rebalance"); err != nil {
		return err
	}
	early, err := awaitCount(ctx, n.BlocksResynced, 1)
	if err != nil {
		return err
	}
	if early >= int64(t.objects) {
		return fmt.Errorf("%s finished too fast to be measured; raise -objects", name)
	}
	waited := time.Since(began)
	_, rate, err := t.followJob(ctx, name, func(ctx context.Context) (int64, error) {
		count, err := n.BlocksResynced(ctx)
		return count - early, err
	}, int64(t.objects)-early)
	if err != nil {
		return err
	}
	t.record(name+", time to the first block, s", waited.Seconds())
	t.record(name+perSecond, rate)
	return nil
}

// measureFreeing deletes all objects, and measures the two stages that free their space: the release of their
// references, and the removal of their blocks from all replicas. A waiting period separates the stages, so they
// run one after the other, and their times are added.
func (t *trial) measureFreeing(ctx context.Context) error {
	const removeDelay = 5 * time.Second // a twelfth of shortPurgeDelay
	t.options.Env = append(t.options.Env, shortPurgeDelay)
	if err := t.startJobCluster(ctx); err != nil {
		return err
	}
	// The short delay would make the daily orphan scan run every two minutes.
	err := errors.Join(t.setJobsPaused(ctx, true, "gc", "block-gc", "ref-gc", snapshotJob),
		t.removeSpeedLimits(ctx, "gc", "ref-release", "block-gc"),
		t.fillBucket(ctx, distantClients, t.jobObjects, t.jobObjectBytes))
	if err != nil {
		return err
	}
	if failed, err := t.deleteObjects(ctx, 0); err != nil {
		return err
	} else if failed > 0 {
		return fmt.Errorf("%d deletion batches failed", failed)
	}
	if err := t.awaitPurge(ctx); err != nil {
		return err
	}
	released, releaseRate, err := t.followJob(ctx, "release", t.sumOverNodes("granary_object_reclaimed_total"),
		int64(t.objects))
	if err != nil {
		return err
	}
	t.record("release"+perSecond, releaseRate)

	// The gc job would otherwise go on to collect the references, which normally happens a day later.
	err = errors.Join(t.setJobsPaused(ctx, true, "gc", "ref-release"), harness.Sleep(ctx, removeDelay),
		t.setJobsPaused(ctx, false, "block-gc"))
	if err != nil {
		return err
	}
	replicas := int64(len(t.cluster.Nodes))
	_, copyRate, err := t.followJob(ctx, "removal", t.sumOverNodes("granary_block_removed_total"), replicas*released)
	if err != nil {
		return err
	}
	removalRate := copyRate / float64(replicas)
	t.record("removal"+perSecond, removalRate)
	t.record("freeing"+perSecond, 1/(1/releaseRate+1/removalRate))
	return nil
}

// measureLifecycle measures the expiry of noncurrent versions. A cluster's lifecycle day cannot be shortened, so the
// versions are written with a modification date in the past, as by an import.
func (t *trial) measureLifecycle(ctx context.Context) (err error) {
	if err := t.startJobCluster(ctx); err != nil {
		return err
	}
	if err := t.writeOldVersions(ctx); err != nil {
		return err
	}
	if err := errors.Join(t.removeSpeedLimits(ctx, "lifecycle"), t.setJobsPaused(ctx, true, "lifecycle")); err != nil {
		return err
	}
	for _, flags := range [][]string{{"--expire-noncurrent", "1d", "--yes"}, {"--run"}} {
		args := append([]string{"bucket", "lifecycle", versionedBucket}, flags...)
		if _, err := t.cluster.Nodes[0].RunCommand(ctx, args...); err != nil {
			return err
		}
	}
	if err := t.setJobsPaused(ctx, false, "lifecycle"); err != nil {
		return err
	}
	expired := t.sumOverNodes(`granary_lifecycle_expired_total{kind="version"}`)
	_, rate, err := t.followJob(ctx, "expiry", expired, int64(t.objects))
	if err == nil {
		t.record("expiry"+perSecond, rate)
	}
	return err
}

const versionedBucket = "versions"

// writeOldVersions creates versionedBucket, and sets t.objects to the number of its noncurrent versions.
func (t *trial) writeOldVersions(ctx context.Context) (err error) {
	defer func(key cluster.AccessKey) { t.cluster.Key = key }(t.cluster.Key)
	if t.cluster.Key, err = t.cluster.Nodes[0].CreateKey(ctx, "dates", "--create-buckets", "--set-dates"); err != nil {
		return err
	}
	client, err := t.cluster.S3Client(0)
	if err != nil {
		return err
	}
	err = errors.Join(t.createBucket(ctx, versionedBucket), client.EnableVersioning(ctx, versionedBucket))
	if err != nil {
		return err
	}
	keys := t.jobObjects / t.versionsPerKey
	t.objects = keys * t.versionsPerKey
	header := s3client.HeaderModified + ": " + time.Now().AddDate(0, 0, -7).UTC().Format(http.TimeFormat) + "\r\n"
	return t.sendRequests(ctx, distantClients, t.objects+keys, func(c *connection, i int) error {
		return c.putObject(versionedBucket, nthObject(i%keys), 256, header)
	})
}
