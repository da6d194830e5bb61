//go:build linux

package harddisk

import (
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"syscall"
	"time"

	"granary/bench/internal/harness"
	"granary/bench/internal/lights3"
)

const outgrownClients = 16

// measureOutgrownStore measures requests with random keys to a store that is several times as large as its page cache.
// Unlike the generated stores, this one can be built for every system.
func (t *trial) measureOutgrownStore(ctx context.Context) (err error) {
	if err := t.mountStoreOfTinyObjects(ctx); err != nil {
		return err
	}
	var volume syscall.Statfs_t
	if err := syscall.Statfs(t.disk.Dir, &volume); err != nil {
		return err
	}
	t.Record("size on the disk, MB", float64(volume.Blocks-volume.Bfree)*float64(volume.Bsize)/1e6)

	if t.memory, err = newMemoryGroup(ctx); err != nil {
		return err
	}
	t.options.Cgroup = t.memory.dir
	if err := t.memory.limitCache(int64(t.cacheMiB) << 20); err != nil {
		return err
	}
	if _, err := t.restartCold(ctx); err != nil {
		return err
	}

	if err := t.measureGetsWithColdAndFullCache(ctx); err != nil {
		return err
	}
	if err := t.measureListing(ctx); err != nil {
		return err
	}
	if err := t.awaitIdleDisk(ctx, "PUTs"); err != nil { // MinIO lists ahead of its client
		return err
	}

	o, err := t.runLoad(ctx, load{
		method:   "PUT",
		size:     tinyObjectBytes,
		clients:  outgrownClients,
		first:    t.objects,
		count:    unlimited,
		duration: t.coldTime,
	})
	if err != nil {
		return err
	}
	if n := t.cluster.Nodes[0]; !n.Running() {
		return fmt.Errorf("the node has exited:\n%s", n.LogTail(10))
	}
	t.recordPuts(o)

	// A store can absorb the first PUTs in its log and its memory, at a rate that it cannot sustain.
	late := outcomes{
		elapsed: o.elapsed - t.coldTime/3,
		list:    slices.DeleteFunc(o.list, func(r outcome) bool { return r.ended < t.coldTime/3 }),
	}
	t.Record("PUTs a second after the first third of the time", late.successRate())
	t.Record("peak anonymous memory, MB", float64(t.memory.peakAnonymous.Load())/1e6)
	return nil
}

// measureGetsWithColdAndFullCache measures GETs with random keys twice: soon after the start, and in the steady state.
func (t *trial) measureGetsWithColdAndFullCache(ctx context.Context) error {
	gets := load{
		method:   "GET",
		size:     tinyObjectBytes,
		clients:  outgrownClients,
		count:    t.objects,
		shuffled: true,
		duration: t.coldTime / 3,
	}
	if _, err := t.runLoad(ctx, gets); err != nil {
		return err
	}
	if err := t.measureGets(ctx, gets, " soon after the start"); err != nil {
		return err
	}

	// Random reads fill a cache with only half a megabyte a second, and some virtual machines drop the pages that have
	// been idle for a minute. The cache is therefore filled without the disk's delays, twice over.
	const pagesPerMiB = 256
	fill := gets
	fill.sample = min(2*t.cacheMiB*pagesPerMiB, t.objects)
	fill.duration = unlimited
	if err := errors.Join(t.awaitIdleDisk(ctx, "GETs"), t.disk.SetDelays(false)); err != nil {
		return err
	}
	_, err := t.runFlawlessLoad(ctx, fill)
	if err := errors.Join(err, t.disk.SetDelays(true)); err != nil {
		return err
	}
	return t.measureGets(ctx, gets, "")
}

// measureGets records the rate and the disk's work for a load of GETs. The suffix ends the names of the measurements.
func (t *trial) measureGets(ctx context.Context, gets load, suffix string) error {
	cached, cacheErr := t.memory.readStatistic(cachePattern)
	if cacheErr != nil {
		return cacheErr
	}
	before, beforeErr := t.disk.ReadCounters()
	o, err := t.runLoad(ctx, gets)
	after, afterErr := t.disk.ReadCounters()
	if err := errors.Join(beforeErr, err, afterErr); err != nil {
		return err
	}
	failed, _ := o.countFailures("")
	work, count := after.Since(before), float64(len(o.list))
	t.Record("MB cached before the GETs"+suffix, float64(cached)/1e6)
	t.Record("GETs a second"+suffix, o.successRate())
	t.Record("seeks per GET"+suffix, float64(work.Seeks)/count)
	t.Record("kB read per GET"+suffix, float64(work.ReadBytes)/1e3/count)
	t.Record("GETs that failed"+suffix, float64(failed))
	return nil
}

// awaitIdleDisk waits until the node's background work has left the disk nearly idle for five seconds. If that takes
// longer than t.coldTime, it notes that the named requests will compete with such work.
func (t *trial) awaitIdleDisk(ctx context.Context, requests string) error {
	const window = 5 * time.Second
	for began := time.Now(); time.Since(began) < t.coldTime; {
		before, beforeErr := t.disk.ReadCounters()
		err := harness.Sleep(ctx, window)
		after, afterErr := t.disk.ReadCounters()
		if err := errors.Join(beforeErr, err, afterErr); err != nil {
			return err
		}
		if busy := after.Since(before).Busy * time.Duration(t.slowdown); busy < window/50 {
			t.Logf("the disk is idle after %v", time.Since(began).Round(time.Second))
			return nil
		}
	}
	t.Notef("the disk was still busy after a pause of %v before the %s", t.coldTime, requests)
	return nil
}

// measureListing has one client list the bucket from its beginning, in pages of 1,000 keys. It begins no further page
// after a third of t.coldTime.
func (t *trial) measureListing(ctx context.Context) error {
	c := &lights3.Conn{Cluster: t.cluster}
	defer c.Close()
	before, err := t.disk.ReadCounters()
	if err != nil {
		return err
	}

	listed, began := 0, time.Now()
	for token := ""; time.Since(began) < t.coldTime/3 && ctx.Err() == nil; {
		page, err := listPage(c, token)
		if err != nil {
			// A store that is too slow for the client's timeout is a result, and must not end the trial.
			t.Notef("the listing failed after %d keys", listed)
			t.Logf("%v", err)
			break
		}
		listed += len(page.Contents)
		if !page.IsTruncated {
			if listed != t.objects {
				return fmt.Errorf("the listing has %d keys, want %d", listed, t.objects)
			}
			break
		}
		token = page.NextContinuationToken
	}
	took := time.Since(began)

	after, err := t.disk.ReadCounters()
	if err := errors.Join(err, ctx.Err()); err != nil {
		return err
	}
	t.Record("keys listed a second", float64(listed)/took.Seconds())
	if listed > 0 {
		t.Record("seeks per 1,000 keys listed", float64(after.Since(before).Seeks)*1000/float64(listed))
	}
	return nil
}

// listingPage is a response to ListObjectsV2.
type listingPage struct {
	Contents              []struct{}
	IsTruncated           bool
	NextContinuationToken string
}

// listPage returns the page of the bucket's listing that a continuation token names, or the first if it is empty.
func listPage(c *lights3.Conn, token string) (page listingPage, err error) {
	query := "list-type=2"
	if token != "" {
		query = "continuation-token=" + strings.ReplaceAll(url.QueryEscape(token), "+", "%20") + "&" + query
	}
	body, err := c.Send(lights3.Request{Method: "GET", Path: bucketPath, Query: query})
	if err == nil {
		err = xml.Unmarshal(body, &page)
	}
	return page, err
}
