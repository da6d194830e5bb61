package checker

import (
	"slices"
	"strings"
	"time"

	"granary/sim/model"
)

// HeldVersion names a version that the model holds in every order of the steps so far.
type HeldVersion struct{ Bucket, Key, VersionID, ETag string }

// Held returns the acknowledged versions that no request so far, and no rule, may have destroyed. It may be called
// while operations are in progress.
func (h *History) Held() (held []HeldVersion) {
	for _, ops := range groupBy(h.Ops, func(op *Operation) string { return op.Bucket }) {
		bucketOps := filter(ops, func(op *Operation) bool { return op.Key == "" && op.mayHaveEffect() })
		inPlace := slices.ContainsFunc(bucketOps, func(op *Operation) bool { return op.Settings.Place })
		for _, folder := range groupBy(ops, func(op *Operation) string { return Folder(op.Key) }) {
			for _, op := range folder {
				v := op.Response.Version
				if !op.Succeeded() || !op.createsVersion() || op.Kind == model.DeleteObject || v.ID == "" {
					continue
				}
				// A repeated request may acknowledge a version that has been replaced since its first attempt.
				first := folder[slices.IndexFunc(folder, func(o *Operation) bool {
					return o.Invocation == op.Invocation || (op.Upload != "" && o.Upload == op.Upload)
				})]
				destroys := func(o *Operation) bool { return o.mayDestroy(op, first.Call, inPlace) }
				if !slices.ContainsFunc(folder, destroys) && !slices.ContainsFunc(bucketOps, destroys) {
					held = append(held, HeldVersion{op.Bucket, op.Key, v.ID, v.ETag})
				}
			}
		}
	}
	return held
}

// mayDestroy reports whether op may destroy the version that write has created no earlier than since. In a place, it is
// enough to make the version noncurrent, because the trash may then be emptied or expire.
func (op *Operation) mayDestroy(write *Operation, since time.Duration, inPlace bool) bool {
	id := write.Response.Version.ID
	switch {
	case op.Kind == model.PutLifecycle:
		return slices.ContainsFunc(op.Settings.Lifecycle,
			func(r model.Rule) bool { return strings.HasPrefix(write.Key, r.Prefix) })
	case op == write || !op.changesVersions(write.Key):
		return false
	case id == model.Null || inPlace:
		return op.end() >= since
	}
	return op.Kind == model.DeleteObject && op.VersionID == id
}
