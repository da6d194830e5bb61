package table

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/internal/conditional"
	"granary/core/store/table/replica"
)

// Limits of read repair.
const (
	// lateReplyTimeout is how long read repair waits for the remaining replies after a read has returned.
	lateReplyTimeout = 5 * time.Second
	// backgroundReadsMax limits the number of completed reads that are still collecting late replies or
	// updating stale replicas.
	backgroundReadsMax = 1024
)

// Fetcher selects the rows of one partition key that a replica returns for a named Fetch, typically a row and
// its dependent rows. It runs inside a read transaction and must be pure.
type Fetcher func(r *replica.Reader, args []byte) ([]replica.Row, error)

type fetchRequest struct {
	Name string         `cbor:"1,keyasint"`
	PK   []byte         `cbor:"2,keyasint"`
	Args []byte         `cbor:"3,keyasint,omitempty"`
	Plan migration.Plan `cbor:"4,keyasint,omitzero"`
	// Table and Sort identify the row for which the reply must include any pending proposal. They are zero if
	// no proposal is needed.
	Table replica.TableID `cbor:"5,keyasint,omitempty"`
	Sort  []byte          `cbor:"6,keyasint,omitempty"`
	// KnownDigest, if not nil, is the digest of rows that the coordinator has already; see digestReply.
	KnownDigest []byte `cbor:"7,keyasint,omitempty"`
	// WithStanding asks for the standing of the row that Table and Sort identify.
	WithStanding bool `cbor:"8,keyasint,omitempty"`
}

// methodFetch asks a replica for the rows of one partition key that a named query selects.
var methodFetch = rpc.NewMethod[fetchRequest, replica.FetchResponse]("table.fetch", rpc.Meta)

// RegisterFetch registers a Fetcher under a name for use with Fetch. It must be called before the node
// starts.
func (t *Tables) RegisterFetch(name string, f Fetcher) { t.fetchers[name] = f }

// RowFetcher returns a Fetcher of the one row of t whose sort key is the query's argument.
func RowFetcher[T any](t replica.Table[T]) Fetcher {
	return func(r *replica.Reader, sort []byte) ([]replica.Row, error) {
		row, ok, err := t.GetRow(r, sort)
		if !ok || err != nil {
			return nil, err
		}
		return []replica.Row{row}, nil
	}
}

// RegisterPruner registers a filter for the Fetcher with the given name. The filter runs on a copy of a
// read's merged rows before read repair or write-back sends them to replicas. It calls PruneRows to remove
// rows that must not be replicated: rows of a superseded state, and dependents without their owning row.
// RegisterPruner must be called before the node starts.
func (t *Tables) RegisterPruner(name string, f func(*FetchResult)) { t.pruners[name] = f }

// PruneRows removes from a read result the rows of table t whose sort keys keep rejects; see
// Tables.RegisterPruner.
func PruneRows[T any](f *FetchResult, t replica.Table[T], keep func(sort []byte) bool) {
	for key, row := range f.rows { //det:ok every row is judged by itself
		if key.table == t.ID() && !keep(row.Sort) {
			delete(f.rows, key)
		}
	}
}

// noteRequest makes this node's jobs yield, unless the request is itself the work of a job.
func (t *Tables) noteRequest(ctx context.Context) {
	if rpc.PriorityOf(ctx) == rpc.Foreground {
		t.jobs.NoteClientRequest()
	}
}

func (t *Tables) handleFetch(ctx context.Context, _ rt.NodeID, req *fetchRequest) (*replica.FetchResponse, error) {
	t.noteRequest(ctx)
	resp, err := answerDespiteLoss(ctx, t, func() (*replica.FetchResponse, error) { return t.fetchLocal(req, false) })
	if err == nil && req.KnownDigest != nil {
		omitKnownRows(req, resp)
	}
	return resp, err
}

