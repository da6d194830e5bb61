package checker

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"granary/sim/check"
	"granary/sim/model"
)

// Uncaused is the kind of violation of an event that no request and no lifecycle rule can have caused.
const Uncaused check.ViolationKind = "event without a cause"

// CheckEvents returns those of Check's violations that concern events. Unlike the others, they may disappear as more
// events arrive.
func CheckEvents(h *History) []check.Violation {
	var r Result
	for _, ops := range groupBy(h.Ops, func(op *Operation) string { return op.Bucket }) {
		newBucketHistory(h, &r, ops).checkEvents()
	}
	return r.Violations
}

// checkEvents checks the events at the bucket's webhook. The source of all rules and exceptions in this file is
// "Delivery guarantees" in docs/how-to/event-notifications.md.
func (b *bucketHistory) checkEvents() {
	if !slices.ContainsFunc(b.ops, func(op *Operation) bool { return op.Kind == model.SetNotification }) {
		return
	}
	for _, ops := range groupBy(filter(b.ops, isObjectRequest), b.subjectOf) {
		f := &folderEvents{folderHistory: newFolderHistory(b, ops)}
		for _, e := range b.Events[b.name] {
			if Folder(e.Key) == Folder(ops[0].Key) {
				f.events = append(f.events, e)
			}
		}
		f.checkCauses()
		if !slices.ContainsFunc(ops, func(op *Operation) bool { return op.AtRest }) {
			continue // more events may be on their way
		}
		f.checkDelivery()
		for _, listing := range ops {
			if listing.Kind == model.ListVersions && listing.AtRest && listing.Succeeded() {
				f.checkMirror(listing)
			}
		}
	}

	for _, e := range b.Events[b.name] {
		sameFolder := func(op *Operation) bool { return isObjectRequest(op) && Folder(op.Key) == Folder(e.Key) }
		if !slices.ContainsFunc(b.ops, sameFolder) {
			b.reportEvent(Uncaused, b.ops[len(b.ops)-1], fmt.Sprintf("%+v", e))
		}
	}
}

// reportEvent is like report, but describes the violation with text.
func (b *bucketHistory) reportEvent(kind check.ViolationKind, op *Operation, text string) {
	b.report(kind, b.subjectOf(op), op)
	b.result.Violations[len(b.result.Violations)-1].Text = text
}

// folderEvents is the history of a folder, with the events that have arrived for it.
type folderEvents struct {
	*folderHistory
	events []check.NotificationEvent
}

// inModelTerms returns what the model determines of an event.
func inModelTerms(e check.NotificationEvent) model.Event {
	owed := model.Event{Name: e.Name, Key: e.Key, VersionID: cmp.Or(e.Version, model.Null)}
	if strings.HasPrefix(e.Name, "ObjectCreated:") || isTagging(e) {
		owed.ETag = e.ETag
	}
	return owed
}

func isTagging(e check.NotificationEvent) bool { return strings.HasPrefix(e.Name, "ObjectTagging:") }

// isWatched reports whether all changes of a key owe events: the webhook was added before the first request for the
// key, and no deletion of the bucket can have discarded its backlog.
func (f *folderEvents) isWatched(key string) bool {
	first := slices.IndexFunc(f.ops, func(op *Operation) bool { return op.changesVersions(key) })
	return slices.ContainsFunc(f.bucketHistory.ops, func(set *Operation) bool {
		if set.Kind != model.SetNotification || !set.Succeeded() || (first >= 0 && f.ops[first].Call < set.Return) {
			return false
		}
		return !slices.ContainsFunc(f.bucketOps, func(op *Operation) bool {
			return op.Kind == model.DeleteBucket && op.mayHaveEffect() && op.end() >= set.Call
		})
	})
}

// mayLoseWrite reports whether a write of the key that nobody has acknowledged may have been on a single node that was
// lost. That can leave an event without its write, or a write without its event.
func (f *folderEvents) mayLoseWrite(key string) bool {
	return f.LosesReplicas && (f.mayExpire(key, never) || slices.ContainsFunc(f.ops, func(op *Operation) bool {
		return op.Outcome == Unknown && !isObjectRead(op) && (op.Key == key || op.Source == key)
	}))
}

