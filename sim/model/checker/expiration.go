package checker

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/sim/model"
)

// mayExpire reports whether a lifecycle rule may have acted on a key by the given time.
func (f *folderHistory) mayExpire(key string, by time.Duration) bool {
	for _, rules := range f.possibleLifecycles(f.ops[0].Call, by) {
		for _, rule := range rules {
			due := rule.Markers || f.ops[0].Call+f.Day-2*f.ClockError <= by
			if due && strings.HasPrefix(key, rule.Prefix) {
				return true
			}
		}
	}
	return false
}

// expirationEvents returns an optional event for each step that a lifecycle rule may take. The model decides whether
// the step is allowed in the state in which the search tries it.
func (f *folderHistory) expirationEvents() (events []event[folderState]) {
	for _, ops := range groupBy(f.ops, func(op *Operation) string { return op.Key }) {
		if key := ops[0].Key; f.mayExpire(key, never) {
			events = append(events, f.expirationEventsOf(key)...)
		}
	}

	for _, op := range f.ops {
		if op.Kind != model.CreateUpload || !op.Succeeded() {
			continue
		}
		days := model.UploadDaysDefault
		for _, rules := range f.possibleLifecycles(op.Call, never) {
			days = min(days, model.Settings{Lifecycle: rules}.UploadDays(op.Key))
		}
		id, due := op.Response.Version.ID, op.Call+time.Duration(days)*f.Day-2*f.ClockError
		events = append(events, event[folderState]{nil, due, never, func(s folderState) []folderState {
			s.Bucket = s.WithoutUpload(id)
			return []folderState{s}
		}})
		events = append(events, f.forgettingEvents(id)...)
	}
	return events
}

// forgettingEvents returns an optional event in which garbage collection removes a completed upload, if a repeated
// completion can depend on that. Source: docs/reference/consistency.md.
func (f *folderHistory) forgettingEvents(id string) []event[folderState] {
	completions := filter(f.ops, func(op *Operation) bool { return op.Kind == model.CompleteUpload && op.Upload == id })
	if len(completions) < 2 {
		return nil
	}
	return []event[folderState]{{nil, completions[0].Call + f.GCDelay - f.ClockError, never,
		func(s folderState) []folderState {
			if !slices.ContainsFunc(s.Uploads, func(u model.Upload) bool { return u.ID == id && u.Result.ID != "" }) {
				return nil
			}
			s.Bucket = s.WithoutUpload(id)
			return []folderState{s}
		}}}
}

// expirationEventsOf returns three optional events for each write of a key: a rule hides its version, deletes that
// version, and deletes the marker that hides it.
func (f *folderHistory) expirationEventsOf(key string) (events []event[folderState]) {
	writes := filter(f.ops, func(op *Operation) bool {
		return op.changesVersions(key) && (op.createsVersion() || op.Key != key)
	})
	var created []time.Duration
	for _, w := range writes {
		created = append(created, f.creationTime(w))
	}

	for i, w := range writes {
		markerIDs := f.possibleIDs(key, true, nil)
		markerIDs[0] += fmt.Sprint(i)
		add := func(call time.Duration, selects func(model.Expiration) bool) {
			events = append(events, event[folderState]{nil, call, never,
				func(s folderState) []folderState { return f.expire(s, key, selects, markerIDs) }})
		}

		// Starting each event as late as the responses allow keeps the search from trying it in vain.
		add(f.lastShown(w, key, true),
			func(e model.Expiration) bool { return e.Hides && e.Version.Created == created[i] })
		add(f.lastShown(w, key, false),
			func(e model.Expiration) bool { return !e.Hides && e.Version.Created == created[i] })
		add(w.Call, func(e model.Expiration) bool {
			ownMarker := slices.Contains(markerIDs, e.Version.ID) || e.Version.ID == model.Null
			return !e.Hides && ownMarker && !slices.Contains(created, e.Version.Created)
		})
	}

	// A version is hidden again if a client deletes the marker that a rule has put on it.
	for _, op := range f.ops {
		isMarker := func(v model.Version) bool { return v.Key == key && v.ID == op.VersionID && v.Marker }
		isOwn := func(w *Operation) bool { return w.Response.Version.ID == op.VersionID }
		if op.Key == key && op.Kind == model.DeleteObject && op.mayHaveEffect() &&
			slices.ContainsFunc(f.seen, isMarker) && !slices.ContainsFunc(writes, isOwn) {
			hides := func(e model.Expiration) bool { return e.Hides }
			events = append(events, event[folderState]{nil, f.ops[0].Call, never,
				func(s folderState) []folderState { return f.expire(s, key, hides, []string{op.VersionID}) }})
		}
	}
	return events
}

