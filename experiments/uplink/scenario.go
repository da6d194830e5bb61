//go:build linux

package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/report"
)

// homeMbit is the uplink rate for which the targets are set, and awsMbit the rate of the AWS CLI's upload.
const homeMbit, awsMbit = 20, 10

// scenario is a measurement that needs a cluster of its own.
type scenario struct {
	name    string
	mbit    int
	measure func(*testbed, context.Context) (report.Values, error)
}

// scenarios lists the longest first, so that parallel trials end at about the same time.
var scenarios = []scenario{
	{"aws", awsMbit, (*testbed).measureAWS},
	{"idle", homeMbit, (*testbed).measureIdle},
	{"repair", homeMbit, (*testbed).measureRepair},
	{"again", homeMbit, (*testbed).measureAgain},
	{"upload", homeMbit, (*testbed).measureUpload},
	{"sources", homeMbit, (*testbed).measureSources},
	{"sweep", 0, (*testbed).measureUpload},
}

// objectSize returns the size of the object for an uplink rate: 24 MiB at 20 Mbit/s and in proportion at other
// rates, so that one copy takes 10 s, but from 8 to 256 MiB.
func objectSize(mbit int) int64 { return int64(min(max(mbit*24/homeMbit, 8), 256)) << 20 }

const (
	smallSize        = 1024
	smallPutInterval = 250 * time.Millisecond
)

// measureUpload times one large PUT, and pings and small PUTs from the same zone during it. It counts the
// zone's bytes until every node has a copy.
func (t *testbed) measureUpload(ctx context.Context) (report.Values, error) {
	smallPut := func(number uint64) error {
		_, err := t.put(ctx, fmt.Sprint("small/", number), newContent(smallSize))
		return err
	}
	if err := errors.Join(smallPut(0), sleep(ctx, time.Second)); err != nil {
		return nil, err
	}
	object := newContent(objectSize(t.mbit))
	var measured report.Values
	sent, err := t.countSent(zones[:1], func() (err error) {
		measured, err = t.timeUpload(ctx, object, smallPut)
		return err
	})
	if err != nil {
		return nil, err
	}
	measured[uplinkBytes] = sent / float64(object.Size)
	return measured, nil
}

// timeUpload uploads the object while it runs the probes, and returns once the network is quiet.
func (t *testbed) timeUpload(ctx context.Context, object content.Content,
	smallPut func(uint64) error) (report.Values, error) {
	usageBefore, err := t.Usage()
	if err != nil {
		return nil, err
	}
	began := time.Now()
	ping, err := t.startPing(ctx, 0)
	if err != nil {
		return nil, err
	}
	puts := startProbe(smallPutInterval, smallPut)
	took, err := t.put(ctx, "large", object)
	usage, usageErr := t.Usage()
	pingMillis, pingErr := ping.finish()
	putMillis, putErr := puts.finish()
	if err := errors.Join(err, usageErr, pingErr, putErr); err != nil {
		return nil, err
	}
	if err := t.awaitCopies(ctx, object.Size); err != nil {
		return nil, err
	}
	copied := time.Since(began)
	if err := t.awaitQuiet(ctx); err != nil {
		return nil, err
	}
	bound := float64(8*object.Size) / float64(t.mbit*1_000_000)
	return report.Values{
		putSeconds:      took.Seconds(),
		putTime:         took.Seconds() / bound,
		copiesTime:      copied.Seconds() / bound,
		uploadPing:      pingMillis,
		smallPutLatency: putMillis,
		putCPU:          (usage.CPU - usageBefore.CPU).Seconds(),
	}, nil
}

// measureSources times one PUT of real, compressible files, and measures the space that they take.
func (t *testbed) measureSources(ctx context.Context) (report.Values, error) {
	archive, err := content.GoSources(ctx, int(objectSize(t.mbit)))
	if err != nil {
		return nil, err
	}
	if _, err := t.put(ctx, "small", newContent(smallSize)); err != nil {
		return nil, err
	}
	if err := sleep(ctx, time.Second); err != nil {
		return nil, err
	}
	empty, err := t.storedBytes()
	if err != nil {
		return nil, err
	}

	measured, size := report.Values{}, int64(len(archive))
	sent, err := t.countSent(zones[:1], func() error {
		usageBefore, beforeErr := t.Usage()
		took, err := t.putBody(ctx, "sources.tar", bytes.NewReader(archive), size)
		usage, usageErr := t.Usage()
		measured[sourcesSeconds], measured[sourcesCPU] = took.Seconds(), (usage.CPU - usageBefore.CPU).Seconds()
		return errors.Join(beforeErr, err, usageErr, t.awaitQuiet(ctx))
	})
	if err != nil {
		return nil, err
	}

	// The stored size is not known in advance, so a missing copy shows only as a difference between the nodes.
	var stored int64
	err = cluster.Poll(ctx, 250*time.Millisecond, func() error {
		sizes, err := t.storedBytes()
		stored = 0
		for i := range sizes {
			sizes[i] -= empty[i]
			stored += sizes[i]
		}
		if err == nil && slices.Min(sizes) < slices.Max(sizes)*99/100 {
			err = fmt.Errorf("the nodes store different amounts: %v bytes", sizes)
		}
		return err
	})
	measured[sourcesBytes], measured[sourcesSpace] = sent/float64(size), float64(stored)/float64(size)
	return measured, err
}

