package table

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/lib/rpc"
	"granary/core/lib/timing"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// WriteItem is a set of rows within a Write that succeeds or fails as a unit, independently of the other items.
type WriteItem struct {
	// Voted builds the rows that depend on the write's timestamp. The last row is the voted row, for which
	// replicas confirm that the timestamp is the newest. Voted may be nil. A retry calls it again with a
	// higher timestamp, possibly after a cancelled Write has returned, so the caller must not modify the data
	// that it reads.
	Voted func(hlc.Stamp) ([]replica.Row, error)
	// Target names the voted row. All items of a Write must be voted, or none.
	Target replica.RowID
	// Unvoted disables voting on the rows built by Voted. Replicas then check only that the timestamp is not
	// too old.
	Unvoted bool
	// With holds additional unvoted rows with the same partition key, which are stored in the same
	// transaction.
	With []replica.Row
}

// isVoted reports whether replicas must confirm that the item's timestamp is the newest for its row.
func (i *WriteItem) isVoted() bool { return i.Voted != nil && !i.Unvoted }

// Write is a batch of items with the same partition key. Each replica receives the batch in one RPC, unless the
// quorum needs a congested replica, or some of its rows have timestamps from the future.
type Write struct {
	// Subject describes the write in error messages.
	Subject string
	PK      []byte
	Items   []WriteItem
	// Consistency is the level of the request, which matters only to Tables.MayRepeatWrites.
	Consistency Consistency
	// Space is the free space without which replicas refuse the voted items.
	Space replica.SpaceNeed
	// Global is set if the rows belong to global tables.
	Global bool
	// Origin is Coordinator for new rows, and WriteBack or ReadRepair for rows that were read from replicas.
	// quorum.ErrTooOld from a write-back means that the rows have been deleted.
	Origin replica.Origin
	// Decided is set if the rows only record the outcome of a conditional write that a quorum has already accepted.
	// This node's replica then stores them at once, without waiting for another replica to admit them.
	Decided bool
	// Replaceable is set if all items are voted, and a newer write replaces them for good, which is not true of an
	// object's version. Otherwise the caller must heed WriteResult.IsOvertaken.
	Replaceable bool
	// ReadsFirst spends a round trip on a timestamp that no replica can supersede, for items whose first attempt could
	// not be withdrawn. It has no effect before replica.FeatureLinearizable.
	ReadsFirst bool
	// IsRefusalOutdated, if not nil, reports whether a replica that has kept an item from its quorum was out of date,
	// and has been corrected. An attempt that must not be repeated with a new timestamp is then sent again.
	IsRefusalOutdated func(context.Context, *replica.Refusal) bool
	// Began is the time at which the request started to upload the referenced data; see replica.Batch.
	Began hlc.Stamp
	// Speculative, if not nil, lets the write be sent before the blocks that it references are durable.
	Speculative *SpeculativeCommit
	// Dependents, if not nil, describes the dependents of the rows that are not in the batch.
	Dependents *StoredDependents
}

// WriteResult is the outcome of one item of a Write. Stamp is the timestamp with which the voted row was
// acknowledged.
type WriteResult struct {
	Stamp hlc.Stamp
	Err   error
	// IsOvertaken is set if an item that is not replaceable was acknowledged although newer writes had reached some of
	// its quorum first. A request that has deleted those meanwhile may have missed the item.
	IsOvertaken bool
	// MustNotRepeat is set if a refused item may have been stored by another replica, from which a monotonic read can
	// return it. It would then take effect twice if it were written again.
	MustNotRepeat bool
}

