package checker

import (
	"slices"
	"strings"
	"time"

	"granary/sim/model"
)

func (b *bucketHistory) possibleTrash(from, to time.Duration) []bool {
	return distinct(possibleValues(b.bucketOps, from, to, setting(model.SetTrash, model.GetVersioning,
		func(s model.Settings) bool { return s.Trash })))
}

// possibleLifecycles returns the lists of rules that may apply at some time between from and to.
func (b *bucketHistory) possibleLifecycles(from, to time.Duration) (all [][]model.Rule) {
	for _, trash := range b.possibleTrash(from, to) {
		for _, rules := range b.possibleConfiguredRules(from, to) {
			rules = model.Settings{Lifecycle: rules, Trash: trash}.Rules()
			if !slices.ContainsFunc(all, func(o []model.Rule) bool { return slices.Equal(o, rules) }) {
				all = append(all, rules)
			}
		}
	}
	return all
}

func (op *Operation) enablesTrash() bool { return op.Kind == model.SetTrash && op.Settings.Trash }

// applyWithStaleTrash returns the states that a successful change of the bucket can lead to if its node has checked it
// against previous settings. Only a suspension of versioning must always see the trash.
func (b *bucketHistory) applyWithStaleTrash(s settingsState, op *Operation) (all []settingsState) {
	if !op.mayHaveEffect() || isSettingRead(op) || !s.Place {
		return nil
	}
	view := s.Bucket
	switch {
	case op.enablesTrash():
		for _, view.Lifecycle = range b.possibleConfiguredRules(op.Call, op.end()) {
			if next, response := view.Apply(&op.Request, model.Env{}); response.Error == "" {
				next.Lifecycle = s.Lifecycle
				return []settingsState{{next}}
			}
		}
	case s.Trash && op.Kind != model.SetTrash && op.Settings.Versioning != model.Suspended &&
		slices.Contains(b.possibleTrash(op.Call, op.end()), false):
		view.Trash = false
		if next, response := view.Apply(&op.Request, model.Env{}); response.Error == "" {
			next.Trash = next.Exists
			return []settingsState{{next}}
		}
	}
	return nil
}

// refusesSuspension reports whether op is a suspension of versioning that was authorized before its node knew of the
// trash, and was then refused because of it.
func (s settingsState) refusesSuspension(op *Operation) bool {
	return s.Trash && op.Settings.Versioning == model.Suspended && op.Response.Error == model.InvalidBucketState
}

// enablingEvents returns an optional event for each request that enables the trash, which enables versioning in a step
// of its own.
func (b *bucketHistory) enablingEvents() (events []event[settingsState]) {
	for _, op := range filter(filter(b.bucketOps, (*Operation).enablesTrash), (*Operation).mayHaveEffect) {
		events = append(events, event[settingsState]{nil, op.Call, op.end(), func(s settingsState) []settingsState {
			enabled := s
			if s.Place {
				enabled.Versioning = model.Enabled
			}
			return []settingsState{s, enabled}
		}})
	}
	return events
}

// splitByKey replaces each request to empty the trash with one for each key that may have had a version by its end.
func splitByKey(ops []*Operation) (all []*Operation) {
	for _, op := range ops {
		if op.Kind != model.EmptyTrash {
			all = append(all, op)
			continue
		}
		writes := filter(ops, func(o *Operation) bool { return o.createsVersion() && o.Call <= op.end() })
		for _, group := range groupBy(writes, func(o *Operation) string { return o.Key }) {
			part := *op
			part.Key, part.whole = group[0].Key, op
			all = append(all, &part)
		}
	}
	return all
}

// hasChangedTrash guesses whether an interrupted request to restore a version or to empty the trash was executed.
func (f *folderHistory) hasChangedTrash(op *Operation) bool {
	return slices.ContainsFunc(f.seen, func(v model.Version) bool {
		if op.Kind == model.RestoreFromTrash {
			return v.Key == op.Key && v.ID == op.VersionID
		}
		return v.Key == op.Key && v.ID != "" && !f.survives(v)
	})
}

