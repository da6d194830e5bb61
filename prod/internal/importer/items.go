package importer

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	k2v "granary/core/api/k2v/client"
	"granary/core/lib/job"
	"granary/core/rt/outbound"
	"granary/core/s3/auth"
	k2vstore "granary/core/store/k2v"
	"granary/prod/internal/system/parallel"
)

const (
	itemPageMax       = 200     // items that are read from the source in one request
	itemBatchBytesMax = 4 << 20 // size of the values that are written in one request
)

// itemStores holds the K2V clients of one bucket.
type itemStores struct {
	from, to *k2v.Client
	// unavailable is the reason why to is nil. That matters only if the source has items.
	unavailable error
	// shared is set if clients were using the destination before this run.
	shared bool
	// hadItems is set if the destination had items before this run.
	hadItems bool
}

// openSourceItems returns the K2V client for a bucket of Garage.
func (g *GarageMove) openSourceItems(ctx context.Context, from *Bucket) *k2v.Client {
	if from.Region == "" { // Garage names its region when it refuses an S3 request
		_, _ = from.Probe(ctx, "") // the import of the objects reports an error
	}
	key := accessapi.Key{ID: from.Key, Secret: from.Secret}
	return g.newItemClient(g.FromK2V, from.Name, from.SigningRegion(), key, false)
}

// newItemClient returns a K2V client for a bucket of the destination, or else of Garage.
func (g *GarageMove) newItemClient(endpoint, bucket, region string, k accessapi.Key, isDestination bool) *k2v.Client {
	return &k2v.Client{
		HTTP:     serverCheck{outbound.WithStallTimeout(g.From.Env, g.From.HTTP, outbound.StallTimeout), isDestination},
		Endpoint: endpoint,
		Bucket:   bucket,
		Region:   region,
		Key:      auth.KeyID(k.ID),
		Secret:   auth.Secret(k.Secret),
		Now:      time.Now,
		// The values are marked as copies, and reads tell those of clients from them.
		Replicates: isDestination,
	}
}

// openItemStores returns the K2V clients of a bucket. Operators cannot send K2V requests, so the items are written
// with a key that may do so anyway.
func (t *garageTask) openItemStores(ctx context.Context, from *Bucket, here bucketapi.Bucket) (*itemStores, error) {
	g := t.move
	s := &itemStores{shared: here.ReadThrough != nil, hadItems: t.hadItems}
	s.from = g.openSourceItems(ctx, from)

	endpoint := cmp.Or(g.ToK2V, g.status.K2V)
	if endpoint == "" {
		s.unavailable = errors.New("this node does not serve K2V: set k2v.listen")
		return s, nil
	}
	for _, grant := range here.Grants {
		if !grant.Read || !grant.Write {
			continue
		}
		var k accessapi.Key
		err := admin.GetKeySecret.For(grant.Key).Call(ctx, g.Cluster, nil, &k)
		if err != nil && !IsPermanentError(err) {
			return nil, err
		}
		if err == nil && !k.Disabled && (k.Expires.IsZero() || k.Expires.After(time.Now())) {
			s.to = g.newItemClient(endpoint, t.name, g.status.S3.Region, k, true)
			return s, nil
		}
	}
	s.unavailable = errors.New("no access key may read and write the bucket here: grant that with granary bucket allow")
	return s, nil
}

// importItems copies and compares the K2V items of a bucket. It returns only transient errors, unless clients are
// about to use the destination, because read-through does not serve items.
func (i *Importer) importItems(ctx context.Context, m *BucketTask) error {
	if m.items == nil {
		return nil
	}
	i.beginPhase("copying the K2V items of "+m.To.Name, 0)
	partitions, err := m.items.listPartitions(ctx)
	if err == nil && len(partitions) > 0 {
		m.report.addUnverified("K2V partition keys that Garage's index, which lags behind writes, does not list")
		err = parallel.ForEach(ctx, parallel.Values(partitions), parallel.UnknownSize,
			func(ctx context.Context, pk string) error { return i.syncPartition(ctx, m, pk) })
	}
	if err == nil {
		m.stageWatermark(&m.itemWatermark)
		err = i.saveWatermarks(ctx, m)
	}

	// Once read-through has started, a newer item counts as a client's. Until then it may be a stale copy, which was
	// written just after the item had changed in Garage, or by a clock that is ahead.
	if err == nil && i.Shared && !m.items.shared && m.report.Newer > 0 {
		err = permanentError{fmt.Errorf("items that differ and are newer here: %d. An import without --read-through "+
			"lists them, and --replace overwrites them", m.report.Newer)}
	}

	if err == nil || !IsPermanentError(err) {
		return err
	} else if i.Shared {
		return fmt.Errorf("read-through needs all K2V items first, unless you add --skip k2v: %w", err)
	}
	m.report.addOmission(propertyItems, "%v", err)
	return nil
}