// creationTime returns the field Created of the version that w writes.
func (f *folderHistory) creationTime(w *Operation) time.Duration {
	for _, op := range f.ops {
		if op.Kind == model.CreateUpload && w.Upload != "" && op.Response.Version.ID == w.Upload {
			w = op
		}
	}
	return w.Call - f.ClockError
}

// lastShown returns the call of the last request that has seen the version of the key that w has written, or has seen
// it as the current one. If that version cannot be told from others, it returns the call of w.
func (f *folderHistory) lastShown(w *Operation, key string, current bool) time.Duration {
	written, last := w.Response.Version, w.Call
	ambiguous := slices.ContainsFunc(f.ops, func(o *Operation) bool {
		return (o != w && o.changesVersions(key) && o.createsVersion() && o.Response.Version.ID == written.ID &&
			o.Response.Version.ETag == written.ETag) || (o.Outcome == Unknown && o.changesVersions(key))
	})
	if !w.Succeeded() || w.Key != key || ambiguous {
		return last
	}
	for _, op := range f.ops {
		if op.Key != key || !op.Succeeded() || !isObjectRead(op) || (op.Kind == model.ListVersions && !op.AtRest) {
			continue
		}
		shown := shownVersions(op)
		if current {
			if op.VersionID != "" {
				continue
			}
			shown = shown[:min(1, len(shown))]
		}
		if slices.Contains(shown, shownVersions(w)[0]) {
			last = max(last, op.Call)
		}
	}
	return last
}

// expire returns the states after the step that selects accepts, if a rule may take it.
func (f *folderHistory) expire(s folderState, key string, selects func(model.Expiration) bool,
	markerIDs []string) (next []folderState) {
	for _, rules := range f.lifecycles {
		b := s.Bucket
		b.Lifecycle = rules
		for _, e := range b.Expirations(key, f.Day) {
			due := e.Due - f.ClockError
			if due > f.lastReturn || !selects(e) {
				continue
			}
			inForce := slices.ContainsFunc(f.possibleLifecycles(due, never),
				func(o []model.Rule) bool { return slices.Equal(o, rules) })
			if !inForce || (!e.Hides && f.survives(e.Version)) {
				continue
			}
			for _, after := range f.applyExpiration(s.Bucket, e, markerIDs) {
				next = append(next, folderState{
					Bucket:    after,
					running:   s.running,
					decided:   s.decided,
					notBefore: max(s.notBefore, due),
					expired:   s.expired + 1,
				})
			}
		}
	}
	return next
}

func (f *folderHistory) applyExpiration(b model.Bucket, e model.Expiration, markerIDs []string) (all []model.Bucket) {
	if !e.Hides {
		return []model.Bucket{b.Expire(e, "")}
	}
	for _, b.Versioning = range f.possibleVersioning(e.Due-f.ClockError, never) {
		for _, id := range markerIDs {
			if slices.ContainsFunc(b.Versions, func(v model.Version) bool { return v.ID == id }) {
				continue
			}
			after := b.Expire(e, id)
			after.Settings = model.Settings{}
			all = append(all, after)
		}
	}
	return all
}

// survives reports whether a listing at rest shows v, so that no search needs to try its expiration.
func (f *folderHistory) survives(v model.Version) bool {
	return v.ID != model.Null && slices.ContainsFunc(f.ops, func(op *Operation) bool {
		return op.AtRest && op.Key == v.Key &&
			slices.ContainsFunc(op.Response.Versions, func(o model.Version) bool { return o.ID == v.ID })
	})
}
