package contentapi

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"

	"granary/core/api/admin/peer"
	"granary/core/api/admin/route"
	"granary/core/cluster/feature"
	"granary/core/rt"
	"granary/core/service/quota"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
	"granary/core/store/object"
	"granary/core/store/table/replica"
)

const (
	// ItemsMax is the maximum number of items that one request restores.
	ItemsMax = 1000
	// itemsBodyMax is the maximum size of that request in bytes.
	itemsBodyMax = 16 << 20
	// itemConcurrency is the number of its items that are restored at a time.
	itemConcurrency = 32
)

// Item is a K2V item without its causality token, which has a meaning only in the bucket that issued it.
type Item struct {
	PK string `json:"pk"`
	SK string `json:"sk"`
	// Values holds the concurrent values, sorted. A null stands for a deletion that is concurrent with the others.
	Values [][]byte `json:"values,omitempty"`
	// Lost is set, without values, if no replica can read the item.
	Lost bool `json:"lost,omitempty"`
	// Copy is set if replication or an import has written all values. Those may overwrite it after a restore
	// too.
	Copy bool `json:"copy,omitempty"`
}

// featureCopyMarks lets an export set Item.Copy. An older node would refuse to restore such an item.
const featureCopyMarks feature.Feature = 8

// compareValues orders values by their bytes, and a deletion before the empty value.
func compareValues(a, b []byte) int {
	switch {
	case a == nil && b != nil:
		return -1
	case a != nil && b == nil:
		return 1
	}
	return bytes.Compare(a, b)
}

func sortedValues(item k2v.Item) (values [][]byte) {
	for _, v := range item.Values {
		values = append(values, v.Bytes)
	}
	slices.SortFunc(values, compareValues)
	return values
}

// ItemsQuery selects a page of K2V items.
type ItemsQuery struct {
	// Bucket is the name of the bucket.
	Bucket string `query:"bucket" json:"-"`
	// BucketID, if given, is the ID that the bucket must have.
	BucketID string `query:"bucket_id" json:"-"`
	// Cursor is the field next of the previous page.
	Cursor string `query:"cursor" json:"-"`
}

// ItemsPage holds K2V items that have a value, ordered by partition key and sort key. Any page may be empty.
type ItemsPage struct {
	Items []Item `json:"items,omitempty"`
	// Next is the cursor of the next page. It is absent from the last.
	Next string `json:"next,omitempty"`
}

// ExportItems serves GET /v1/contents/items.
func (h *Handler) ExportItems(r route.Request, q ItemsQuery) (out ItemsPage, err error) {
	b, err := h.findBucket(r.Ctx, q.Bucket, q.BucketID)
	if err != nil {
		return out, err
	}
	page, next, err := h.readItemsPage(r.Ctx, b.ID, q.Cursor)
	marksCopies := h.Cluster.RequireFeature(featureCopyMarks) == nil
	for _, partition := range page {
		for _, item := range partition.Items {
			exported := Item{PK: partition.PK, SK: item.SortKey, Values: sortedValues(item)}
			exported.Copy = marksCopies && item.OriginalTime == 0
			out.Items = append(out.Items, exported)
		}
		if partition.Lost != "" {
			out.Items = append(out.Items, Item{PK: partition.PK, SK: partition.Lost, Lost: true})
		}
	}
	out.Next = next
	return out, convertError(err)
}

// readItemsPage returns the items at a cursor, and the cursor of the next page or "".
func (h *Handler) readItemsPage(ctx context.Context, b bucket.BucketID, cursor string) (page []k2v.ExportedPartition,
	next string, err error) {
	var from k2v.ExportPosition
	if from.PK, from.SK, err = decodeCursor(cursor); err != nil {
		return nil, "", err
	}
	if cursor == "" {
		// The members add their newest partition keys to the index now, and not within a second. Failures are
		// ignored: one replica of each partition key is enough, and a degraded cluster needs its backup most.
		_, _, _ = peer.AskAll[peer.NodeRef](ctx, h.Peers, peer.Request{Action: peer.ActionFlushIndex})
	}

	page, end, err := h.Items.Export(ctx, b, from)
	if end.PK != "" {
		next = encodeCursor(end.PK, end.SK)
	}
	return page, next, err
}

// RestoreItemsQuery says where and how to restore K2V items.
type RestoreItemsQuery struct {
	// Bucket is the name of the bucket.
	Bucket string `query:"bucket" json:"-"`
	// BucketID, if given, is the ID that the bucket must have.
	BucketID string `query:"bucket_id" json:"-"`
	// Mode is missing to write only the items that have no value, replace to overwrite different values too, or exact
	// to do that regardless of quotas in a cluster that is being restored.
	Mode object.RestoreMode `query:"mode" json:"-"`
}