// checkDelivery repeats the folder's search, and allows only the steps whose events have arrived.
func (f *folderEvents) checkDelivery() {
	watched := map[string]bool{}
	for _, op := range f.ops {
		watched[op.Key], watched[op.Source] = f.isWatched(op.Key), op.Source != "" && f.isWatched(op.Source)
	}
	var missing []model.Event
	strict := *f.folderHistory
	strict.allows = func(op *Operation, before, after folderState) bool {
		for _, e := range f.owedEvents(op, before, after) {
			if watched[e.Key] && !f.hasArrived(e) && !f.isExcused(op, e) {
				missing = addOnce(missing, e)
				return false
			}
		}
		return true
	}

	// A history that is illegal even without events has another defect, which checkFolders reports.
	if !f.check(nil).legal() {
		return
	}
	if v := strict.check(nil); v.illegal {
		f.reportEvent(check.Undelivered, f.ops[len(f.ops)-1],
			fmt.Sprintf("one of %+v is missing; these have arrived: %+v", missing, f.events))
		f.attachPicture(v)
	}
}

// restrict returns the events of a search without the steps that f.allows refuses.
func (f *folderHistory) restrict(events []event[folderState]) []event[folderState] {
	if f.allows == nil {
		return events
	}
	for i, e := range events {
		events[i].next = func(s folderState) []folderState {
			return slices.DeleteFunc(e.next(s), func(after folderState) bool { return !f.allows(e.op, s, after) })
		}
	}
	return events
}

// owedEvents returns the events that one step of a search owes. An internal attempt of a write owes none.
func (f *folderEvents) owedEvents(op *Operation, before, after folderState) []model.Event {
	switch {
	case op != nil:
		withdrawal := model.Event{Name: model.EventDeleted, Key: op.Key, VersionID: before.progressOf(op).attempt}
		return slices.DeleteFunc(model.Events(&op.Request, before.Bucket, after.Bucket),
			func(e model.Event) bool { return e == withdrawal })
	case before.expired != after.expired:
		return model.Events(nil, before.Bucket, after.Bucket)
	}
	return nil
}

// hasArrived reports whether the webhook has received an event. If no response has shown the version's ID, any will do.
func (f *folderEvents) hasArrived(owed model.Event) bool {
	return slices.ContainsFunc(f.events, func(received check.NotificationEvent) bool {
		e := inModelTerms(received)
		if isUnseen(owed.VersionID) && e.VersionID != model.Null {
			e.VersionID = owed.VersionID
		}
		return e == owed
	})
}

// isExcused reports whether the guide allows an event of op to be missing. op is nil for a lifecycle rule.
func (f *folderEvents) isExcused(op *Operation, e model.Event) bool {
	if (op == nil || op.Outcome == Unknown) && f.mayLoseWrite(e.Key) {
		return true
	}
	if op == nil || (op.createsVersion() && !op.isConditional()) || e.VersionID != model.Null {
		return false
	}

	if op.changesNullVersion() && f.mayReorderNullVersion(e.Key) {
		return true
	}

	// An unconditional write may replace the null version before the replicas learn the outcome of another change.
	return slices.ContainsFunc(f.ops, func(o *Operation) bool {
		replacesNull := (o.createsVersion() && cmp.Or(o.Response.Version.ID, model.Null) == model.Null) ||
			(o.Kind == model.DeleteObject && o.VersionID == model.Null)
		return o != op && o.changesVersions(e.Key) && !o.isConditional() && replacesNull && o.end() >= op.Call
	})
}

// checkCauses reports the first event that no request and no rule can have caused.
func (f *folderEvents) checkCauses() {
	for _, received := range f.events {
		e := inModelTerms(received)
		caused := slices.ContainsFunc(f.ops, func(op *Operation) bool { return f.mayCause(op, e) })
		if e.Name == model.EventExpired || e.Name == model.EventExpiredMarker {
			caused = f.mayExpire(e.Key, never)
		}
		if !caused {
			f.reportEvent(Uncaused, f.ops[len(f.ops)-1], fmt.Sprintf("%+v", received))
			return
		}
	}
}