// fetchLocal answers a query from this node's copy. offline is ReadOptions.Offline.
func (t *Tables) fetchLocal(req *fetchRequest, offline bool) (*replica.FetchResponse, error) {
	resp := &replica.FetchResponse{}
	err := t.store.View(func(r kv.Reader) (err error) {
		if err := t.admitRead(r, req.Plan, offline); err != nil {
			return err
		}
		guard, _ := migration.ReadGuard(r)
		resp.NewerLayout = req.Plan.Newest < guard.Newest

		at := replica.NewReader(r, req.PK)
		resp.Rows, err = t.runQuery(at, replica.Query{Name: req.Name, Args: req.Args})

		// A conditional write may build on this reply. It needs the mark even if there is a row, which may hold no
		// write but only a ballot or the marker of an upload.
		if err == nil {
			resp.Purged, err = at.PurgeMark()
		}
		if err == nil && req.Table != 0 {
			var a replica.Acceptor
			a, _, err = at.Acceptor(req.Table, req.Sort)
			resp.Accepted = a.Accepted
		}
		if req.WithStanding {
			resp.Standing = t.Store.Standing(at, req.Table, req.Sort, req.Plan)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// runQuery runs the named Fetcher and copies its rows out of the transaction.
func (t *Tables) runQuery(r *replica.Reader, q replica.Query) ([]replica.Row, error) {
	f := t.fetchers[q.Name]
	if f == nil {
		return nil, fmt.Errorf("fetch %q: not registered", q.Name)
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

// FetchResult holds the rows of a quorum read, merged across the replicas' replies; decode them with
// DecodeRow or DecodeRows. It is not safe for concurrent use. The caller must call Close, which starts read
// repair.
type FetchResult struct {
	tables  *Tables
	round   *quorum.Round[*replica.FetchResponse]
	view    migration.View
	pk      []byte
	subject string
	prune   func(*FetchResult)
	replies []quorum.Reply[*replica.FetchResponse]
	rows    map[rowKey]replica.Row
	purged  hlc.Stamp // highest purge mark in any reply
	closed  bool
	decided bool // the rows reflect a decided conditional write, which no later read can miss
	// stampsChecked is set if the replies have been checked for timestamps from the future before they are joined.
	stampsChecked bool
	// isRowOnly is set if the replicas were asked to leave out the dependents, so the rows must not be written back.
	isRowOnly bool
	// standingOf is the row whose standing the replies have, or zero.
	standingOf replica.RowID
	// avoided lists the replicas that a monotonic read has left out, because they hold a write that the others refuse.
	avoided []rt.NodeID
	// skipRepair is set by SkipReadRepair.
	skipRepair bool
	// hedgeDelay is the delay before the read is hedged to another replica. It is 0 if all replicas were
	// queried at once.
	hedgeDelay time.Duration
}

type rowKey struct {
	table replica.TableID
	sort  string
}

// Fetch runs the named Fetcher on the replicas of partition key pk, and joins the replies of a read quorum,
// or as many replies as opts require. subject describes the read in error messages.
//
// Errors: *quorum.Error.
// Cost: one round trip. A Monotonic read takes a second one if the replicas disagree. An Eventual read
// contacts only the nearest replica.
func (t *Tables) Fetch(ctx context.Context, name string, pk, args []byte, subject string,
	opts ReadOptions) (*FetchResult, error) {
	return t.FetchRow(ctx, replica.RowQuery{PK: pk, Query: replica.Query{Name: name, Args: args}}, subject, opts)
}

// FetchRow is like Fetch, but for a row that supports conditional writes. It never returns an undecided
// conditional write, and never misses a decided one.
//
// With row.RowOnlyArgs, the result may lack the row's dependents.
//
// Cost: the same as Fetch, or up to three round trips while a conditional write of the row is pending. With
// row.RowOnlyArgs, a Monotonic read takes one more round trip before a write-back.
func (t *Tables) FetchRow(ctx context.Context, row replica.RowQuery, subject string,
	opts ReadOptions) (*FetchResult, error) {
	if err := opts.check(subject); err != nil {
		return nil, err
	}

	// A conditional write is decided before replicas merge it, so ask for their pending proposals too. An eventual
	// read may miss it, like any other write.
	level := opts.Consistency
	if level == Eventual {
		row.Table, row.Sort = 0, nil
	}
	isRowOnly := row.RowOnlyArgs != nil
	view := func() (migration.View, error) { return t.viewOfPK(row.PK) }
	withStanding := level == Monotonic && !opts.forWrite && row.Table != 0 &&
		t.features.Has(replica.FeatureLinearizable)
	read := t.withDecidedWrites(ctx, row, subject, opts, func() (*FetchResult, error) {
		req := fetchRequest{Name: row.Query.Name, PK: row.PK, Args: row.Query.Args, Table: row.Table, Sort: row.Sort}
		if isRowOnly {
			req.Args = row.RowOnlyArgs
		}
		req.WithStanding = withStanding
		opts.withDependents = row.Table != 0 && !isRowOnly
		f, err := t.fetch(ctx, view, opts, req, subject)
		if err != nil {
			return nil, err
		}
		f.isRowOnly = isRowOnly
		if withStanding {
			f.standingOf = replica.RowID{Table: row.Table, Sort: row.Sort}
		}
		return f, nil
	})

	// The newest row in a read quorum may be on a single replica, where the next read could miss it. Only the
	// monotonic level pays for ruling that out.
	f, err := read()
	if err != nil {
		return f, err
	}
	if level != Monotonic {
		return f, nil
	}
	isRowOnly = false // a repeated read is likely to end in a write-back
	return t.makeReadMonotonic(ctx, f, func(avoided []rt.NodeID) (*FetchResult, error) {
		opts.avoided = &avoided
		return read()
	})
}

// FetchGlobal is like Fetch, but reads global tables from a read quorum of their voters.
func (t *Tables) FetchGlobal(ctx context.Context, name string, args []byte, subject string) (*FetchResult, error) {
	req := fetchRequest{Name: name, PK: replica.GlobalPK(), Args: args}
	return t.fetch(ctx, t.topology.GlobalView, ReadOptions{}, req, subject)
}

// fetch queries the read set, and retries with a newer layout if a replica reports one.
func (t *Tables) fetch(ctx context.Context, view func() (migration.View, error), opts ReadOptions, req fetchRequest,
	subject string) (f *FetchResult, err error) {
	err = t.withLayoutRetry(ctx, view, func(v migration.View) (fails []quorum.ReplicaFailure, err error) {
		asked, wants := req, v.ReadSet().ForReads()
		asked.Plan = v.Plan()
		if opts.Consistency == Eventual && !wants.Emergency { // the nearest node of an emergency set may have no rows
			wants.Write, wants.Zones = 1, nil
		}
		f, fails, err = t.fetchFromSet(ctx, v, wants, &asked, subject, opts)
		return fails, err
	})
	return f, err
}

// withLayoutRetry calls attempt with the current view, and again if its failures reveal a newer layout; see
// quorum.RetryOnOldLayout.
func (t *Tables) withLayoutRetry(ctx context.Context, view func() (migration.View, error),
	attempt func(migration.View) ([]quorum.ReplicaFailure, error)) error {
	return quorum.RetryOnOldLayout(ctx, t.env, t.topology, view, attempt)
}

// fetchFromSet joins replies until they form a write quorum of wants. It normally queries all replicas at
// once. If a single reply suffices, it queries the nearest replica, and the next one after a failure or the
// hedge delay. A digest read queries this node just before the others.
func (t *Tables) fetchFromSet(ctx context.Context, view migration.View, wants layout.QuorumSet, req *fetchRequest,
	subject string, opts ReadOptions) (*FetchResult, []quorum.ReplicaFailure, error) {
	f := t.newFetched(view, req.PK, req.Name, subject)
	if opts.Offline {
		wants = t.onlySelf(wants)
	}
	nodes, first := t.topology.Nearest(wants.Nodes), 0
	if opts.avoided != nil {
		nodes = slices.DeleteFunc(slices.Clone(nodes), func(id rt.NodeID) bool {
			return slices.Contains(*opts.avoided, id)
		})
	}
	if wants.Zones == nil && wants.Write < view.ReadSet().Read {
		first = wants.Write
		f.hedgeDelay = t.topology.HedgeDelay(nodes)
	}
	asksSelfAndPeers := first == 0 && len(nodes) > 1 && nodes[0] == t.env.Self()
	isDigestRead := opts.withDependents && asksSelfAndPeers
	if isDigestRead {
		first = 1
	}

	rctx, cancel := t.env.WithTimeout(ctx, replica.ReadTimeout)
	defer cancel()
	caller := &fetchCaller{tables: t, req: req, priority: rpc.PriorityOf(ctx), offline: opts.Offline}
	f.round = quorum.StartRound(t.quorum, nodes, first, replica.ReadTimeout, caller.call)
	tally := quorum.NewReadTally(wants)
	if isDigestRead {
		caller.callPeersWithDigest(rctx, f, tally)
	}

	// On success the round stays open, because AwaitReply and read repair use the remaining replies.
	if !f.gatherReplies(rctx, tally) {
		f.round.Close()
		return nil, tally.Failures(), t.readQuorumError("read", subject, tally, f.round.Err())
	}
	return f, nil, nil
}

// checkReplyStamps rejects a reply if its ballots or purge mark are so far in the future that this node could
// never write the row again. Rows are checked separately, when they are joined.
func (t *Tables) checkReplyStamps(resp *replica.FetchResponse, err error) (*replica.FetchResponse, error) {
	if err == nil {
		err = t.Store.CheckBallot(resp.Promised.Max(replica.Ballot{Stamp: resp.Purged}), resp.Accepted)
	}
	return resp, err
}

func (t *Tables) newFetched(view migration.View, pk []byte, query, subject string) *FetchResult {
	return &FetchResult{
		tables:  t,
		view:    view,
		pk:      pk,
		subject: subject,
		prune:   t.pruners[query],
		rows:    map[rowKey]replica.Row{},
	}
}

// gatherReplies joins replies until the tally reaches a verdict, and reports whether the quorum was reached.
func (f *FetchResult) gatherReplies(ctx context.Context, tally *quorum.Tally) bool {
	for reply := range f.round.Gather(ctx, f.hedgeDelay, tally) {
		f.tallyReply(tally, reply)
	}
	return tally.Verdict(false) == quorum.Acked
}

// tallyReply joins a reply into the result, and counts it as a failure if that is not possible.
func (f *FetchResult) tallyReply(tally *quorum.Tally, reply quorum.Reply[*replica.FetchResponse]) {
	reply.Err = f.addReply(reply)
	tally.Add(reply.Node, reply.ToAnswer(quorum.Stored))
}

// addReply joins the rows of a reply into the result.
func (f *FetchResult) addReply(reply quorum.Reply[*replica.FetchResponse]) error {
	if reply.Err != nil {
		return reply.Err
	}
	if err := f.joinAll(reply.Value.Rows); err != nil {
		return f.tables.Repairer.ReportFutureStamp(reply.Node, err)
	}
	f.replies, f.purged = append(f.replies, reply), max(f.purged, reply.Value.Purged)
	return nil
}

// belowPurgeMark reports whether row is a tombstone that replicas may already have purged, so that its
// absence needs no repair.
func (f *FetchResult) belowPurgeMark(row replica.Row) bool {
	s, err := f.tables.Store.Registry().Schema(row.Table)
	return err == nil && s.BelowPurgeMark(row.Value, f.purged)
}

func (f *FetchResult) joinAll(rows []replica.Row) error {
	for _, row := range rows {
		if err := f.joinRow(row); err != nil {
			return err
		}
	}
	return nil
}

func (f *FetchResult) joinRow(row replica.Row) error {
	key := rowKey{row.Table, string(row.Sort)}
	have, ok := f.rows[key]
	if ok && bytes.Equal(have.Value, row.Value) {
		return nil
	}
	if !f.stampsChecked {
		if err := f.tables.Store.CheckStamp(row); err != nil {
			return err
		}
	}
	if !ok {
		f.rows[key] = row
		return nil
	}

	s, err := f.tables.Store.Registry().Schema(row.Table)
	if err != nil {
		return err
	}
	if have.Value, err = s.Join(have.Value, row.Value); err != nil {
		return err
	}
	f.rows[key] = have
	return nil
}

// readQuorumError builds the error of a read or listing that missed its quorum. localErr is the reason why
// this node stopped waiting, or nil.
func (t *Tables) readQuorumError(op, subject string, tally *quorum.Tally, localErr error) error {
	t.quorum.CountFailure(op)
	e := tally.QuorumError(subject, t.topology.Describe, false)
	e.Op = op
	if localErr != nil {
		e.Causes = append(e.Causes, quorum.ReplicaCause{Node: "this node", Err: localErr})
	}
	return e
}

// ReplicaCount returns the number of replicas in the read set.
func (f *FetchResult) ReplicaCount() int { return len(f.view.ReadSet().Nodes) }

// AllReplied reports whether the result includes the reply of every node that may store the rows.
func (f *FetchResult) AllReplied() bool { return len(f.replies) == len(f.view.Targets()) }

// AwaitReply waits for one more successful reply and joins it into the result. It returns false if no further
// reply will arrive.
func (f *FetchResult) AwaitReply(ctx context.Context) bool {
	one := f.view.ReadSet()
	one.Write, one.Zones = 1, nil
	return !f.closed && f.gatherReplies(ctx, quorum.NewReadTally(one))
}

// AwaitExpectedReply is like AwaitReply, but gives up once the remaining replicas are overdue.
func (f *FetchResult) AwaitExpectedReply(ctx context.Context) bool {
	hasReplied := func(node rt.NodeID) bool {
		return slices.ContainsFunc(f.replies, func(r conditional.Reply) bool { return r.Node == node })
	}
	ctx, cancel := f.tables.env.WithTimeout(ctx, f.tables.expectedDelay(f.view.ReadSet().Nodes, hasReplied))
	defer cancel()
	return f.AwaitReply(ctx)
}

// holderWait is how long FindUnderreplicated waits for replies that the read did not need.
const holderWait = time.Second

// FindUnderreplicated returns the sort keys of those rows of a table that match, and of which no write quorum is known
// to store any state. While there are such rows, it briefly waits for further replies and joins them into the result.
func (f *FetchResult) FindUnderreplicated(ctx context.Context, id replica.TableID,
	match func(sort []byte) bool) map[string]bool {
	found := f.rowsBelowWriteQuorum(id, match)
	if len(found) == 0 {
		return nil
	}
	ctx, cancel := f.tables.env.WithTimeout(ctx, holderWait)
	defer cancel()
	for len(found) > 0 && f.AwaitReply(ctx) {
		found = f.rowsBelowWriteQuorum(id, match)
	}
	return found
}

// rowsBelowWriteQuorum implements FindUnderreplicated for the replies so far.
func (f *FetchResult) rowsBelowWriteQuorum(id replica.TableID, match func(sort []byte) bool) map[string]bool {
	holders := map[string][]rt.NodeID{}
	for _, reply := range f.replies {
		for _, row := range reply.Value.Rows {
			if row.Table == id && match(row.Sort) {
				holders[string(row.Sort)] = append(holders[string(row.Sort)], reply.Node)
			}
		}
	}

	found := map[string]bool{}
	for sort, nodes := range holders { //det:ok every row is judged by itself
		if !f.view.ReadSet().HasWriteQuorum(func(n rt.NodeID) bool { return slices.Contains(nodes, n) }) {
			found[sort] = true
		}
	}
	return found
}

// DecodeRow decodes the row of table t with the given sort key from a read result. ok is false if no replica
// returned such a row. Byte strings in the result may be shared, and must not be modified.
func DecodeRow[T any](f *FetchResult, t replica.Table[T], sort []byte) (v T, ok bool, err error) {
	row, ok := f.rows[rowKey{t.ID(), string(sort)}]
	if !ok {
		return v, false, nil
	}
	v, err = t.View(row.Value)
	return v, err == nil, err
}

// DecodeRows is like DecodeRow for all rows of table t, ordered by sort key.
func DecodeRows[T any](f *FetchResult, t replica.Table[T]) (sorts [][]byte, values []T, err error) {
	return decodeRows(f.sortedRows(), t)
}

func decodeRows[T any](rows []replica.Row, t replica.Table[T]) (sorts [][]byte, values []T, err error) {
	for _, row := range rows {
		if row.Table != t.ID() {
			continue
		}
		if sorts == nil {
			sorts, values = make([][]byte, 0, len(rows)), make([]T, 0, len(rows))
		}
		v, err := t.View(row.Value)
		if err != nil {
			return nil, nil, err
		}
		sorts, values = append(sorts, row.Sort), append(values, v)
	}
	return sorts, values, nil
}

func (f *FetchResult) sortedRows() []replica.Row {
	rows := make([]replica.Row, 0, len(f.rows))
	for _, row := range f.rows {
		rows = append(rows, row)
	}
	slices.SortFunc(rows, func(a, b replica.Row) int {
		return cmp.Or(cmp.Compare(a.Table, b.Table), bytes.Compare(a.Sort, b.Sort))
	})
	return rows
}

// SkipReadRepair keeps Close from sending the joined rows to any replica.
func (f *FetchResult) SkipReadRepair() { f.skipRepair = true }

// Close ends the read. In the background it collects the outstanding replies and sends each stale replica the
// joined rows that it lacks (read repair; source: Dynamo).
func (f *FetchResult) Close() {
	if f.closed {
		return
	}
	f.closed = true
	t := f.tables
	if f.skipRepair || (f.round.Outstanding() == 0 && f.repliesAgree()) {
		f.round.Close()
		return
	}

	// Read repair is an optimization. Under load it is dropped, not queued, and anti-entropy does its work.
	if !t.backgroundReads.TryAcquire(1) {
		f.round.Close()
		return
	}

	t.group.Go("read repair", func(ctx context.Context) error {
		defer t.backgroundReads.Release(1)
		defer f.round.Close()
		ctx, cancel := t.env.WithTimeout(ctx, lateReplyTimeout)
		defer cancel()
		for {
			reply, err := f.round.Next(ctx, 0)
			if err != nil {
				break
			}
			_ = f.addReply(reply)
		}
		f.readRepair(ctx)
		return nil
	})
}

// repliesAgree reports whether every reply already contains all joined rows.
func (f *FetchResult) repliesAgree() bool {
	isStale := func(r conditional.Reply) bool { return len(f.rowsMissingFrom(r.Value.Rows)) > 0 }
	return !slices.ContainsFunc(f.replies, isStale)
}

// rowsMissingFrom returns the joined rows that are missing or stale in a replica's reply.
func (f *FetchResult) rowsMissingFrom(have []replica.Row) []replica.Row {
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
	for _, row := range f.sortedRows() {
		v, ok := got[rowKey{row.Table, string(row.Sort)}]
		if (!ok || !bytes.Equal(v, row.Value)) && !f.belowPurgeMark(row) {
			lacks = append(lacks, row)
		}
	}
	return lacks
}

// prunedCopy returns a copy of f that contains only the rows that may be sent to replicas; see
// Tables.RegisterPruner.
func (f *FetchResult) prunedCopy() *FetchResult {
	p := *f
	if f.prune != nil {
		p.rows = maps.Clone(f.rows)
		f.prune(&p)
	}
	return &p
}

// buildRepairBatch builds a batch from the unvoted rows that a replica lacks, followed by all voted rows of the
// join. The voted rows come last so that their hooks can see the other rows.
func (f *FetchResult) buildRepairBatch(lacks []replica.Row) []replica.Row {
	isVoted := func(row replica.Row) bool {
		s, err := f.tables.Store.Registry().Schema(row.Table)
		return err == nil && s.Voted()
	}
	rows := make([]replica.Row, 0, len(lacks)+1)
	for _, row := range lacks {
		if !isVoted(row) {
			rows = append(rows, row)
		}
	}
	for _, row := range f.sortedRows() {
		if isVoted(row) {
			rows = append(rows, row)
		}
	}
	return rows
}

// readRepair sends each replica that replied the rows that it lacks, as one batch. A replica refuses a row if
// its dependents are neither stored there nor in the batch, because the row would then be on a quorum while its
// content is on a single replica. Anti-entropy later transfers both.
func (f *FetchResult) readRepair(ctx context.Context) {
	if f.repliesAgree() {
		return
	}
	t, f := f.tables, f.prunedCopy()
	for _, reply := range f.replies {
		rows := f.rowsMissingFrom(reply.Value.Rows)
		if len(rows) == 0 {
			continue
		}

		t.env.Sometimes("read repair", true)
		t.env.Count("table_read_repairs_total", 1)
		req := &writeRequest{
			PK:         f.pk,
			Items:      [][]replica.Row{f.buildRepairBatch(rows)},
			ReadRepair: true,
			Plan:       f.view.Plan(),
		}
		resp, err := methodWrite.Call(ctx, t.endpoint, reply.Node, req)
		switch {
		case err != nil:
			t.env.Debug("read repair failed", "node", t.topology.Describe(reply.Node), "err", err)
		case len(resp.Answers) > 0 && resp.Answers[0].Vote.toVote() == quorum.TooOld:
			t.Repairer.HintMissedWrite(reply.Node,
				f.view) // only anti-entropy can deliver rows below the closed timestamp
		}
	}
}
