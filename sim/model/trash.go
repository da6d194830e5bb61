package model

import (
	"slices"
	"time"
)

// Requests of operators for the trash of a place. Source: docs/how-to/household.md and docs/reference/limits.md.
const (
	SetTrash         Kind = "SetTrash"
	RestoreFromTrash Kind = "RestoreFromTrash" // of one version
	EmptyTrash       Kind = "EmptyTrash"       // counts as one request for each key
)

// Error codes of the admin API.
const (
	InvalidLifecycleRule = "invalid_lifecycle_rule"
	InvalidPlace         = "invalid_place"
	NoTrash              = "no_trash"
)

// TrashDays is the number of days for which a trash keeps a version after its deletion or replacement.
const TrashDays = 30

// Rules returns the lifecycle rules that apply. A trash has its own rule, and no other expires its versions.
func (s Settings) Rules() []Rule {
	if !s.Trash {
		return s.Lifecycle
	}
	rules := slices.Clone(s.Lifecycle)
	for i := range rules {
		rules[i].NoncurrentDays, rules[i].KeepNoncurrent = 0, 0
	}
	return append(rules, Rule{NoncurrentDays: TrashDays, Markers: true})
}

// isAgainstTrash reports whether a trash forbids the request to every access key.
func (r *Request) isAgainstTrash() bool {
	return r.Kind == PutVersioning || r.Kind == PutLifecycle || r.Kind == DeleteBucket ||
		(r.Kind == DeleteObject && r.VersionID != "")
}

// setTrash enables or disables the trash. Disabling it keeps versioning and all versions.
func (x *execution) setTrash() *Response {
	switch {
	case !x.Place:
		return fail(InvalidPlace)
	case !x.r.Settings.Trash:
		x.Trash = false
	case slices.ContainsFunc(x.Lifecycle, func(r Rule) bool { return r.NoncurrentDays > 0 }):
		return fail(InvalidLifecycleRule)
	default:
		x.Trash, x.Versioning = true, Enabled
	}
	return &Response{}
}

// Trashed returns the noncurrent versions and delete markers of a key that no lock protects.
func (b Bucket) Trashed(key string, now time.Duration) (all []Version) {
	for i, v := range b.VersionsOf(key) {
		if i > 0 && !v.Lock.Hold && !v.Lock.retains(now, false) {
			all = append(all, v)
		}
	}
	return all
}

// emptyTrash deletes the trashed versions of a key, and then a delete marker that hides nothing.
func (x *execution) emptyTrash() *Response {
	if x.p.Step == 0 {
		if !x.Trash {
			return fail(NoTrash)
		}
		for _, v := range x.Trashed(x.r.Key, x.env.Now) {
			x.Bucket = x.Without(v.Key, v.ID)
		}
		return nil
	}

	if versions := x.VersionsOf(x.r.Key); len(versions) == 1 && versions[0].Marker {
		x.Bucket = x.Without(x.r.Key, versions[0].ID)
	}
	return &Response{}
}

// restoreFromTrash makes a version current. A deleted file gets back its version, and a replaced one is moved.
func (x *execution) restoreFromTrash() *Response {
	switch x.p.Step {
	case 0:
		return x.beginRestore()
	case 1:
		if _, missing := x.find(x.r.Key, ""); missing == "" && x.r.IfNoneMatch {
			return fail(PreconditionFailed)
		}
		x.p.Written = x.add(Version{
			Key:     x.r.Key,
			Content: x.p.Read.Content,
			Tags:    x.p.Read.Tags,
			Lock:    x.withDefaultRetention(Lock{}),
			Created: x.env.Created,
		})
		return nil
	}
	x.dropMovedVersion()
	return &Response{}
}

func (x *execution) beginRestore() *Response {
	if !x.Trash {
		return fail(NoTrash)
	}
	v, code := x.find(x.r.Key, x.r.VersionID)
	if code != "" {
		return fail(code)
	}

	versions := x.VersionsOf(v.Key)
	newer := versions[:slices.Index(versions, v)]
	if !slices.ContainsFunc(newer, func(o Version) bool { return !o.Marker }) && !x.env.RestoresByCopy {
		for _, marker := range newer {
			x.Bucket = x.Without(v.Key, marker.ID)
		}
		return &Response{}
	}

	switch current := versions[0]; {
	case current.Content == v.Content && current.Tags == v.Tags:
		return &Response{}
	case v.Lock.Hold || v.Lock.retains(x.env.Now, false):
		return fail(AccessDenied)
	}
	x.p.Read = v
	return nil
}

// dropMovedVersion deletes the version that the request has copied, unless it has been changed or is current again.
func (x *execution) dropMovedVersion() {
	moved := x.p.Read
	for _, v := range x.Trashed(moved.Key, x.env.Now) {
		if v.ID == moved.ID && v.Content == moved.Content && v.Tags == moved.Tags {
			x.Bucket = x.Without(v.Key, v.ID)
		}
	}
}