// RestoredItems is the result of the restore of K2V items.
type RestoredItems struct {
	// Outcomes counts the items that were restored, replaced, unchanged and kept.
	Outcomes map[object.RestoreOutcome]int `json:"outcomes"`
	// Refused has the error of each item that exceeds the cluster's limits on values.
	Refused []string `json:"refused,omitempty"`
}

// RestoreItems serves POST /v1/contents/items.
func (h *Handler) RestoreItems(w http.ResponseWriter, r *http.Request, q RestoreItemsQuery) error {
	if err := h.checkMode(q.Mode); err != nil {
		return err
	}
	items, err := decodeItems(r.Body)
	if err != nil {
		return route.BadRequest("invalid items: %.200v", err)
	}
	b, err := h.findBucket(r.Context(), q.Bucket, q.BucketID)
	if err != nil {
		return err
	}

	out, lock := RestoredItems{Outcomes: map[object.RestoreOutcome]int{}}, h.Env.NewLock()
	restore := func(ctx context.Context, i int) error {
		outcome, err := h.restoreItem(ctx, b, items[i], q.Mode)
		lock.Lock()
		defer lock.Unlock()
		if isAny(err, k2v.ErrInvalid, k2v.ErrFull) {
			out.Refused = append(out.Refused, fmt.Sprintf("%v: %v", k2v.Key{PK: items[i].PK, SK: items[i].SK}, err))
			return nil
		}
		out.Outcomes[outcome]++
		return err
	}
	err = rt.Each(r.Context(), h.Env, "restore item", itemConcurrency, len(items), restore)
	return h.respond(w, r, out, err)
}

func decodeItems(body io.Reader) (items []Item, err error) {
	if err := decodeStrictly(io.LimitReader(body, itemsBodyMax), &items); err != nil {
		return nil, err
	}
	if len(items) > ItemsMax {
		return nil, fmt.Errorf("%d items: at most %d", len(items), ItemsMax)
	}
	for i, item := range items {
		if err := cmp.Or(k2v.CheckKey("pk", item.PK), k2v.CheckKey("sk", item.SK)); err != nil {
			return nil, fmt.Errorf("item %d: %w", i+1, err)
		}
		if i > 0 && cmp.Or(cmp.Compare(items[i-1].PK, item.PK), cmp.Compare(items[i-1].SK, item.SK)) >= 0 {
			return nil, fmt.Errorf("item %d is out of order", i+1)
		}
		slices.SortFunc(item.Values, compareValues)
		if n := len(item.Values); n == 0 || n > k2v.BatchMax || item.Values[n-1] == nil { // a restore deletes nothing
			return nil, fmt.Errorf("item %d: want 1 to %d values other than deletions", i+1, k2v.BatchMax)
		}
	}
	return items, nil
}

// restoreItem supersedes only the values that it has read, so a client's concurrent write stays beside the item's.
func (h *Handler) restoreItem(ctx context.Context, b *bucket.Bucket, item Item, mode object.RestoreMode) (
	object.RestoreOutcome, error) {
	key, outcome := k2v.Key{Bucket: b.ID, PK: item.PK, SK: item.SK}, object.Restored
	current, err := h.Items.Read(ctx, key)
	switch {
	case err != nil && !errors.Is(err, k2v.ErrNoSuchItem) && !errors.Is(err, replica.ErrLost):
		return "", err
	case !current.Live():
	case slices.CompareFunc(sortedValues(current), item.Values, compareValues) == 0:
		outcome = object.Unchanged
		if mode != object.RestoreExact { // which writes again, because an interrupted write may be on one replica
			return outcome, nil
		}
	case mode == object.RestoreMissing:
		return object.Kept, nil
	default:
		outcome = object.Replaced
	}

	var writes []k2v.Write
	var size quota.Size
	for _, value := range slices.Backward(item.Values) { // a deletion comes last
		w := k2v.Write{
			Key:        key,
			Seen:       current.Context,
			Value:      k2v.Value{Deleted: value == nil, Bytes: value},
			FromBackup: true,
			IsCopy:     item.Copy,
		}
		writes, size.Bytes = append(writes, w), size.Bytes+w.EstimateQuotaBytes()
	}
	if mode != object.RestoreExact {
		release, err := h.Usage.Admit(ctx, quota.WriteRequest{Bucket: b, Size: size})
		if err != nil {
			return "", err
		}
		defer release()
	}
	return outcome, h.Items.InsertBatch(ctx, writes)
}
