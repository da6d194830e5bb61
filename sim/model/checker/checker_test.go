package checker

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"granary/sim/model"
)

// span returns an answered operation on the key "f/k" that runs between two times, in seconds.
func span(call, end int, r model.Request, response model.Response) *Operation {
	r.Bucket = "b"
	op := &Operation{
		Request:    r,
		Invocation: call,
		Call:       time.Duration(call) * time.Second,
		Return:     time.Duration(end) * time.Second,
		Outcome:    Answered,
		Response:   response,
	}
	if op.Sent = op.Call; isObjectRequest(op) {
		op.Key = "f/k"
	}
	return op
}

func versionOf(id, etag string) model.Version {
	return model.Version{ID: id, Content: model.Content{ETag: etag}}
}

func writeOf(call, end int, id, etag string) *Operation {
	return span(call, end, model.Request{Kind: model.PutObject, Content: model.Content{ETag: etag}},
		model.Response{Version: versionOf(id, etag)})
}

// readOf returns a GET that finds the version, or nothing if id is empty.
func readOf(call int, id, etag string) *Operation {
	response := model.Response{Version: versionOf(id, etag)}
	if id == "" {
		response.Error = model.NoSuchKey
	}
	return span(call, call+1, model.Request{Kind: model.GetObject}, response)
}

func listingAtRest(call int, versions ...model.Version) *Operation {
	op := span(call, call+1, model.Request{Kind: model.ListVersions},
		model.Response{Versions: versions, Latest: versions[0].ID})
	op.AtRest = true
	return op
}

func requestOf(call, end int, kind model.Kind, s model.Settings) *Operation {
	return span(call, end, model.Request{Kind: kind, Settings: s}, model.Response{})
}

func interrupted(op *Operation) *Operation {
	op.Outcome, op.Response = Unknown, model.Response{}
	return op
}

func ifAbsent(op *Operation) *Operation {
	op.IfNoneMatch = true
	return op
}

