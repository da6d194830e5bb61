package k2v

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"net/http"

	"granary/core/store/k2v"
)

// nilIfEmpty returns a pointer to s, or nil if s is empty, so that it encodes as JSON null.
func nilIfEmpty(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}

// indexResponse is the response of ReadIndex. It echoes the request's parameters.
type indexResponse struct {
	Prefix        *string      `json:"prefix"`
	Start         *string      `json:"start"`
	End           *string      `json:"end"`
	Limit         *int         `json:"limit"`
	Reverse       bool         `json:"reverse"`
	PartitionKeys []indexEntry `json:"partitionKeys"`
	More          bool         `json:"more"`
	NextStart     *string      `json:"nextStart"`
}

type indexEntry struct {
	PK        string `json:"pk"`
	Entries   int64  `json:"entries"`
	Conflicts int64  `json:"conflicts"`
	Values    int64  `json:"values"`
	Bytes     int64  `json:"bytes"`
}

func (r *request) readIndex() error {
	p := r.params
	limit, err := r.intParam("limit")
	if err != nil {
		return err
	}
	reverse, err := r.boolParam("reverse")
	if err != nil {
		return err
	}

	keys := k2v.KeyRange{
		Prefix:  p.Get("prefix"),
		Start:   p.Get("start"),
		End:     p.Get("end"),
		Limit:   limit,
		Reverse: reverse,
	}
	page, err := r.readNonemptyIndexPage(keys)
	if err != nil {
		return err
	}

	out := indexResponse{
		Prefix:        nilIfEmpty(keys.Prefix),
		Start:         nilIfEmpty(keys.Start),
		End:           nilIfEmpty(keys.End),
		Reverse:       reverse,
		PartitionKeys: make([]indexEntry, len(page.Partitions)),
		More:          page.More,
		NextStart:     nilIfEmpty(page.Next),
	}
	if limit > 0 {
		out.Limit = &limit
	}
	for i, line := range page.Partitions {
		n := line.Counts
		out.PartitionKeys[i] = indexEntry{line.PK, n.Entries, n.Conflicts, n.Values, n.Bytes}
	}
	return r.sendJSON(http.StatusOK, out)
}

// readNonemptyIndexPage returns the first page of the index that has a partition key or is the last. The store
// truncates a page after a few seconds among deleted keys, and a client could take an empty one for the end.
func (r *request) readNonemptyIndexPage(keys k2v.KeyRange) (k2v.IndexPage, error) {
	for {
		page, err := r.Items.ReadIndex(r.ctx, r.bucket.ID, keys)
		if err != nil || !page.More || len(page.Partitions) > 0 {
			return page, err
		}
		keys.Start = page.Next
		r.sendKeepAlive()
	}
}

// insertBatchEntry is one element of an InsertBatch request.
type insertBatchEntry struct {
	PK string  `json:"pk"`
	SK string  `json:"sk"`
	CT *string `json:"ct"`
	V  *string `json:"v"`
}

func (r *request) insertBatch() error {
	var writes []k2v.Write
	err := decodeJSONArray(r, "writes", func(in insertBatchEntry) error {
		w, err := r.toWrite(in)
		writes = append(writes, w)
		return err
	})
	if err != nil {
		return err
	}

	done, err := r.reserveQuota(writes...)
	if err != nil {
		return err
	}
	defer done()

	if err := r.Items.InsertBatch(r.ctx, writes); err != nil {
		return err
	}
	return r.sendEmpty(http.StatusNoContent)
}