type writeRequest struct {
	PK    []byte          `cbor:"1,keyasint"`
	Items [][]replica.Row `cbor:"2,keyasint"` // rows of each item, with the voted row, if any, last
	// ReadRepair and WriteBack encode the origin of the rows. If neither is set, the origin is Coordinator.
	ReadRepair bool `cbor:"3,keyasint,omitempty"`
	// StampFloor is the highest timestamp that this attempt had to exceed. Some replica has accepted it, so a
	// timestamp just above it does not indicate a faulty clock.
	StampFloor hlc.Stamp `cbor:"4,keyasint,omitempty"`
	// Plan identifies the layout versions that the coordinator is using.
	Plan      migration.Plan `cbor:"5,keyasint,omitzero"`
	WriteBack bool           `cbor:"6,keyasint,omitempty"`
	// Began is when the request started to upload the data that the rows reference; see replica.Batch.Began.
	Began hlc.Stamp `cbor:"7,keyasint,omitempty"`
	// VoteAgain makes the replica ignore its earlier vote on the same rows; see replica.Batch.VoteAgain.
	VoteAgain bool `cbor:"8,keyasint,omitempty"`
	// Dependents must be present on the replica.
	Dependents *replica.RequiredDependents `cbor:"9,keyasint,omitempty"`
	// WasNewest is replica.Batch.WasNewest. Before replica.FeatureLinearizable, a coordinator sends it only to itself.
	WasNewest []bool `cbor:"10,keyasint,omitempty"`
}

func (r *writeRequest) origin() replica.Origin {
	switch {
	case r.ReadRepair:
		return replica.ReadRepair
	case r.WriteBack:
		return replica.WriteBack
	}
	return replica.Coordinator
}

type writeResponse struct {
	Answers []wireAnswer `cbor:"1,keyasint,omitempty"` // one answer per item
	// MissingDependents replaces Answers if the replica lacks some of writeRequest.Dependents.
	MissingDependents []replica.DependentRef `cbor:"2,keyasint,omitempty"`
}

type wireAnswer struct {
	Vote wireVote  `cbor:"1,keyasint"`
	Head hlc.Stamp `cbor:"2,keyasint,omitempty"`
	Code string    `cbor:"3,keyasint,omitempty"`
	Msg  string    `cbor:"4,keyasint,omitempty"`
}

// codePrecaution accompanies the vote TooOld from a replica that is not in sync, and has judged by its clock alone.
const codePrecaution = "precaution"

// wireVote is the wire encoding of a vote: its index in wireVotes.
type wireVote uint8

// wireVotes defines the wire encoding of votes. New votes must be appended at the end.
var wireVotes = []quorum.Vote{quorum.Failed, quorum.Refused, quorum.Stored, quorum.Superseded, quorum.Newest,
	quorum.TooOld}

func toWireVote(v quorum.Vote) wireVote { return wireVote(slices.Index(wireVotes, v)) }

// toVote decodes the vote. An unknown value from a newer software version decodes as Failed.
func (v wireVote) toVote() quorum.Vote {
	if int(v) < len(wireVotes) {
		return wireVotes[v]
	}
	return quorum.Failed
}

// methodWrite asks a replica to durably merge a batch of rows in one transaction. The replica may refuse the
// batch.
var methodWrite = rpc.NewMethod[writeRequest, writeResponse]("table.write", rpc.Meta)

