package checker

import (
	"slices"
	"time"

	"granary/sim/model"
)

// SettingsDelay is the time for which a node may go on using a bucket's previous settings, or a bucket that has been
// deleted. Source: docs/how-to/versioning.md and object-lock.md.
const SettingsDelay = 10 * time.Second

// settingsState is the state of a search over the requests for a bucket itself.
type settingsState struct{ model.Bucket }

func (s settingsState) equal(o settingsState) bool { return s.Equal(o.Bucket) }
func (s settingsState) hash() uint64               { return mix(0, string(s.Versioning)) }

// checkSettings checks the creations and deletions of the bucket, and the changes and reads of its settings. Changes
// are linearizable. A request that changes nothing may have seen the state of SettingsDelay before.
func (b *bucketHistory) checkSettings() {
	events := b.enablingEvents()
	for _, op := range b.bucketOps {
		reads := isSettingRead(op)
		if op.Response.Error == model.BucketNotEmpty || (reads && op.Outcome == Unknown) ||
			(op.Response.Error == model.AccessDenied && b.mayBeAbsent(op)) { // a place is granted after its creation
			continue
		}
		if reads && !op.AtRest && b.mayBeHalfDeleted(op) {
			continue
		}

		e := event[settingsState]{op: op, call: op.Call, until: op.end()}
		if reads || !op.mayHaveEffect() {
			e.call -= SettingsDelay
		}
		e.next = func(s settingsState) []settingsState {
			if s.refusesSuspension(op) {
				return []settingsState{s}
			}
			next, response := s.Apply(&op.Request, model.Env{})
			if (op.Outcome == Unknown && next.Equal(s.Bucket)) ||
				(op.Outcome != Unknown && !response.Equal(&op.Response)) {
				return b.applyWithStaleTrash(s, op)
			}
			return []settingsState{{next}}
		}
		events = append(events, e)
		if op.Kind == model.PutObjectLock && op.mayHaveEffect() {
			events = append(events, event[settingsState]{nil, op.Call, op.end(), settingsState.mayEnableObjectLock})
		}
	}
	b.record(b.name, search([]settingsState{{}}, events))
}

// mayBeHalfDeleted reports whether op follows an interrupted deletion, after which nodes can show the bucket for
// minutes. Source: docs/reference/consistency.md.
func (b *bucketHistory) mayBeHalfDeleted(op *Operation) bool {
	return slices.ContainsFunc(b.bucketOps, func(o *Operation) bool {
		return o.Kind == model.DeleteBucket && o.Outcome == Unknown && o.Call <= op.Return
	})
}

// mayEnableObjectLock is the first step of a request that sets a default retention. Source:
// docs/reference/consistency.md.
func (s settingsState) mayEnableObjectLock() []settingsState {
	enabled := s
	enabled.ObjectLock.Enabled = s.Versioning == model.Enabled
	return []settingsState{s, enabled}
}

// possibleValues returns the values that a node may use for one setting at some time between from and to. valueOf
// returns the value that an operation sets or, at rest, reads.
//
// This is the rule of a regular register: a value counts unless a later one was acknowledged long enough ago.
func possibleValues[T any](ops []*Operation, from, to time.Duration, valueOf func(*Operation) (T, bool)) (all []T) {
	var newest *Operation
	for _, op := range ops {
		if _, ok := valueOf(op); ok && op.end() < from-SettingsDelay {
			newest = op
		}
	}
	for _, op := range ops {
		v, ok := valueOf(op)
		superseded := newest != nil && op != newest && (op.end() < newest.Call || (newest.AtRest && !op.AtRest))
		if ok && op.Call <= to && !superseded {
			all = append(all, v)
		}
	}
	return all
}

