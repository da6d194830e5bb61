//go:build linux

package harddisk

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/lights3"
	"granary/core/api/admin"
	"granary/core/api/admin/monitorapi"
	"granary/core/api/admin/repairapi"
)

// measureDisk measures the emulated disk itself. A busy machine makes it slower than its model.
func (t *trial) measureDisk(ctx context.Context) error {
	const page, requests = 4 << 10, 200
	if err := t.mountEmptyDisk(ctx, t.slowdown); err != nil {
		return err
	}
	if _, err := t.measureSequentialRead(); err != nil {
		return err
	}

	buffer := make([]byte, page)
	_, readErr := t.timeFileRequests("random reads a second", requests, 1, func(f *os.File) error {
		_, err := f.ReadAt(buffer, rand.Int64N(testFileBytes/page)*page)
		return err
	})
	_, writeErr := t.timeFileRequests("synced appends a second", requests, 1, func(f *os.File) error {
		_, err := f.Write(buffer)
		return errors.Join(err, f.Sync())
	})
	return errors.Join(readErr, writeErr)
}

// testFileBytes is the size of the file with which the disk itself is measured.
const testFileBytes = 256 << 20

func (t *trial) testFilePath() string { return filepath.Join(t.disk.Dir, "file") }

// measureSequentialRead creates the test file, and returns the rate of reading it, in MB/s. No node may be running.
func (t *trial) measureSequentialRead() (rate float64, err error) {
	if err := os.WriteFile(t.testFilePath(), make([]byte, testFileBytes), 0o600); err != nil {
		return 0, err
	}
	return t.timeFileRequests("sequential read, MB/s", 1, testFileBytes/1e6, func(f *os.File) error {
		_, err := io.Copy(io.Discard, f)
		return err
	})
}

// timeFileRequests makes count requests to the test file, starting with a cold cache. It records and returns their
// rate, where each counts as unit.
func (t *trial) timeFileRequests(name string, count int, unit float64, request func(*os.File) error) (float64, error) {
	if err := t.disk.DropCache(); err != nil {
		return 0, err
	}
	f, err := os.OpenFile(t.testFilePath(), os.O_RDWR|os.O_APPEND, 0)
	if err != nil {
		return 0, err
	}
	defer f.Close()

	began := time.Now()
	for range count {
		if err := request(f); err != nil {
			return 0, err
		}
	}
	rate := float64(count) * unit / time.Since(began).Seconds()
	t.Record(name, rate)
	return rate, nil
}

// objectSizes lists the loads of the scenarios sizes and split.
var objectSizes = []struct {
	name          string
	size, clients int
}{
	{name: "16 KiB, 16 clients", size: 16 << 10, clients: 16},
	{name: "100 KiB, 16 clients", size: 100 << 10, clients: 16},
	{name: "4 MiB, 4 clients", size: 4 << 20, clients: 4},
	{name: "64 MiB, 1 client", size: 64 << 20, clients: 1},
}

// measureSizes measures a node that has everything on the hard disk.
func (t *trial) measureSizes(ctx context.Context) error {
	if err := t.mountEmptyDisk(ctx, t.slowdown); err != nil {
		return err
	}
	return t.measureTransfers(ctx)
}

// measureSplitDisks measures a node that has only its blocks on the hard disk.
func (t *trial) measureSplitDisks(ctx context.Context) error {
	if err := t.mountEmptyDisk(ctx, t.slowdown); err != nil {
		return err
	}
	t.options.Folder = filepath.Join(t.options.LogFolder, "ssd")
	t.options.Env = append(t.options.Env, "GRANARY_DATA_BLOCK_DIR="+filepath.Join(t.disk.Dir, "blocks"))
	return t.measureTransfers(ctx)
}

// measureTransfers writes objects of each size, reads them after a restart, and then scrubs them all.
func (t *trial) measureTransfers(ctx context.Context) error {
	if err := t.startEmptyNode(ctx); err != nil {
		return err
	}
	for _, s := range objectSizes {
		count := unlimited
		for _, method := range []string{"PUT", "GET"} {
			o, err := t.runFlawlessLoad(ctx, load{
				method:   method,
				size:     s.size,
				clients:  s.clients,
				count:    count,
				duration: t.phaseTime,
				shuffled: method == "GET",
			})
			if err != nil {
				return err
			}
			t.Record(fmt.Sprintf("%s of %s, MB/s", method, s.name), o.successRate()*float64(s.size)/1e6)
			count = len(o.list)
			if err := t.restartCleanly(ctx); err != nil {
				return err
			}
		}
	}
	if !t.isGranary() {
		return nil
	}
	if err := t.measureScrub(ctx); err != nil {
		return err
	}
	return t.measureCrashRecovery(ctx)
}

