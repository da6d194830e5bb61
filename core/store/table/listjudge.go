package table

import (
	"bytes"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// rowJudge decides which rows in one round of a monotonic listing are settled, so that no later read can miss them.
//
// Source: DESIGN.md, "Monotonic listings".
type rowJudge struct {
	t      *Tables
	schema replica.Schema
	view   migration.View

	// isQuorum is set if the answers come from a write quorum of every live set. A row on which all agree is then
	// settled.
	isQuorum bool
	// mustJoin is set if some answers may lack a decided conditional write, so that none may be ignored.
	mustJoin bool
	// unmarked collects settled rows whose next reader would again need more than a read quorum.
	unmarked []replica.Row
}

// newRowJudge returns nil unless a listing of the table must be monotonic.
func (t *Tables) newRowJudge(schema replica.Schema, view migration.View, opts ReadOptions) *rowJudge {
	if opts.Consistency != Monotonic || !schema.HasStandings() {
		return nil
	}
	if !t.features.Has(replica.FeatureLinearizable) { // without standings, a migration would unsettle every row
		view.Live, view.Read = view.Live[view.Read:][:1], 0
	}
	return &rowJudge{t: t, schema: schema, view: view}
}

// needsFurtherAnswer reports whether another replica's answer may spare the listing a write-back.
func (j *rowJudge) needsFurtherAnswer(answers [][]replicaPage) bool {
	j.isQuorum = j.view.HasWriteQuorums(func(id rt.NodeID) bool {
		return slices.ContainsFunc(answers, func(pages []replicaPage) bool { return pages[0].node == id })
	})
	isSameRow := func(a, b pageRow) bool { return bytes.Equal(a.sort, b.sort) && bytes.Equal(a.row, b.row) }
	isSamePage := func(a, b replicaPage) bool { return slices.EqualFunc(a.rows, b.rows, isSameRow) }
	for _, pages := range answers[1:] {
		if !slices.EqualFunc(pages, answers[0], isSamePage) {
			return true
		}
	}
	if j.isQuorum {
		return false
	}

	holders := make([]holder, len(answers))
	for p, page := range answers[0] {
		for r, row := range page.rows {
			for i := range answers {
				holders[i] = holder{answers[i][p].node, answers[i][p].rows[r].standing}
			}
			if !j.isSettled(row.row, holders, true) {
				return true
			}
		}
	}
	return slices.ContainsFunc(answers[0], func(page replicaPage) bool { return len(page.runs) > 0 })
}

// isSettled reports whether no later read can miss a projected row that the holders have returned.
func (j *rowJudge) isSettled(row []byte, holders []holder, isUnanimous bool) bool {
	isMarked := func(h holder) bool { return h.standing == replica.Marked }
	if slices.ContainsFunc(holders, isMarked) || j.view.HasWriteQuorums(isAmong(holders)) {
		return true
	}
	state, err := j.schema.State(row)
	if err != nil {
		return false
	}

	// A replica merges a conditional write only once it is decided. A later read could still miss its version.
	isDecided := state.Head.IsConditional() && !state.Versioned
	return isDecided || j.t.isVouchedFor(j.view, holders, isUnanimous, state.Head)
}

func isAmong(holders []holder) func(rt.NodeID) bool {
	return func(id rt.NodeID) bool {
		return slices.ContainsFunc(holders, func(h holder) bool { return h.node == id })
	}
}

// chooseRow returns a settled state of one row, if there is one. states has that of each answer, which is zero if the
// answer lacks the row, and joined is their join.
//
// The answers of a write quorum that agree are a monotonic read by themselves, so it does not matter if another has a
// newer state.
func (j *rowJudge) chooseRow(joined pageRow, states []pageRow, heads []pageCursor) (chosen pageRow, ok bool) {
	holdersOf := func(row []byte) (holders []holder) {
		for i, state := range states {
			if bytes.Equal(state.row, row) {
				holders = append(holders, holder{heads[i].node, state.standing})
			}
		}
		return holders
	}

	holders := holdersOf(joined.row)
	if j.isSettled(joined.row, holders, len(holders) == len(states)) {
		return joined, true
	}
	for _, state := range states {
		holders := holdersOf(state.row)
		if j.mustJoin || !j.view.ReadSet().HasWriteQuorum(isAmong(holders)) {
			continue
		}
		if state.row == nil || j.isSettled(state.row, holders, false) {
			return state, true
		}
	}
	return joined, false
}

// noteAgreement remembers a row that all answers have, if some replica could not vouch for it alone although later
// readers will need that. This heals the marks that were lost, and those that a write never had.
func (j *rowJudge) noteAgreement(states []pageRow) {
	if set := j.view.ReadSet(); set.Read >= set.Write || len(j.unmarked) >= divergedRowsMax {
		return
	}
	needsMark := func(r pageRow) bool {
		if r.standing != replica.Inherited {
			return r.standing != replica.Marked
		}
		state, err := j.schema.State(r.row)
		return err == nil && !j.t.isInheritedLongAgo(state.Head)
	}
	if slices.ContainsFunc(states, needsMark) {
		id, _, _ := j.schema.Describe()
		j.unmarked = append(j.unmarked, replica.Row{Table: id, Sort: states[0].sort, Value: states[0].row})
	}
}
