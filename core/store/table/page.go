package table

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/internal/conditional"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// Limits on a replica's response to one listing request.
const (
	// pageBytesMax limits the total size of the rows in a response, well below rpc.MessageMax. A single
	// larger row is still sent.
	pageBytesMax = 2 << 20
	// pageRunsInitial limits the dead rows (rows hidden from listings, such as tombstones) that the first query
	// of a page may cover, in units of ScanLimits.RunRows. Later queries cover up to pageRunsMax.
	pageRunsInitial = 2
	pageRunsMax     = 32
	// pageDeadLimit is the number of dead rows that the queries of one request share.
	pageDeadLimit = pageRunsMax * runRowsDefault
	// pageQueriesMax is the maximum number of ranges in one request.
	pageQueriesMax = 256
	// pageRowsPerTx is the maximum number of rows that a listing reads in one transaction.
	pageRowsPerTx = 1_000
	// pageSampleRows is the number of rows after which the scan estimates the size of a full page and
	// preallocates its buffer.
	pageSampleRows = 64
)

// pageRequest asks a replica to list the rows of one partition key in one or more ranges.
type pageRequest struct {
	Table   replica.TableID `cbor:"1,keyasint"`
	PK      []byte          `cbor:"2,keyasint"`
	All     bool            `cbor:"3,keyasint,omitempty"` // treat every row as live, and ignore the Skip hook
	Bytes   int             `cbor:"6,keyasint,omitempty"` // size limit of the response; 0 means pageBytesMax
	Queries []pageQuery     `cbor:"4,keyasint"`
	Plan    migration.Plan  `cbor:"5,keyasint,omitzero"`
	// Promises makes a row count as pending even if it has a promise and no proposal, for a listing behind a Barrier.
	Promises bool `cbor:"7,keyasint,omitempty"`
	// KnownDigest, if not nil, is the digest of rows that the coordinator has already; see startDigestRound.
	KnownDigest []byte `cbor:"8,keyasint,omitempty"`
	// WithOriginals is ListRequest.WithOriginals.
	WithOriginals bool `cbor:"9,keyasint,omitempty"`
	// WithStandings asks for pageAnswer.Standings. A replica that knows a newer layout then refuses the request,
	// because the new replicas may lack its rows.
	WithStandings bool `cbor:"10,keyasint,omitempty"`
}

// pageQuery requests the rows in the sort key range [Start, End). A nil End means no bound. If Delimiter is
// set, rows whose sort keys are equal up to the first delimiter after PrefixLen bytes form a group, and the
// replica returns each group's rows only up to its first live row.
type pageQuery struct {
	Start     []byte `cbor:"1,keyasint,omitempty"`
	End       []byte `cbor:"2,keyasint,omitempty"`
	PrefixLen int    `cbor:"3,keyasint,omitempty"`
	Delimiter []byte `cbor:"4,keyasint,omitempty"`
	LiveLimit int    `cbor:"5,keyasint"` // stop after this many live rows
	DeadLimit int    `cbor:"6,keyasint"` // stop after this many rows that are not live

	Runs runPolicy `cbor:"7,keyasint,omitzero"`
}

type pageResponse struct {
	Answers []pageAnswer `cbor:"1,keyasint"`
	// Purged is the replica's purge mark, up to which tombstones may have been removed.
	Purged hlc.Stamp `cbor:"2,keyasint,omitempty"`
	// Pending lists the rows whose pending conditional writes affect the requested ranges. If it is longer than
	// conditional.PendingLimit, it may be incomplete.
	Pending []replica.RowQuery `cbor:"3,keyasint,omitempty"`
	// MatchesDigest is set if the answers lack their Rows and Runs, because these have the request's KnownDigest.
	MatchesDigest bool `cbor:"4,keyasint,omitempty"`
}