// handleWrite applies a row batch in one local transaction.
func (t *Tables) handleWrite(ctx context.Context, from rt.NodeID, req *writeRequest) (*writeResponse, error) {
	if len(req.Items) == 0 || len(req.PK) == 0 {
		return nil, fmt.Errorf("empty row batch: %w", replica.ErrMalformedRow)
	}
	if req.origin() == replica.Coordinator { // any other write repairs what a read has found
		t.noteRequest(ctx)
	}

	// The next two steps may call other nodes, so they cannot run in the transaction, and after it they would be
	// too late. A node that is gaining the partition without knowing it would acknowledge the rows and then drop
	// them. A node that is not in sync would store, and later spread, an object whose blocks have been freed.
	if err := t.LearnLayout(ctx, from, req.PK, req.Plan); err != nil {
		return nil, err
	}
	if err := t.Repairer.CheckUploadAge(ctx, req.PK, req.Began, req.Plan); err != nil {
		return nil, err
	}

	// The fence and the closed timestamp are checked in the transaction of the merge. If they were checked here, a
	// migration or a GC round could raise them and copy this replica's rows before the write is stored.
	b := replica.Batch{
		PK:         req.PK,
		Items:      req.Items,
		Origin:     req.origin(),
		Began:      req.Began,
		Plan:       req.Plan,
		VoteAgain:  req.VoteAgain,
		StampMax:   t.maxAcceptableStamp(req.StampFloor),
		Dependents: req.Dependents,
		WasNewest:  req.WasNewest,
	}
	answers, err := t.mergeDespiteLoss(ctx, b)
	if missing, ok := errors.AsType[*replica.MissingDependentsError](err); ok {
		return &writeResponse{MissingDependents: missing.Dependents}, nil
	}
	if err != nil {
		return nil, t.Repairer.ReportFutureStamp(from, err)
	}

	resp := &writeResponse{Answers: make([]wireAnswer, len(answers))}
	for i, a := range answers {
		resp.Answers[i] = wireAnswer{Vote: toWireVote(a.Vote), Head: a.Head}
		if r, ok := a.Err.(*replica.Refusal); ok {
			resp.Answers[i].Code, resp.Answers[i].Msg = r.Code, r.Msg
		} else if a.Vote == quorum.TooOld && a.Err != nil && t.features.Has(replica.FeatureLinearizable) {
			resp.Answers[i].Code = codePrecaution
		}
	}
	return resp, nil
}

// maxAcceptableStamp returns the highest timestamp that a coordinator can legitimately have generated by now, given
// that it had to exceed floor.
func (t *Tables) maxAcceptableStamp(floor hlc.Stamp) hlc.Stamp {
	return max(t.clock.Wall(), t.clock.Last(), floor).Add(hlc.SkewMax)
}

// deadlineGrace is how long a caller waits past its deadline for a write to report which replicas did not
// answer.
const deadlineGrace = 100 * time.Millisecond

// Write sends the batch to every replica of every live replica set, and returns one WriteResult per item once
// each item has reached a write quorum or failed. It adds timestamps and retries to writeToQuorum.
//
// If ctx is cancelled, Write returns immediately and reports the outcome as unknown. The write continues in
// the background until ctx's deadline, so that a client disconnect does not leave it partially sent.
//
// Errors, per item: *replica.Refusal, *quorum.Error, or the error that prevented the batch from being sent.
func (t *Tables) Write(ctx context.Context, w Write) []WriteResult {
	// Reads must not fail for their repairs, and an overload must not keep an operator from revoking a key.
	if w.Origin != replica.Coordinator || w.Global {
		return t.writeAdmitted(ctx, w)
	}

	var results []WriteResult
	pkOf := func(int) []byte { return w.PK }
	sent, err := t.throttle.WriteInBatches(ctx, len(w.Items), pkOf, func(from, to int) error {
		batch := w
		batch.Items = w.Items[from:to]
		results = append(results, t.writeAdmitted(ctx, batch)...)

		// The replicas may still be working on this batch, and further ones would only time out behind it.
		isUnknown := func(r WriteResult) bool { return errors.Is(r.Err, quorum.ErrUnknown) }
		if slices.ContainsFunc(results[from:], isUnknown) {
			return errThrottled
		}
		return nil
	})
	unsent := w
	unsent.Items = w.Items[sent:]
	return append(results, t.failAllItems(unsent, err, false)...)
}

// writeAdmitted is Write without the throttle.
func (t *Tables) writeAdmitted(ctx context.Context, w Write) []WriteResult {
	type outcome struct {
		results []WriteResult
		last    *writeAttempt
	}
	run := func(resumed *writeAttempt) (outcome, error) {
		o, sent, err := runDetached(ctx, t, func(ctx context.Context) (o outcome) {
			o.results, o.last = t.writeWithRetries(ctx, w, resumed)
			return o
		})
		if err != nil {
			o.results = t.failAllItems(w, err, sent || resumed != nil)
		}
		return o, err
	}

	began := t.env.Now()
	awaitsBlocks := w.Speculative.awaitsBlocks() && !t.MayRepeatWrites(w.Consistency)
	first, err := run(nil)
	if err != nil || !awaitsBlocks || first.last == nil || !errors.Is(first.results[0].Err, quorum.ErrUnknown) {
		return first.results
	}

	// The replicas may only have been waiting for the blocks, so the write gets a new deadline once those are
	// durable. It keeps its timestamp, because a silent replica may have merged it.
	if w.Speculative.Ready.Done() && t.env.Now()-began < replica.WriteTimeout {
		return first.results
	}
	t.env.Sometimes("a batch sent ahead ran out of time", true)
	if _, err := w.Speculative.Ready.Get(ctx); err != nil {
		return first.results
	}
	w.Speculative = nil
	second, _ := run(first.last)
	return second.results
}

