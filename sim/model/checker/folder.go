package checker

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/sim/model"
)

// folderHistory is the part of a history that concerns the keys of one folder.
type folderHistory struct {
	*bucketHistory
	ops []*Operation
	// seen has the version IDs that responses have shown, with what they have shown about them.
	seen []model.Version
	// lifecycles has the lists of rules that may apply from the first request on.
	lifecycles [][]model.Rule
	// allows, if not nil, must accept each step of the search. op is nil for the work of the store itself.
	allows func(op *Operation, before, after folderState) bool
}

func newFolderHistory(b *bucketHistory, ops []*Operation) *folderHistory {
	f := &folderHistory{bucketHistory: b, ops: ops, lifecycles: b.possibleLifecycles(ops[0].Call, never)}
	for _, op := range filter(ops, (*Operation).Succeeded) {
		for _, v := range shownVersions(op) {
			f.seen = addOnce(f.seen, v)
		}
	}
	return f
}

// shownVersions returns the versions that a successful operation shows to exist, each with only its key, its ID and
// its ETag or Marker.
func shownVersions(op *Operation) (all []model.Version) {
	shown := op.Response.Versions
	if op.Kind == model.GetObject || op.Kind == model.GetTagging || op.createsVersion() {
		shown = []model.Version{op.Response.Version}
	}
	for _, v := range shown {
		all = append(all, model.Version{Key: op.Key, ID: v.ID, Marker: v.Marker, Content: model.Content{ETag: v.ETag}})
	}
	return all
}

// folderState is the state of a search over a folder.
type folderState struct {
	model.Bucket           // without settings, because each request has its own view of them
	running      []running // in the order of their calls
	// notBefore is a time that must have been reached, because a lifecycle rule has acted.
	notBefore time.Duration
	expired   int // the number of steps that rules have taken
	// decided has the results of the conditional writes that are repeated, by invocation.
	decided []decision
}

// running is a request that has executed some of its steps.
type running struct {
	op *Operation
	model.Progress
	ended   bool   // it has its response, so its remaining events do nothing
	attempt string // the ID of the version that an earlier internal attempt has written
}

type decision struct {
	invocation int
	version    model.Version
}

func (s folderState) equal(o folderState) bool {
	return s.Equal(o.Bucket) && slices.Equal(s.running, o.running) && s.notBefore == o.notBefore &&
		s.expired == o.expired && slices.Equal(s.decided, o.decided)
}

func (s folderState) hash() uint64 {
	h := uint64(s.notBefore) + uint64(len(s.Uploads)+len(s.Parts)+len(s.decided))
	for _, v := range s.Versions {
		h = mix(h+uint64(v.Created)+uint64(v.Lock.Until), v.ID[len(v.ID)/2:], v.Tags)
	}
	for _, r := range s.running {
		h = mix(h+uint64(r.Step), r.Read.ETag, r.Written.ID, r.attempt)
	}
	return h
}

// progressOf returns what op has done so far.
func (s folderState) progressOf(op *Operation) running {
	for _, r := range s.running {
		if r.op == op {
			return r
		}
	}
	return running{op: op}
}

// withProgress records what an operation has done. After its last event, it is forgotten.
func (s folderState) withProgress(r running) folderState {
	s.running = slices.DeleteFunc(slices.Clone(s.running), func(o running) bool { return o.op == r.op })
	if r.Step < r.op.Kind.Steps() {
		i := 0
		for i < len(s.running) && s.running[i].op.Call < r.op.Call {
			i++
		}
		s.running = slices.Insert(s.running, i, r)
	}
	return s
}

// check searches the folder's history, together with extra if it is not nil.
//
// Most histories are explained without the allowances of relax.go, and without the interrupted requests that have left
// no trace. These multiply the orders to search, so they are added only when a simpler search has failed.
func (f *folderHistory) check(extra *Operation) (v verdict) {
	traceable := filter(f.ops, func(op *Operation) bool { return op.Outcome != Unknown || f.hasLeftTrace(op) })
	for _, tier := range []struct {
		ops     []*Operation
		relaxed bool
	}{{traceable, false}, {traceable, true}, {f.ops, false}, {f.ops, true}} {
		initial, events := f.existenceEvents(extra)
		costs := map[*Operation]int{}
		for _, op := range tier.ops {
			steps, cost := f.requestEvents(op, tier.relaxed)
			events, costs[op] = append(events, steps...), cost
		}
		events = f.restrict(append(events, f.expirationEvents()...))
		if v = searchWithCosts(initial, events, costs); v.legal() {
			break
		}
	}
	return v
}

