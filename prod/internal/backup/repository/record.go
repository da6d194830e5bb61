package repository

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kopia/kopia/repo/content"
	"github.com/kopia/kopia/repo/content/index"
	"github.com/kopia/kopia/repo/object"
)

const (
	recordPrefix  = "m"
	recordSizeMax = 4 << 20 // compressed; a record must fit in one chunk
)

// The types of records. Kopia defines the first two.
const (
	snapshotType    = "snapshot"
	maintenanceType = "maintenance"
	checkpointType  = "granary-checkpoint"
	releaseType     = "granary-release"
	retentionType   = "granary-retention"
)

// record is a Kopia manifest. Of several with the same ID, the latest applies. Kopia's own manifest manager is
// unsuitable, because it merges all records into one chunk, and loads none if any chunk is damaged.
type record struct {
	ID       string            `json:"id"`
	Labels   map[string]string `json:"labels"`
	Modified time.Time         `json:"modified"`
	Deleted  bool              `json:"deleted,omitempty"`
	Data     json.RawMessage   `json:"data"`
}

// recordChunk is stored as JSON, compressed with gzip.
type recordChunk struct {
	Entries []record `json:"entries"`
}

func (rec record) isLive(kind string) bool { return !rec.Deleted && rec.Labels["type"] == kind }

func decodeRecords(data []byte) ([]record, error) {
	var chunk recordChunk
	text, err := gzip.NewReader(bytes.NewReader(data))
	if err == nil {
		err = json.NewDecoder(text).Decode(&chunk)
	}
	return chunk.Entries, err
}

func randomID() string { return hex.EncodeToString(randomBytes(16)) }

func (r *Repository) newRecord(kind string, data []byte) record {
	return record{ID: randomID(), Labels: map[string]string{"type": kind}, Modified: r.storage.now().UTC(), Data: data}
}

// loadRecordsLocked reads all records once, and skips those that are confirmed to be lost. It also skips
// unreadable ones, but since those may return, they prevent new runs and pruning.
func (r *Repository) loadRecordsLocked(ctx context.Context) error {
	if r.records != nil {
		return nil
	}
	if _, err := r.storage.listPrefixes(ctx, content.PackBlobIDPrefixSpecial); err != nil { // for the sizes
		return err
	}
	var mu sync.Mutex
	records := map[content.ID][]record{}
	options := content.IterateOptions{Range: index.PrefixRange(recordPrefix), Parallel: readsMax}
	err := r.contents.IterateContents(ctx, options, func(info content.Info) error {
		data, err := r.readChunk(ctx, info.ContentID)
		isUnreadable := isFault(err) && r.isReachable(ctx)
		mu.Lock()
		defer mu.Unlock()
		switch {
		case err == nil:
			records[info.ContentID], err = decodeRecords(data)
		case isUnreadable:
			r.repairErr = explainUnreadable(err)
			r.warnf("%v", r.repairErr)
			return nil
		case ignoreDamage(err) == nil:
			r.warnf("%v", err)
			return nil
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("read the list of runs: %w", err)
	}
	r.records = records
	return nil
}

// findRecords returns the current records of a type, in no particular order.
func (r *Repository) findRecords(ctx context.Context, kind string) ([]record, error) {
	r.recordsMu.Lock()
	defer r.recordsMu.Unlock()
	err := r.loadRecordsLocked(ctx)
	latest := map[string]record{}
	for _, records := range r.records {
		for _, rec := range records {
			if other, ok := latest[rec.ID]; !ok || rec.Modified.After(other.Modified) {
				latest[rec.ID] = rec
			}
		}
	}
	maps.DeleteFunc(latest, func(_ string, rec record) bool { return !rec.isLive(kind) })
	return slices.Collect(maps.Values(latest)), err
}

// saveRecords makes records durable, in the same step as all chunks that were written before.
func (r *Repository) saveRecords(ctx context.Context, records ...record) error {
	var data bytes.Buffer
	text := gzip.NewWriter(&data)
	if err := json.NewEncoder(text).Encode(recordChunk{records}); err != nil {
		return err
	}
	text.Close()
	if data.Len() > recordSizeMax {
		return fmt.Errorf("the description of the run has %d bytes, the limit is %d", data.Len(), recordSizeMax)
	}
	id, err := r.writeObject(ctx, object.WriterOptions{Prefix: recordPrefix, Splitter: "FIXED-8M"}, data.Bytes())
	if err == nil {
		err = r.contents.Flush(ctx)
	}
	r.recordsMu.Lock()
	defer r.recordsMu.Unlock()
	if err == nil && r.records != nil {
		chunk, _, _ := id.ContentID()
		r.records[chunk] = records
	}
	return err
}

// removeRecords deletes the chunks that hold the given records, which must have been loaded.
func (r *Repository) removeRecords(ctx context.Context, ids map[string]bool) error {
	for chunk, records := range maps.Clone(r.records) {
		others := slices.DeleteFunc(slices.Clone(records), func(rec record) bool { return ids[rec.ID] })
		if len(others) == len(records) {
			continue
		}
		if len(others) > 0 { // the kopia program has merged them
			if err := r.saveRecords(ctx, others...); err != nil {
				return err
			}
		}
		if err := r.contents.DeleteContent(ctx, chunk); err != nil {
			return err
		}
		delete(r.records, chunk)
	}
	return r.contents.Flush(ctx)
}

// claimMaintenance names an owner of Kopia's maintenance and disables its schedule. Otherwise the kopia program would
// appoint itself, and start to delete.
func (r *Repository) claimMaintenance(ctx context.Context) error {
	existing, err := r.findRecords(ctx, maintenanceType)
	if err != nil {
		return err
	}
	if len(existing) > 0 {
		return nil
	}
	return r.saveRecords(ctx, r.newRecord(maintenanceType, []byte(`{"owner":"granary@backup-prune"}`)))
}