// runDetached runs write in a background task of the node, so that it continues until ctx's deadline even if
// ctx is cancelled. On error, sent reports whether the write may have started. The task inherits only the
// request's priority and timing record, which have no effect on the outcome.
func runDetached[R any](ctx context.Context, t *Tables, write func(context.Context) R) (r R, sent bool, err error) {
	limit, err := replica.WriteTimeout, ctx.Err()
	if d, ok := t.env.Remaining(ctx); ok {
		limit = min(limit, d)
	}
	if err == nil && limit <= 0 {
		err = context.DeadlineExceeded
	}
	if err != nil {
		return r, false, err
	}

	defer timing.From(ctx).Begin(timing.Commit).End()
	done := rt.NewFuture[R](t.env)
	t.group.Go("table write", func(node context.Context) error {
		wctx, cancel := t.env.WithTimeout(rpc.WithPriority(node, rpc.PriorityOf(ctx)), limit)
		defer cancel()
		var result R
		err := rt.Guard(t.env, "table write", func() error {
			result = write(timing.With(wctx, timing.From(ctx)))
			return nil
		})
		done.Set(result, err)
		return nil
	})

	r, err = done.Get(ctx)
	// the write has the same deadline, and will return a more detailed error
	if errors.Is(err, context.DeadlineExceeded) {
		last, cancel := t.env.WithTimeout(t.env.Background(), deadlineGrace)
		defer cancel()
		r, err = done.Get(last)
	}
	return r, true, err
}

// failAllItems returns the results of a write that failed on the coordinator itself, with the same error for
// every item.
func (t *Tables) failAllItems(w Write, cause error, unknown bool) []WriteResult {
	results := make([]WriteResult, len(w.Items))
	for i := range results {
		results[i].Err = quorum.CoordinatorError("write", w.Subject, cause, unknown)
	}
	return results
}

// WriteOne is like Write, but for a batch with a single item.
func (t *Tables) WriteOne(ctx context.Context, w Write) (hlc.Stamp, error) {
	r := t.Write(ctx, w)[0]
	return r.Stamp, r.Err
}

// writeWithRetries returns the results of a write, and the last attempt that it has sent, if any. If resumed is not
// nil, it begins by sending that attempt again.
func (t *Tables) writeWithRetries(ctx context.Context, w Write, resumed *writeAttempt) (results []WriteResult,
	last *writeAttempt) {
	results = make([]WriteResult, len(w.Items))
	pending := make([]int, len(w.Items))
	for i := range pending {
		pending[i] = i
	}

	var floor hlc.Stamp
	if resumed != nil {
		again := *resumed
		again.Write = w
		again.isRetry, again.mayBeStored = true, true
		last = &again
		pending, floor = t.runWriteAttempt(ctx, last, pending, results)
	}

	// Each attempt sends the items that lost their vote again, above every timestamp that beat them.
	for len(pending) > 0 {
		a := &writeAttempt{Write: w, isRetry: last != nil}
		sent, err := t.prepareWriteAttempt(ctx, a, pending, floor)
		if err != nil {
			if a.isRetry {
				// This attempt sent nothing, but replicas may have stored an earlier one, so the outcome is
				// unknown.
				err = t.failAllItems(w, err, true)[0].Err
			}
			for _, i := range pending {
				results[i].Err = err
			}
			return results, last
		}
		last = a
		pending, floor = t.runWriteAttempt(ctx, a, sent, results)
		pending = append(pending, a.postponed...)
	}
	return results, last
}

