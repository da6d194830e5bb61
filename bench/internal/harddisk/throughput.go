//go:build linux

package harddisk

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/lights3"
	"granary/bench/report"
	"granary/core/api/admin"
	"granary/core/api/admin/monitorapi"
	"granary/core/api/admin/repairapi"
	"granary/core/store/block"
)

const (
	smallObjectBytes, smallClients = 100 << 10, 16
	// fillClients is the concurrency of requests that are not measured.
	fillClients = 64
	// gcTimeout limits the wait for "granary gc --now".
	gcTimeout = 15 * time.Minute
)

// Names of the measurements on an aged disk.
const (
	largePut         = "large PUT, MB/s"
	largeGet         = "large GET, MB/s"
	largeGetFraction = "large GET, as a fraction of the sequential read"
	smallPut         = "PUT, MB/s"
	orderedGet       = "GET in the order of writing, MB/s"
	randomGet        = "GET in random order, MB/s"
	scrubFraction    = "scrub, as a fraction of the sequential read"
	churnedSpace     = "allocated space, as a multiple of a fresh store's"
	churnedPut       = "large PUT, as a fraction of the rate before"
	churnedGet       = "large GET, as a fraction of the rate before"
	addedMemory      = "anonymous memory added by the blocks, MB"
	addedStart       = "time that the blocks add to a start, s"
)

// newObjects returns a load that writes objects which the trial has not used yet.
func (t *trial) newObjects(count, size, clients int) load {
	t.objectsUsed += count
	return load{
		method:   "PUT",
		size:     size,
		clients:  clients,
		first:    t.objectsUsed - count,
		count:    count,
		duration: unlimited,
	}
}

// transferLargeObject writes or reads one large object as a stream, and returns the rate in MB/s.
func (t *trial) transferLargeObject(method string, number int) (rate float64, err error) {
	want := content.Content{ID: objectID(number), Size: int64(t.largeMiB) << 20}
	r := lights3.Request{Method: method, Path: objectPath(want)}
	if method == "PUT" {
		r.Source, r.SourceSize = want.Reader(), want.Size
	} else {
		r.Sink = func(body io.Reader) error {
			got, err := content.ReadAndVerify(body)
			if err == nil && got != want {
				err = fmt.Errorf("got the content %+v, want %+v", got, want)
			}
			return err
		}
	}
	began := time.Now()
	err = t.sendOnce(r)
	return float64(want.Size) / 1e6 / time.Since(began).Seconds(), err
}

// timeLargeObjects writes one large object in each turn, and reads it after a restart. It returns the rates in MB/s.
func (t *trial) timeLargeObjects(ctx context.Context) (puts, gets []float64, err error) {
	for range t.turns {
		number := t.newObjects(1, 0, 1).first
		put, err := t.transferLargeObject("PUT", number)
		if err == nil {
			err = t.restartCleanly(ctx)
		}
		if err != nil {
			return nil, nil, err
		}
		get, err := t.transferLargeObject("GET", number)
		if err != nil {
			return nil, nil, err
		}
		puts, gets = append(puts, put), append(gets, get)
	}
	return puts, gets, nil
}

// measureLargeObjects measures one client that writes and reads a large object.
func (t *trial) measureLargeObjects(ctx context.Context) error {
	if err := t.startAgedNode(ctx); err != nil {
		return err
	}
	puts, gets, err := t.timeLargeObjects(ctx)
	for i := range puts {
		t.Record(largePut, puts[i])
		t.Record(largeGet, gets[i])
		if t.System == report.Current {
			t.Record(largeGetFraction, gets[i]/t.sequentialRate())
		}
	}
	return err
}

