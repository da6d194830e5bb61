package campaign

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
	"granary/sim/check"
	"granary/sim/internal/workload"
	"granary/sim/world"
)

const (
	// firstDisasterOpID is the ID of the first operation of a Disaster.
	firstDisasterOpID = 1 << 26
	// itemPartitions is the number of K2V partition keys that a Disaster checks. They include those of Plan.Items.
	itemPartitions = 6
)

// survivingBucket is a bucket whose objects a Disaster checks.
type survivingBucket struct {
	client workload.Config
	id     bucket.BucketID
	rows   map[string][]check.SurvivingRow // by key; empty for a key whose rows are all lost
}

// survivingItem is a K2V item on the survivors, with the distinct sizes of its live values in ascending order. A write
// that was retried on another replica is stored twice but returned once, so values cannot simply be counted.
type survivingItem struct {
	pk, sk string
	sizes  []int
}

func (sim *simulation) report(kind check.ViolationKind, format string, args ...any) {
	sim.Violations = append(sim.Violations,
		check.Violation{Kind: kind, Op: -1, By: -1, Text: fmt.Sprintf(format, args...)})
}

func (sim *simulation) runningNodes() (indexes []int) {
	for i, m := range sim.w.Machines {
		if !m.Down() {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// viaRunningNodes returns c for clients that use the running nodes and record their operations in h.
func (d *disasterRun) viaRunningNodes(c workload.Config, h *check.History) workload.Config {
	c.Reachable, c.History = d.runningNodes(), h
	return c
}

// itemClient returns a K2V client of a random running node.
func (d *disasterRun) itemClient() *client.Client {
	c := d.clientConfig()
	return &client.Client{
		HTTP:     d.w.K2VHTTPClient(pick(d.random, d.runningNodes())),
		Endpoint: "http://k2v.test",
		Bucket:   c.Bucket,
		Region:   c.Region,
		Key:      c.Key,
		Secret:   c.Secret,
		Now:      d.w.Env.Wall,
	}
}

// drawOps draws plain operations on inline objects and objects with blocks, and conditional operations. The two
// suffixes are appended to their keys.
func (d *disasterRun) drawOps(span time.Duration, plainSuffix, conditionalSuffix string) workload.Plan {
	const clients, count = 2, 16
	nodes := len(d.w.Machines)
	kinds := []workload.Kind{workload.Put, workload.Put, workload.Put, workload.Delete}
	sizes := []int64{100, 34 << 10, 42 << 10}
	var ops []workload.Op
	for i := range count {
		ops = append(ops, workload.Op{
			ID:     d.nextOpID + uint64(i),
			Client: i % clients,
			Node:   d.random.IntN(nodes),
			Pause:  span * clients / count,
			Kind:   pick(d.random, kinds),
			Signed: "none",
			Key:    fmt.Sprint(d.random.IntN(count/2), plainSuffix),
			Size:   pick(d.random, sizes),
		})
	}
	if d.plan.Config.Erasure.isEnabled() {
		workload.DrawStorageClasses(d.random, ops, 60)
	}
	for _, op := range workload.DrawConditionalOps(d.random, nodes, span, clients, d.nextOpID+count)[:count] {
		op.Client, op.Key = clients, op.Key+conditionalSuffix // a single client, so that no write fails by contention
		ops = append(ops, op)
	}
	d.nextOpID += 2 * count
	return newWorkloadPlan(ops)
}

// storeData adds objects and items of every kind, whichever workloads the plan had, and records all keys.
func (d *disasterRun) storeData(ctx context.Context) error {
	workload.Run(d.viaRunningNodes(d.clientConfig(), &check.History{}), d.drawOps(time.Second, "-old", "-old"))
	d.insertItems(ctx)
	if err := d.w.Env.Sleep(ctx, propagationTime); err != nil {
		return err
	}
	for _, c := range []workload.Config{d.clientConfig(), d.archiveClientConfig(), d.versionsClientConfig()} {
		if c.Key == "" {
			continue // the plan does not have this bucket
		}
		b := &survivingBucket{client: c}
		err := d.w.WithBucketStore(ctx, d.w.Machines[0], func(ctx context.Context, s *bucket.Store) error {
			found, err := s.ByName(ctx, c.Bucket)
			b.id = found.ID
			return err
		})
		if err == nil {
			b.rows, err = world.SurvivingRows(d.w.Machines, b.id)
		}
		if err != nil {
			return err
		}
		d.buckets = append(d.buckets, b)
	}
	return nil
}

// insertItems creates a new item under each partition key, alternately with a plain and a conditional write.
func (d *disasterRun) insertItems(ctx context.Context) {
	for i := range itemPartitions {
		value := client.Value(strings.Repeat("v", 20+len(d.itemSizes)))
		item := survivingItem{fmt.Sprint("pk", i), fmt.Sprint("disaster", d.nextOpID), []int{len(value)}}
		var err error
		if i%2 == 0 {
			_, err = d.itemClient().Insert(ctx, item.pk, item.sk, "", value)
		} else {
			_, err = d.itemClient().InsertIf(ctx, item.pk, item.sk, client.Condition{Absent: true}, value)
		}
		if err != nil {
			d.report(check.FailedAfterHealing, "insert item %s/%s: %v", item.pk, item.sk, err)
			continue
		}
		d.itemSizes = append(d.itemSizes, item)
	}
}

// recordSurvivingData reads the objects and items from the stores of the survivors.
func (d *disasterRun) recordSurvivingData() error {
	for _, b := range d.buckets {
		rows, err := world.SurvivingRows(d.survivors, b.id)
		if err != nil {
			return err
		}
		for _, key := range slices.Sorted(maps.Keys(b.rows)) {
			b.rows[key] = nil
		}
		maps.Copy(b.rows, rows)
	}

	d.itemSizes = nil
	for i := range itemPartitions {
		pk, copies := fmt.Sprint("pk", i), map[string][]k2v.ItemCopy{}
		for _, m := range d.survivors {
			pages, err := m.Node.K2VStore().Inspect(d.buckets[0].id, []k2v.InspectRange{{PK: pk}})
			if err != nil {
				return err
			}
			for _, c := range pages[0].Copies {
				copies[c.SK] = append(copies[c.SK], c)
			}
		}
		for _, sk := range slices.Sorted(maps.Keys(copies)) {
			item := survivingItem{pk: pk, sk: sk}
			for _, v := range k2v.JoinLiveValues(copies[sk]) {
				item.sizes = append(item.sizes, int(v.Bytes))
			}
			slices.Sort(item.sizes)
			item.sizes = slices.Compact(item.sizes)
			d.itemSizes = append(d.itemSizes, item)
		}
	}
	return nil
}

// checkService checks that the running nodes serve all surviving data, and accept new data with the usual guarantees.
func (d *disasterRun) checkService(ctx context.Context) error {
	if err := d.w.Env.Sleep(ctx, reconnectTime); err != nil {
		return err
	}
	for _, b := range d.buckets {
		reads := &check.History{}
		d.readKeys(b.client, reads, slices.Sorted(maps.Keys(b.rows)))
		d.Violations = append(d.Violations, check.SurvivorsServe(reads, b.rows, d.unsettled)...)
		d.checkListing(b.client, reads)
		if err := d.checkLossReported(ctx, reads); err != nil {
			return err
		}
	}
	d.checkItems(ctx)
	if len(d.Violations) > 0 {
		return nil
	}
	return d.checkNewWrites(ctx)
}

// readKeys sends a Head and a Get for each key through random nodes.
func (d *disasterRun) readKeys(c workload.Config, h *check.History, keys []string) {
	var ops []workload.Op
	for i, key := range keys {
		for _, kind := range []workload.Kind{workload.Head, workload.Get} {
			ops = append(ops, workload.Op{
				Client: i % 4,
				Node:   d.random.IntN(len(d.w.Machines)),
				Kind:   kind,
				Key:    key,
				Level:  check.ReadAfterWrite,
			})
		}
	}
	workload.Run(d.viaRunningNodes(c, h), newWorkloadPlan(ops))
}

// checkListing checks that a listing has every object that one of the reads found.
func (d *disasterRun) checkListing(c workload.Config, reads *check.History) {
	h, listed := &check.History{}, map[string]bool{}
	workload.Run(d.viaRunningNodes(c, h), newWorkloadPlan([]workload.Op{{
		Node:  d.random.IntN(len(d.w.Machines)),
		Kind:  workload.List,
		Max:   1000,
		Level: check.ReadAfterWrite,
	}}))
	for _, page := range h.Ops[0].Listing.Pages {
		for _, entry := range page.Entries {
			listed[entry.Key] = true
		}
	}
	for _, op := range reads.Ops {
		if op.ETag != "" && !listed[op.Key] {
			d.report(check.SurvivorsNotServing, "%v lacks %q", h.Ops[0], op.Key)
			return
		}
	}
}

func (d *disasterRun) checkItems(ctx context.Context) {
	for _, want := range d.itemSizes {
		item, err := d.itemClient().Read(ctx, want.pk, want.sk)
		var sizes []int
		for _, v := range item.Values {
			if v != nil {
				sizes = append(sizes, len(v))
			}
		}
		slices.Sort(sizes)
		sizes = slices.Compact(sizes)
		if (err != nil && !errors.Is(err, client.ErrNoSuchItem)) || !slices.Equal(sizes, want.sizes) {
			d.report(check.SurvivorsNotServing, "item %s/%s has values of the sizes %v, want %v: %v",
				want.pk, want.sk, sizes, want.sizes, err)
		}
	}
}

// checkNewWrites reads the objects of its previous call, and writes more. The loss excuses nothing here.
func (d *disasterRun) checkNewWrites(ctx context.Context) error {
	h, keys := &d.afterLoss, map[string]bool{}
	for _, op := range h.Ops {
		keys[op.Key] = true
	}
	d.readKeys(d.clientConfig(), h, slices.Sorted(maps.Keys(keys)))
	workload.Run(d.viaRunningNodes(d.clientConfig(), h), d.drawOps(time.Second, "-new", "-new"))
	d.insertItems(ctx)

	conditionFailed := func(v check.Violation) bool { return h.Ops[v.Op].ConditionFailed }
	failed := slices.DeleteFunc(check.OpsSucceed(h, 0), conditionFailed)
	verdict, err := check.CrossCheck(h, stepBudget)
	broken, _ := check.ConditionalWrites(h, stepBudget)
	for _, v := range slices.Concat(failed, verdict.Violations, broken) {
		d.report(v.Kind, "after the loss: %v", v) // its indexes do not refer to Result.History
		d.Violations[len(d.Violations)-1].Picture = v.Picture
	}
	return err
}

// awaitFullRedundancy checks that the replicas of the rebuilt cluster converge, and that no surviving object depends
// on a single machine any more. A cluster with one replica has no redundancy, and must only have kept the objects.
func (d *disasterRun) awaitFullRedundancy() error {
	differ, err := d.awaitConvergence()
	if d.Violations = append(d.Violations, differ...); err != nil {
		return err
	}

	holders, problem := d.w.Machines, "the rebuilt cluster has lost it"
	if d.plan.Config.Replicas != 1 {
		holders = slices.DeleteFunc(slices.Clone(holders), func(m *world.Machine) bool { return m == d.survivors[0] })
		problem = "the rebuilt cluster would lose it with " + d.survivors[0].Name
	}
	return d.pollUntilClean(func() (left []check.Violation, _ error) {
		for _, b := range d.buckets {
			rows, err := world.SurvivingRows(holders, b.id)
			if err != nil {
				return nil, err
			}
			for _, key := range slices.Sorted(maps.Keys(b.rows)) {
				was, is := check.NewestRow(b.rows[key]), check.NewestRow(rows[key])
				unsettled := slices.ContainsFunc(d.unsettled, func(op check.Op) bool { return op.Key == key })
				if !unsettled && (is.ETag != was.ETag || (was.Restorable && !is.Restorable)) {
					left = append(left, check.Violation{
						Kind: check.NotRedundant,
						Key:  key,
						Op:   -1,
						By:   -1,
						Text: problem,
					})
				}
			}
		}
		return left, nil
	})
}
