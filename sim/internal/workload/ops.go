package workload

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"granary/sim/check"
)

// errAbandoned is returned by a request body that the client abandons midway.
var errAbandoned = errors.New("workload: the client gave up")

// writtenContent returns the content that the operation writes.
func (op *Op) writtenContent() objectContent {
	v := objectContent{id: op.ID, size: op.Size}
	if op.Parts > 1 {
		v.size += int64(op.Parts-1) * partSize
	}
	return v
}

// putHistoryOp returns the history entry for a put of the operation's value.
func (op *Op) putHistoryOp() check.Op {
	v := op.writtenContent()
	return check.Op{
		Kind:  check.Put,
		Key:   op.Key,
		Value: check.ValueID(v.id),
		Size:  v.size,
		ETag:  v.etag(op.Parts),
		Note:  string(op.Kind),
	}
}

// withContentBody returns the request with bytes [off, end) of v as its body.
func (r request) withContentBody(v objectContent, off, end int64) request {
	r.size = end - off
	r.body = func() io.Reader { return v.reader(off, end) }
	if r.signed == "hash" {
		h := sha256.New()
		io.Copy(h, v.reader(off, end))
		h.Sum(r.sum[:0])
	}
	return r
}

func (r *runner) putObject(op *Op) {
	v := op.writtenContent()
	a := request{method: http.MethodPut, key: op.Key, signed: op.Signed, expect: op.Expect}.withContentBody(v, 0,
		v.size)
	a.header = http.Header{
		idHeader:       {strconv.FormatUint(op.ID, 10)},
		"Content-Type": {"application/x-granary"},
	}
	op.setStorageClass(a.header)
	rec := op.putHistoryOp()
	rec.Condition = r.setCondition(op, a.header)
	if op.Kind == Abandon {
		a.body = func() io.Reader { return &contentReader{v: v, end: op.Offset, endErr: errAbandoned} }
	}
	i := r.beginOp(op, rec)
	ans := r.roundTrip(op, a)
	r.h.Ops[i].ConditionFailed = conditionFailed(ans)
	r.recordPut(i, ans)
	if rec.Condition != "" && ans.outcome == check.OK {
		r.etags[op.Key] = rec.ETag
	}
}

// setCondition adds the operation's precondition to the request headers and returns it. If no ETag has been
// observed for the key, it uses one that no object has.
func (r *runner) setCondition(op *Op, h http.Header) string {
	switch op.Kind {
	case Create:
		h.Set("If-None-Match", "*")
		return check.WasAbsent
	case Replace, Remove:
		etag := cmp.Or(r.etags[op.Key], "none")
		h.Set("If-Match", etag)
		return etag
	}
	return ""
}

// conditionFailed reports whether a conditional write was rejected because of its precondition.
func conditionFailed(ans response) bool {
	code := errorCode(ans.xmlBody)
	return ans.Response != nil && (code == "PreconditionFailed" || code == "NoSuchKey")
}

// recordPut records the return of a put and verifies the ETag in the response, if there is one.
func (r *runner) recordPut(i int, ans response) {
	rec := &r.h.Ops[i]
	if ans.outcome == check.OK {
		if etag := unquoteETag(ans.Header.Get("Etag")); etag != "" && etag != rec.ETag {
			rec.Mismatch = fmt.Sprintf("acknowledged with etag %q, it is %q", etag, rec.ETag)
		}
	}
	rec.Note += " " + ans.name
	r.endOp(i, ans.outcome)
}

func (r *runner) deleteObject(op *Op) {
	a := request{method: http.MethodDelete, key: op.Key, header: http.Header{}}
	i := r.beginOp(op, check.Op{Kind: check.Delete, Key: op.Key, Size: -1, Condition: r.setCondition(op, a.header)})
	ans := r.roundTrip(op, a)
	r.h.Ops[i].Note, r.h.Ops[i].ConditionFailed = ans.name, conditionFailed(ans)
	r.endOp(i, ans.outcome)
}