// measureSmallObjects measures clients that write objects of one small block, and read them after a restart.
func (t *trial) measureSmallObjects(ctx context.Context) error {
	if err := t.startAgedNode(ctx); err != nil {
		return err
	}
	for range t.turns {
		l := t.newObjects(t.smallObjects, smallObjectBytes, smallClients)
		for _, name := range []string{smallPut, orderedGet, randomGet} {
			if name != smallPut {
				l.method, l.shuffled = "GET", name == randomGet
				if err := t.restartCleanly(ctx); err != nil {
					return err
				}
			}
			o, err := t.runFlawlessLoad(ctx, l)
			if err != nil {
				return err
			}
			t.Record(name, o.successRate()*smallObjectBytes/1e6)
		}
	}
	return nil
}

// measureAgedScrub measures the scrub of one large object and many small ones, from a cold cache.
func (t *trial) measureAgedScrub(ctx context.Context) error {
	for range t.turns {
		// Each turn needs a new store, because its pass is abandoned.
		if err := t.startAgedNode(ctx); err != nil {
			return err
		}
		_, smallErr := t.runFlawlessLoad(ctx, t.newObjects(t.smallObjects, smallObjectBytes, fillClients))
		_, largeErr := t.transferLargeObject("PUT", t.newObjects(1, 0, 1).first)
		if err := errors.Join(smallErr, largeErr, t.restartCleanly(ctx)); err != nil {
			return err
		}
		if err := t.timeScrub(ctx, int64(t.smallObjects+t.largeMiB<<20/block.SizeMax)); err != nil {
			return err
		}
	}
	return nil
}

// timeScrub starts an unthrottled scrub, and waits until it has verified the given number of blocks.
//
// It does not wait for the blocks that age the disk, which come last because they are the oldest. The search for
// missing files does cover them, so it is reported separately: it would take a far smaller share of a real pass.
func (t *trial) timeScrub(ctx context.Context, blocks int64) error {
	client, began := t.cluster.Nodes[0].AdminClient(lights3.Timeout), time.Now()
	err := errors.Join(admin.ThrottleJob.For("scrub").Call(ctx, client, monitorapi.ThrottleJobRequest{}, nil),
		admin.StartScrub.Call(ctx, client, nil, nil))
	if err != nil {
		return err
	}

	var first, now repairapi.ScrubDisk
	var firstAt time.Time
	ctx, cancel := context.WithTimeout(ctx, 10*t.phaseTime)
	defer cancel()
	err = cluster.Poll(ctx, 50*time.Millisecond, func() error {
		var status repairapi.ScrubStatus
		if err := admin.GetScrubStatus.Call(ctx, client, nil, &status); err != nil || status.Current == nil {
			return errors.Join(err, errors.New("the scrub has not begun"))
		}
		now = status.Current.Disks[0]
		if first.Checked == 0 {
			first, firstAt = now, time.Now()
		}
		if now.Checked < blocks {
			return fmt.Errorf("the scrub has checked %d of %d blocks, and %d that age the disk", now.Checked, blocks,
				now.Unknown)
		}
		return nil
	})
	if err != nil {
		return err
	}

	rate := float64(now.Bytes-first.Bytes) / 1e6 / time.Since(firstAt).Seconds()
	t.Record("time until the first block, s", firstAt.Sub(began).Seconds())
	t.Record("scrub, MB/s", rate)
	t.Record(scrubFraction, rate/t.sequentialRate())
	return nil
}

// measureChurn compares a store before and after half of its objects are replaced. The new objects have the sizes of
// the deleted ones, so the state before is also that of a fresh store with the final objects.
func (t *trial) measureChurn(ctx context.Context) error {
	if err := t.startAgedNode(ctx); err != nil {
		return err
	}
	putsBefore, getsBefore, err := t.timeLargeObjects(ctx)
	if err != nil {
		return err
	}

	// The objects that are replaced are the only ones whose space counts.
	base, err := t.allocatedBytes(ctx)
	loads := []load{t.newObjects(2*t.smallObjects, smallObjectBytes, fillClients),
		t.newObjects(t.smallObjects/5, 4<<20, 4)}
	for _, l := range loads {
		if err == nil {
			_, err = t.runFlawlessLoad(ctx, l)
		}
	}
	if err != nil {
		return err
	}
	fresh, err := t.allocatedBytes(ctx)
	if err != nil {
		return err
	}

	if err := t.replaceHalf(ctx, loads); err != nil {
		return err
	}
	churned, err := t.allocatedBytes(ctx)
	if err != nil {
		return err
	}
	t.Record("allocated space of a fresh store, MB", float64(fresh-base)/1e6)
	t.Record(churnedSpace, float64(churned-base)/float64(fresh-base))

	puts, gets, err := t.timeLargeObjects(ctx)
	for i := range puts {
		t.Record(largePut, puts[i])
		t.Record(largeGet, gets[i])
		t.Record(churnedPut, puts[i]/report.Median(putsBefore))
		t.Record(churnedGet, gets[i]/report.Median(getsBefore))
	}
	return err
}