// mayCause reports whether a request can be the cause of an event.
func (f *folderEvents) mayCause(op *Operation, e model.Event) bool {
	// A write that one replica has stored fails with NoSuchBucket if the bucket is deleted without it.
	deletesBucket := func(o *Operation) bool {
		return o.Kind == model.DeleteBucket && o.mayHaveEffect() && op.overlaps(o)
	}
	lostWithBucket := op.Response.Error == model.NoSuchBucket && slices.ContainsFunc(f.bucketOps, deletesBucket)
	if !op.mayHaveEffect() && !lostWithBucket {
		return false
	}
	if op.Kind == model.MoveObject && op.Source == e.Key {
		renames := slices.Contains(f.possibleTrash(op.Call, op.end()), true)
		return e.Name == model.EventMarker || (e.Name == model.EventDeleted && (e.VersionID == model.Null || renames))
	}
	if op.Key != e.Key {
		return false
	}

	// A write that is retried internally may report the ID of its first attempt, and then delete that version.
	acknowledged := slices.ContainsFunc(f.ops, func(o *Operation) bool {
		return o.createsVersion() && o.Response.Version.ID == e.VersionID && e.VersionID != model.Null
	})
	retried := op.createsVersion() && !op.isConditional() && !acknowledged
	written := op.Response.Version
	sameID := retried || cmp.Or(written.ID, e.VersionID) == e.VersionID
	switch e.Name {
	case model.EventDeleted:
		named := op.Kind == model.DeleteObject && cmp.Or(op.VersionID, model.Null) == e.VersionID
		return named || (retried && e.VersionID != model.Null) || op.Kind == model.EmptyTrash ||
			op.Kind == model.RestoreFromTrash
	case model.EventMarker:
		return (op.Kind == model.DeleteObject && op.VersionID == "" && sameID) || f.mayMistakeNullVersion(op)
	case model.EventTagging, model.EventTagsDeleted:
		return e.Name == op.WriteEvent() && cmp.Or(op.VersionID, e.VersionID) == e.VersionID
	}
	return e.Name == op.WriteEvent() && sameID && cmp.Or(written.ETag, op.Content.ETag, e.ETag) == e.ETag
}

// checkMirror compares the listing of a key at rest with the mirror that the guide builds from the sequencers.
func (f *folderEvents) checkMirror(listing *Operation) {
	key := listing.Key
	if !f.isWatched(key) || f.mayLoseWrite(key) || f.mayReorderNullVersion(key) {
		return
	}
	contents := check.BucketContents{Bucket: f.name}
	for _, v := range listing.Response.Versions {
		contents.Versions = append(contents.Versions, check.ListedVersion{
			Key:     key,
			Version: v.ID,
			Latest:  v.ID == listing.Response.Latest,
			Marker:  v.Marker,
			ETag:    v.ETag,
		})
	}
	events := slices.DeleteFunc(slices.Clone(f.events), func(e check.NotificationEvent) bool {
		return e.Key != key || isTagging(e)
	})
	if wrong := check.EventsReproduceBucket(&contents, events); len(wrong) > 0 {
		f.reportEvent(wrong[0].Kind, listing, fmt.Sprintf("%s; all events: %+v", wrong[0].Text, events))
	}
}

// changesNullVersion reports whether the request may delete or tag the null version itself.
func (op *Operation) changesNullVersion() bool {
	return (op.Kind == model.DeleteObject && op.VersionID == model.Null) ||
		(op.Kind == model.PutTagging && cmp.Or(op.VersionID, model.Null) == model.Null)
}

// mayReorderNullVersion reports whether the null version of a key was changed during a conditional write, while
// versioning was suspended. The write's event may then have the lower sequencer, and the other change no event.
// Source: docs/how-to/versioning.md.
func (f *folderEvents) mayReorderNullVersion(key string) bool {
	for _, write := range f.ops {
		changes := func(o *Operation) bool {
			return o.changesNullVersion() && o.Key == key && write.overlaps(o)
		}
		if write.changesVersions(key) && write.isConditional() && slices.ContainsFunc(f.ops, changes) &&
			slices.Contains(f.possibleVersioning(write.Call, write.end()), model.Suspended) {
			return true
		}
	}
	return false
}
