//go:build linux

package harddisk

import (
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/xml"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"granary/bench/internal/harness"
	"granary/bench/internal/lights3"
	"granary/core/service/warning"
)

const (
	deletionsMax    = 10_000
	keysPerDeletion = 1000 // the limit of S3, which most tools use
	slowDownCode    = "<Code>SlowDown<"
)

// Names of the measurements of the scenario terabytes that have targets.
const (
	coldStart     = "start, s"
	crashStart    = "start after a kill, s"
	slowestStatus = "slowest status, s"
	hangReports   = "reports of a hung disk"
	blocksLeft    = "deleted blocks that were not freed in time"
)

func isSlowDown(err error) bool { return err != nil && strings.Contains(err.Error(), slowDownCode) }

// countInLog returns how often the node has logged a text.
func (t *trial) countInLog(text string) int {
	return strings.Count(t.cluster.Nodes[0].LogTail(unlimited), text)
}

// observations collects what the clients and the operator of a node see. It is safe for concurrent use.
type observations struct {
	*trial
	mu       sync.Mutex
	requests outcomes
}

// timeRequest sends a request, and adds its outcome.
func (o *observations) timeRequest(send func(*lights3.Conn) error) error {
	c, began := &lights3.Conn{Cluster: o.cluster}, time.Now()
	defer c.Close()
	err := send(c)
	if err != nil && !isSlowDown(err) {
		o.Logf("a request failed: %v", err)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.requests.list = append(o.requests.list, outcome{latency: time.Since(began), err: err})
	return err
}

// measureTerabytes measures a node with a full disk and little memory.
func (t *trial) measureTerabytes(ctx context.Context) error {
	t.options.Env = append(t.options.Env, "GRANARY_GC_MAX_REQUEST_DURATION=1m")
	if err := t.mountGeneratedStore(ctx, fullStore); err != nil {
		return err
	}
	list, err := os.ReadFile(filepath.Join(t.disk.Dir, readableFile))
	if err := errors.Join(err, t.memory.limitTotal(int64(t.memoryMB)*1e6)); err != nil {
		return err
	}
	keys := strings.Fields(string(list))
	rand.New(rand.NewPCG(0, 0)).Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
	doomed, kept := keys[:t.deletions], keys[t.deletions:]
	if err := t.recordStart(ctx, coldStart, " of the start"); err != nil {
		return err
	}
	if err := t.recordMetadataSize(); err != nil {
		return err
	}

	stopCaching := t.memory.keepCached(ctx, t.metadataPath())
	o := &observations{trial: t}
	var clients sync.WaitGroup
	running, stop := context.WithCancel(ctx)
	clients.Go(func() { o.watchStatus(running) })
	for client := range photoClients {
		clients.Go(func() { o.runClient(running, client, kept) })
	}
	err = t.recordDiskWork(" under load", func() (int, error) { return 1, o.snapshotAndFree(ctx, doomed) })
	stop()
	clients.Wait()
	stopCaching()
	t.recordRequests(o.requests)
	if err != nil {
		return err
	}
	status, err := t.cluster.Nodes[0].RunCommand(ctx, "status")
	t.Logf("status:\n%s", status)
	return errors.Join(err, t.recordStart(ctx, crashStart, " of the start after a kill"))
}

func (t *trial) recordStart(ctx context.Context, name, suffix string) error {
	return t.recordDiskWork(suffix, func() (int, error) {
		took, err := t.startGeneratedNode(ctx)
		if err != nil {
			return 0, err
		}
		usage, err := t.cluster.Usage()
		t.Record(name, took.Seconds())
		t.Record("CPU seconds"+suffix, usage.CPU.Seconds())
		return 1, err
	})
}

// snapshotAndFree takes a snapshot while it deletes the given photos, and waits until their blocks are erased.
func (o *observations) snapshotAndFree(ctx context.Context, keys []string) error {
	began, snapshotErr := time.Now(), make(chan error)
	go func() {
		err := o.takeSnapshot(ctx)
		if err == nil {
			o.Record("snapshot complete after, s", time.Since(began).Seconds())
		}
		snapshotErr <- err
	}()

	var err error
	for batch := range slices.Chunk(keys, keysPerDeletion) {
		if err == nil {
			err = o.awaitJob(ctx, func() error { // a failed attempt is counted, and repeated
				return o.timeRequest(func(c *lights3.Conn) error { return deleteObjects(c, &batch) })
			})
		}
	}
	if err == nil {
		o.Record("objects deleted after, s", time.Since(began).Seconds())
		err = o.awaitFreed(ctx, int64(len(keys)*blocksPerPhoto), began)
	}
	return errors.Join(err, <-snapshotErr)
}

// awaitFreed waits until the node has removed a number of blocks, or freeTime has passed since the deletions began.
// Blocks that remain miss a target, but do not end the trial.
func (o *observations) awaitFreed(ctx context.Context, blocks int64, began time.Time) error {
	for {
		removed, err := o.cluster.Nodes[0].SumCounters(ctx, "granary_block_removed_total")
		if err != nil {
			o.Logf("the metrics are unavailable: %v", err)
		}
		if removed >= blocks {
			o.Record(blocksLeft, 0)
			o.Record("blocks freed after, s", time.Since(began).Seconds())
			return harness.Sleep(ctx, time.Minute) // the last holes are synced in the background
		}
		if time.Since(began) >= o.freeTime || !o.cluster.Nodes[0].Running() {
			o.Record(blocksLeft, float64(blocks-removed))
			return err
		}
		if err := harness.Sleep(ctx, 5*time.Second); err != nil {
			return err
		}
	}
}

// deleteObjects sends one DeleteObjects request, and removes the deleted keys from the list. Its error names SlowDown
// only if no key has failed otherwise.
func deleteObjects(c *lights3.Conn, keys *[]string) error {
	body := []byte("<Delete><Object><Key>" + strings.Join(*keys, "</Key></Object><Object><Key>") +
		"</Key></Object></Delete>")
	sum := md5.Sum(body)
	answer, err := c.Send(lights3.Request{
		Method:  "POST",
		Path:    bucketPath,
		Query:   "delete=",
		Body:    body,
		Timeout: startTimeout, // the node keeps clients waiting by sending whitespace
		Header:  "Content-MD5: " + base64.StdEncoding.EncodeToString(sum[:]) + "\r\n",
	})
	if err != nil {
		return err
	}
	var result struct {
		XMLName xml.Name `xml:"DeleteResult"`
		Error   []struct{ Key, Code, Message string }
	}
	if err := xml.Unmarshal(answer, &result); err != nil {
		return fmt.Errorf("DeleteObjects: %w: %.300s", err, answer)
	}
	*keys = nil
	for _, failure := range result.Error {
		*keys = append(*keys, failure.Key)
		if err == nil || isSlowDown(err) {
			err = fmt.Errorf("DeleteObjects: <Code>%s</Code> %s", failure.Code, failure.Message)
		}
	}
	return err
}

// runClient writes photos and small objects, reads its earlier ones, and reads generated photos, until ctx ends.
func (o *observations) runClient(ctx context.Context, client int, oldKeys []string) {
	sendAndPause := func(send func(*lights3.Conn) error) bool {
		return ctx.Err() == nil && errors.Join(o.timeRequest(send), harness.Sleep(ctx, time.Second)) == nil
	}
	var written [2][]int
	for number := client; ctx.Err() == nil; number += photoClients {
		for kind, l := range []load{photoPuts, randomPuts} {
			body := make([]byte, l.size)
			if sendAndPause(func(c *lights3.Conn) error { return l.sendRequest(c, number, body) }) {
				written[kind] = append(written[kind], number)
				l.method = "GET"
				sendAndPause(func(c *lights3.Conn) error { return l.sendRequest(c, pickRandom(written[kind]), body) })
			}
		}
		sendAndPause(func(c *lights3.Conn) error {
			_, err := c.Send(lights3.Request{Method: "GET", Path: bucketPath + "/" + pickRandom(oldKeys)})
			return err
		})
	}
}

func pickRandom[T any](list []T) T { return list[rand.N(len(list))] }

// watchStatus runs "granary status" every two seconds until ctx ends, and then records its findings.
func (o *observations) watchStatus(ctx context.Context) {
	var calls outcomes
	hangs := 0
	for err := ctx.Err(); err == nil; err = harness.Sleep(ctx, 2*time.Second) {
		began := time.Now()
		status, err := o.cluster.Nodes[0].RunCommand(ctx, "status", "--json")
		took := time.Since(began)
		calls.list = append(calls.list, outcome{latency: took})
		hangs += strings.Count(status, warning.DiskHung)
		if took > 2*time.Second {
			o.Logf("the status took %v", took)
		}
		if status == "" && ctx.Err() == nil {
			_ = o.timeRequest(func(*lights3.Conn) error { return err }) // counts as a failed request
		}
	}
	o.Record("median status, s", calls.latencyAfter(0, 0.5))
	o.Record(slowestStatus, calls.latencyAfter(0, 1))
	o.Record(hangReports, float64(hangs+o.countInLog("does not respond")))
}