// prepareWriteAttempt chooses the replica sets, the mode and a timestamp above floor, and builds the request for the
// pending items that it does not postpone. It returns those items.
func (t *Tables) prepareWriteAttempt(ctx context.Context, a *writeAttempt, pending []int,
	floor hlc.Stamp) ([]int, error) {
	floors, err := t.chooseMode(ctx, a, pending)
	if err != nil {
		return nil, err
	}
	pending, read := t.postponeFutureItems(a, pending, floors)
	floor = max(floor, read)
	if a.stamp, err = t.clock.NowAfter(ctx, floor); err != nil {
		return nil, err
	}
	if a.req, err = a.buildRequest(pending, a.stamp); err != nil {
		return nil, err
	}

	a.req.StampFloor, a.req.Plan = floor, a.view.Plan()
	if a.Dependents != nil {
		a.req.Dependents = &a.Dependents.RequiredDependents
	}
	if a.mode == modeQuery {
		a.req.WasNewest = slices.Repeat([]bool{true}, len(pending))
	}
	if a.Items[pending[0]].isVoted() {
		a.marker = &writeMarker{}
		a.isOnce = !t.MayRepeatWrites(a.Consistency)
	}
	return pending, nil
}

// buildRequest builds the request for the pending items with the given timestamp. Each item's voted row comes
// last, so that its hooks can see the item's other rows.
func (w Write) buildRequest(pending []int, stamp hlc.Stamp) (*writeRequest, error) {
	req := &writeRequest{
		PK:         w.PK,
		Items:      make([][]replica.Row, len(pending)),
		ReadRepair: w.Origin == replica.ReadRepair,
		WriteBack:  w.Origin == replica.WriteBack,
		Began:      w.Began,
	}
	for n, i := range pending {
		item := w.Items[i]
		rows := append(make([]replica.Row, 0, 1+len(item.With)), item.With...)
		if item.Voted != nil {
			stamped, err := item.Voted(stamp)
			if err != nil {
				return nil, err
			}
			rows = append(rows, stamped...)
		}
		req.Items[n] = rows
	}
	return req, nil
}

func (r *writeRequest) size() (n int64) {
	for _, rows := range r.Items {
		for _, row := range rows {
			n += int64(len(row.Value) + len(row.Sort) + 16)
		}
	}
	return n
}

// writeAttempt is one attempt of a Write, with a fixed timestamp.
type writeAttempt struct {
	Write
	view    migration.View
	req     *writeRequest
	stamp   hlc.Stamp
	mode    writeMode
	marker  *writeMarker // nil unless the items are voted
	isRetry bool         // an earlier attempt was sent
	// isOnce is set if the items may get a new timestamp only if no monotonic read can have returned this one.
	isOnce bool
	// stampFixed is set if a monotonic read from another read set may have returned the rows, in which case they must
	// not be retried with a new timestamp.
	stampFixed bool
	// mayBeStored is set if an earlier broadcast of this attempt may have reached a replica.
	mayBeStored bool
	// postponed lists the pending items that are left to a later attempt; see postponeFutureItems.
	postponed []int
}

