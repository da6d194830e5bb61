package verify

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
)

// roundPartitionKeysMax limits the K2V partition keys that are read in one batch.
const roundPartitionKeysMax = 128

// itemMarker is the position of the next K2V item to verify in a bucket. The zero value is the start.
type itemMarker struct {
	PK string `json:"partition_key"`
	SK string `json:"sort_key"`
}

// itemScan is the state of the verification of the current bucket's K2V items.
type itemScan struct {
	pending bool // items remain to be verified
	turn    bool // the next step verifies items, even if objects remain too
	tries   int  // consecutive failed batches
}

type inspectItemsRequest struct {
	Bucket bucket.BucketID    `cbor:"1,keyasint"`
	Ranges []k2v.InspectRange `cbor:"2,keyasint"`
}

type inspectItemsResponse struct {
	Pages []k2v.InspectPage `cbor:"1,keyasint"` // in request order
}

// methodInspectItems asks a replica to read its copies of K2V items and report which writes they hold.
var methodInspectItems = rpc.NewMethod[inspectItemsRequest, inspectItemsResponse]("verify.inspect_items", rpc.Bulk)

func (v *Verifier) handleInspectItems(_ context.Context, _ rt.NodeID,
	req *inspectItemsRequest) (*inspectItemsResponse, error) {
	if len(req.Ranges) > roundObjectsMax {
		return nil, fmt.Errorf("%d ranges, at most %d: %w", len(req.Ranges), roundObjectsMax, rpc.ErrMalformed)
	}
	pages, err := v.Items.Inspect(req.Bucket, req.Ranges)
	return &inspectItemsResponse{pages}, err
}

// inspectedRange holds the responses of the replicas for one range of items.
type inspectedRange struct {
	k2v.InspectRange
	view  migration.View
	pages map[rt.NodeID]k2v.InspectPage // only the replicas that responded
}

// inspectedItem holds the copies of one item, by the replicas that responded. A missing copy is the zero value.
type inspectedItem struct {
	itemMarker
	replicas []rt.NodeID
	copies   map[rt.NodeID]k2v.ItemCopy
	values   []k2v.LiveValue // the values that every replica should have
}

// verifyNextItems verifies a batch of the current bucket's K2V items. If they cannot be listed, it waits for the
// next attempt or, after the last one, reports the bucket as unlisted.
func (vf *verification) verifyNextItems(ctx context.Context) error {
	items, next, err := vf.readNextItems(ctx)
	if err != nil {
		vf.items.tries++
		if !vf.isLastTry(vf.items.tries) || ctx.Err() != nil {
			return vf.Env.Sleep(ctx, listRetryDelay)
		}
		vf.reportUnlisted(err)
		vf.items.pending = false
		return nil
	}

	if err := vf.rereadLaggingItems(ctx, items); err != nil {
		return err
	}
	for _, item := range items {
		vf.tallyItem(item)
	}

	vf.items.tries, vf.items.pending = 0, next != nil
	if next != nil {
		vf.NextItem = *next
	} else if len(items) > 0 {
		last := items[len(items)-1]
		vf.NextItem = itemMarker{last.PK, last.SK + "\x00"}
	}
	return nil
}

