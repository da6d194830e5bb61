package table

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"sort"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// Limits of reading.
const (
	// stragglerTime is how long after a read its late replies are still compared.
	stragglerTime = 5 * time.Second
	// comparesMax bounds the reads that go on in the background: for late replies, or for replicas that lag.
	comparesMax = 1024
)

// Fetcher chooses the rows of one partition key that a named Fetch returns: a row and those that depend on
// it. It runs inside a read transaction and must be pure.
type Fetcher func(r *replica.Reader, args []byte) ([]replica.Row, error)

type fetchRequest struct {
	Name string         `cbor:"1,keyasint"`
	PK   []byte         `cbor:"2,keyasint"`
	Args []byte         `cbor:"3,keyasint,omitempty"`
	Plan migration.Plan `cbor:"4,keyasint,omitzero"`
	// Table and Sort name the row whose open proposal the reader must know; zero: none.
	Table replica.ID `cbor:"5,keyasint,omitempty"`
	Sort  []byte     `cbor:"6,keyasint,omitempty"`
}

// fetchResponse has the rows, and what is being decided about them.
type fetchResponse struct {
	Rows []replica.Row `cbor:"1,keyasint,omitempty"`
	// Purged is the purge mark, set if there are no rows: tombstones up to it may be gone.
	Purged hlc.Stamp `cbor:"2,keyasint,omitempty"`
	// Promise answers a replica.Ask. A read has only Accepted.
	replica.Promise `cbor:"3,keyasint,omitzero"`

	Code string `cbor:"4,keyasint,omitempty"` // of a Refusal
	Msg  string `cbor:"5,keyasint,omitempty"`
}

// methodFetch goes from a coordinator to a replica: it returns the rows of one partition key that a named
// query chooses.
var methodFetch = rpc.NewMethod[fetchRequest, fetchResponse]("table.fetch", rpc.Meta)

// RegisterFetch names a Fetcher. Call it before the node starts.
func (t *Tables) RegisterFetch(name string, f Fetcher) { t.fetchers[name] = f }

// PruneFetch names a function that runs on a copy of the joined rows of a Fetch before any of them is brought
// to replicas. By Prune it removes those that must not be: of a state older than the join, or without what
// owns them. Call it before the node starts.
func (t *Tables) PruneFetch(name string, f func(*Fetched)) { t.pruners[name] = f }

// Prune removes the joined rows of a table for which keep returns false.
func Prune[T any](f *Fetched, t *replica.Table[T], keep func(sort []byte) bool) {
	for key, row := range f.rows { //det:ok every row is judged by itself
		if key.table == t.ID() && !keep(row.Sort) {
			delete(f.rows, key)
		}
	}
}

