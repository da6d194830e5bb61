package checker

import (
	"slices"
	"time"

	"granary/sim/model"
)

// configHistory is the part of a bucket's history that concerns its Config.
type configHistory struct {
	*bucketHistory
	changes []*Operation  // those that may have had an effect
	entries []model.Entry // all that were added or shown
}

// checkConfig checks who may access the bucket, and its other settings. The changes are linearizable, and most show
// the Config that they leave. Refusals, probes and reads may be served from a node's own copy.
func (b *bucketHistory) checkConfig() {
	ops := filter(b.ops, func(op *Operation) bool { return op.Kind.ConcernsConfig() })
	if len(ops) == 0 {
		return
	}
	c := &configHistory{
		bucketHistory: b,
		changes: filter(b.ops, func(op *Operation) bool {
			// A deletion that finds no guest still removes what an earlier one has left behind. An interrupted creation
			// of the bucket finds nothing to remove, because a deletion has come first.
			if op.Kind == model.CreateBucket {
				return op.Succeeded()
			}
			return changesConfig(op) && (op.mayHaveEffect() || deletesGuest(op))
		}),
	}
	for _, op := range ops {
		c.entries = append(append(c.entries, op.Adds()...), op.Response.Config...)
	}
	c.entries = model.NewConfig(c.entries)

	v := c.searchChanges()
	for _, op := range ops {
		if op.Outcome == Answered && !c.explains(op) && (!v.illegal || op.Return < v.culprit.Return) {
			v = verdict{illegal: true, culprit: op}
		}
	}
	b.record(b.name, v)
}

func changesConfig(op *Operation) bool {
	return (op.Kind.ConcernsConfig() && op.Kind != model.Probe && op.Kind != model.GetConfig) ||
		op.Kind == model.CreateBucket || op.Kind == model.DeleteBucket
}

func deletesGuest(op *Operation) bool {
	return op.Kind == model.DeleteKey || op.Kind == model.DeleteUser
}

// showsConfig reports whether the response to op has the Config at the moment of its step.
func showsConfig(op *Operation) bool {
	switch op.Kind {
	case model.Allow, model.Deny, model.MakePublic, model.MakePrivate, model.SetPolicy, model.SetPublicAccessBlock,
		model.ChangeTags, model.PutCORSRule, model.RemoveCORSOrigin, model.SetWebsite, model.DisableWebsite,
		model.SetEncryption:
		return op.Succeeded()
	}
	return op.Kind == model.GetConfig && op.AtRest && op.Succeeded()
}

// configState is the state of a search over the changes of a Config. It omits the guests: creating or deleting one
// takes two steps, and only the one that changes the bucket waits for other changes.
type configState struct{ model.Config }

func (s configState) equal(o configState) bool { return slices.Equal(s.Config, o.Config) }
func (s configState) hash() uint64             { return uint64(len(s.Config)) }

// searchChanges searches for an order of the acknowledged changes that explains each Config that a response shows.
//
// An interrupted change may be stored on one replica only, so that one request sees it and the next does not. It
// therefore gets no place in the order, but excuses any difference that it would make.
func (c *configHistory) searchChanges() verdict {
	var events []event[configState]
	for _, op := range c.ops {
		if op.Outcome != Answered || (!slices.Contains(c.changes, op) && !showsConfig(op)) {
			continue
		}
		optional := c.mayKeepEntries(op)
		events = append(events, event[configState]{op, op.Call, op.Return, func(s configState) []configState {
			next := configState{slices.DeleteFunc(s.With(&op.Request), model.Entry.IsGuest)}
			switch {
			case showsConfig(op) && !c.agrees(op, next.Config):
				return nil
			case optional:
				return []configState{next, s}
			case slices.ContainsFunc(s.Config, op.mayKeepDenial):
				goes := func(e model.Entry) bool { return op.Removes(e) && !op.mayKeepDenial(e) }
				return []configState{next, {slices.DeleteFunc(slices.Clone(s.Config), goes)}}
			}
			return []configState{next}
		}})
	}
	return search([]configState{{}}, events)
}

// agrees reports whether op shows the given Config, apart from the effects of interrupted changes and void grants.
func (c *configHistory) agrees(op *Operation, want model.Config) bool {
	for _, e := range c.entries {
		shown := slices.Contains(op.Response.Config, e)
		excuses := func(o *Operation) bool {
			causes := (shown && slices.Contains(o.Adds(), e)) || (!shown && o.Removes(e))
			return o.Call <= op.Return && ((causes && o.Outcome == Unknown) || c.mayAddVoidGrant(o, e))
		}
		if shown != slices.Contains(want, e) && !slices.ContainsFunc(c.changes, excuses) {
			return false
		}
	}
	return true
}