// readNextItems lists the next partition keys in the index, and has their replicas read up to roundObjectsMax items.
// next is the position after these items, or nil at the end of the bucket.
func (vf *verification) readNextItems(ctx context.Context) (items []*inspectedItem, next *itemMarker, err error) {
	limit := vf.Env.BatchLimit("verify: partition keys per batch", roundPartitionKeysMax)
	keys := k2v.KeyRange{Start: vf.NextItem.PK, Limit: limit}
	if vf.NextItem.SK != "" {
		keys.Limit = 1 // a large partition key would use up the batch, and the others would be read in vain
	}

	index, err := vf.Items.ReadIndex(ctx, vf.At.ID, keys)
	if err != nil {
		return nil, nil, err
	}

	wanted := make([]k2v.InspectRange, len(index.Partitions))
	for i, p := range index.Partitions {
		wanted[i].PK = p.PK
		if p.PK == vf.NextItem.PK {
			wanted[i].Start = vf.NextItem.SK
		}
	}

	ranges, err := vf.inspectItemRanges(ctx, wanted)
	if err != nil {
		return nil, nil, err
	}

	for _, r := range ranges {
		if !r.view.ReadSet().HasReadQuorum(func(node rt.NodeID) bool { _, ok := r.pages[node]; return ok }) {
			return nil, nil, fmt.Errorf("too few replicas of the K2V partition key %.80q responded", r.PK)
		}
		sorts, rest, more := r.commonSortKeys()
		if room := roundObjectsMax - len(items); len(sorts) > room {
			rest = sorts[room]
			sorts = sorts[:room]
			more = true
		}
		for _, sk := range sorts {
			items = append(items, r.collectItem(sk))
		}

		// The position is a single pair of keys, so the batch must end at the first partition key that is
		// incomplete.
		if more {
			return items, &itemMarker{r.PK, rest}, nil
		}
	}

	if index.More {
		next = &itemMarker{PK: index.Next}
	}
	return items, next, nil
}

// commonSortKeys returns the sort keys that any replica holds, in the part of the range that all responding replicas
// have read. If that is not the whole range, more is set and rest is the sort key at which to continue.
func (r inspectedRange) commonSortKeys() (sorts []string, rest string, more bool) {
	for _, node := range r.view.Targets() {
		page, end := r.pages[node], r.Start
		for _, c := range page.Copies {
			sorts, end = append(sorts, c.SK), c.SK+"\x00"
		}
		if page.More && (!more || end < rest) {
			rest, more = end, true
		}
	}
	slices.Sort(sorts)
	return slices.DeleteFunc(slices.Compact(sorts), func(sk string) bool { return more && sk >= rest }), rest, more
}

// collectItem returns the replicas' copies of the item with the given sort key.
func (r inspectedRange) collectItem(sk string) *inspectedItem {
	item := &inspectedItem{
		itemMarker: itemMarker{r.PK, sk},
		replicas:   r.view.Targets(),
		copies:     map[rt.NodeID]k2v.ItemCopy{},
	}
	var all []k2v.ItemCopy
	for _, node := range item.replicas {
		page, ok := r.pages[node]
		if !ok {
			continue
		}
		item.copies[node] = k2v.ItemCopy{}
		if i := slices.IndexFunc(page.Copies, func(c k2v.ItemCopy) bool { return c.SK == sk }); i >= 0 {
			item.copies[node], all = page.Copies[i], append(all, page.Copies[i])
		}
	}
	item.values = k2v.JoinLiveValues(all)
	return item
}

// rereadLaggingItems reads the items of which a replica lacks a value again, once that value is settleTime old,
// because its write may have been in progress. The values to look for stay the same, so further writes to a busy
// item do not make a replica appear to lag.
func (vf *verification) rereadLaggingItems(ctx context.Context, items []*inspectedItem) error {
	var lagging []*inspectedItem
	var wanted []k2v.InspectRange
	var wait time.Duration
	for _, item := range items {
		lags := false
		for _, v := range item.values {
			if slices.ContainsFunc(item.copyStates(v), func(c copyResult) bool { return c.State == copyMissing }) {
				lags, wait = true, max(wait, settleTime-vf.Env.Wall().Sub(time.UnixMilli(int64(v.Dot.Time)).UTC()))
			}
		}
		if lags {
			lagging = append(lagging, item)
			wanted = append(wanted, k2v.InspectRange{PK: item.PK, Start: item.SK, Single: true})
		}
	}

	if len(lagging) == 0 {
		return nil
	}
	if err := vf.Env.Sleep(ctx, min(wait, settleTime)); err != nil {
		return err
	}

	ranges, err := vf.inspectItemRanges(ctx, wanted)
	for i, r := range ranges {
		maps.Copy(lagging[i].copies, r.collectItem(r.Start).copies)
	}
	return err
}