// getObject reads an object or a range of it and verifies the content.
func (r *runner) getObject(op *Op) {
	a := request{method: http.MethodGet, key: op.Key, header: http.Header{}}
	off := int64(0)
	if op.Kind == Range {
		off = op.Offset
		a.header.Set("Range", fmt.Sprintf("bytes=%d-%d", off, off+op.Length-1))
	}
	i := r.beginOp(op, check.Op{Kind: check.Get, Key: op.Key, Size: -1, Note: string(op.Kind)})
	ans := r.sendRequest(op, a)
	if ans.Response == nil {
		r.recordRead(op, i, ans, nil)
		return
	}
	defer ans.Close()
	if ans.Status != http.StatusOK && ans.Status != http.StatusPartialContent {
		ans.xmlBody, _ = io.ReadAll(io.LimitReader(ans.Body, responseSizeMax))
		r.recordRead(op, i, ans, nil)
		return
	}
	if ans.Status == http.StatusOK {
		off = 0
	}
	v := &contentVerifier{v: objectContent{id: valueIDOf(ans.Header)}, off: off}
	n, err := io.Copy(v, ans.Body)
	if err == nil && ans.Length >= 0 && n != ans.Length {
		v.mismatch = fmt.Sprintf("%d bytes came, %d were announced", n, ans.Length)
	}
	if err != nil {
		ans.name += " cut off"
	}
	r.recordRead(op, i, ans, v)
}

func (r *runner) headObject(op *Op) {
	i := r.beginOp(op, check.Op{Kind: check.Head, Key: op.Key, Size: -1})
	ans := r.sendRequest(op, request{method: http.MethodHead, key: op.Key})
	if ans.Response != nil {
		ans.Close()
	}
	r.recordRead(op, i, ans, &contentVerifier{})
}

// recordRead records the result of a Get or Head as operation i of the history. v is used only if the
// response has an object.
func (r *runner) recordRead(op *Op, i int, ans response, v *contentVerifier) {
	rec := &r.h.Ops[i]
	rec.Note = strings.TrimSpace(rec.Note + " " + ans.name)
	if ans.Response != nil && ans.Status == http.StatusInternalServerError {
		rec.Note += " " + errorCode(ans.xmlBody)
	}
	outcome := check.Failed
	switch {
	case ans.Response == nil:
	case ans.Status == http.StatusNotFound && (op.Kind == Head || errorCode(ans.xmlBody) == "NoSuchKey"):
		rec.Absent, outcome = true, check.OK
	case ans.Status == http.StatusOK || ans.Status == http.StatusPartialContent:
		rec.Value, rec.ETag = check.ValueID(valueIDOf(ans.Header)), unquoteETag(ans.Header.Get("Etag"))
		rec.Size, rec.Mismatch = objectSize(ans), v.mismatch
		if rec.Value == 0 {
			rec.Mismatch = "the object carries no value id"
		}
		if !strings.HasSuffix(ans.name, "cut off") || rec.Mismatch != "" {
			outcome = check.OK
		}
	}
	ans.outcome = outcome
	if strings.HasPrefix(op.Key, ConditionalPrefix) && outcome == check.OK && rec.ETag != "" {
		r.etags[op.Key] = rec.ETag
	}
	r.countResponse(op, ans)
	r.endOp(i, outcome)
}

// valueIDOf returns the value ID in an object's metadata, or 0 if there is none.
func valueIDOf(h http.Header) uint64 {
	id, err := strconv.ParseUint(h.Get(idHeader), 10, 64)
	if err != nil {
		return 0
	}
	return id
}

// objectSize returns the object's total size according to the response, or -1 if it is not given.
func objectSize(ans response) int64 {
	text := ans.Header.Get("Content-Length")
	if ans.Status == http.StatusPartialContent {
		_, text, _ = strings.Cut(ans.Header.Get("Content-Range"), "/")
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return -1
	}
	return n
}

// copyObject copies an object, recording a read of the source and a write of the destination.
func (r *runner) copyObject(op *Op) {
	a := request{method: http.MethodPut, key: op.Key, header: op.setStorageClass(http.Header{})}
	a.header.Set("X-Amz-Copy-Source", r.c.Bucket+"/"+escapeKey(op.From))
	to := r.beginOp(op, check.Op{Kind: check.Put, Key: op.Key, CopySource: op.From, Size: -1, Note: "copy"})
	from := r.beginOp(op, check.Op{Kind: check.Head, Key: op.From, Size: -1, Note: "source of copy"})
	ans := r.roundTrip(op, a)
	r.h.Ops[to].Note += " " + ans.name
	seen := check.Failed
	switch {
	case ans.outcome == check.OK:
		var x struct{ ETag string }
		decodeXML(ans.xmlBody, &x)
		etag := unquoteETag(x.ETag)
		r.h.Ops[to].ETag, r.h.Ops[from].ETag = etag, etag
		seen = check.OK
	case ans.Response != nil && ans.Status == http.StatusNotFound && errorCode(ans.xmlBody) == "NoSuchKey":
		r.h.Ops[from].Absent, seen = true, check.OK
	}
	r.endOp(from, seen)
	r.endOp(to, ans.outcome)
}

// unquoteETag returns an ETag without its quotes.
func unquoteETag(etag string) string { return strings.Trim(etag, `"`) }
