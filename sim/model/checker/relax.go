package checker

import (
	"slices"

	"granary/sim/model"
)

// relaxation lists what a request may do beyond the model. The zero value allows nothing.
type relaxation struct {
	// early has the writes that the request may see before they have taken effect for everybody. Source: the level
	// read-after-write in docs/reference/consistency.md.
	early []*request
	// arrivesLate is set for an interrupted write, which may have reached only one replica. When it spreads, it keeps
	// its place among the versions, which may be below newer ones.
	arrivesLate bool
	// missesDeletionOf has the keys whose null version is deleted during a conditional write or a move, by a request
	// with an unknown outcome. Source: core/store/object/DESIGN.md.
	missesDeletionOf []string
	// endsLate is set for a conditional completion, whose upload may stay open after the response. Source:
	// docs/reference/consistency.md.
	endsLate bool
	// repeatsCompletion is set for a completion that overlaps an identical one. Each may create a version, even under a
	// condition. Source: docs/reference/s3-compatibility.md.
	repeatsCompletion bool
	// markerIDs is set for a deletion of the null version that a node may take for one by key, because it does not know
	// of versioning yet. Source: docs/how-to/versioning.md.
	markerIDs []string
	// repeatsDeletion is set if such a deletion may also have been attempted without versioning.
	repeatsDeletion bool
	// missesEqualTarget is set for a move whose target may be written between its check and its own write, which
	// then fails even if that target is equal.
	missesEqualTarget bool
	// skipsLastStep is set for a rename or a restore that may fail to delete the version that it has copied, and for
	// a request to empty the trash.
	skipsLastStep bool
	// missesVersions is set for a request that may act on an outdated listing of the trash, and leave work undone.
	missesVersions bool
}

// relax sets the request's relaxation, and returns its additional events.
func (f *folderHistory) relax(r *request) (events []event[folderState]) {
	op := r.op
	if op.AtRest {
		return nil
	}
	competes := false
	for _, o := range f.ops {
		if !op.overlaps(o) || !o.mayHaveEffect() || isObjectRead(o) || o.Kind == model.CreateUpload {
			continue
		}
		competes = competes || o.Key == op.Key
		if o.Kind == model.CompleteUpload && op.Kind == o.Kind && o.Content == op.Content {
			r.repeatsCompletion = true
		}
		if !f.isMonotonic() || op.Upload != "" {
			r.early = append(r.early, &request{op: o, settings: f.possibleSettings(o), envs: f.possibleEnvs(o)})
		}
		if o.Kind == model.DeleteObject && o.VersionID == model.Null && o.Outcome == Unknown && op.isConditional() &&
			slices.Contains(f.possibleVersioning(op.Call, op.end()), model.Suspended) {
			r.missesDeletionOf = append(r.missesDeletionOf, o.Key)
		}
	}
	r.missesEqualTarget = op.Kind == model.MoveObject && competes && op.Response.Error == model.PreconditionFailed
	if f.mayMistakeNullVersion(op) {
		r.markerIDs, r.repeatsDeletion = f.possibleIDs(op.Key, true, op), f.mayRepeatWrites()
	}
	r.arrivesLate = op.Outcome == Unknown && op.createsVersion()

	if r.endsLate = op.Kind == model.CompleteUpload && op.isConditional() && op.Succeeded(); r.endsLate {
		last := model.Progress{Step: op.Kind.Steps() - 1, Written: op.Response.Version}
		events = append(events, event[folderState]{nil, op.Return, never, func(s folderState) []folderState {
			s.Bucket = execute(s.Bucket, &op.Request, last, model.Settings{}, model.Env{}).bucket
			return []folderState{s}
		}})
	}

	// Before feature level 8, a node repeats a write that meets a newer one, or a replica with other settings. At
	// the level monotonic, only a completion leaves a trace of that, because it never withdraws its first attempt.
	differs := func(s model.Settings) bool { return s.Versioning != r.settings[0].Versioning }
	mayRepeat := f.mayRepeatWrites() && (competes || slices.ContainsFunc(r.settings, differs))
	mayRepeat = mayRepeat || (f.RepeatsWrites && competes && op.Kind == model.CompleteUpload)
	if mayRepeat && op.createsVersion() && !op.isConditional() && op.mayHaveEffect() {
		ids := f.possibleIDs(op.Key, op.Kind == model.DeleteObject, op)
		ids[0] += " attempt"
		events = append(events, event[folderState]{nil, op.Call, op.end(),
			func(s folderState) []folderState { return r.writeAttempt(s, ids) }})
	}
	return events
}