// copyStates returns the state of each replica's copy of one of the item's values.
func (item *inspectedItem) copyStates(v k2v.LiveValue) []copyResult {
	states := make([]copyResult, len(item.replicas))
	for i, node := range item.replicas {
		states[i].node = node
		switch c, answered := item.copies[node]; {
		case !answered:
			states[i].State = copyUnanswered
		case c.ReadFailed:
			states[i].State = copyUnanswered
			states[i].ReadFailed = true
		case c.Corrupt:
			states[i].State = copyCorrupt
		case c.SK != "" && c.Covers(v):
			states[i].State = copyIntact
		default:
			states[i].State = copyMissing
		}
	}
	return states
}

// tallyItem adds an item to the report, with the redundancy of its least-replicated value. A deleted item is skipped.
// An item whose only copies are corrupt is unreadable, because it is unknown whether it was deleted.
func (vf *verification) tallyItem(item *inspectedItem) {
	count := func(states []copyResult, state copyState) (n int) {
		for _, c := range states {
			if c.State == state {
				n++
			}
		}
		return n
	}

	worst := item.copyStates(k2v.LiveValue{}) // every readable copy covers the zero value
	hasUnreadableCopy := count(worst, copyCorrupt) > 0 || hasReadError(worst)
	if len(item.values) == 0 && (count(worst, copyIntact) > 0 || !hasUnreadableCopy) {
		return
	}

	for _, v := range item.values {
		if states := item.copyStates(v); count(states, copyIntact) < count(worst, copyIntact) {
			worst = states
		}
		vf.Counted, vf.Report.Bytes = vf.Counted+v.Bytes, vf.Report.Bytes+v.Bytes
	}

	tally := &pendingObject{redundancy: Redundancy{Copies: vf.Report.Replicas, Zones: vf.Report.Replicas}}
	vf.tallyCopies(tally, worst)
	vf.Report.addObject(ObjectRedundancy{
		Bucket:       vf.At.Name,
		PartitionKey: item.PK,
		Key:          item.SK,
		Redundancy:   tally.redundancy,
	})
}

// inspectItemRanges has the replicas of each range read it, with one concurrent request per node.
func (vf *verification) inspectItemRanges(ctx context.Context, wanted []k2v.InspectRange) ([]inspectedRange, error) {
	ranges, assigned := make([]inspectedRange, len(wanted)), map[rt.NodeID][]int{}
	requests := map[rt.NodeID]*inspectItemsRequest{}
	for i, q := range wanted {
		view, err := vf.Cluster.View(k2v.HashPrefixOf(vf.At.ID, q.PK))
		if err != nil {
			return nil, err
		}
		ranges[i] = inspectedRange{q, view, map[rt.NodeID]k2v.InspectPage{}}
		for _, node := range view.Targets() {
			if requests[node] == nil {
				requests[node] = &inspectItemsRequest{Bucket: vf.At.ID}
			}
			requests[node].Ranges = append(requests[node].Ranges, q)
			assigned[node] = append(assigned[node], i)
		}
	}

	err := inspectNodes(ctx, vf, methodInspectItems, requests, func(node rt.NodeID, resp *inspectItemsResponse) {
		// The response comes from another node, so its length is not trusted.
		for j, page := range resp.Pages[:min(len(resp.Pages), len(assigned[node]))] {
			ranges[assigned[node][j]].pages[node] = page
		}
	})

	// A failed node only lacks its pages. The caller decides whether the remaining replicas suffice.
	if err != nil {
		vf.Env.Warn("a node failed to read its K2V items for a verification", "err", err)
	}
	return ranges, ctx.Err()
}
