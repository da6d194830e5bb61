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
		due := op.Call + time.Duration(days)*f.Day - 2*f.ClockError
		events = append(events, event[folderState]{nil, due, never, func(s folderState) []folderState {
			s.Bucket = s.WithoutUpload(op.Response.Version.ID)
			return []folderState{s}
		}})
	}
	return events
}

// expirationEventsOf returns a chain of events for the rules' steps on one key. Each may execute any step that is due.
// They are interchangeable, so the search may use them in only one order.
func (f *folderHistory) expirationEventsOf(key string) (events []event[folderState]) {
	// Each version can be hidden by a marker, and then both can be removed.
	writes := filter(f.ops, func(op *Operation) bool { return op.changesVersions(key) })
	markerIDs := f.possibleIDs(key, true, nil)
	for i := range 3 * len(writes) {
		markerIDs := slices.Clone(markerIDs)
		markerIDs[0] += fmt.Sprint(i)
		events = append(events, event[folderState]{nil, writes[0].Call, never, func(s folderState) []folderState {
			if strings.Count(s.expired, key+"\n") != i {
				return nil
			}
			return f.expire(s, key, markerIDs)
		}})
	}
	return events
}

// expire returns the states after each step that a rule may take on a key.
func (f *folderHistory) expire(s folderState, key string, markerIDs []string) (next []folderState) {
	done := strings.SplitAfter(s.expired+key+"\n", "\n")
	slices.Sort(done)
	for _, rules := range f.lifecycles {
		b := s.Bucket
		b.Lifecycle = rules
		for _, e := range b.Expirations(key, f.Day) {
			due := e.Due - f.ClockError
			if due > f.lastReturn {
				continue
			}
			inForce := slices.ContainsFunc(f.possibleLifecycles(due, never),
				func(o []model.Rule) bool { return slices.Equal(o, rules) })
			if !inForce || !e.Hides && f.survives(e.Version) {
				continue
			}
			for _, after := range f.applyExpiration(s.Bucket, e, markerIDs) {
				next = append(next, folderState{Bucket: after, running: s.running, decided: s.decided,
					notBefore: max(s.notBefore, due), expired: strings.Join(done, "")})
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