// pageAnswer holds a replica's rows for one pageQuery, in order. Whole is set if the range was examined to
// its end. Otherwise End is the last examined sort key, or nil if no row was examined.
type pageAnswer struct {
	Rows  []byte `cbor:"1,keyasint,omitempty"` // encoded by packRow
	Count int    `cbor:"2,keyasint,omitempty"`
	End   []byte `cbor:"3,keyasint,omitempty"`
	Whole bool   `cbor:"4,keyasint,omitempty"`
	// Runs stands for the dead rows that Rows omits.
	Runs []deadRun `cbor:"5,keyasint,omitempty"`
	// Standings has the standing of each of Rows; see packStanding. It is sent even if those are omitted.
	Standings []byte `cbor:"6,keyasint,omitempty"`
}

// methodListPage asks a replica for one page of a listing, with common prefixes folded.
var methodListPage = rpc.NewMethod[pageRequest, pageResponse]("table.list", rpc.Meta)

// pageLimits bounds the work that a replica does for one listing response.
type pageLimits struct {
	bytes     int // total size of the returned rows
	rowsPerTx int // rows examined per read transaction
}

func (t *Tables) handleListPage(ctx context.Context, _ rt.NodeID, req *pageRequest) (*pageResponse, error) {
	return answerDespiteLoss(ctx, t, func() (*pageResponse, error) { return t.listLocalPage(ctx, req, false) })
}

// listLocalPage answers a listing's queries from this node's copy. offline is ReadOptions.Offline.
func (t *Tables) listLocalPage(ctx context.Context, req *pageRequest, offline bool) (*pageResponse, error) {
	s, err := t.Store.Registry().Schema(req.Table)
	if err != nil {
		return nil, err
	}

	open, err := t.pendingRows(s, req) // before the scan, so that a write decided in between is not missed
	if err != nil {
		return nil, err
	}

	var purged hlc.Stamp
	view := func(scan func(kv.Reader) error) error {
		return t.store.View(func(r kv.Reader) (err error) {
			if err = t.admitRead(r, req.Plan, offline); err != nil {
				return err
			}
			if guard, _ := migration.ReadGuard(r); req.WithStandings && req.Plan.Newest < guard.Newest {
				return migration.ErrOldLayout
			}
			if purged, err = replica.NewReader(r, req.PK).PurgeMark(); err != nil {
				return err
			}
			return scan(r)
		})
	}

	bytesMax := t.env.BatchLimit("listing: bytes per response", pageBytesMax)
	limits := pageLimits{
		bytes:     clampLimit(cmp.Or(req.Bytes, bytesMax), bytesMax),
		rowsPerTx: t.env.BatchLimit("listing: rows per transaction", pageRowsPerTx),
	}
	resp, err := scanLocalPage(ctx, view, s, req, limits)
	if err != nil {
		return nil, err
	}
	resp.Purged, resp.Pending = purged, open
	omitKnownPage(resp, req.KnownDigest)
	return resp, nil
}

// pendingRows returns the rows with an accepted but unresolved proposal that would change the request's ranges. It
// stops at one more than conditional.PendingLimit.
func (t *Tables) pendingRows(s replica.Schema, req *pageRequest) (all []replica.RowQuery, err error) {
	if !s.SupportsConditional() {
		return nil, nil
	}
	find := t.Store.Registry().RowsWithProposals
	if req.Promises {
		find = t.Store.Registry().RowsWithPromises
	}

	limit, listed := conditional.PendingLimit(t.env), map[string]bool{}
	err = t.store.View(func(r kv.Reader) error {
		for _, ask := range req.Queries {
			rows, err := find(r, req.Table, req.PK, ask.Start, ask.End, limit+1)
			if o := originalsOf(s, req.WithOriginals); err == nil && o != nil {
				var originals []replica.RowQuery
				id, start, end := originalRange(o, ask.Start, ask.End)
				originals, err = find(r, id, req.PK, start, end, limit+1)
				rows = append(rows, originals...)
			}
			if err != nil {
				return err
			}
			for _, row := range rows {
				if key := pendingKey(row); !listed[key] && len(all) <= limit {
					all, listed[key] = append(all, row), true
				}
			}
		}
		return nil
	})
	return all, err
}

// pendingKey identifies a pending row within its partition key.
func pendingKey(row replica.RowQuery) string { return string(rune(row.Table)) + string(row.Sort) }

