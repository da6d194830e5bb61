// Package checker decides whether a history of requests agrees with the reference model.
//
// A history is legal if the atomic steps of its requests have an order in which each lies between the call and the
// return of its request, and in which the model gives the recorded responses. A request with an unknown outcome never
// returns, and may stop after any step. porcupine searches for that order, separately for the settings of each bucket
// and for each folder of its keys.
//
// The guide allows a cluster more than that. Each allowance is stated once, with its source:
//
//   - settings.go: a node may use a bucket's previous settings for ten seconds.
//   - access.go: the same holds for each grant and guest, and an interrupted change may come and go.
//   - relax.go: reads at read-after-write, retries before feature level 8, late writes and listings of versions.
//   - expiration.go: lifecycle rules act at a time of their own choosing.
//   - itembounds.go: K2V items, whose plain writes need no order, and their retried values and polls.
//   - trash.go: the requests for a trash delete one version at a time.
//   - events.go: the cases in which an event may be missing, or out of order.
//
// None of them applies to the state at rest, which must be exactly one that the model can reach.
//
// This package is not public API, and may change at any time.
package checker

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/sim/check"
	"granary/sim/model"
)

// Violation kinds.
const (
	// Disagrees means that no order of steps lets the model give the recorded responses.
	Disagrees check.ViolationKind = "disagrees with the model"
	// Unavailable means that a request got no answer although no fault was active, and no other request competed.
	Unavailable check.ViolationKind = "unavailable without a fault"
)

// Result is the verdict on a history.
type Result struct {
	// Violations has at most one entry for each search. Its Key names a bucket, or a bucket and a folder.
	Violations []check.Violation
	Searches   int // the number of buckets, folders and other parts that were searched
	Undecided  int // those for which the budget ran out
}

// Check compares a history with the model. All of its operations must have ended. The result is a pure function of
// the history.
func Check(h *History) Result {
	var r Result
	for _, ops := range groupBy(h.Ops, func(op *Operation) string { return op.Bucket }) {
		b := newBucketHistory(h, &r, ops)
		b.checkAvailability()
		b.checkReportedLosses()
		b.checkSettings()
		b.checkConfig()
		b.checkItems()
		b.checkFolders()
		b.checkEvents()
	}
	return r
}

// bucketHistory is the part of a history that concerns one bucket name.
type bucketHistory struct {
	*History
	result    *Result
	name      string
	all       []*Operation
	ops       []*Operation // all but the refused ones
	bucketOps []*Operation // those of ops that create or delete the bucket, or concern its Settings
	items     []*itemHistory
	// lastReturn is the time of the last response, after which nobody can observe a change.
	lastReturn time.Duration
}

func newBucketHistory(h *History, r *Result, ops []*Operation) *bucketHistory {
	b := &bucketHistory{History: h, result: r, name: ops[0].Bucket, all: ops}
	b.ops = splitByKey(filter(ops, func(op *Operation) bool { return op.Outcome != Refused }))
	b.bucketOps = filter(b.ops, isBucketRequest)
	for _, op := range ops {
		b.lastReturn = max(b.lastReturn, op.Return)
	}
	return b
}

// record adds the verdict of a search to the result. subject is the Key of the violation.
func (b *bucketHistory) record(subject string, v verdict) {
	b.result.Searches++
	if v.undecided {
		b.result.Undecided++
	}
	if v.illegal {
		b.report(Disagrees, subject, v.culprit)
		b.attachPicture(v)
	}
}

// attachPicture adds the picture of a search to the violation that was reported last.
func (b *bucketHistory) attachPicture(v verdict) {
	b.result.Violations[len(b.result.Violations)-1].Picture = v.picture
}

func (b *bucketHistory) report(kind check.ViolationKind, subject string, op *Operation) {
	b.result.Violations = append(b.result.Violations,
		check.Violation{
			Kind: kind,
			Key:  subject,
			Op:   slices.Index(b.Ops, cmp.Or(op.whole, op)),
			By:   -1,
			Text: fmt.Sprint(op),
		})
}