func TestCheck(t *testing.T) {
	const null = model.Null
	enable := requestOf(20, 21, model.PutVersioning, model.Settings{Versioning: model.Enabled})
	expire := requestOf(20, 21, model.PutLifecycle, model.Settings{Lifecycle: []model.Rule{{Days: 1}}})
	flicker := []*Operation{writeOf(50, 51, null, "a"), writeOf(52, 60, null, "b"), readOf(53, null, "b"),
		readOf(55, null, "a")}
	repeated := []*Operation{writeOf(50, 60, null, "a"), readOf(51, null, "a"), writeOf(53, 54, null, "b"),
		readOf(55, null, "b"), readOf(62, null, "a")}
	for _, c := range []struct {
		name      string
		legal     bool
		monotonic bool
		ops       []*Operation
	}{
		{"read after write", true, true, []*Operation{writeOf(50, 51, null, "a"), readOf(52, null, "a")}},
		{"stale read", false, false,
			[]*Operation{writeOf(50, 51, null, "a"), writeOf(52, 53, null, "b"), readOf(54, null, "a")}},
		{"read goes back at the level read-after-write", true, false, flicker},
		{"monotonic read goes back", false, true, flicker},
		{"interrupted write appears late", true, true,
			[]*Operation{interrupted(writeOf(50, 51, null, "a")), readOf(52, "", ""), readOf(90, null, "a")}},
		{"two creations", false, false,
			[]*Operation{ifAbsent(writeOf(50, 52, null, "a")), ifAbsent(writeOf(51, 53, null, "b"))}},
		{"outdated setting", true, false, []*Operation{enable, writeOf(25, 26, null, "a")}},
		{"setting ignored", false, false, []*Operation{enable, writeOf(35, 36, null, "a")}},
		{"interrupted version appears below a newer one", true, false, []*Operation{enable,
			interrupted(writeOf(50, 51, "", "a")), writeOf(52, 53, "v2", "b"),
			listingAtRest(90, versionOf("v2", "b"), versionOf("v1", "a"))}},
		{"version lost", false, false, []*Operation{enable, writeOf(50, 53, "v1", "a"), writeOf(52, 54, "v2", "b"),
			listingAtRest(90, versionOf("v2", "b"))}},
		{"internal attempt not withdrawn", false, false, []*Operation{enable, writeOf(50, 53, "v1", "a"),
			writeOf(52, 54, "v2", "b"),
			listingAtRest(90, versionOf("v1", "a"), versionOf("v2", "b"), versionOf("v0", "a"))}},
		{"repeated write before feature level 8", true, false, repeated},
		{"repeated write", false, true, repeated},
		{"bucket deleted during a write", false, false,
			[]*Operation{writeOf(50, 53, null, "a"), requestOf(51, 54, model.DeleteBucket, model.Settings{})}},
		{"empty bucket not deleted", false, false, []*Operation{readOf(40, "", ""),
			span(50, 51, model.Request{Kind: model.DeleteBucket}, model.Response{Error: model.BucketNotEmpty})}},
		{"expired", true, false, []*Operation{expire, writeOf(50, 51, null, "a"), readOf(120, "", "")}},
		{"expired early", false, false, []*Operation{expire, writeOf(50, 51, null, "a"), readOf(100, "", "")}},
	} {
		h := &History{
			RepeatsWrites: !c.monotonic,
			Day:           time.Minute,
			Ops:           append([]*Operation{requestOf(0, 1, model.CreateBucket, model.Settings{})}, c.ops...),
		}
		r := Check(h)
		if (len(r.Violations) == 0) != c.legal || r.Undecided > 0 {
			t.Errorf("%s: %+v, want legal: %v", c.name, r, c.legal)
		}
		for _, v := range r.Violations {
			if v.Key == "b" && v.Picture == nil { // some rules for whole buckets need no search
				continue
			}
			if !bytes.Contains(v.Picture.Render(""), []byte(`"Description":"end"`)) {
				t.Errorf("%s: no picture of %v", c.name, v)
			}
		}
	}
}

func TestUnavailableWithoutFault(t *testing.T) {
	h := &History{
		Faultless: true,
		Ops: []*Operation{requestOf(0, 1, model.CreateBucket, model.Settings{}),
			interrupted(writeOf(50, 51, model.Null, "a")), readOf(60, "", "")},
	}
	if r := Check(h); len(r.Violations) != 1 || r.Violations[0].Kind != Unavailable {
		t.Errorf("violations: %v, want %q", r.Violations, Unavailable)
	}
}

// An interrupted deletion of the bucket, which cannot have succeeded, does not excuse a missing object at rest.
func TestLossAtRest(t *testing.T) {
	missing, lost := readOf(90, "", ""), interrupted(readOf(90, "", ""))
	missing.AtRest, lost.Response.Error = true, "DataLost: a message"
	for _, read := range []*Operation{missing, lost} {
		h := &History{Ops: []*Operation{requestOf(0, 1, model.CreateBucket, model.Settings{}),
			writeOf(50, 51, model.Null, "a"), interrupted(requestOf(60, 61, model.DeleteBucket, model.Settings{})),
			read}}
		if r := Check(h); len(r.Violations) != 1 {
			t.Errorf("after %v, the violations are %v", read, r.Violations)
		}
	}
}

func TestHeld(t *testing.T) {
	deletion := interrupted(span(60, 61, model.Request{Kind: model.DeleteObject, VersionID: "v1"}, model.Response{}))
	h := &History{Ops: []*Operation{writeOf(40, 41, model.Null, "a"), writeOf(50, 51, "v1", "b"),
		writeOf(52, 53, "v2", "c"), interrupted(writeOf(54, 55, "v3", "d")), deletion}}
	if got, want := h.Held(), []HeldVersion{{"b", "f/k", "v2", "c"}}; !slices.Equal(got, want) {
		t.Errorf("held: %v, want %v", got, want)
	}
}
