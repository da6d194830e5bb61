package k2v

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"granary/bench/report"
	"granary/core/api/k2v/client"
)

// measureOperation runs op with the given number of concurrent clients, and records its latency and the
// servers' CPU time. It stops after maxOps operations, or after the configured duration if maxOps is 0.
func (b *benchmark) measureOperation(what string, clients, maxOps int, op func(k *client.Client, i int) error) error {
	before, err := b.cluster.Usage()
	if err != nil {
		return err
	}
	var mu sync.Mutex
	var took []time.Duration
	var failed error
	var next atomic.Int64
	var wg sync.WaitGroup
	start := time.Now()
	for w := range clients {
		wg.Go(func() {
			for {
				i := int(next.Add(1)) - 1
				if (maxOps > 0 && i >= maxOps) || (maxOps == 0 && time.Since(start) > b.duration) {
					return
				}
				from := time.Now()
				err := op(b.clients[w%len(b.clients)], i)
				mu.Lock()
				took, failed = append(took, time.Since(from)), errors.Join(failed, err)
				stop := failed != nil
				mu.Unlock()
				if stop {
					return
				}
			}
		})
	}
	wg.Wait()
	all := time.Since(start)
	after, err := b.cluster.Usage()
	if err = errors.Join(err, failed); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	slices.Sort(took)
	count, name := float64(len(took)), fmt.Sprintf("%s, %s, %d", b.name, what, clients)
	report.Trial{Results: b.results, Scenario: name, System: report.Current}.RecordAll(report.Values{
		operations:      count,
		cpuPerOperation: report.Millis(after.CPU-before.CPU) / count,
		operationRate:   count / all.Seconds(),
		p50:             report.Millis(took[len(took)/2]),
		p99:             report.Millis(took[len(took)*99/100]),
	})
	return nil
}

// itemValue is the 100-byte value of every item.
var itemValue = client.Value(fmt.Sprintf("%0100d", 1))

func itemKeys(i int) (pk, sk string) { return fmt.Sprintf("items/%d", i%100), fmt.Sprintf("%08d", i) }

// measureItems measures inserts and reads of single items.
func (b *benchmark) measureItems(ctx context.Context) error {
	var written atomic.Int64
	for _, clients := range []int{1, 16} {
		err := b.measureOperation("insert", clients, 0, func(k *client.Client, _ int) error {
			pk, sk := itemKeys(int(written.Add(1)) - 1)
			_, err := k.Insert(ctx, pk, sk, "", itemValue)
			return err
		})
		if err != nil {
			return err
		}
	}
	for _, clients := range []int{1, 16} {
		err := b.measureOperation("read", clients, 0, func(k *client.Client, i int) error {
			pk, sk := itemKeys(i % int(written.Load()))
			_, err := k.Read(ctx, pk, sk)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// measureBatches measures batch inserts of 100 items, into one partition and spread over 100.
func (b *benchmark) measureBatches(ctx context.Context) error {
	for _, kind := range []string{"one partition", "100 partitions"} {
		err := b.measureOperation("insert batch of 100, "+kind, 4, 0, func(k *client.Client, i int) error {
			list := make([]client.BatchWrite, 100)
			for n := range list {
				list[n] = client.BatchWrite{PK: fmt.Sprint("batch/", i), SK: fmt.Sprint(n), Value: itemValue}
				if kind != "one partition" {
					list[n].PK = fmt.Sprint("spread/", n)
					list[n].SK = fmt.Sprint(i)
				}
			}
			return k.InsertBatch(ctx, list)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// measureIndex inserts many partition keys and measures listing them with ReadIndex.
func (b *benchmark) measureIndex(ctx context.Context) error {
	const batch = 500
	err := b.measureOperation(fmt.Sprintf("insert batch of %d partition keys", batch), 4, b.partitions/batch,
		func(k *client.Client, i int) error {
			list := make([]client.BatchWrite, batch)
			for n := range list {
				list[n] = client.BatchWrite{PK: fmt.Sprintf("index/%07d", i*batch+n), SK: "x", Value: itemValue}
			}
			return k.InsertBatch(ctx, list)
		})
	if err != nil {
		return err
	}
	from := time.Now()
	for {
		pages, found := 0, 0
		began := time.Now()
		for start := ""; ; pages++ {
			page, err := b.clients[0].ReadIndex(ctx, client.Search{Prefix: "index/", Start: start})
			if err != nil {
				return err
			}
			if found += len(page.Partitions); !page.More {
				break
			}
			start = page.NextStart
		}
		if found == b.partitions/batch*batch {
			b.notef(fmt.Sprintf("%d partition keys (%s): listed by one client", found, b.name),
				"%.2f s, in %d pages", time.Since(began).Seconds(), pages+1)
			b.notef(fmt.Sprintf("%d partition keys (%s): in the index after the last insert", found,
				b.name), "%.1f s", began.Sub(from).Seconds())
			return nil
		}
		if time.Since(from) > 10*time.Minute {
			return fmt.Errorf("the index has %d of %d partition keys after 10 minutes", found, b.partitions)
		}
		time.Sleep(time.Second)
	}
}

// measurePolls starts many polls on one partition through one node, wakes them with one batch, and records
// their memory use and wake-up latency.
func (b *benchmark) measurePolls(ctx context.Context) error {
	k := b.clients[0]
	before, err := b.cluster.Usage()
	if err != nil {
		return err
	}
	woken := make([]time.Time, b.polls)
	errs := make([]error, b.polls)
	var wg sync.WaitGroup
	for i := range b.polls {
		wg.Go(func() {
			_, errs[i] = k.Poll(ctx, "polled", fmt.Sprint(i), "", 120*time.Second)
			woken[i] = time.Now()
		})
	}
	time.Sleep(15 * time.Second) // by then all polls are waiting and have renewed their subscription once
	after, err := b.cluster.Usage()
	if err != nil {
		return err
	}
	list := make([]client.BatchWrite, b.polls)
	for i := range list {
		list[i] = client.BatchWrite{PK: "polled", SK: fmt.Sprint(i), Value: itemValue}
	}
	from := time.Now()
	if err := k.InsertBatch(ctx, list); err != nil {
		return err
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	slices.SortFunc(woken, time.Time.Compare)
	name := fmt.Sprintf("%d polls on one partition (%s)", b.polls, b.name)
	b.notef(name+": memory of each, in all processes together", "%.0f KB",
		float64(after.Anon-before.Anon)/float64(b.polls)/1e3)
	b.notef(name+": woken by one batch", "the first after %.0f ms, the last after %.0f ms",
		report.Millis(woken[0].Sub(from)), report.Millis(woken[len(woken)-1].Sub(from)))
	return nil
}