// mayPurge reports whether a rule or the trash may delete any version of a key while op lists them. At first, the rule
// of a trash deletes only a marker that is the key's only version, which a listing sees at one instant.
func (f *folderHistory) mayPurge(op *Operation) bool {
	start := f.ops[0].Call
	selects := func(r model.Rule) bool { return strings.HasPrefix(op.Key, r.Prefix) }
	configured := slices.ContainsFunc(slices.Concat(f.possibleConfiguredRules(start, op.Return)...), selects)
	if f.mayExpire(op.Key, op.Return) && (configured || start+model.TrashDays*f.Day-2*f.ClockError <= op.Return) {
		return true
	}
	return slices.ContainsFunc(f.ops, func(o *Operation) bool {
		purges := o.Kind == model.EmptyTrash || o.Kind == model.RestoreFromTrash || o.Source == op.Key
		return purges && o.changesVersions(op.Key) && op.overlaps(o) &&
			slices.Contains(f.possibleTrash(o.Call, o.end()), true)
	})
}

// relaxTrash sets the relaxation of a request that concerns the trash, and returns its additional events. Source: "The
// trash" in docs/how-to/household.md.
func (f *folderHistory) relaxTrash(r *request) (events []event[folderState]) {
	op := r.op
	contended := slices.ContainsFunc(f.ops, func(o *Operation) bool {
		return (o.Key == op.Key || o.Key == op.Source || o.Source == op.Key) && o.mayHaveEffect() && !isObjectRead(o) &&
			op.overlaps(o)
	})
	if op.Kind == model.MoveObject || op.Kind == model.RestoreFromTrash {
		r.skipsLastStep = contended || !f.Faultless
	}
	if op.Kind != model.EmptyTrash && op.Kind != model.RestoreFromTrash {
		return nil
	}

	if op.Kind == model.EmptyTrash {
		r.skipsLastStep = true // the guide leaves a marker that hides nothing to the rule of the trash
	}
	if op.Kind == model.RestoreFromTrash {
		for _, env := range r.envs {
			env.RestoresByCopy = true
			r.envs = append(r.envs, env)
		}
	}

	// Both requests act on a listing, which a concurrent write can outdate, and delete one version at a time.
	r.missesVersions = contended || f.mayBeAbsent(op)
	ids := []string{""}
	for _, v := range f.seen {
		if v.Key == op.Key && v.ID != "" && !f.survives(v) && (v.Marker || op.Kind == model.EmptyTrash) {
			ids = addOnce(ids, v.ID)
		}
	}
	isRefused := op.Response.Error == model.NoTrash && op.Outcome != Unknown // otherwise only a later page was
	if isRefused || !slices.Contains(f.possibleTrash(op.Call, op.end()), true) {
		return nil
	}
	for _, id := range ids {
		events = append(events, event[folderState]{op, op.Call, op.end(),
			func(s folderState) []folderState { return r.deleteAhead(s, id) }})
	}
	return events
}

// deleteAhead may delete one of the versions that the request deletes. The empty ID stands for those that no response
// has shown.
func (r *request) deleteAhead(s folderState, id string) (next []folderState) {
	if r.op.Outcome != Unknown {
		next = append(next, s)
	}

	candidates := s.Trashed(r.op.Key, r.envs[len(r.envs)-1].Now)
	if versions := s.VersionsOf(r.op.Key); len(versions) == 1 && versions[0].Marker {
		candidates = versions
	}
	if r.op.Kind == model.RestoreFromTrash {
		candidates = nil
		for _, v := range s.VersionsOf(r.op.Key) {
			if v.ID == r.op.VersionID {
				break
			}
			if v.Marker {
				candidates = append(candidates, v)
			}
		}
	}

	after := s
	for _, v := range candidates {
		if v.ID == id || (id == "" && isUnseen(v.ID)) {
			after.Bucket = after.Without(v.Key, v.ID)
		}
	}
	if len(after.Versions) < len(s.Versions) {
		next = append(next, after)
	}
	return next
}

// trashTransitions returns the results of a step beyond first, which is that of the model.
func (r *request) trashTransitions(s folderState, p running, first transition) (all []transition) {
	if r.skipsLastStep && p.Step == r.op.Kind.Steps()-1 {
		all = append(all, transition{s.Bucket, first.progress, first.response})
	}
	if r.missesVersions && r.op.Outcome != Unknown && r.op.Response.Error != model.NoTrash {
		all = append(all, transition{s.Bucket, first.progress, &r.op.Response})
	}
	if r.missesVersions && r.op.Kind == model.EmptyTrash && first.response == nil {
		all = append(all, transition{s.Bucket, first.progress, nil})
	}
	return all
}