// hasLeftTrace guesses whether a request with an unknown outcome was executed.
func (f *folderHistory) hasLeftTrace(op *Operation) bool {
	if op.Kind == model.EmptyTrash || op.Kind == model.RestoreFromTrash {
		return f.hasChangedTrash(op)
	}
	if op.Kind != model.PutObject && op.Kind != model.CompleteUpload {
		return true
	}
	return slices.ContainsFunc(f.seen, func(v model.Version) bool { return v.ETag == op.Content.ETag })
}

// existenceEvents returns the initial states, and the creations and deletions of the bucket that can affect the folder.
func (f *folderHistory) existenceEvents(extra *Operation) (initial []folderState, events []event[folderState]) {
	ops := filter(f.bucketOps, func(op *Operation) bool {
		changesExistence := op.Kind == model.CreateBucket || op.Kind == model.DeleteBucket
		return op == extra || (changesExistence && op.mayHaveEffect() && op.end() >= f.ops[0].Call)
	})
	initial = []folderState{{Bucket: model.Bucket{Exists: true}}}
	if !slices.ContainsFunc(ops, func(op *Operation) bool { return op.Kind == model.DeleteBucket }) {
		return initial, nil
	}

	for _, op := range ops {
		events = append(events, event[folderState]{op, op.Call, op.end(), func(s folderState) []folderState {
			next, response := s.Apply(&op.Request, model.Env{})
			next.Settings = model.Settings{}
			if (op.Outcome == Unknown && next.Equal(s.Bucket)) ||
				(op.Outcome != Unknown && (!response.Equal(&op.Response) || op.Return < s.notBefore)) {
				return nil
			}
			s.Bucket = next
			return []folderState{s}
		}})
	}
	return append(initial, folderState{}), events
}

// requestEvents returns one event for each step of a request, and the number of transitions that each may try.
func (f *folderHistory) requestEvents(op *Operation, relaxed bool) (events []event[folderState], cost int) {
	if (op.Outcome == Unknown && (isObjectRead(op) || op.Kind == model.CreateUpload)) || f.isExempt(op) {
		return nil, 0
	}
	r := &request{op: op, settings: f.possibleSettings(op), envs: f.possibleEnvs(op), matches: f.matcher(op)}
	r.repeated = op.isConditional() && slices.ContainsFunc(f.ops, func(o *Operation) bool {
		return o != op && o.Invocation == op.Invocation && o.Key == op.Key
	})
	if relaxed {
		events = append(f.relax(r), f.relaxTrash(r)...)
	}
	for step := range op.Kind.Steps() {
		events = append(events, event[folderState]{op, op.Call, op.end(),
			func(s folderState) []folderState { return r.step(s, step) }})
	}

	cost = 1
	for _, w := range r.early {
		cost += len(w.settings) * len(w.envs)
	}
	return events, cost * len(r.settings) * len(r.envs)
}

// request is an operation, with all that the store was free to choose when it served it.
type request struct {
	op       *Operation
	settings []model.Settings
	envs     []model.Env
	matches  func(*model.Response) bool // compares a response of the model with the recorded one
	repeated bool                       // it is one of several attempts of a conditional write
	relaxation
}

// step returns the states to which the step with the given index can lead.
func (r *request) step(s folderState, index int) (next []folderState) {
	progress := s.progressOf(r.op)
	if progress.Step != index || r.op.end() < s.notBefore {
		return nil
	}
	if progress.ended {
		progress.Step++
		return []folderState{s.withProgress(progress)}
	}

	// An SDK that retries a conditional write receives the outcome of its first attempt.
	for _, d := range s.decided {
		if d.invocation == r.op.Invocation && r.op.Succeeded() && d.version == r.op.Response.Version {
			replayed := running{op: r.op, Progress: model.Progress{Step: index + 1}, ended: true}
			next = append(next, s.withProgress(replayed))
		}
	}

	for _, settings := range r.settings {
		for _, env := range r.envs {
			for _, t := range r.transitions(s, progress, settings, env) {
				next = append(next, r.accept(s, progress, t)...)
			}
		}
	}
	return next
}

