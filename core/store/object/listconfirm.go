package object

import (
	"bytes"
	"context"
	"slices"

	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// listRows reads a page of object rows, or of version rows. A monotonic listing confirms the rows that a later read
// could miss, and lists again if one has appeared or vanished. That listing is given the confirmed states, because
// full replicas may never agree on them. Concurrent writes can keep replicas diverging, so from the second attempt on,
// the page may be cut short before the first row in doubt.
//
// Source: ../table/DESIGN.md, "Monotonic listings".
func listRows[V any](ctx context.Context, l Lister, tab replica.Table[model.ObjectRow], decode func([]byte) (V, error),
	q table.ListRequest) (table.ListResult[V], error) {
	ctx, cancel := l.s.env.WithTimeout(ctx, 2*replica.ReadTimeout) // for the listing and its repetition
	defer cancel()
	q.Confirmed = map[string][]byte{}
	for isRepeated := false; ; isRepeated = true {
		res, err := table.ListRowsAs(ctx, l.s.tables, tab.Schema(), q, l.s.options, decode)
		if err != nil || len(res.Diverged) == 0 || l.s.options.Consistency != table.Monotonic {
			return res, err
		}
		if isRepeated && res.TruncateAtDiverged() {
			return res, nil
		}

		n, err := l.confirmLeadingRows(ctx, tab, q, res.Diverged)
		if err == nil {
			err = updateItems(res.Items, res.Diverged[:n], decode)
		}
		if err != nil || (n == len(res.Diverged) && !res.MoreDiverged) {
			return res, err
		}
		isExhausted := q.Budget.Exhausted()
		if n == 0 || !(isRepeated || isExhausted) {
			continue
		}

		// The page is certain up to the last confirmed row. A replica may have missed more deletions than one request
		// can write back, so the page may even be empty.
		last := res.Diverged[n-1].Sort
		res.Diverged = []table.DivergedRow{{Sort: append(slices.Clip(last), 0)}}
		if res.TruncateAtDiverged() {
			return res, nil
		}
		if isExhausted {
			return table.ListResult[V]{More: true, Next: table.AfterKey(last), Unfinished: res.Unfinished}, nil
		}
	}
}

// updateItems gives the items of a page the confirmed states of their rows.
func updateItems[V any](items []table.ListItem[V], confirmed []table.DivergedRow,
	decode func([]byte) (V, error)) error {
	compare := func(item table.ListItem[V], sort []byte) int { return bytes.Compare(item.Sort, sort) }
	for _, row := range confirmed {
		if i, ok := slices.BinarySearchFunc(items, row.Sort, compare); ok && !items[i].Prefix {
			var err error
			if items[i].Value, err = decode(row.Row); err != nil {
				return err
			}
		}
	}
	return nil
}

// writeBackBatch is the number of diverged rows that a monotonic listing confirms concurrently.
const writeBackBatch = 64

// confirmLeadingRows reads as many of the rows as the listing's budget allows, and at least one batch. It returns the
// number of leading rows that confirmRow has accepted, and adds the states of all that it has read to q.Confirmed.
func (l Lister) confirmLeadingRows(ctx context.Context, tab replica.Table[model.ObjectRow], q table.ListRequest,
	rows []table.DivergedRow) (int, error) {
	var confirmed []bool
	for batch := range slices.Chunk(rows, l.s.env.BatchLimit("listing: rows per write-back", writeBackBatch)) {
		results := make([]bool, len(batch))
		completed, err := q.Budget.RunRound(ctx, confirmed != nil, func(ctx context.Context) error {
			return rt.Each(ctx, l.s.env, "confirm listed object", len(batch), len(batch),
				func(ctx context.Context, i int) (err error) {
					results[i], err = l.confirmRow(ctx, tab, q, &batch[i])
					return err
				})
		})
		if err != nil {
			return 0, err
		}
		if !completed {
			break
		}
		for _, row := range batch {
			q.Confirmed[string(row.Sort)] = row.Row
		}
		confirmed = append(confirmed, results...)
	}
	return slices.Index(append(confirmed, false), false), nil
}

// confirmRow reads the object of a listed row monotonically, which brings its state to a write quorum, and reports
// whether the page is right. row gets the confirmed state, or nil. An object that has only been overwritten is
// accepted, because a busy key would have changed again in any further listing. A version that has a row of its own
// need only be known to the object row.
func (l Lister) confirmRow(ctx context.Context, tab replica.Table[model.ObjectRow], q table.ListRequest,
	row *table.DivergedRow) (bool, error) {
	listed, err := tab.Decode(row.Row)
	if err != nil {
		return false, err
	}
	k, isVersionRow := Key(row.Sort), false
	if tab.ID() == replica.Version {
		k, isVersionRow = model.ObjectKeyOf(row.Sort), listed.Winner.Versioning != bucket.Unversioned
	}

	current, f, err := l.s.readRowState(ctx, model.BucketOf(q.PK), k, "", model.FetchObjectArgs{WithContent: true})
	if err != nil {
		return false, err
	}
	f.Close()
	if isVersionRow && !current.MissedWriteOf(listed.Winner) {
		return true, nil
	}

	// In a listing of versions, the object row may not show the state of this row, such as an earlier null version.
	name := listed.Winner.RowVersionID()
	hasOtherRow := tab.ID() == replica.Version && (name != NullVersion || current.Versioning != bucket.Unversioned)
	if hasOtherRow {
		// Reading the row could write it back without its object row, unless full replicas refuse that.
		if !f.HasPassedOverWrite() {
			row.Row = nil
			return false, nil
		}
		if current, err = l.s.readMetadata(ctx, model.BucketOf(q.PK), k, name); err != nil {
			return false, err
		}
	}
	confirmed, err := l.s.rows.Objects.EncodeRow(row.Sort, model.ObjectRow{Winner: current})
	row.Row = confirmed.Value
	return !isVersionRow && !hasOtherRow && current.Exists() == listed.Winner.Exists(), err
}