// listPartitions returns the partition keys of both stores. It does not retry, and its errors are permanent, because
// an endpoint that fails the first request most likely has another address.
func (s *itemStores) listPartitions(ctx context.Context) ([]string, error) {
	there, err := s.from.ListPartitionKeys(ctx)
	switch {
	case err != nil:
		return nil, permanentError{fmt.Errorf("the K2V items cannot be read at %s: %w", s.from.Endpoint, err)}
	case len(there) == 0 && (!s.hadItems || s.to == nil):
		return nil, nil
	case s.to == nil:
		return nil, permanentError{fmt.Errorf("the bucket has K2V items, but %w", s.unavailable)}
	}

	here, err := s.to.ListPartitionKeys(ctx)
	if err != nil {
		return nil, permanentError{fmt.Errorf("the K2V items cannot be written at %s: name granary's K2V API in "+
			"K2V_ENDPOINT (%w)", s.to.Endpoint, err)}
	}
	return slices.Compact(slices.Sorted(slices.Values(append(there, here...)))), nil
}

// forEachItemPage calls visit for the items of a partition key that have a value, a page at a time.
func (i *Importer) forEachItemPage(ctx context.Context, c *k2v.Client, pk string, visit func([]k2v.Item) error) error {
	for page := (k2v.SearchResult{More: true}); page.More; {
		search := k2v.Search{PK: pk, Start: page.NextStart, Limit: itemPageMax}
		err := retry(ctx, i.env, func() error {
			found, err := c.ReadBatch(ctx, []k2v.Search{search})
			if err == nil && (len(found) != 1 || (found[0].More && found[0].NextStart <= search.Start)) {
				err = permanentError{fmt.Errorf("the listing of the partition key %q does not advance", pk)}
			} else if err == nil {
				page = found[0]
			}
			return err
		})
		if err == nil && len(page.Items) > 0 {
			err = visit(page.Items)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// syncPartition copies the items of a partition key, and reports those that only the destination has.
func (i *Importer) syncPartition(ctx context.Context, m *BucketTask, pk string) error {
	inSource := map[string]bool{} // by sort key
	err := i.forEachItemPage(ctx, m.items.from, pk, func(items []k2v.Item) error {
		for _, item := range items {
			inSource[item.SortKey] = true
		}
		return i.syncItems(ctx, m, pk, items)
	})
	if err != nil {
		return err
	}

	err = i.forEachItemPage(ctx, m.items.to, pk, func(items []k2v.Item) error {
		i.mu.Lock()
		defer i.mu.Unlock()
		for _, item := range items {
			if inSource[item.SortKey] {
				continue
			}
			m.report.OnlyInDestination++
			if m.itemWatermark.isTagged && !m.items.shared {
				m.report.Departed = append(m.report.Departed, Departure{
					Kind: "K2V item",
					Name: fmt.Sprintf("%q %q", pk, item.SortKey),
					Kept: "an item does not show which import wrote it; granary k2v delete removes it, with a key " +
						"from granary env",
				})
			}
		}
		return nil
	})
	if isItemRefused(err) { // the partition key is invalid here, which has been reported for each of its items
		return nil
	}
	return err
}

// isItemRefused reports whether a K2V request has failed because of one of its items, or because of their total size.
func isItemRefused(err error) bool {
	e, ok := errors.AsType[*k2v.Error](err)
	return ok && (e.Code == "DataLost" || slices.Contains([]int{http.StatusBadRequest, http.StatusConflict,
		http.StatusRequestEntityTooLarge}, e.Status))
}

// syncItems copies items, reads them back, and adds the result to the report. It halves a batch that is
// refused, to name the items that granary cannot store.
func (i *Importer) syncItems(ctx context.Context, m *BucketTask, pk string, items []k2v.Item) error {
	var size int
	for _, item := range items {
		for _, v := range item.Values {
			size += len(v)
		}
	}

	var copies []k2v.Item
	var err error
	tooLarge := size > itemBatchBytesMax && len(items) > 1
	if !tooLarge {
		err = retry(ctx, i.env, func() (err error) {
			copies, err = i.copyItems(ctx, m, pk, items)
			return err
		})
	}

	switch {
	case tooLarge || (isItemRefused(err) && len(items) > 1):
		if err := i.syncItems(ctx, m, pk, items[:len(items)/2]); err != nil {
			return err
		}
		return i.syncItems(ctx, m, pk, items[len(items)/2:])
	case err != nil && !isItemRefused(err):
		return err
	}
	i.tallyItems(m, pk, items, copies, err)
	return i.job.Rest(ctx, job.Work{Bytes: int64(size)})
}

// copyItems writes the items that are missing or outdated, and returns the state of each in the destination afterwards.
func (i *Importer) copyItems(ctx context.Context, m *BucketTask, pk string, items []k2v.Item) ([]k2v.Item, error) {
	copies, err := readItems(ctx, m.items.to, pk, items)
	e, ok := errors.AsType[*k2v.Error](err)
	isLost := ok && e.Code == "DataLost" && len(items) == 1
	if isLost {
		copies, err = make([]k2v.Item, 1), nil // any write replaces a lost item
	}
	if err != nil {
		return nil, err
	}

	var writes []k2v.BatchWrite
	for n, item := range items {
		if !isLost && !i.mustCopyItem(m, item, copies[n]) {
			continue
		}
		// The token covers only the values that were read, so one that a client writes meanwhile is kept.
		w := k2v.BatchWrite{PK: pk, SK: item.SortKey}
		if copies[n].Token != "" {
			w.Token = &copies[n].Token
		}
		for _, w.Value = range item.LiveValues() {
			writes = append(writes, w)
		}
	}
	if len(writes) == 0 || m.isFinished {
		return copies, nil
	}

	if err := m.items.to.InsertBatch(ctx, writes); err != nil {
		return nil, err
	}
	return readItems(ctx, m.items.to, pk, items)
}

// readItems returns the state in c of each item, or the zero Item if it was never written there.
func readItems(ctx context.Context, c *k2v.Client, pk string, items []k2v.Item) ([]k2v.Item, error) {
	searches := make([]k2v.Search, len(items))
	for n, item := range items {
		if pk == "" || item.SortKey == "" {
			return nil, &k2v.Error{
				Status:  http.StatusBadRequest,
				Code:    "InvalidRequest",
				Message: "granary does not support empty partition keys and sort keys",
			}
		}
		searches[n] = k2v.Search{PK: pk, Start: item.SortKey, SingleItem: true, Tombstones: true}
	}
	found, err := c.ReadBatch(ctx, searches)
	states := make([]k2v.Item, len(items))
	for n, result := range found[:min(len(found), len(items))] {
		if len(result.Items) > 0 {
			states[n] = result.Items[0]
		}
	}
	return states, err
}

// mustCopyItem reports whether a source item is to replace its state in the destination. As with objects, a
// client's value is kept whatever its date.
func (i *Importer) mustCopyItem(m *BucketTask, from, to k2v.Item) bool {
	have := to.LiveValues()
	switch {
	case hasSameValues(from, to):
		return false
	case to.Token == "": // it was never written, or its tombstone has been collected
		return !m.wasItemImported(from)
	case m.items.shared:
		return false
	case i.Replace:
		return true
	case to.OriginalTime != 0, m.wasItemImported(from): // the difference is a client's change
		return false
	case lastWriteTime(to)+uint64(m.clockLead.Milliseconds()) < lastWriteTime(from):
		return true
	}
	// An interrupted run can have written only some of the concurrent values.
	return len(have) > 0 && hasSameValues(from, k2v.Item{Values: slices.Concat(from.Values, have)})
}

// wasItemImported reports whether an earlier run has finished copying this state of a source item.
func (t *BucketTask) wasItemImported(from k2v.Item) bool {
	written := lastWriteTime(from)
	return !t.copyAbsent && written > 0 && t.itemWatermark.covers(time.UnixMilli(int64(written)))
}

func hasSameValues(a, b k2v.Item) bool {
	return slices.EqualFunc(a.LiveValues(), b.LiveValues(), func(a, b k2v.Value) bool { return bytes.Equal(a, b) })
}

// lastWriteTime returns the time of an item's latest write in Unix milliseconds, which both stores encode in their
// causality tokens. It is 0 for a token of another form, so that such a source never counts as newer.
func lastWriteTime(item k2v.Item) (latest uint64) {
	dots, _ := k2vstore.ParseToken(string(item.Token))
	for _, d := range dots {
		latest = max(latest, d.Time)
	}
	return latest
}

// tallyItems adds items to the report, given either their states in the destination or the error that refused them.
func (i *Importer) tallyItems(m *BucketTask, pk string, items, copies []k2v.Item, refusal error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	r := &m.report
	r.Items += int64(len(items))
	for n, item := range items {
		isSettled := refusal == nil && !i.mustCopyItem(m, item, copies[n])
		m.itemWatermark.observeKey(time.UnixMilli(int64(lastWriteTime(item))), isSettled)

		d := Difference{PartitionKey: &pk, Key: item.SortKey}
		switch {
		case refusal != nil:
			d.Reason = refusal.Error()
		case hasSameValues(item, copies[n]):
			continue
		case i.mustCopyItem(m, item, copies[n]):
			d.Reason = "other values in the destination"
		case copies[n].Token == "":
			d.Reason = reasonAbsent
			r.Newer++
		case !m.items.shared && copies[n].OriginalTime != 0 && lastWriteTime(copies[n]) < lastWriteTime(item):
			d.Reason = "written here by a client, or by an import of version 0.7 or older (--replace overwrites it)"
			r.Newer++
		default:
			d.Reason = "newer in the destination"
			r.Newer++
		}
		r.addDifference(d)
	}
}