// runWriteAttempt broadcasts a write attempt and fills in the results of the finished items. It returns the items
// that must be retried, and the timestamp that the retry must exceed.
func (t *Tables) runWriteAttempt(ctx context.Context, a *writeAttempt, pending []int,
	results []WriteResult) (retry []int, floor hlc.Stamp) {
	tallies := t.broadcastWrite(ctx, a, pending)
	var acknowledged []replica.Row
	for n, i := range pending {
		switch verdict := tallies[n].Verdict(true); {
		case verdict == quorum.Acked && quorum.BeforeDeadline(t.env, ctx):
			// A quorum that is counted after the deadline is not acknowledged. A store that replaces a lost
			// one waits only a bounded time for the writes that counted on its predecessor.
			results[i] = WriteResult{Stamp: a.stamp, IsOvertaken: !a.Replaceable && tallies[n].IsOvertaken()}
			acknowledged = append(acknowledged, a.req.Items[n]...)
			if !tallies[n].AssertReadable(t.env) {
				results[i].Err = quorum.CoordinatorError("write", a.Subject, rt.ErrAssertion, true)
			}
		case verdict == quorum.RetryNewer && ctx.Err() == nil && a.Items[i].Voted != nil && !a.stampFixed:
			// Only an item that is built from the timestamp can gain from a higher one.
			t.env.Sometimes("write retried with a higher stamp", true)
			floor = max(floor, tallies[n].HighestConflictStamp())
			retry = append(retry, i)
		default:
			results[i] = WriteResult{Stamp: a.stamp, Err: t.writeError(a, tallies[n])}
			results[i].MustNotRepeat = a.isOnce && (a.mayBeStored || tallies[n].MayBeStored())
		}
	}
	if a.marker != nil && acknowledged != nil {
		t.markAcknowledged(a, acknowledged)
	}
	return retry, floor
}

// broadcastWrite sends a write attempt to all replicas and returns a tally for each pending item. If the
// attempt fails because replicas reject its layout as outdated, broadcastWrite fetches the newer layout and
// resends the same rows, with the same timestamp, to that layout's live replica sets.
func (t *Tables) broadcastWrite(ctx context.Context, a *writeAttempt, pending []int) []*quorum.Tally {
	for sends := 1; ; sends++ {
		tallies := make([]*quorum.Tally, len(pending))
		for n, i := range pending {
			tallies[n] = quorum.NewTally(a.view, a.Items[i].isVoted())
			if a.isOnce {
				tallies[n].RetryOnlyIfCertain()
			}
			if a.Speculative != nil { // the caller must be able to distinguish a definite failure
				tallies[n].WaitForAllAnswers()
			}
		}

		// A replica rejects an outdated layout for the whole batch, so the first tally speaks for all items.
		acked := t.writeToQuorum(ctx, a, tallies)
		if acked {
			return tallies
		}
		isReplanned := t.replanAttempt(ctx, a, tallies[0].Failures())
		if !isReplanned && (sends >= refusedSendsMax || !a.hasOutdatedRefusal(ctx, tallies)) {
			return tallies
		}
		a.isRetry = true
		a.mayBeStored = a.mayBeStored || slices.ContainsFunc(tallies, (*quorum.Tally).MayBeStored)
	}
}

// refusedSendsMax limits the broadcasts of an attempt that outdated replicas refuse.
const refusedSendsMax = 4

// hasOutdatedRefusal reports whether the attempt is worth sending again; see Write.IsRefusalOutdated.
func (a *writeAttempt) hasOutdatedRefusal(ctx context.Context, tallies []*quorum.Tally) bool {
	i := slices.IndexFunc(tallies, isRefused)
	return i >= 0 && a.isOnce && a.IsRefusalOutdated != nil && a.IsRefusalOutdated(ctx, findRefusal(tallies[i]))
}

// senderFor returns the function that sends a write attempt to one replica, speculatively if requested.
func (t *Tables) senderFor(a *writeAttempt, replicas int) func(context.Context, rt.NodeID,
	*writeRequest) (*writeResponse, error) {
	if a.Speculative != nil {
		return t.startSpeculation(a.Speculative, replicas).sendToReplica
	}
	return func(ctx context.Context, to rt.NodeID, req *writeRequest) (*writeResponse, error) {
		return methodWrite.Call(ctx, t.endpoint, to, req)
	}
}