// subjectOf returns the Key of a violation that concerns op.
func (b *bucketHistory) subjectOf(op *Operation) string {
	if op.Key == "" {
		return b.name
	}
	return b.name + "/" + Folder(op.Key)
}

// checkAvailability reports the first request that got no answer without a reason. The only reason in a run without
// faults is a competing request: one for the same folder or for the whole bucket.
func (b *bucketHistory) checkAvailability() {
	if !b.Faultless {
		return
	}
	for _, op := range b.all {
		competes := func(o *Operation) bool {
			related := op.Key == "" || (o.Key == "" && !o.Kind.ConcernsConfig()) || Folder(o.Key) == Folder(op.Key)

			// A conditional write also competes with a plain one that is acknowledged, but has yet to reach a replica.
			call := op.Call
			if op.isConditional() && !o.isConditional() && o.changesVersions(op.Key) {
				call -= spreadTime
			}
			return related && o != op && o.Call <= op.Return && call <= o.end()
		}
		// An upload may not outlast gc.max_request_duration, which simulations shorten to seconds.
		tooSlow := op.Content.Size > 0 && b.GCDelay > 0 && op.Return-op.Call > b.GCDelay
		excused := op.Outcome == Answered || op.Response.Error == EarlyResponse || tooSlow
		if !excused && !slices.ContainsFunc(b.all, competes) && !b.mayBeAbsent(op) {
			b.report(Unavailable, b.subjectOf(op), op)
			return
		}
	}
}

// checkReportedLosses reports the first response which says that data is lost, unless a fault may have destroyed the
// only copy of an unacknowledged write.
func (b *bucketHistory) checkReportedLosses() {
	for _, op := range b.all {
		code, _, _ := strings.Cut(op.Response.Error, ":")
		if (code == "DataLost" || code == "BlockLost") && !b.Destructive {
			b.report(check.Unreadable, b.subjectOf(op), op)
			return
		}
	}
}

// checkFolders checks the requests for objects.
func (b *bucketHistory) checkFolders() {
	var folders []*folderHistory
	for _, ops := range groupBy(filter(b.ops, isObjectRequest), b.subjectOf) {
		f := newFolderHistory(b, ops)
		folders = append(folders, f)
		b.record(b.subjectOf(ops[0]), f.check(nil))
	}

	// Each folder has confirmed that it was empty at every deletion of the bucket. A refusal needs only one folder that
	// was not. A write that is in progress or was interrupted is reason enough.
	for _, op := range b.bucketOps {
		if op.Kind != model.DeleteBucket || op.Response.Error != model.BucketNotEmpty {
			continue
		}
		writes := func(o *Operation) bool { return o.changesVersions(o.Key) && op.overlaps(o) }
		explains := func(f *folderHistory) bool { return f.ops[0].Call <= op.Return && !f.check(op).illegal }
		if !slices.ContainsFunc(b.ops, writes) && !b.mayHaveItems(op) && !slices.ContainsFunc(folders, explains) {
			b.report(Disagrees, b.name, op)
		}
	}
}

func isBucketRequest(op *Operation) bool {
	switch op.Kind {
	case model.CreateBucket, model.DeleteBucket, model.PutVersioning, model.PutObjectLock, model.PutLifecycle,
		model.SetTrash:
		return true
	}
	return isSettingRead(op)
}

func isSettingRead(op *Operation) bool {
	return op.Kind == model.GetVersioning || op.Kind == model.GetObjectLock || op.Kind == model.GetLifecycle
}

func isObjectRequest(op *Operation) bool {
	switch op.Kind {
	case model.PutObject, model.DeleteObject, model.CopyObject, model.MoveObject, model.PutTagging,
		model.PutRetention, model.PutLegalHold, model.CreateUpload, model.UploadPart, model.UploadPartCopy,
		model.CompleteUpload, model.AbortUpload, model.RestoreFromTrash, model.EmptyTrash:
		return true
	}
	return isObjectRead(op)
}

func isObjectRead(op *Operation) bool {
	switch op.Kind {
	case model.GetObject, model.GetTagging, model.ListObjects, model.ListVersions, model.ListParts:
		return true
	}
	return false
}
