package client

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
)

// exportLine is a line of an export. Each line holds an Entry, except for the last one, which holds the number
// of entries so that a truncated export is recognized.
type exportLine struct {
	*Entry
	Items *int `json:"items,omitempty"`
}

// exportLineMax is the maximum length of a line in bytes. It fits the largest item in base64.
const exportLineMax = 16 << 20

// Export writes all items of the bucket to w as JSON Lines, and returns their number. Concurrent values are
// preserved, and deleted items are omitted.
//
// An export is not a snapshot: each item appears as it was at some time during the call. See
// ListPartitionKeys for partition keys that are new.
func (c *Client) Export(ctx context.Context, w io.Writer) (n int, err error) {
	keys, err := c.ListPartitionKeys(ctx)
	if err != nil {
		return 0, err
	}

	out := json.NewEncoder(w)
	for _, pk := range keys {
		for start, more := "", true; more; more = start != "" {
			var items []Item
			if items, start, err = c.ReadPage(ctx, pk, start); err != nil {
				return n, err
			}
			for _, item := range items {
				entry := Entry{PK: pk, SK: item.SortKey, Values: item.LiveValues()}
				if err := out.Encode(exportLine{Entry: &entry}); err != nil {
					return n, err
				}
				n++
			}
		}
	}

	return n, out.Encode(exportLine{Items: &n})
}

// Import reads the output of Export and gives each item in it the exported values, as Replace does. Other
// items are left alone. It returns the number of items imported, which after an error may be too low.
func (c *Client) Import(ctx context.Context, r io.Reader) (n int, err error) {
	return c.ImportAbsent(ctx, r, nil)
}

// ImportAbsent is like Import, but keeps an item that has other values, and passes its entry to onConflict, if that is
// not nil. n includes those.
func (c *Client) ImportAbsent(ctx context.Context, r io.Reader, onConflict func(Entry)) (n int, err error) {
	var batch []Entry
	size := 0
	flush := func() error {
		err := c.replace(ctx, batch, onConflict)
		if err == nil {
			n += len(batch)
		}
		batch, size = nil, 0
		return err
	}

	// An item that occurs twice starts a new batch, so that its later line wins.
	inBatch := map[[2]string]bool{}
	err = ReadExport(r, func(e Entry) error {
		if len(batch) == replaceItemsMax || size > replaceBytesMax || inBatch[[2]string{e.PK, e.SK}] {
			clear(inBatch)
			if err := flush(); err != nil {
				return err
			}
		}
		batch, inBatch[[2]string{e.PK, e.SK}] = append(batch, e), true
		for _, v := range e.Values {
			size += len(v)
		}
		return nil
	})
	if err == nil {
		err = flush()
	}
	return n, err
}

// ReadExport calls f for each entry in the output of Export. It fails if the export is malformed or
// incomplete, which it can notice only after it has passed on the preceding entries.
func ReadExport(r io.Reader, f func(Entry) error) error {
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, exportLineMax)
	complete := false
	for n := 0; lines.Scan(); n++ {
		var line exportLine
		in := json.NewDecoder(bytes.NewReader(lines.Bytes()))
		in.DisallowUnknownFields()
		err := in.Decode(&line)
		switch {
		case err != nil:
		case complete || in.More():
			err = errors.New("unexpected data after the end")
		case line.Items != nil && line.Entry == nil:
			complete = true
			if *line.Items != n {
				err = fmt.Errorf("the export should have %d items, but has %d", *line.Items, n)
			}
		case line.Items != nil || line.Entry == nil || line.PK == "" || line.SK == "" ||
			len(Item{Values: line.Values}.LiveValues()) == 0:
			err = errors.New(`expected an item with "pk", "sk" and "values"`)
		default:
			if err := f(*line.Entry); err != nil {
				return err
			}
		}
		if err != nil {
			return fmt.Errorf("line %d of the export: %w", n+1, err)
		}
	}

	if err := lines.Err(); err != nil {
		return fmt.Errorf("read the export: %w", err)
	} else if !complete {
		return errors.New("the export is incomplete: its last line, with the number of items, is missing")
	}
	return nil
}