// replanAttempt fetches the newer layout from a replica that rejected the attempt, and updates the attempt to
// use it. It reports whether the plan changed.
func (t *Tables) replanAttempt(ctx context.Context, a *writeAttempt, fails []quorum.ReplicaFailure) bool {
	current := func() (migration.View, error) { return t.viewOfWrite(a.Write) }
	if !quorum.RefreshLayout(ctx, t.topology, fails, quorum.PlanChanged(a.view.Plan(), current)) {
		return false
	}
	view, err := current()
	if err != nil {
		return false
	}

	// Calls of the previous round may still read the request, so change a copy.
	again := *a.req
	again.Plan = view.Plan()
	if again.Plan.Anchor != a.req.Plan.Anchor {
		// Another replica set now decides the vote. Its members may have voted while they were still syncing,
		// and lacked a newer write, so they must not repeat that vote.
		again.VoteAgain = true
		if a.mode == modeHold { // the early vote counts only in the previous set
			a.mode = modeVote
		}
	}
	if again.VoteAgain || len(view.Live) > 1 { // a reader may count the votes of another set
		a.stampFixed = a.isOnce
	}
	a.view = view
	a.req = &again
	t.env.Sometimes("write planned again with a newer layout", true)
	return true
}

// tallyReply adds a replica's answer for each item to that item's tally.
func (t *Tables) tallyReply(reply quorum.Reply[*writeResponse], tallies []*quorum.Tally) {
	for n, tally := range tallies {
		answer := writeVoteOf(reply, n)
		if answer.Head > t.clock.Horizon() { // a retry above this timestamp would be rejected
			answer = quorum.WriteAnswer{
				Vote: quorum.Failed,
				Err:  t.Repairer.ReportFutureStamp(reply.Node, hlc.ErrAhead),
			}
		}
		t.env.Sometimes("a replica answered too old", answer.Vote == quorum.TooOld)
		t.env.Sometimes("a replica answered superseded", answer.Vote == quorum.Superseded)
		tally.Add(reply.Node, answer)
	}
}

// isDefiniteFailure reports whether an RPC that failed with err had no effect on the replica and never will.
func isDefiniteFailure(err error) bool {
	return errors.Is(err, rpc.ErrUnsent) || errors.Is(err, replica.ErrFull) || errors.Is(err, errNotAdmitted) ||
		errors.Is(err, migration.ErrOldLayout) || errors.Is(err, ErrPrecondition)
}

func writeVoteOf(reply quorum.Reply[*writeResponse], n int) quorum.WriteAnswer {
	if reply.Err != nil && isDefiniteFailure(reply.Err) {
		return quorum.WriteAnswer{Vote: quorum.Refused, Err: reply.Err}
	}
	if reply.Err != nil {
		return quorum.WriteAnswer{Vote: quorum.Failed, Err: reply.Err}
	}
	if n >= len(reply.Value.Answers) {
		return quorum.WriteAnswer{
			Vote: quorum.Failed,
			Err: fmt.Errorf("response has no answer for item %d: %w", n,
				replica.ErrMalformedRow),
		}
	}
	a := reply.Value.Answers[n]
	answer := quorum.WriteAnswer{Vote: a.Vote.toVote(), Head: a.Head}
	if answer.Vote == quorum.Refused {
		answer.Err = &replica.Refusal{Code: a.Code, Msg: a.Msg}
	} else if a.Code == codePrecaution {
		answer.Err = migration.ErrSyncing
	}
	return answer
}

// writeError returns the error of an unacknowledged write: the refusal if a replica refused it, and otherwise
// a quorum error.
func (t *Tables) writeError(a *writeAttempt, tally *quorum.Tally) error {
	if refusal := findRefusal(tally); refusal != nil {
		return refusal
	}
	t.quorum.CountFailure("write")
	err := tally.QuorumError(a.Subject, t.topology.Describe, a.isRetry)
	if err.Of == 0 { // a quorum answered, but after the deadline
		err.Causes = append(err.Causes, quorum.ReplicaCause{Node: "this node", Err: context.DeadlineExceeded})
	}
	return err
}

// findRefusal returns the first refusal among the answers, or nil.
func findRefusal(tally *quorum.Tally) *replica.Refusal {
	for _, f := range tally.Failures() {
		if refusal, ok := errors.AsType[*replica.Refusal](f.Err); ok {
			return refusal
		}
	}
	return nil
}