// toWrite validates one element of an InsertBatch request and converts it to a write for the store.
func (r *request) toWrite(in insertBatchEntry) (w k2v.Write, err error) {
	w.Key = k2v.Key{Bucket: r.bucket.ID, PK: in.PK, SK: in.SK}
	if in.V != nil {
		if w.Value.Bytes, err = base64.StdEncoding.DecodeString(*in.V); err != nil {
			return w, badRequest("v: not base64")
		}
	}
	w.Value.Deleted = in.V == nil
	w.IsCopy = r.http.Header.Get(ReplicationHeader) == "true"
	if in.CT != nil {
		if w.Seen, err = k2v.ParseToken(*in.CT); err != nil {
			return w, badRequest("ct: %v", err)
		}
	}
	return w, cmp.Or(k2v.CheckKey("pk", in.PK), k2v.CheckKey("sk", in.SK))
}

// readBatchQuery is one element of a ReadBatch request, and is echoed in the response. DeleteBatch uses it for
// validation.
type readBatchQuery struct {
	PartitionKey  string  `json:"partitionKey"`
	Prefix        *string `json:"prefix"`
	Start         *string `json:"start"`
	End           *string `json:"end"`
	Limit         *int    `json:"limit"`
	Reverse       bool    `json:"reverse"`
	SingleItem    bool    `json:"singleItem"`
	ConflictsOnly bool    `json:"conflictsOnly"`
	Tombstones    bool    `json:"tombstones"`
	Nearest       bool    `json:"nearest,omitempty"`
}

// deleteBatchQuery is one element of a DeleteBatch request.
type deleteBatchQuery struct {
	PartitionKey string  `json:"partitionKey"`
	Prefix       *string `json:"prefix"`
	Start        *string `json:"start"`
	End          *string `json:"end"`
	SingleItem   bool    `json:"singleItem"`
}

