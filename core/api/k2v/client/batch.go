package client

import (
	"context"
	"fmt"
	"net/url"
	"strconv"
	"time"
)

// BatchWrite is one write in a batch. A nil Value deletes the item.
type BatchWrite struct {
	PK    string          `json:"pk"`
	SK    string          `json:"sk"`
	Token *CausalityToken `json:"ct"`
	Value Value           `json:"v"`
}

// InsertBatch writes several values. It is not atomic: after an error, some of them may have been written.
func (c *Client) InsertBatch(ctx context.Context, list []BatchWrite) error {
	return c.doJSON(ctx, "POST", "", nil, list, nil)
}

// Search selects items of one partition key, ordered by sort key. Zero fields impose no limit.
type Search struct {
	PK            string `json:"partitionKey"`
	Prefix        string `json:"prefix,omitempty"`
	Start         string `json:"start,omitempty"` // inclusive
	End           string `json:"end,omitempty"`   // exclusive
	Limit         int    `json:"limit,omitempty"`
	Reverse       bool   `json:"reverse,omitempty"` // descending from Start to End
	SingleItem    bool   `json:"singleItem,omitempty"`
	ConflictsOnly bool   `json:"conflictsOnly,omitempty"`
	Tombstones    bool   `json:"tombstones,omitempty"`
	Nearest       bool   `json:"nearest,omitempty"` // read from a single replica, which may miss acknowledged writes
}

// SearchResult is the result of a Search. If More is set, NextStart is the first sort key of the next page.
type SearchResult struct {
	Items     []Item `json:"items"`
	More      bool   `json:"more"`
	NextStart string `json:"nextStart"`
}

// ReadBatch runs several searches and returns their results in the same order.
func (c *Client) ReadBatch(ctx context.Context, list []Search) ([]SearchResult, error) {
	var results []SearchResult
	if err := c.doJSON(ctx, "POST", "", url.Values{"search": {""}}, list, &results); err != nil {
		return nil, err
	}
	if len(results) != len(list) {
		return nil, fmt.Errorf("k2v: %d results for %d searches", len(results), len(list))
	}
	return results, nil
}

// DeleteRange selects a range of items of one partition key for DeleteBatch.
type DeleteRange struct {
	PK     string `json:"partitionKey"`
	Prefix string `json:"prefix,omitempty"`
	Start  string `json:"start,omitempty"` // inclusive
	// End is exclusive, and nil for no bound. It is a pointer so that a computed bound which happens to be empty
	// deletes nothing instead of everything.
	End        *string `json:"end,omitempty"`
	SingleItem bool    `json:"singleItem,omitempty"`
}

// DeleteBatch deletes the selected items and returns the number deleted for each range. Values written
// concurrently are not deleted.
func (c *Client) DeleteBatch(ctx context.Context, list []DeleteRange) ([]int, error) {
	var results []struct {
		DeletedItems int `json:"deletedItems"`
	}
	if err := c.doJSON(ctx, "POST", "", url.Values{"delete": {""}}, list, &results); err != nil {
		return nil, err
	}
	out := make([]int, len(results))
	for i, a := range results {
		out[i] = a.DeletedItems
	}
	return out, nil
}

// PartitionCounts is an index entry: the item counts of one partition key.
type PartitionCounts struct {
	PK        string `json:"pk"`
	Entries   int64  `json:"entries"`   // live items
	Conflicts int64  `json:"conflicts"` // items with concurrent values
	Values    int64  `json:"values"`    // live values
	Bytes     int64  `json:"bytes"`     // total size of the live values
}

// IndexPage is one page of the partition key index. If More is set, NextStart is the first partition key of the
// next page.
type IndexPage struct {
	Partitions []PartitionCounts `json:"partitionKeys"`
	More       bool              `json:"more"`
	NextStart  string            `json:"nextStart"`
}

// ReadIndex lists partition keys. It uses only the Prefix, Start, End, Limit and Reverse fields of s.
func (c *Client) ReadIndex(ctx context.Context, s Search) (page IndexPage, err error) {
	q := url.Values{}
	for _, p := range []struct{ name, value string }{{"prefix", s.Prefix}, {"start", s.Start},
		{"end", s.End}} {
		if p.value != "" {
			q.Set(p.name, p.value)
		}
	}
	if s.Limit > 0 {
		q.Set("limit", strconv.Itoa(s.Limit))
	}
	if s.Reverse {
		q.Set("reverse", "true")
	}
	err = c.doJSON(ctx, "GET", "", q, nil, &page)
	return page, err
}

// RangeChanges is the result of PollRange: the changed items, and a marker that covers them. If More is set,
// the caller should poll again immediately.
type RangeChanges struct {
	Items  []Item `json:"items"`
	Marker string `json:"seenMarker"`
	More   bool   `json:"more"`
}

// PollRange waits up to wait for items in a range of sort keys to change after marker. It uses only the PK,
// Prefix, Start and End fields of s. With an empty marker it returns the current items immediately. On
// timeout it may return a newer marker without items. With a wait of 0 it returns the changes so far.
//
// Errors: ErrNotModified on timeout; ErrMarkerExpired; *Error.
func (c *Client) PollRange(ctx context.Context, s Search, marker string, wait time.Duration) (RangeChanges, error) {
	if s.PK == "" {
		return RangeChanges{}, errNoPartitionKey
	}
	body := struct {
		Prefix  string `json:"prefix,omitempty"`
		Start   string `json:"start,omitempty"`
		End     string `json:"end,omitempty"`
		Timeout int    `json:"timeout"`
		Marker  string `json:"seenMarker,omitempty"`
	}{s.Prefix, s.Start, s.End, int(wait / time.Second), marker}
	var changes RangeChanges
	err := c.doJSON(ctx, "POST", s.PK, url.Values{"poll_range": {""}}, body, &changes)
	return changes, err
}