// mayBeAbsent reports whether the node that served op may have known no bucket of this name, or a deleted one.
func (b *bucketHistory) mayBeAbsent(op *Operation) bool {
	if op.AtRest {
		return false // the driver has created it long enough before
	}
	created := func(o *Operation) bool {
		known := (o.Kind == model.CreateBucket && o.Succeeded()) || (o.AtRest && o.Succeeded())
		return known && o.Return < op.Call-SettingsDelay
	}
	absent := possibleValues(b.bucketOps, op.Call, op.end(), func(o *Operation) (absent, ok bool) {
		if o.Kind == model.DeleteBucket {
			return true, o.mayHaveEffect()
		}
		return false, (o.Kind == model.CreateBucket && o.Succeeded()) || (o.AtRest && o.Succeeded())
	})
	return !slices.ContainsFunc(b.bucketOps, created) || slices.Contains(absent, true)
}

// followsCreation reports whether op began after the bucket's creation was acknowledged, and ended before any later
// deletion began. No node then serves an earlier bucket of the name. Source: docs/reference/consistency.md.
func (b *bucketHistory) followsCreation(op *Operation) bool {
	return slices.ContainsFunc(b.bucketOps, func(creation *Operation) bool {
		mayUndo := func(o *Operation) bool {
			return o.Kind == model.DeleteBucket && o.mayHaveEffect() && o.end() >= creation.Call && o.Call <= op.end()
		}
		isAcknowledged := creation.Kind == model.CreateBucket && creation.Succeeded() && creation.Return < op.Call
		return isAcknowledged && !slices.ContainsFunc(b.bucketOps, mayUndo)
	})
}

// setting returns a valueOf for possibleValues. A new bucket has the settings that the model gives it.
func setting[T any](put, get model.Kind, field func(model.Settings) T) func(*Operation) (T, bool) {
	return func(op *Operation) (T, bool) {
		switch op.Kind {
		case model.CreateBucket:
			created, _ := model.Bucket{}.Apply(&op.Request, model.Env{})
			return field(created.Settings), op.mayHaveEffect()
		case get:
			return field(op.Response.Settings), op.AtRest && op.Succeeded()
		}
		return field(op.Settings), op.Kind == put && op.mayHaveEffect()
	}
}

func (b *bucketHistory) possibleVersioning(from, to time.Duration) []model.Versioning {
	valueOf := setting(model.PutVersioning, model.GetVersioning,
		func(s model.Settings) model.Versioning { return s.Versioning })
	return distinct(possibleValues(b.bucketOps, from, to, func(op *Operation) (model.Versioning, bool) {
		if op.enablesTrash() {
			return model.Enabled, op.mayHaveEffect()
		}
		return valueOf(op)
	}))
}

func (b *bucketHistory) possibleConfiguredRules(from, to time.Duration) [][]model.Rule {
	return possibleValues(b.bucketOps, from, to, setting(model.PutLifecycle, model.GetLifecycle,
		func(s model.Settings) []model.Rule { return s.Lifecycle }))
}

// possibleSettings returns the settings with which op may have been served. Lifecycle rules do not affect a request.
func (b *bucketHistory) possibleSettings(op *Operation) (all []model.Settings) {
	// A new default retention also applies to uploads in progress, so only the time after the body counts for it.
	from := op.Sent
	if !op.Succeeded() {
		from = op.Call
	}
	locks := distinct(possibleValues(b.bucketOps, from, op.end(), setting(model.PutObjectLock, model.GetObjectLock,
		func(s model.Settings) model.ObjectLock { return s.ObjectLock })))

	if len(locks) > 1 && slices.Contains(locks, model.ObjectLock{}) {
		locks = addOnce(locks, model.ObjectLock{Enabled: true}) // it is enabled before it gets its default retention
	}

	for _, versioning := range b.possibleVersioning(op.Call, op.end()) {
		for _, lock := range locks {
			for _, trash := range b.possibleTrash(op.Call, op.end()) {
				if (!lock.Enabled && !trash) || versioning == model.Enabled {
					all = append(all, model.Settings{Versioning: versioning, ObjectLock: lock, Trash: trash})
				}
			}
		}
	}
	return all
}

func distinct[T comparable](list []T) (all []T) {
	for _, v := range list {
		all = addOnce(all, v)
	}
	return all
}