// measureCrashRecovery kills the node after a series of small writes, and measures its start.
func (t *trial) measureCrashRecovery(ctx context.Context) error {
	_, err := t.runFlawlessLoad(ctx, t.newTinyPuts())
	if err != nil {
		return err
	}
	took, err := t.restartCold(ctx)
	if err == nil {
		t.Record("start after a kill, s", took.Seconds())
	}
	return err
}

// measureScrub measures one pass over the blocks of all sizes, without the speed limit.
func (t *trial) measureScrub(ctx context.Context) error {
	client, began := t.cluster.Nodes[0].AdminClient(lights3.Timeout), time.Now().Truncate(time.Millisecond)
	err := errors.Join(admin.ThrottleJob.For("scrub").Call(ctx, client, monitorapi.ThrottleJobRequest{}, nil),
		admin.StartScrub.Call(ctx, client, nil, nil))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 50*t.phaseTime)
	defer cancel()
	return cluster.Poll(ctx, time.Second, func() error {
		var status repairapi.ScrubStatus
		if err := admin.GetScrubStatus.Call(ctx, client, nil, &status); err != nil {
			return err
		}
		pass := status.Last
		if pass == nil || pass.Ended == nil || pass.Started.Before(began) {
			return errors.New("the scrub has not finished")
		}
		seconds := pass.Ended.Sub(pass.Started).Seconds()
		t.Record("scrub, MB/s", float64(pass.Disks[0].Bytes)/1e6/seconds)
		t.Record("scrub, blocks a second", float64(pass.Disks[0].Checked)/seconds)
		return nil
	})
}

// measureSlowReplica compares a cluster on fast disks with one whose third node cannot keep up.
func (t *trial) measureSlowReplica(ctx context.Context) error {
	if err := t.mountEmptyDisk(ctx, t.laggard); err != nil {
		return err
	}
	ssd := filepath.Join(t.options.LogFolder, "fast")
	fast, err := t.loadThreeNodes(ctx, ssd, ssd)
	if err != nil {
		return err
	}
	mixed, err := t.loadThreeNodes(ctx, filepath.Join(t.options.LogFolder, "mixed"), t.disk.Dir)
	if err != nil {
		return err
	}
	t.recordPuts(mixed)
	t.Record(rateRatio, mixed.successRate()/fast.successRate())
	return nil
}

// loadThreeNodes sends small PUTs to a new cluster that has two nodes in folder, and one in thirdFolder.
func (t *trial) loadThreeNodes(ctx context.Context, folder, thirdFolder string) (o outcomes, err error) {
	two, third := t.options, t.options
	two.Folder = folder
	two.LogFolder = folder
	third.Folder = thirdFolder
	third.LogFolder = folder
	if err := t.startThreeNodes(ctx, two, two, third); err != nil {
		return o, err
	}
	o, err = t.runLoad(ctx, t.newTinyPuts())
	return o, errors.Join(err, t.killNodes())
}

// startThreeNodes starts a cluster with an empty bucket. Each node has options of its own.
func (t *trial) startThreeNodes(ctx context.Context, options ...cluster.Options) (err error) {
	if t.cluster, err = cluster.StartFirstNode(ctx, options[0], 3); err != nil {
		return err
	}
	for _, step := range []func() error{
		func() error { return t.cluster.AddNode(ctx, options[1]) },
		func() error { return t.cluster.AddNode(ctx, options[2]) },
		func() error { return t.cluster.CreateDefaultKey(ctx) },
		func() error { return t.cluster.WaitLayoutStable(ctx) },
		func() error { return t.sendOnce(lights3.Request{Method: "PUT", Path: bucketPath}) },
	} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

func (t *trial) newTinyPuts() load {
	return load{method: "PUT", size: tinyObjectBytes, clients: t.clients, count: unlimited, duration: t.phaseTime}
}