func (t *Tables) handleFetch(_ context.Context, _ rt.NodeID, req *fetchRequest) (*fetchResponse, error) {
	resp := &fetchResponse{}
	err := t.store.View(func(r kv.Reader) (err error) {
		if err := migration.AdmitRead(t.env, r, req.Plan); err != nil {
			return err
		}
		at := replica.NewReader(r, req.PK)
		resp.Rows, err = t.query(at, replica.Query{Name: req.Name, Args: req.Args})
		if err == nil && len(resp.Rows) == 0 {
			resp.Purged, err = at.Purged()
		}
		if err == nil && req.Table != 0 {
			var a replica.Acceptor
			a, _, err = at.Acceptor(req.Table, req.Sort)
			resp.Accepted = a.Accepted
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// query runs a Fetcher and copies the rows out of the transaction.
func (t *Tables) query(r *replica.Reader, q replica.Query) ([]replica.Row, error) {
	f := t.fetchers[q.Name]
	if f == nil {
		return nil, fmt.Errorf("fetch %q: unknown", q.Name)
	}
	rows, err := f(r, q.Args)
	return cloneRows(rows), err
}

// cloneRows copies rows out of a transaction's memory.
func cloneRows(rows []replica.Row) []replica.Row {
	for i := range rows {
		rows[i].Sort, rows[i].Value = bytes.Clone(rows[i].Sort), bytes.Clone(rows[i].Value)
	}
	return rows
}

// Fetched is the joined result of a quorum read. It belongs to one task. Close it.
type Fetched struct {
	tables  *Tables
	round   *quorum.Round[*fetchResponse]
	view    migration.View
	pk      []byte
	subject string
	prune   func(*Fetched)
	replies []quorum.Reply[*fetchResponse]
	rows    map[rowKey]replica.Row
	purged  hlc.Stamp // the newest purge mark of a reply
	closed  bool
	decided bool // what the rows say was decided, so no later read misses it
	// hedgeDelay is the time after which another replica is asked; 0 if all were asked.
	hedgeDelay time.Duration
}

type rowKey struct {
	table replica.ID
	sort  string
}

// Fetch asks the replicas of pk's read set for the rows that the named Fetcher returns there. It joins the
// first R replies, or as many as the consistency of ctx requires. subject names the read in errors.
//
// Errors: *quorum.Error.
// Cost: 1 round. Monotonic: another one when replicas disagree. Eventual: one round trip to the nearest
// replica.
func (t *Tables) Fetch(ctx context.Context, name string, pk, args []byte, subject string) (*Fetched, error) {
	return t.FetchRow(ctx, replica.RowQuery{PK: pk, Query: replica.Query{Name: name, Args: args}}, subject)
}

// FetchRow is Fetch of a row that may be written under conditions. It never returns a conditional write that
// is not decided, nor misses one that is.
//
// Cost: as Fetch. While a write of the row is being decided: up to 3 rounds.
func (t *Tables) FetchRow(ctx context.Context, row replica.RowQuery, subject string) (*Fetched, error) {
	level := ConsistencyOf(ctx)
	view := func() (migration.View, error) { return t.view(row.PK) }
	req := fetchRequest{Name: row.Query.Name, PK: row.PK, Args: row.Query.Args}
	if level != Eventual {
		req.Table, req.Sort = row.Table, row.Sort
	}
	// A preempted read starts over without a ballot, because the competitor has usually resolved the row by then.
	d := &decider{Tables: t, row: row, subject: subject}
	attempt := func(ctx context.Context) (*Fetched, error) {
		f, err := t.fetch(ctx, view, level == Eventual, req, subject)
		if err == nil && req.Table != 0 {
			return t.resolve(ctx, f, d)
		}
		return f, err
	}
	read := func() (*Fetched, error) { return d.retryPreempted(ctx, attempt) }
	f, err := read()
	if err != nil || level != Monotonic {
		return f, err
	}
	return t.fetchMonotonic(ctx, f, read)
}

// FetchGlobal is Fetch over a read quorum of the voters of the global tables.
func (t *Tables) FetchGlobal(ctx context.Context, name string, args []byte, subject string) (*Fetched,
	error) {
	req := fetchRequest{Name: name, PK: replica.GlobalPK(), Args: args}
	return t.fetch(ctx, t.topology.GlobalView, false, req, subject)
}

// fetch asks the read set, and that of a newer layout if a replica knows one.
func (t *Tables) fetch(ctx context.Context, view func() (migration.View, error), any bool, req fetchRequest,
	subject string) (f *Fetched, err error) {
	err = t.planned(ctx, view, func(v migration.View) (fails []quorum.Failure, err error) {
		asked, wants := req, v.ReadSet().Reading()
		asked.Plan = v.Plan()
		if any {
			wants.Write, wants.Zones = 1, nil
		}
		f, fails, err = t.fetchOf(ctx, v, wants, &asked, subject)
		return fails, err
	})
	return f, err
}

// planned is quorum.Planned for this node.
func (t *Tables) planned(ctx context.Context, view func() (migration.View, error),
	attempt func(migration.View) ([]quorum.Failure, error)) error {
	return quorum.Planned(ctx, t.env, t.topology, view, attempt)
}

// fetchOf joins the first replies that are a write quorum of wants. It asks all replicas at once. If one
// reply is enough it asks the nearest, and the next one when that fails or the hedge delay is over.
func (t *Tables) fetchOf(ctx context.Context, view migration.View, wants layout.Set, req *fetchRequest,
	subject string) (*Fetched, []quorum.Failure, error) {
	f := t.newFetched(view, req.PK, req.Name, subject)
	nodes, first := t.topology.Nearest(wants.Nodes), 0
	if wants.Zones == nil && wants.Write < view.ReadSet().Read {
		first = wants.Write
		f.hedgeDelay = t.topology.HedgeDelay(nodes)
	}
	rctx, cancel := t.env.WithTimeout(ctx, replica.ReadTimeout)
	defer cancel()
	f.round = quorum.Start(t.quorum, nodes, first, replica.ReadTimeout,
		func(ctx context.Context, to rt.NodeID) (*fetchResponse, error) {
			return t.checked(methodFetch.Call(ctx, t.endpoint, to, req))
		})
	tally := quorum.NewReadTally(wants)
	if !f.gather(rctx, tally) {
		f.round.Close()
		return nil, tally.Failures(), t.missed("read", subject, tally, f.round.Err())
	}
	return f, nil, nil
}

// checked refuses an answer that makes this node's next write of the row impossible. The rows are checked
// when they are joined.
func (t *Tables) checked(resp *fetchResponse, err error) (*fetchResponse, error) {
	if err == nil {
		err = t.CheckBallot(resp.Promised.Higher(replica.Ballot{Stamp: resp.Purged}), resp.Accepted)
	}
	return resp, err
}

func (t *Tables) newFetched(view migration.View, pk []byte, query, subject string) *Fetched {
	return &Fetched{tables: t, view: view, pk: pk, subject: subject, prune: t.pruners[query],
		rows: map[rowKey]replica.Row{}}
}

// gather adds replies until they decide tally, and reports whether there were enough.
func (f *Fetched) gather(ctx context.Context, tally *quorum.Tally) bool {
	for reply := range f.round.Gather(ctx, f.hedgeDelay, tally) {
		reply.Err = f.add(reply)
		tally.Add(reply.Node, reply.Answer(quorum.Stored))
	}
	return tally.Verdict(false) == quorum.Acked
}

// add joins the rows of a reply.
func (f *Fetched) add(reply quorum.Reply[*fetchResponse]) error {
	if reply.Err != nil {
		return reply.Err
	}
	if err := f.joinAll(reply.Value.Rows); err != nil {
		return f.tables.Suspect(reply.Node, err)
	}
	f.replies, f.purged = append(f.replies, reply), max(f.purged, reply.Value.Purged)
	return nil
}

// settled reports whether a replica that lacks a row of the join has known it, and dropped it.
func (f *Fetched) settled(row replica.Row) bool {
	s, err := f.tables.Registry().Schema(row.Table)
	return err == nil && s.Settled(row.Value, f.purged)
}

func (f *Fetched) joinAll(rows []replica.Row) error {
	for _, row := range rows {
		if err := f.join(row); err != nil {
			return err
		}
	}
	return nil
}

func (f *Fetched) join(row replica.Row) error {
	key := rowKey{row.Table, string(row.Sort)}
	have, ok := f.rows[key]
	if ok && bytes.Equal(have.Value, row.Value) {
		return nil
	}
	if err := f.tables.CheckStamp(row); err != nil {
		return err
	}
	if !ok {
		f.rows[key] = row
		return nil
	}
	s, err := f.tables.Registry().Schema(row.Table)
	if err != nil {
		return err
	}
	if have.Value, err = s.Join(have.Value, row.Value); err != nil {
		return err
	}
	f.rows[key] = have
	return nil
}

// missed explains a read or a listing that failed. own is why this node stopped waiting, if it did.
func (t *Tables) missed(op, subject string, tally *quorum.Tally, own error) error {
	t.quorum.Missed(op)
	e := tally.Missed(subject, t.topology.Describe, false)
	if e.Op = op; own != nil {
		e.Causes = append(e.Causes, quorum.Cause{Node: "this node", Err: own})
	}
	return e
}

// Asked is the number of replicas in the read set.
func (f *Fetched) Asked() int { return len(f.view.ReadSet().Nodes) }

// More waits for one more reply without an error and joins it. It returns false if there will be none.
func (f *Fetched) More(ctx context.Context) bool {
	one := f.view.ReadSet()
	one.Write, one.Zones = 1, nil
	return !f.closed && f.gather(ctx, quorum.NewReadTally(one))
}

// Joined decodes the joined row of a table at sort; ok is false if no replica had one.
func Joined[T any](f *Fetched, t *replica.Table[T], sort []byte) (v T, ok bool, err error) {
	row, ok := f.rows[rowKey{t.ID(), string(sort)}]
	if !ok {
		return v, false, nil
	}
	v, err = t.Decode(row.Value)
	return v, err == nil, err
}

// JoinedAll decodes all joined rows of a table, ordered by sort key.
func JoinedAll[T any](f *Fetched, t *replica.Table[T]) (sorts [][]byte, values []T, err error) {
	for _, row := range f.ordered() {
		if row.Table != t.ID() {
			continue
		}
		v, err := t.Decode(row.Value)
		if err != nil {
			return nil, nil, err
		}
		sorts, values = append(sorts, row.Sort), append(values, v)
	}
	return sorts, values, nil
}

func (f *Fetched) ordered() []replica.Row {
	rows := make([]replica.Row, 0, len(f.rows))
	for _, row := range f.rows {
		rows = append(rows, row)
	}
	sort.Slice(rows, func(i, j int) bool {
		a, b := rows[i], rows[j]
		return a.Table < b.Table || a.Table == b.Table && bytes.Compare(a.Sort, b.Sort) < 0
	})
	return rows
}

// Close ends the read. In the background it compares the replies that are still on their way, and sends each
// replica the joined rows that it lacks (read repair; source: Dynamo).
func (f *Fetched) Close() {
	if f.closed {
		return
	}
	f.closed = true
	t := f.tables
	if f.round.Outstanding() == 0 && f.agree() {
		f.round.Close()
		return
	}
	if !t.compares.TryAcquire(1) {
		f.round.Close()
		return
	}
	t.group.Go("read repair", func(ctx context.Context) error {
		defer t.compares.Release(1)
		defer f.round.Close()
		ctx, cancel := t.env.WithTimeout(ctx, stragglerTime)
		defer cancel()
		for {
			reply, err := f.round.Next(ctx, 0)
			if err != nil {
				break
			}
			_ = f.add(reply)
		}
		f.repair(ctx)
		return nil
	})
}

// agree reports whether all replies are the same.
func (f *Fetched) agree() bool {
	for i := range f.replies {
		if len(f.lacking(f.replies[i].Value.Rows)) > 0 {
			return false
		}
	}
	return true
}

// lacking returns the joined rows that a reply lacks, or has in an older state.
func (f *Fetched) lacking(have []replica.Row) []replica.Row {
	same := 0
	for _, row := range have {
		if bytes.Equal(f.rows[rowKey{row.Table, string(row.Sort)}].Value, row.Value) {
			same++
		}
	}
	if same == len(f.rows) {
		return nil
	}
	got := map[rowKey][]byte{}
	for _, row := range have {
		got[rowKey{row.Table, string(row.Sort)}] = row.Value
	}
	var lacks []replica.Row
	for _, row := range f.ordered() {
		v, ok := got[rowKey{row.Table, string(row.Sort)}]
		if (!ok || !bytes.Equal(v, row.Value)) && !f.settled(row) {
			lacks = append(lacks, row)
		}
	}
	return lacks
}

// pruned returns a copy with the rows that may be brought to replicas.
func (f *Fetched) pruned() *Fetched {
	p := *f
	if f.prune != nil {
		p.rows = maps.Clone(f.rows)
		f.prune(&p)
	}
	return &p
}

// batch makes a row batch of the rows that a replica lacks. It adds the voted rows that they belong to, and
// puts those last, so that their hooks see the others.
func (f *Fetched) batch(lacks []replica.Row) []replica.Row {
	isVoted := func(row replica.Row) bool {
		s, err := f.tables.Registry().Schema(row.Table)
		return err == nil && s.Voted()
	}
	rows := make([]replica.Row, 0, len(lacks)+1)
	for _, row := range lacks {
		if !isVoted(row) {
			rows = append(rows, row)
		}
	}
	for _, row := range f.ordered() {
		if isVoted(row) {
			rows = append(rows, row)
		}
	}
	return rows
}

// repair sends each replica that replied the rows that it lacks, as one row batch. A replica refuses a row if
// its parts are neither there nor in the batch: else the row would be at a quorum, and its content at one
// replica. Anti-entropy brings both.
func (f *Fetched) repair(ctx context.Context) {
	if f.agree() {
		return
	}
	t, f := f.tables, f.pruned()
	for _, reply := range f.replies {
		rows := f.lacking(reply.Value.Rows)
		if len(rows) == 0 {
			continue
		}
		t.env.Sometimes("read repair", true)
		t.env.Count("table_repairs_total", 1)
		req := &writeRequest{PK: f.pk, Items: [][]replica.Row{f.batch(rows)}, Merge: true,
			Plan: f.view.Plan()}
		resp, err := methodWrite.Call(ctx, t.endpoint, reply.Node, req)
		switch {
		case err != nil:
			t.env.Debug("read repair failed", "node", t.topology.Describe(reply.Node), "err", err)
		case len(resp.Answers) > 0 && resp.Answers[0].Vote.vote() == quorum.TooOld:
			t.HintMissed(reply.Node, f.view) // only anti-entropy brings such rows
		}
	}
}