// transition is the result of one step of the model.
type transition struct {
	bucket   model.Bucket
	progress model.Progress
	response *model.Response
}

func execute(b model.Bucket, r *model.Request, p model.Progress, settings model.Settings, env model.Env) transition {
	b.Settings = settings
	b, p, response := b.Step(r, p, env)
	b.Settings = model.Settings{}
	return transition{b, p, response}
}

// accept returns the state after a transition, if that agrees with what the client has seen.
func (r *request) accept(s folderState, before running, t transition) []folderState {
	if t.response != nil {
		// An interrupted request that ends without an effect explains nothing more than one that stops earlier.
		if (r.op.Outcome == Unknown && t.bucket.Equal(s.Bucket)) ||
			(r.op.Outcome != Unknown && !r.matches(t.response)) {
			return nil
		}
	}
	if written := t.progress.Written; r.repeated && written != before.Written {
		s.decided = append(slices.Clone(s.decided),
			decision{r.op.Invocation, model.Version{ID: written.ID, Content: model.Content{ETag: written.ETag}}})
	} else if r.repeated && r.op.Kind == model.DeleteObject && t.response.Error == "" {
		s.decided = append(slices.Clone(s.decided), decision{r.op.Invocation, t.response.Version})
	}

	after := running{op: r.op, Progress: t.progress, attempt: before.attempt}
	if t.response != nil {
		after = running{op: r.op, Progress: model.Progress{Step: t.progress.Step}, ended: true}
	}
	s.Bucket = t.bucket
	return []folderState{s.withProgress(after)}
}

// possibleEnvs returns the times and the new IDs with which op may have been served.
func (f *folderHistory) possibleEnvs(op *Operation) (envs []model.Env) {
	// A retention never ends early, but it ends late if the nodes were off or restarted.
	times := []time.Duration{0}
	if slices.ContainsFunc(f.ops, func(o *Operation) bool { return o.Lock.Mode != "" && o.Lock.Until < model.Day }) {
		times = append(times, min(op.end(), model.Day/2)+f.ClockError)
	}

	ids, markerIDs := []string{op.Response.Version.ID}, []string{""}
	if op.createsVersion() && (!op.Succeeded() || ids[0] == model.Null || ids[0] == "") {
		ids = f.possibleIDs(op.Key, op.Kind == model.DeleteObject, op)
	}
	if op.Kind == model.MoveObject {
		markerIDs = f.possibleIDs(op.Source, true, op)
	}

	for _, now := range times {
		for _, id := range ids {
			for _, markerID := range markerIDs {
				envs = append(envs, model.Env{
					Now:         now,
					Created:     op.Call - f.ClockError,
					NewID:       id,
					MarkerID:    markerID,
					PartSizeMin: f.PartSizeMin,
				})
			}
		}
	}
	return envs
}

// possibleIDs returns the IDs that a new version can have if no response of its writer has named it: one that was seen
// later, or one that nobody has ever seen. writer is nil for a lifecycle rule.
func (f *folderHistory) possibleIDs(key string, marker bool, writer *Operation) []string {
	ids := []string{unseenID(writer)}
	for _, v := range f.seen {
		if v.Key != key || v.ID == model.Null || v.ID == "" || v.Marker != marker {
			continue
		}
		if writer != nil && writer.Content.ETag != "" && v.ETag != "" && v.ETag != writer.Content.ETag {
			continue
		}
		taken := slices.ContainsFunc(f.ops, func(o *Operation) bool {
			sameWrite := writer != nil &&
				(o.Invocation == writer.Invocation || (o.Upload != "" && o.Upload == writer.Upload))
			if writer != nil && writer.Succeeded() && writer.isConditional() && o.Return < writer.Call &&
				slices.Contains(shownVersions(o), v) {
				return !sameWrite // the version is older than the request
			}
			return o.createsVersion() && o.Succeeded() && o.Response.Version.ID == v.ID && !sameWrite
		})
		if !taken {
			ids = addOnce(ids, v.ID)
		}
	}
	return ids
}

func isUnseen(id string) bool { return strings.HasPrefix(id, unseenID(nil)) }

func unseenID(writer *Operation) string {
	if writer == nil {
		return "unseen"
	}
	return fmt.Sprint("unseen", writer.Invocation, writer.Call)
}