func (b *bucketHistory) mayMistakeNullVersion(op *Operation) bool {
	return op.Kind == model.DeleteObject && op.VersionID == model.Null &&
		slices.Contains(b.possibleVersioning(op.Call, op.end()), model.Unversioned)
}

// writeAttempt may execute the step that writes a version, and leaves the request before that step.
func (r *request) writeAttempt(s folderState, ids []string) (next []folderState) {
	if r.op.Outcome != Unknown {
		next = append(next, s)
	}
	progress := s.progressOf(r.op)
	if progress.Step != min(1, r.op.Kind.Steps()-1) || progress.ended {
		return next
	}
	for _, settings := range r.settings {
		for _, id := range ids {
			env := r.envs[0]
			env.NewID, progress.attempt = id, id
			after := s.withProgress(progress)
			after.Bucket = execute(s.Bucket, &r.op.Request, progress.Progress, settings, env).bucket
			next = append(next, after)
		}
	}
	return next
}

// transitions returns the results of the request's next step: that of the model, and those of its relaxation.
func (r *request) transitions(s folderState, p running, settings model.Settings, env model.Env) []transition {
	req := &r.op.Request
	first := execute(s.Bucket, req, p.Progress, settings, env)
	all := append([]transition{first}, r.trashTransitions(s, p, first)...)

	// The repeated write withdraws its earlier attempt, except in the cases that docs/how-to/versioning.md lists.
	if p.attempt != "" && p.Written.ID == "" {
		all[0] = execute(s.Without(req.Key, p.attempt), req, p.Progress, settings, env)
		if r.op.Outcome == Unknown || req.Kind == model.CompleteUpload || settings.ObjectLock.Enabled ||
			settings.Versioning == model.Suspended {
			all = append(all, first)
		}
	}

	for _, w := range r.early {
		for _, ahead := range w.preview(s) {
			if t := execute(ahead, req, p.Progress, settings, env); t.bucket.Equal(ahead) {
				all = append(all, transition{s.Bucket, t.progress, t.response})
			}
		}
	}

	if versions := first.bucket.VersionsOf(req.Key); r.arrivesLate && len(versions) > 0 &&
		!slices.Contains(s.Versions, versions[0]) {
		for depth := 1; depth < len(versions); depth++ {
			all = append(all, transition{first.bucket.With(versions[0], depth), first.progress, first.response})
		}
	}

	if r.endsLate && first.response != nil {
		all = append(all, transition{s.Bucket, first.progress, first.response})
	}

	for _, env.NewID = range r.markerIDs {
		byKey := *req
		byKey.VersionID = ""

		starts := []model.Bucket{s.Bucket}
		if r.repeatsDeletion { // the earlier attempt has deleted the null version before this one adds a marker
			starts = append(starts, first.bucket)
		}
		for _, before := range starts {
			t := execute(before, &byKey, p.Progress, settings, env)
			all = append(all, transition{t.bucket, t.progress, first.response})
		}
	}

	if r.missesEqualTarget {
		strict := *req
		strict.IfNoneMatch = true
		all = append(all, execute(s.Bucket, &strict, p.Progress, settings, env))
	}

	// The third step of a move is a conditional deletion of its source.
	if req.Kind == model.MoveObject && p.Step == 2 && slices.Contains(r.missesDeletionOf, req.Source) &&
		!slices.ContainsFunc(s.VersionsOf(req.Source), func(v model.Version) bool { return v.ID == model.Null }) {
		all = append(all, execute(s.Bucket.With(p.Read, 0), req, p.Progress, settings, env))
	}

	current := s.VersionsOf(req.Key)
	repeats := r.repeatsCompletion && len(current) > 0 && current[0].Content == req.Content
	if repeats || slices.Contains(r.missesDeletionOf, req.Key) {
		unconditional := *req
		unconditional.IfMatch, unconditional.IfNoneMatch = "", false
		all = append(all, execute(s.Bucket, &unconditional, p.Progress, settings, env))
	}
	return all
}