// mayAddVoidGrant reports whether op adds the grant e while a deleted guest is created again, so that the grant may be
// bound to the former guest. It then allows nothing, and a node shows it only until it learns of the new guest. Even
// the response to op may omit it. Source: "Names that are used again" in core/store/identity/DESIGN.md.
func (c *configHistory) mayAddVoidGrant(op *Operation, e model.Entry) bool {
	if e.Section != model.Grants || !slices.Contains(op.Adds(), e) {
		return false
	}
	deletes := func(o *Operation) bool { return deletesGuest(o) && o.Access.Guest == e.Guest && o.Call <= op.Return }
	creates := func(o *Operation) bool {
		return o.Succeeded() && slices.Contains(o.Adds(), model.GuestEntry(e.Guest)) && op.overlaps(o)
	}
	return slices.ContainsFunc(c.changes, deletes) && slices.ContainsFunc(c.changes, creates)
}

// mayKeepEntries reports whether op may have left the entries of a guest alone, because it has found no guest to
// delete, or has created one that already existed.
func (c *configHistory) mayKeepEntries(op *Operation) bool {
	guest := model.GuestEntry(op.Access.Guest)
	if !slices.Contains(op.Adds(), guest) {
		return !op.Succeeded()
	}
	others := *c
	others.changes = filter(c.changes, func(o *Operation) bool {
		// Unlike an import, the creation of a user fails if an earlier one was acknowledged.
		return o != op && (op.Kind == model.ImportKey || op.overlaps(o))
	})
	present, _ := others.possibleStates(guest, op.Call, op.end())
	return present
}

// mayKeepDenial reports whether e is a statement that denies something to the guest that op creates or deletes. It
// stays in a bucket that allows the guest nothing. Source: "Deleting a key" in docs/how-to/access-control.md.
func (op *Operation) mayKeepDenial(e model.Entry) bool {
	return e.Denies() && e.Guest != "" && e.Guest == op.Access.Guest
}

// possibleStates reports whether an entry may be present at some time between from and to, or absent.
// This is the rule of a regular register: a change counts unless a later one was acknowledged before from.
func (c *configHistory) possibleStates(e model.Entry, from, to time.Duration) (present, absent bool) {
	superseded := time.Duration(-1) // changes that have ended before this time no longer count
	for _, op := range slices.Backward(c.changes) {
		adds := slices.Contains(op.Adds(), e)
		if op.Call > to || op.end() < superseded || (!adds && !op.Removes(e)) {
			continue
		}
		present, absent = present || adds, absent || !adds
		if op.Call > superseded && op.end() < from && (adds || (!op.mayKeepDenial(e) && !c.mayKeepEntries(op))) {
			superseded = op.Call
		}
	}
	return present, absent || superseded < 0
}

// view returns the entries that the node which served op has certainly known, and all that it may have known.
//
// Its copy of each entry may be as old as SettingsDelay. Source: "Revocation" in docs/reference/security-model.md. A
// command that edits the bucket waits for the others, and then sees their results. Source: "Parallel commands" in
// docs/how-to/access-control.md.
func (c *configHistory) view(op *Operation) (certain, possible []model.Entry) {
	atRest := slices.IndexFunc(c.ops, func(o *Operation) bool { return o.AtRest && showsConfig(o) })
	for _, e := range c.entries {
		from := op.Call
		if e.IsGuest() || !changesConfig(op) || op.Kind == model.PutPolicy {
			from -= SettingsDelay
		}
		present, absent := c.possibleStates(e, from, op.Return)
		if op.AtRest && atRest >= 0 && !e.IsGuest() {
			present = slices.Contains(c.ops[atRest].Response.Config, e)
			absent = !present
		}

		if present {
			possible = append(possible, e)
		}
		if !absent {
			certain = append(certain, e)
		}
	}
	return certain, possible
}

// explains reports whether the model gives op's response in some view that its node may have had.
func (c *configHistory) explains(op *Operation) bool {
	if !op.Succeeded() && c.mayBeAbsent(op) && op.Response.Error == model.NoSuchBucket {
		return true
	}

	// A request does not see its own effect.
	others := *c
	others.changes = filter(c.changes, func(o *Operation) bool { return o != op })
	certain, possible := others.view(op)
	if op.Kind == model.GetConfig && op.Succeeded() {
		missing := func(e model.Entry) bool { return !e.IsGuest() && !slices.Contains(op.Response.Config, e) }
		impossible := func(e model.Entry) bool { return !slices.Contains(possible, e) }
		return !slices.ContainsFunc(certain, missing) && !slices.ContainsFunc(op.Response.Config, impossible)
	}

	// The bits of choice answer those of the model's questions on which the two lists differ.
	for choice, questionsMax := 0, 0; choice < 1<<questionsMax; choice++ {
		questions := 0
		code := op.Refusal(func(matches func(model.Entry) bool) bool {
			if has := slices.ContainsFunc(certain, matches); has == slices.ContainsFunc(possible, matches) {
				return has
			}
			questions++
			return choice>>(questions-1)&1 == 1
		})
		// The guide does not say with which code the key of a deleted user is refused.
		ofUser := op.Kind == model.Probe && model.GuestEntry(op.Access.Guest).Section == model.Users
		if code == op.Response.Error ||
			(ofUser && code == model.NoSuchGuest && op.Response.Error == model.AccessDenied) {
			return true
		}
		questionsMax = max(questionsMax, questions)
	}
	return false
}