// readTxFunc runs a function in a read transaction, like kv.Store.View.
type readTxFunc func(func(kv.Reader) error) error

// scanLocalPage scans the requested ranges in turn, giving each an equal share of the remaining byte budget. It
// returns dead rows too, in full or as digests, because another replica may still hold an older, live version of
// the same row.
func scanLocalPage(ctx context.Context, view readTxFunc, s replica.Schema, req *pageRequest, max pageLimits) (
	*pageResponse, error) {
	if _, name, n := s.Describe(); len(req.PK) != n || len(req.Queries) > pageQueriesMax {
		return nil, fmt.Errorf("table %s: page of partition key %x, %d ranges: %w",
			name, req.PK, len(req.Queries), replica.ErrMalformedRow)
	}

	resp := &pageResponse{Answers: make([]pageAnswer, len(req.Queries))}
	left, dead := max.bytes, pageDeadLimit
	for i, ask := range req.Queries {
		ask.DeadLimit = min(ask.DeadLimit, dead)
		if left <= 0 || dead <= 0 {
			break
		}

		scan := newPageScan(s, req.PK, ask, req.All, pageLimits{left / (len(req.Queries) - i), max.rowsPerTx})
		scan.originals = originalsOf(s, req.WithOriginals)
		scan.withStandings, scan.plan = req.WithStandings, req.Plan
		for !scan.done {
			if err := ctx.Err(); err != nil {
				return nil, err
			}
			if err := view(scan.scanNext); err != nil {
				return nil, err
			}
		}

		scan.answer.Runs = scan.runs.finish()
		resp.Answers[i] = scan.answer
		left, dead = left-len(scan.answer.Rows)-scan.runs.size, dead-scan.dead
	}
	return resp, nil
}

// pageScan scans the range of one pageQuery in a series of short transactions.
type pageScan struct {
	schema     replica.Schema
	originals  *replica.Originals // nil unless the listing includes them
	pk         []byte
	query      pageQuery
	all        bool
	limits     pageLimits
	sortOffset int // offset of the sort key within a local key

	withStandings bool
	plan          migration.Plan

	from, to []byte // remaining range, as local keys
	next     []byte // local key at which an interrupted iteration resumes
	row      []byte
	seen     int // rows visited in the current transaction
	live     int
	dead     int
	done     bool
	err      error
	answer   pageAnswer
	runs     runBuilder
}

func newPageScan(s replica.Schema, pk []byte, ask pageQuery, all bool, max pageLimits) *pageScan {
	id, _, pkLen := s.Describe()
	ask.LiveLimit = clampLimit(ask.LiveLimit, ListMax+1)
	ask.DeadLimit = clampLimit(ask.DeadLimit, pageDeadLimit)
	p := &pageScan{schema: s, pk: pk, query: ask, all: all, limits: max, sortOffset: rowkey.GroupLen + pkLen}
	p.runs.policy = ask.Runs
	p.from, p.to = replica.NewReader(nil, pk).KeyBounds(id, ask.Start, ask.End)
	return p
}

func clampLimit(n, most int) int { return min(max(n, 1), most) }

// scanNext continues the scan for the duration of one read transaction.
func (p *pageScan) scanNext(r kv.Reader) error {
	visit := p.visitRow
	for p.seen = 0; !p.done && p.seen < p.limits.rowsPerTx; {
		p.next = p.next[:0]
		if p.originals != nil {
			p.ascendWithOriginals(r)
		} else {
			r.Ascend(p.from, p.to, visit)
		}
		if p.err != nil {
			return p.err
		}
		if !p.done && len(p.next) == 0 {
			p.answer.Whole, p.done = true, true
		}
		p.from, p.next = p.next, p.from
	}
	return nil
}

// visitRow adds a stored row to the answer, and reports whether the iteration should continue with the following
// row.
func (p *pageScan) visitRow(k, stored []byte) bool {
	p.seen++
	if !p.all {
		if to := p.schema.SkipTarget(k[p.sortOffset:]); to != nil {
			return p.skipTo(k, to)
		}
	}

	var live bool
	p.row, live, p.err = p.schema.ProjectForListing(p.row[:0], stored)
	if p.err != nil {
		p.err = replica.WrapUnreadable(k, p.err)
		return false
	}
	return p.addRow(k, p.row, live, p.standingOf(p.schema, stored))
}