// measureAgain counts the bytes of an upload whose content the bucket already holds.
func (t *testbed) measureAgain(ctx context.Context) (report.Values, error) {
	object := newContent(objectSize(t.mbit))
	if err := t.store(ctx, "first", object); err != nil {
		return nil, err
	}
	sent, err := t.countSent(zones[:1], func() error { return t.store(ctx, "second", object) })
	return report.Values{againBytes: sent / float64(object.Size)}, err
}

// measureRepair deletes the last node's blocks, and pings from both other zones from the first repaired
// block to the last. It reports the worse of the two zones.
func (t *testbed) measureRepair(ctx context.Context) (report.Values, error) {
	object := newContent(objectSize(t.mbit))
	if err := t.store(ctx, "large", object); err != nil {
		return nil, err
	}
	folder, err := t.loseBlocks(ctx, t.Nodes[2])
	if err == nil {
		err = awaitFiles(ctx, folder, 256<<10)
	}
	if err != nil {
		return nil, err
	}
	var pings []*probe
	for from := 0; from < 2 && err == nil; from++ {
		var p *probe
		if p, err = t.startPing(ctx, from); err == nil {
			pings = append(pings, p)
		}
	}
	began := time.Now()
	if err == nil {
		err = awaitFiles(ctx, folder, object.Size)
	}
	measured := report.Values{repairSeconds: time.Since(began).Seconds()}
	for _, p := range pings {
		millis, pingErr := p.finish()
		measured[repairPing], err = max(measured[repairPing], millis), errors.Join(err, pingErr)
	}
	return measured, err
}

// loseBlocks deletes a node's blocks and starts their repair. It returns the directory that receives them.
func (t *testbed) loseBlocks(ctx context.Context, n *cluster.Node) (string, error) {
	if t.system != report.Garage {
		return n.DataDir + "-new-disk", n.ReplaceDisk(ctx, n.DataDir+"-new-disk")
	}
	prefixes, err := filepath.Glob(filepath.Join(t.blockFolder(n), "[0-9a-f][0-9a-f]"))
	for _, prefix := range prefixes {
		err = errors.Join(err, os.RemoveAll(prefix))
	}
	if err == nil {
		_, err = n.RunCommand(ctx, "repair", "--yes", "blocks")
	}
	return t.blockFolder(n), err
}

// idleSettleTime is the pause between the last request and the idle measurement.
const idleSettleTime = 20 * time.Second

// measureIdle extrapolates the mean traffic of an idle node to a day.
func (t *testbed) measureIdle(ctx context.Context) (report.Values, error) {
	if err := errors.Join(t.store(ctx, "object", newContent(4<<20)), sleep(ctx, idleSettleTime)); err != nil {
		return nil, err
	}
	sent, err := t.countSent(zones, func() error { return sleep(ctx, t.idle) })
	return report.Values{idleMegabytes: sent / 1e6 / float64(len(zones)) * 24 / t.idle.Hours()}, err
}

const awsSize = 100_000_000

// measureAWS uploads a file with the AWS CLI's default settings. It stops the CLI at its first retry.
func (t *testbed) measureAWS(ctx context.Context) (report.Values, error) {
	file := filepath.Join(t.folder, "file")
	if err := os.WriteFile(file, newContent(awsSize).Bytes(), 0o600); err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, "aws", "--debug", "--endpoint-url", "http://"+t.Nodes[0].S3,
		"s3", "cp", file, "s3://"+bucket+"/file")
	cmd.Env = append(slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "AWS_") }),
		"AWS_ACCESS_KEY_ID="+t.Key.ID, "AWS_SECRET_ACCESS_KEY="+t.Key.Secret, "AWS_DEFAULT_REGION="+cluster.Region,
		"AWS_CONFIG_FILE="+os.DevNull, "NO_PROXY=127.0.0.1", "no_proxy=127.0.0.1")
	cmd.SysProcAttr = cluster.DieWithParent()
	log, err := cmd.StderrPipe()
	if err != nil {
		return nil, err
	}
	began := time.Now()
	if err := t.network.RunInNamespace(t.Nodes[0].Name, cmd.Start); err != nil {
		return nil, fmt.Errorf("%w (apt-get install awscli)", err)
	}
	lines, last := bufio.NewScanner(log), ""
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		if last = lines.Text(); strings.Contains(last, "Retry needed") {
			cmd.Process.Kill()
			cmd.Wait()
			return report.Values{awsRetried: 1}, nil
		}
	}
	if err := errors.Join(lines.Err(), cmd.Wait()); err != nil {
		return nil, fmt.Errorf("aws s3 cp: %w: %s", err, last)
	}
	return report.Values{awsRetried: 0, awsSeconds: time.Since(began).Seconds()}, nil
}