func derefString(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

// toKeyRange validates the bounds of a range in a JSON request, and converts them to the store's type.
//
// The store takes an empty string for an absent bound. In a request it is a bound below every key, so nothing
// lies in a range whose upper bound is empty.
func toKeyRange(prefix, start, end *string, reverse bool) (k2v.KeyRange, error) {
	keys := k2v.KeyRange{
		Prefix:  derefString(prefix),
		Start:   derefString(start),
		End:     derefString(end),
		Reverse: reverse,
	}
	if err := keys.Validate(); err != nil {
		return keys, err
	}

	upper := end
	if reverse {
		upper = start
	}
	if upper != nil && *upper == "" {
		return k2v.KeyRange{End: "\x00"}, nil // the lowest possible key
	}
	return keys, nil
}

// toStoreSearch validates a ReadBatch query and converts it to the store's type.
func (q readBatchQuery) toStoreSearch() (search k2v.Search, err error) {
	search = k2v.Search{
		PK:            q.PartitionKey,
		Single:        q.SingleItem,
		ConflictsOnly: q.ConflictsOnly,
		Tombstones:    q.Tombstones,
		Nearest:       q.Nearest,
	}
	if err := k2v.CheckKey("partitionKey", search.PK); err != nil {
		return search, err
	}
	if q.Limit != nil && *q.Limit < 1 {
		return search, badRequest("limit: %d; want a positive integer", *q.Limit)
	}
	if search.Single && (q.Prefix != nil || q.End != nil || q.Limit != nil || q.Reverse || q.Start == nil) {
		return search, badRequest("singleItem: start must be the sort key; " +
			"prefix, end, limit and reverse must be absent")
	}

	search.KeyRange, err = toKeyRange(q.Prefix, q.Start, q.End, q.Reverse)
	if q.Limit != nil {
		search.Limit = *q.Limit
	}
	return search, err
}

// readBatchResult is one element of a ReadBatch response.
type readBatchResult struct {
	readBatchQuery
	Items     []itemJSON `json:"items"`
	More      bool       `json:"more"`
	NextStart *string    `json:"nextStart"`
}

type itemJSON struct {
	SK           string   `json:"sk"`
	CT           string   `json:"ct"`
	V            [][]byte `json:"v"`
	OriginalTime uint64   `json:"originalTime,omitempty"`
}

func encodeItems(items []k2v.Item) []itemJSON {
	list := make([]itemJSON, len(items))
	for i, item := range items {
		list[i] = itemJSON{item.SortKey, k2v.EncodeToken(item.Context), encodeValues(item.Values), item.OriginalTime}
	}
	return list
}

func (r *request) readBatch() error {
	var list []readBatchQuery
	var searches []k2v.Search
	err := decodeJSONArray(r, "searches", func(s readBatchQuery) error {
		q, err := s.toStoreSearch()
		q.OriginalTimes = r.http.Header.Get(ReplicationHeader) == "true"
		list, searches = append(list, s), append(searches, q)
		return err
	})
	if err != nil {
		return err
	}

	results, err := r.readNonemptyResults(searches)
	if err != nil {
		return err
	}

	out := make([]readBatchResult, len(list))
	for i, result := range results {
		out[i] = readBatchResult{list[i], encodeItems(result.Items), result.More, nilIfEmpty(result.Next)}
	}
	return r.sendJSON(http.StatusOK, out)
}

// readNonemptyResults is like readNonemptyIndexPage for searches, whose starts it advances. It repeats all of them,
// because the store limits the size of their results together.
func (r *request) readNonemptyResults(searches []k2v.Search) ([]k2v.SearchResult, error) {
	for {
		results, err := r.Items.ReadBatch(r.ctx, r.bucket.ID, searches)
		hasEmptyPage := false
		for i, result := range results {
			if result.More && len(result.Items) == 0 {
				searches[i].Start, hasEmptyPage = result.Next, true
			}
		}
		if err != nil || !hasEmptyPage {
			return results, err
		}
		r.sendKeepAlive()
	}
}

// deleteBatchResult is one element of a DeleteBatch response.
type deleteBatchResult struct {
	deleteBatchQuery
	DeletedItems int `json:"deletedItems"`
}

func (r *request) deleteBatch() error {
	var list []deleteBatchQuery
	var searches []k2v.Search
	err := decodeJSONArray(r, "searches", func(d deleteBatchQuery) error {
		s := readBatchQuery{
			PartitionKey: d.PartitionKey,
			Prefix:       d.Prefix,
			Start:        d.Start,
			End:          d.End,
			SingleItem:   d.SingleItem,
		}
		q, err := s.toStoreSearch()
		list, searches = append(list, d), append(searches, q)
		return err
	})
	if err != nil {
		return err
	}

	counts, err := r.Items.DeleteBatch(r.ctx, r.bucket.ID, searches)
	if err != nil {
		return err
	}

	out := make([]deleteBatchResult, len(list))
	for i, n := range counts {
		out[i] = deleteBatchResult{list[i], n}
	}
	return r.sendJSON(http.StatusOK, out)
}

// pollRangeRequest is the body of a PollRange request.
type pollRangeRequest struct {
	Prefix     *string     `json:"prefix"`
	Start      *string     `json:"start"`
	End        *string     `json:"end"`
	Timeout    json.Number `json:"timeout"`
	SeenMarker string      `json:"seenMarker"`
}

// pollRangeResponse is the body of a PollRange response.
type pollRangeResponse struct {
	SeenMarker string     `json:"seenMarker"`
	Items      []itemJSON `json:"items"`
	More       bool       `json:"more,omitempty"`
}

func (r *request) pollRange() error {
	var q pollRangeRequest
	if err := r.decodeJSON(&q); err != nil {
		return err
	}

	limit, err := parsePollTimeout(q.Timeout.String())
	if q.Timeout == "0" {
		limit = k2v.PollNow
	} else if err != nil {
		return err
	}

	keys, err := toKeyRange(q.Prefix, q.Start, q.End, false)
	if err != nil {
		return err
	}

	changes, err := r.Items.PollRange(r.ctx, r.bucket.ID, r.pk, keys, q.SeenMarker, limit)
	if err != nil {
		return err
	}
	return r.sendJSON(http.StatusOK, pollRangeResponse{changes.Marker, encodeItems(changes.Items), changes.More})
}
