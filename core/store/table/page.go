package table

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// Limits of what a replica answers to one listing request.
const (
	// pageBytesMax bounds the bytes of the rows in an answer, well below rpc.MessageMax. A single longer row
	// is still sent.
	pageBytesMax = 2 << 20
	// pageDeadMax is how many dead rows, which a listing does not show, the first answer covers. Later ones
	// cover up to pageDeadLimit.
	pageDeadMax   = 2_000
	pageDeadLimit = 32_000
	// pageAsksMax is the most ranges of one request.
	pageAsksMax = 256
	// pageViewMax is how many rows one read transaction reads.
	pageViewMax = 1_000
	// pageSample is after how many rows an answer is expected to become full.
	pageSample = 64
)

// pageRequest asks a replica for rows of one partition key, in several ranges.
type pageRequest struct {
	Table replica.ID     `cbor:"1,keyasint"`
	PK    []byte         `cbor:"2,keyasint"`
	All   bool           `cbor:"3,keyasint,omitempty"` // every row counts as live, and none is skipped
	Asks  []pageAsk      `cbor:"4,keyasint"`
	Plan  migration.Plan `cbor:"5,keyasint,omitzero"`
}

// pageAsk is one range of sort keys, [Start, End); a nil End means no bound. With a Delimiter, rows form
// groups: those whose sort keys are equal up to the first delimiter after Base bytes. Of a group only the
// rows up to the first live one are returned.
type pageAsk struct {
	Start     []byte `cbor:"1,keyasint,omitempty"`
	End       []byte `cbor:"2,keyasint,omitempty"`
	Base      int    `cbor:"3,keyasint,omitempty"`
	Delimiter []byte `cbor:"4,keyasint,omitempty"`
	Live      int    `cbor:"5,keyasint"` // stop after so many live rows
	Dead      int    `cbor:"6,keyasint"` // stop after so many rows that are not live
}

type pageResponse struct {
	Answers []pageAnswer `cbor:"1,keyasint"`
	// Purged is the purge mark: tombstones up to it may be gone.
	Purged hlc.Stamp `cbor:"2,keyasint,omitempty"`
	// Open are the rows of the ranges about which something is being decided, up to openMax.
	Open []replica.RowQuery `cbor:"3,keyasint,omitempty"`
}

// pageAnswer has the rows of one range, in order. Whole says that the range was examined to its end. Else End
// is the last sort key that was examined, nil if none was.
type pageAnswer struct {
	Rows  []byte `cbor:"1,keyasint,omitempty"` // packed, see pack
	Count int    `cbor:"2,keyasint,omitempty"`
	End   []byte `cbor:"3,keyasint,omitempty"`
	Whole bool   `cbor:"4,keyasint,omitempty"`
}

// methodPage goes from a coordinator to a replica: it returns one page of a listing, with common prefixes
// folded.
var methodPage = rpc.NewMethod[pageRequest, pageResponse]("table.page", rpc.Meta)

// pageLimits bound the work of one answer.
type pageLimits struct {
	bytes int // of rows
	view  int // rows that one read transaction looks at
}

func (t *Tables) handlePage(ctx context.Context, _ rt.NodeID, req *pageRequest) (*pageResponse, error) {
	s, err := t.Registry().Schema(req.Table)
	if err != nil {
		return nil, err
	}
	open, err := t.openOf(s, req) // before the rows, so that nothing falls between
	if err != nil {
		return nil, err
	}
	var purged hlc.Stamp
	view := func(scan func(kv.Reader) error) error {
		return t.store.View(func(r kv.Reader) (err error) {
			if err = migration.AdmitRead(t.env, r, req.Plan); err != nil {
				return err
			}
			if purged, err = replica.NewReader(r, req.PK).Purged(); err != nil {
				return err
			}
			return scan(r)
		})
	}
	resp, err := answerPage(ctx, view, s, req, pageLimits{bytes: pageBytesMax, view: pageViewMax})
	if err != nil {
		return nil, err
	}
	resp.Purged, resp.Open = purged, open
	return resp, nil
}