// preview returns the states that the bucket would pass through if the request ran to its end now.
func (r *request) preview(s folderState) (all []model.Bucket) {
	for _, settings := range r.settings {
		for _, env := range r.envs {
			t := transition{bucket: s.Bucket, progress: s.progressOf(r.op).Progress}
			for t.response == nil && !s.progressOf(r.op).ended {
				t = execute(t.bucket, &r.op.Request, t.progress, settings, env)
				if !t.bucket.Equal(s.Bucket) && !slices.ContainsFunc(all, t.bucket.Equal) {
					all = append(all, t.bucket)
				}
			}
		}
	}
	return all
}

// isExempt reports whether an operation has changed nothing, and has a response that any state would excuse.
func (f *folderHistory) isExempt(op *Operation) bool {
	if op.Outcome != Answered || (op.Succeeded() && !isObjectRead(op)) {
		return false
	}

	// The node may have known no bucket, or a deleted one, which is empty. After a creation, it can only lack the
	// grants.
	sawNothing := len(op.Response.Versions) == 0 && op.Response.Version.ID == "" && len(op.Response.Parts) == 0
	mustSeeBucket := f.followsCreation(op) && op.Response.Error != model.AccessDenied
	if sawNothing && f.mayBeAbsent(op) && !mustSeeBucket {
		return true
	}

	// A version that was never acknowledged may be on one replica only, at any level.
	return op.Response.Error == model.NoSuchVersion && f.isUnsettled(op, op.VersionID)
}

// matcher returns the function that compares the model's response to op with the recorded one.
//
// A listing of versions is not a snapshot of a key. While the key changes, only the versions that are not affected by
// the change are compared.
func (f *folderHistory) matcher(op *Operation) func(*model.Response) bool {
	changes := func(o *Operation) bool {
		return o.changesVersions(op.Key) && (op.overlaps(o) || f.mayHaveLeftDuplicate(o, op))
	}
	expires := f.mayPurge(op)
	if op.Response.Error != "" {
		// S3 does not say which error takes precedence if a request is both invalid and refused by the state.
		return func(r *model.Response) bool {
			return r.Error == op.Response.Error || (r.Error == model.InvalidRequest && op.Lock != model.Lock{})
		}
	}
	if op.Kind != model.ListVersions || op.AtRest || (!expires && !slices.ContainsFunc(f.ops, changes)) {
		return op.Response.Equal
	}

	settled := func(r *model.Response) []model.Version {
		return slices.DeleteFunc(slices.Clone(r.Versions), func(v model.Version) bool {
			return expires || f.isUnsettled(op, v.ID)
		})
	}
	want := settled(&op.Response)
	return func(r *model.Response) bool { return r.Error == "" && slices.Equal(settled(r), want) }
}

// mayHaveLeftDuplicate reports whether a write that has ended before op may have been attempted with versioning
// enabled, before it created a null version. A replica that knew of the suspension has refused that attempt, so the
// replicas can disagree about the duplicate. Source: "Concurrent requests" in docs/how-to/versioning.md.
func (f *folderHistory) mayHaveLeftDuplicate(write, op *Operation) bool {
	createdNull := write.createsVersion() && write.Succeeded() && write.Response.Version.ID == model.Null
	return f.mayRepeatWrites() && createdNull && !write.isConditional() && write.Return < op.Call &&
		slices.Contains(f.possibleVersioning(write.Call, write.end()), model.Enabled)
}

// isUnsettled reports whether a version of the key that op reads may be created or deleted while op runs.
func (f *folderHistory) isUnsettled(op *Operation, id string) bool {
	key := op.Key
	if op.Source != "" {
		key = op.Source
	}
	acknowledged, changing := false, false
	for _, o := range f.ops {
		if !o.changesVersions(key) {
			continue
		}
		if !op.overlaps(o) {
			acknowledged = acknowledged || (o.Return < op.Call && o.createsVersion() && o.Response.Version.ID == id)
			changing = changing || (id != model.Null && f.mayHaveLeftDuplicate(o, op))
			continue
		}
		if id == model.Null || (o.Kind == model.DeleteObject && o.VersionID == id) {
			return !op.AtRest
		}
		changing = true
	}
	return changing && !acknowledged && !op.AtRest
}