// replaceHalf deletes a random half of the objects of each load, writes as many again, and waits until the deleted
// blocks have been removed.
func (t *trial) replaceHalf(ctx context.Context, loads []load) error {
	deletedBlocks := 0
	for _, l := range loads {
		deletion := l
		deletion.method = "DELETE"
		deletion.shuffled = true
		deletion.sample = l.count / 2
		_, deleteErr := t.runFlawlessLoad(ctx, deletion)
		_, putErr := t.runFlawlessLoad(ctx, t.newObjects(deletion.sample, l.size, l.clients))
		if err := errors.Join(deleteErr, putErr); err != nil {
			return err
		}
		deletedBlocks += deletion.sample * ((l.size + block.SizeMax - 1) / block.SizeMax)
	}

	node := t.cluster.Nodes[0]
	if _, err := node.RunCommand(ctx, "gc", "--now", "--yes"); err != nil {
		return err
	}
	t.Logf("waiting for the garbage collection")
	t.runRemainingTrials()

	ctx, cancel := context.WithTimeout(ctx, gcTimeout)
	defer cancel()
	return cluster.Poll(ctx, time.Second, func() error {
		removed, err := node.SumCounters(ctx, "granary_block_removed_total")
		if err == nil && removed < int64(deletedBlocks) {
			err = fmt.Errorf("%d of %d deleted blocks have been removed", removed, deletedBlocks)
		}
		return err
	})
}

// startCost is the cost of a start from a cold cache, up to the first PUT and GET.
type startCost struct{ seconds, megabytes float64 }

// measureStart compares the starts of a node with and without the blocks that age its disk.
func (t *trial) measureStart(ctx context.Context) error {
	var costs [2][]startCost
	for i, blocks := range []int{0, t.blocks} {
		if err := errors.Join(t.unmountDisk(), t.mountAgedDisk(ctx, blocks)); err != nil {
			return err
		}
		for range t.turns {
			cost, err := t.timeStart(ctx)
			if err == nil {
				err = t.cluster.Stop(ctx)
			}
			if err != nil {
				return err
			}
			costs[i] = append(costs[i], cost)
		}
	}

	for i, aged := range costs[1] {
		t.Record("start with the blocks, s", aged.seconds)
		t.Record(addedStart, aged.seconds-costs[0][i].seconds)
		t.Record("anonymous memory with the blocks, MB", aged.megabytes)
		t.Record(addedMemory, aged.megabytes-costs[0][i].megabytes)
	}
	return nil
}

// timeStart starts the node from a cold cache. It includes one PUT and GET, in case an index is loaded on demand.
func (t *trial) timeStart(ctx context.Context) (cost startCost, err error) {
	took, err := t.restartCold(ctx)
	if err != nil {
		return cost, err
	}
	l := t.newObjects(1, smallObjectBytes, 1)
	for _, method := range []string{"PUT", "GET"} {
		l.method = method
		o, err := t.runFlawlessLoad(ctx, l)
		if err != nil {
			return cost, err
		}
		took += o.elapsed
	}
	usage, err := t.cluster.Usage()
	return startCost{took.Seconds(), float64(usage.Anon) / 1e6}, err
}