// openOf returns the open rows in the ranges of a request.
func (t *Tables) openOf(s replica.Schema, req *pageRequest) (all []replica.RowQuery, err error) {
	if !s.Conditional() {
		return nil, nil
	}
	err = t.store.View(func(r kv.Reader) error {
		for _, ask := range req.Asks {
			lo, hi := replica.NewReader(r, req.PK).Bounds(req.Table, ask.Start, ask.End)
			err := t.Registry().EachOpen(r, rowkey.Range{Lo: lo, Hi: hi}, func(row replica.RowQuery,
				a replica.Acceptor) bool {
				if a.Accepted != nil {
					all = append(all, row)
				}
				return len(all) < openMax
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
	return all, err
}

// viewer runs a read transaction, as kv.Store.View does.
type viewer func(func(kv.Reader) error) error

// answerPage answers the ranges one after another. Each gets an equal share of the bytes that are left. It
// returns dead rows too, since another replica may have a row in an older state that is live.
func answerPage(ctx context.Context, view viewer, s replica.Schema, req *pageRequest, max pageLimits) (
	*pageResponse, error) {
	if _, name, n := s.Describe(); len(req.PK) != n || len(req.Asks) > pageAsksMax {
		return nil, fmt.Errorf("table %s: page of partition key %x, %d ranges: %w",
			name, req.PK, len(req.Asks), replica.ErrMalformedRow)
	}
	resp := &pageResponse{Answers: make([]pageAnswer, len(req.Asks))}
	left := max.bytes
	for i, ask := range req.Asks {
		if left <= 0 {
			break
		}
		scan := newPageScan(s, req.PK, ask, req.All, pageLimits{left / (len(req.Asks) - i), max.view})
		for !scan.done {
			if err := ctx.Err(); err != nil {
				return nil, err
			}
			if err := view(scan.view); err != nil {
				return nil, err
			}
		}
		resp.Answers[i] = scan.answer
		left -= len(scan.answer.Rows)
	}
	return resp, nil
}

// pageScan reads one range in several short transactions.
type pageScan struct {
	schema replica.Schema
	ask    pageAsk
	all    bool
	max    pageLimits
	head   int // length of what precedes the sort key in a local key

	from, to []byte // the range that is left, as local keys
	next     []byte // where to continue, if the scan was interrupted
	row      []byte
	seen     int // rows of this transaction
	live     int
	dead     int
	done     bool
	err      error
	answer   pageAnswer
}

func newPageScan(s replica.Schema, pk []byte, ask pageAsk, all bool, max pageLimits) *pageScan {
	id, _, pkLen := s.Describe()
	ask.Live = clamp(ask.Live, ListMax+1)
	ask.Dead = clamp(ask.Dead, pageDeadLimit)
	p := &pageScan{schema: s, ask: ask, all: all, max: max, head: rowkey.GroupLen + pkLen}
	p.from, p.to = replica.NewReader(nil, pk).Bounds(id, ask.Start, ask.End)
	return p
}

func clamp(n, most int) int { return min(max(n, 1), most) }

// view reads the next rows in one transaction.
func (p *pageScan) view(r kv.Reader) error {
	visit := p.visit
	for p.seen = 0; !p.done && p.seen < p.max.view; {
		p.next = p.next[:0]
		r.Ascend(p.from, p.to, visit)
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

// visit adds one row and reports whether the scan continues with the next one.
func (p *pageScan) visit(k, stored []byte) bool {
	p.seen++
	sort := k[p.head:]
	if !p.all {
		if to := p.schema.Skip(sort); to != nil {
			return p.skip(k, to)
		}
	}
	var live bool
	if p.row, live, p.err = p.schema.Page(p.row[:0], stored); p.err != nil {
		p.err = replica.AtKey(k, p.err)
		return false
	}
	live = live || p.all
	if n := len(p.answer.Rows); n > 0 && n+len(sort)+len(p.row)+packMax > p.max.bytes {
		p.done = true
		return false
	}
	p.answer.Rows = pack(p.answer.Rows, sort, p.row, live)
	if p.answer.Count++; p.answer.Count == pageSample {
		p.reserve()
	}
	if live {
		p.live++
	}
	if !p.examined(sort, live) {
		return false
	}
	if group := groupLen(p.schema, p.ask.Base, p.ask.Delimiter, sort); live && group > 0 {
		p.next = append(p.next, kv.PrefixEnd(k[:p.head+group])...)
		return false
	}
	return p.continueAfter(k)
}

// reserve makes room for a full answer of rows like the first ones. Growth in steps would allocate five times
// as much.
func (p *pageScan) reserve() {
	size := min(len(p.answer.Rows)*p.ask.Live/pageSample, p.max.bytes)
	p.answer.Rows = slices.Grow(p.answer.Rows, size)
}

// skip skips the rows before the sort key to, which no listing shows.
func (p *pageScan) skip(k, to []byte) bool {
	sort := k[p.head:]
	if bytes.Compare(to, sort) <= 0 {
		_, name, _ := p.schema.Describe()
		p.err = fmt.Errorf("table %s: skip from %x back to %x: %w", name, sort, to, replica.ErrMalformedRow)
		return false
	}
	if p.examined(sort, false) {
		p.next = append(append(p.next, k[:p.head]...), to...)
	}
	return false
}

// examined records that every row up to sort was examined, and reports whether the answer may cover more.
func (p *pageScan) examined(sort []byte, live bool) bool {
	if !live {
		p.dead++
	}
	p.answer.End = append(p.answer.End[:0], sort...)
	p.done = p.live >= p.ask.Live || p.dead >= p.ask.Dead
	return !p.done
}

// continueAfter ends the transaction once it has read enough rows; k was the last.
func (p *pageScan) continueAfter(k []byte) bool {
	if p.seen < p.max.view {
		return true
	}
	p.next = append(append(p.next, k...), 0)
	return false
}

// groupLen returns the length of the group prefix of a sort key. It ends with the first delimiter after base
// bytes, inside the foldable part of the key. 0: the key belongs to no group.
func groupLen(s replica.ListSchema, base int, delimiter, sort []byte) int {
	n := min(s.Foldable(sort), len(sort))
	if len(delimiter) == 0 || base >= n {
		return 0
	}
	i := bytes.Index(sort[base:n], delimiter)
	if i < 0 {
		return 0
	}
	return base + i + len(delimiter)
}