func (p *pageScan) standingOf(s replica.Schema, stored []byte) replica.Standing {
	if !p.withStandings {
		return replica.Unconfirmed
	}
	return s.StandingOf(stored, p.plan)
}

// addRow is like visitRow for a row that has been projected.
func (p *pageScan) addRow(k, row []byte, live bool, standing replica.Standing) bool {
	sort := k[p.sortOffset:]
	live = live || p.all
	// The first row is always accepted, however large, so that every page makes progress.
	if n := len(p.answer.Rows) + p.runs.size; n > 0 && n+len(sort)+len(row)+packOverheadMax > p.limits.bytes {
		p.done = true
		return false
	}

	if p.runs.absorbRow(p.answer.End, sort, row, !live && !p.schema.IsUnfinished(row)) {
		return p.markExamined(sort, false) && p.continueAfter(k)
	}

	p.answer.Rows = packRow(p.answer.Rows, sort, row, live)
	if p.withStandings {
		p.answer.Standings = packStanding(p.answer.Standings, p.answer.Count, standing)
	}
	p.answer.Count++
	if p.answer.Count == pageSampleRows {
		p.preallocate()
	}
	if live {
		p.live++
	}

	if !p.markExamined(sort, live) {
		return false
	}

	// The other rows under a common prefix would not appear in the listing, so seek past them.
	if group := commonPrefixLen(p.schema, p.query.PrefixLen, p.query.Delimiter, sort); live && group > 0 {
		p.next = append(p.next, kv.PrefixEnd(k[:p.sortOffset+group])...)
		return false
	}
	return p.continueAfter(k)
}

// preallocate grows the answer's buffer to the size of a full page, estimated from the first rows. Growing it
// incrementally would allocate five times as much.
func (p *pageScan) preallocate() {
	size := min(len(p.answer.Rows)*p.query.LiveLimit/pageSampleRows, p.limits.bytes)
	p.answer.Rows = slices.Grow(p.answer.Rows, size)
}

// skipTo moves the scan from local key k to the sort key to, as requested by the table's Skip hook.
func (p *pageScan) skipTo(k, to []byte) bool {
	sort := k[p.sortOffset:]
	if bytes.Compare(to, sort) <= 0 {
		_, name, _ := p.schema.Describe()
		p.err = fmt.Errorf("table %s: skip from %x back to %x: %w", name, sort, to, replica.ErrMalformedRow)
		return false
	}
	if p.markExamined(sort, false) {
		p.next = append(append(p.next, k[:p.sortOffset]...), to...)
	}
	return false
}

// markExamined records that the scan has covered every row up to sort, and reports whether the query's limits
// allow more rows.
func (p *pageScan) markExamined(sort []byte, live bool) bool {
	if !live {
		p.dead++
	}
	p.answer.End = append(p.answer.End[:0], sort...)
	p.done = p.live >= p.query.LiveLimit || p.dead >= p.query.DeadLimit
	return !p.done
}

// continueAfter reports whether the current transaction may read another row. If not, it arranges for the
// scan to resume after k.
func (p *pageScan) continueAfter(k []byte) bool {
	if p.seen < p.limits.rowsPerTx {
		return true
	}
	p.next = append(append(p.next, k...), 0)
	return false
}

// commonPrefixLen returns the length of a sort key's common prefix, which ends with the first delimiter after base
// bytes within the foldable part of the key. It returns 0 if the key belongs to no group.
func commonPrefixLen(s replica.ListSchema, base int, delimiter, sort []byte) int {
	n := min(s.FoldableLen(sort), len(sort))
	if len(delimiter) == 0 || base >= n {
		return 0
	}
	i := bytes.Index(sort[base:n], delimiter)
	if i < 0 {
		return 0
	}
	return base + i + len(delimiter)
}
