package s3_test

import (
	"context"
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"testing"

	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/s3/importstate"
	"granary/core/s3/tagging"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// taggingXML is a document with tags, given as key and value in turn.
func taggingXML(tags ...string) string {
	var b strings.Builder
	for i := 0; i < len(tags); i += 2 {
		fmt.Fprintf(&b, "<Tag><Key>%s</Key><Value>%s</Value></Tag>", tags[i], tags[i+1])
	}
	return `<Tagging xmlns="` + s3xml.Namespace + `"><TagSet>` + b.String() + "</TagSet></Tagging>"
}

func answersTags(s *transcript) {
	s.comment("Tags.")
	s.ask(ask{method: "PUT", target: "/bucket/tagged", headers: []string{"X-Amz-Tagging: a=1&b+c=%C3%A9"}})
	s.ask(ask{method: "HEAD", target: "/bucket/tagged"})
	s.ask(ask{method: "GET", target: "/bucket/tagged?tagging"})
	s.ask(ask{method: "PUT", target: "/bucket/tagged?tagging", body: taggingXML("d", "")})
	s.ask(ask{method: "GET", target: "/bucket/tagged?tagging"})
	s.ask(ask{method: "DELETE", target: "/bucket/tagged?tagging"})
	s.ask(ask{method: "GET", target: "/bucket/tagged?tagging"})
	s.ask(ask{method: "HEAD", target: "/bucket/tagged"})
	s.ask(ask{method: "GET", target: "/bucket?tagging"})
	s.ask(ask{method: "PUT", target: "/bucket?tagging", body: taggingXML("team", "a b")})
	s.ask(ask{method: "GET", target: "/bucket?tagging"})
	s.ask(ask{method: "DELETE", target: "/bucket?tagging"})
}

// TestBadTags checks that tags beyond S3's limits are rejected in every kind of request.
func TestBadTags(t *testing.T) {
	many := func(n int) (tags []string) {
		for i := range n {
			tags = append(tags, fmt.Sprint("k", i), "v")
		}
		return tags
	}
	for _, tt := range []struct {
		code string
		tags []string
	}{
		{code: "BadRequest", tags: many(tagging.ObjectMax + 1)},
		{code: "InvalidTag", tags: []string{"a", "1", "a", "2"}},
		{code: "InvalidTag", tags: []string{"", "1"}},
		{code: "InvalidTag", tags: []string{"a", "1;2"}},
		{code: "InvalidTag", tags: []string{strings.Repeat("k", tagging.KeyMax+1), "1"}},
		{code: "InvalidTag", tags: []string{"a", strings.Repeat("v", tagging.ValueMax+1)}},
	} {
		w := newWorld(t)
		w.put("a", "x", object.Header{Name: object.HeaderTagging, Value: "kept=1"})
		var header []string
		for i := 0; i < len(tt.tags); i += 2 {
			header = append(header, tt.tags[i]+"="+tt.tags[i+1])
		}
		sent := []string{"X-Amz-Tagging: " + strings.Join(header, "&")}
		copied := append([]string{"X-Amz-Copy-Source: bucket/a", "X-Amz-Tagging-Directive: REPLACE"}, sent...)
		for _, a := range []ask{
			{method: "PUT", target: "/bucket/a?tagging", body: taggingXML(tt.tags...)},
			{method: "PUT", target: "/bucket/a", headers: sent},
			{method: "POST", target: "/bucket/a?uploads", headers: sent},
			{method: "PUT", target: "/bucket/a", headers: copied},
		} {
			w.refused(400, tt.code, a)
		}
		fields := []string{"key=up/a", "tagging=" + taggingXML(tt.tags...)}
		resp := w.serve(w.form(formAsk{fields: fields, file: "x"}))
		if body := text(resp); errorCode(body) != tt.code {
			t.Errorf("a form with %.40q: %d %s", tt.tags, resp.StatusCode, body)
		}
		if got := w.tags("a"); got != "kept=1" {
			t.Errorf("the tags are now %q", got)
		}
	}
	w := newWorld(t)
	w.must(204, ask{method: "PUT", target: "/bucket?tagging", body: taggingXML(many(tagging.BucketMax)...)})
	for code, body := range map[string]string{
		"BadRequest":   taggingXML(many(tagging.BucketMax + 1)...),
		"MalformedXML": "<Tagging></Tagging>",
		"InvalidTag":   taggingXML("aws:a", "1"),
	} {
		w.refused(400, code, ask{method: "PUT", target: "/bucket?tagging", body: body})
	}
	w.refused(400, "MalformedXML", ask{
		method: "PUT",
		target: "/bucket?tagging",
		body:   "<Tagging><TagSet><Tag><Key>a</Key></Tag></TagSet></Tagging>",
	})
}

// tags returns the stored tags of an object.
func (w *world) tags(key object.Key) string {
	o := w.head(key)
	if o == nil {
		return "no object"
	}
	return object.TaggingOf(o.Headers)
}

// TestCopiedTags checks that a copy gets the source's or the request's tags, independently of the metadata
// directive.
func TestCopiedTags(t *testing.T) {
	for _, tt := range []struct {
		headers    []string
		tags, meta string
	}{
		{tags: "a=1", meta: "old"},
		{headers: []string{"X-Amz-Tagging: b=2"}, tags: "a=1", meta: "old"}, // as S3 does with metadata
		{headers: []string{"X-Amz-Metadata-Directive: REPLACE", "X-Amz-Meta-M: new"}, tags: "a=1", meta: "new"},
		{headers: []string{"X-Amz-Tagging-Directive: REPLACE", "X-Amz-Tagging: b=2"}, tags: "b=2", meta: "old"},
		{headers: []string{"X-Amz-Tagging-Directive: REPLACE"}, meta: "old"},
		{
			headers: []string{"X-Amz-Tagging-Directive: REPLACE", "X-Amz-Tagging: b=2", "X-Amz-Meta-M: new",
				"X-Amz-Metadata-Directive: REPLACE"},
			tags: "b=2",
			meta: "new",
		},
	} {
		w := newWorld(t)
		w.put("a", "x", object.Header{Name: object.HeaderTagging, Value: "a=1"},
			object.Header{Name: "x-amz-meta-m", Value: "old"})
		w.must(200, ask{
			method:  "PUT",
			target:  "/bucket/b",
			headers: append([]string{"X-Amz-Copy-Source: bucket/a"}, tt.headers...),
		})
		headers := w.head("b").Headers
		if got := w.tags("b"); got != tt.tags ||
			!slices.Contains(headers, object.Header{Name: "x-amz-meta-m", Value: tt.meta}) {
			t.Errorf("%q: %q, %v", tt.headers, got, headers)
		}
	}
	w := newWorld(t)
	w.put("a", "x")
	w.refused(400, "InvalidArgument", ask{
		method:  "PUT",
		target:  "/bucket/b",
		headers: []string{"X-Amz-Copy-Source: bucket/a", "X-Amz-Tagging-Directive: MERGE"},
	})
	w.must(200, ask{
		method: "PUT",
		target: "/bucket/a",
		headers: []string{"X-Amz-Copy-Source: bucket/a",
			"X-Amz-Tagging-Directive: REPLACE", "X-Amz-Tagging: b=2"},
	})
	if got := w.tags("a"); got != "b=2" {
		t.Errorf("copied to itself: %q", got)
	}
}

// TestTagsOfNewObjects checks that uploads and forms store their tags.
func TestTagsOfNewObjects(t *testing.T) {
	w := newWorld(t)
	part, complete := w.beginUpload("X-Amz-Tagging: a=1")
	w.must(200, part)
	w.must(200, complete)
	if got := w.tags("k"); got != "a=1" {
		t.Errorf("upload with %q", got)
	}
	fields := []string{"key=up/a", "tagging=" + strings.ReplaceAll(taggingXML("a", "1"), "><", ">\n<")}
	if resp := w.serve(w.form(formAsk{fields: fields, file: "x"})); resp.StatusCode != 204 {
		t.Fatal(resp.StatusCode, text(resp))
	}
	if got := w.tags("up/a"); got != "a=1" {
		t.Errorf("form with %q", got)
	}
}

// TestPolicyOnTags checks policy conditions on existing object tags and on the tags in a request.
func TestPolicyOnTags(t *testing.T) {
	w := newWorld(t)
	w.put("open", "x", object.Header{Name: object.HeaderTagging, Value: "public=yes"})
	w.put("shut", "x", object.Header{Name: object.HeaderTagging, Value: "public=no"})
	w.put("plain", "x")
	when := func(actions, condition string) string {
		return `{"Effect":"Allow","Principal":{"AWS":"` + guestKey + `"},"Action":` + actions +
			`,"Resource":"arn:aws:s3:::bucket/*","Condition":{"StringEquals":{` + condition + `}}}`
	}
	w.setPolicy(when(`["s3:GetObject","s3:GetObjectTagging"]`, `"s3:ExistingObjectTag/public":"yes"`),
		when(`["s3:PutObject","s3:PutObjectTagging"]`, `"s3:RequestObjectTag/team":"a"`))
	guest := func(method, target, body string, headers ...string) ask {
		return ask{method: method, target: target, body: body, headers: headers, key: guestKey}
	}
	resp, _ := w.must(200, guest("GET", "/bucket/open", ""))
	if n := resp.Header.Get("X-Amz-Tagging-Count"); n != "1" {
		t.Errorf("count %q", n)
	}
	w.must(200, guest("GET", "/bucket/open?tagging", ""))
	w.refused(403, "AccessDenied", guest("GET", "/bucket/missing?versionId=x", ""))
	for _, key := range []string{"shut", "plain", "missing"} {
		w.refused(403, "AccessDenied", guest("GET", "/bucket/"+key, ""))
		w.refused(403, "AccessDenied", guest("GET", "/bucket/"+key+"?tagging", ""))
	}
	w.must(200, guest("PUT", "/bucket/new", "x", "X-Amz-Tagging: team=a"))
	w.refused(403, "AccessDenied", guest("PUT", "/bucket/new", "x", "X-Amz-Tagging: team=b"))
	w.refused(403, "AccessDenied", guest("PUT", "/bucket/new", "x"))
	w.must(200, guest("PUT", "/bucket/plain?tagging", taggingXML("team", "a")))
	w.refused(403, "AccessDenied", guest("PUT", "/bucket/plain?tagging", taggingXML("team", "b"),
		"X-Amz-Tagging: team=a")) // the document counts
	copied := []string{"X-Amz-Copy-Source: bucket/open", "X-Amz-Tagging: team=a"}
	w.refused(403, "AccessDenied", guest("PUT", "/bucket/new", "", copied...)) // they do not count
	w.must(200, guest("PUT", "/bucket/new", "", append(copied, "X-Amz-Tagging-Directive: REPLACE")...))

	// The object is replaced after its tags were judged.
	w.objects.afterHead = func() { w.put("open", "x", object.Header{Name: object.HeaderTagging, Value: "public=no"}) }
	w.refused(403, "AccessDenied", guest("GET", "/bucket/open", ""))
}

// TestTagsOfVersions checks that deleting a version is authorized against that version's tags, not the
// current version's.
func TestTagsOfVersions(t *testing.T) {
	w := newWorld(t)
	w.enableVersioning()
	older := w.put("a", "x").VersionName
	old := w.put("a", "x", object.Header{Name: object.HeaderTagging, Value: "keep=yes"}).VersionName
	w.put("a", "x")
	rule := `"Principal":{"AWS":"` + guestKey + `"},"Action":"s3:DeleteObjectVersion",` +
		`"Resource":"arn:aws:s3:::bucket/*"`
	w.setPolicy(`{"Effect":"Allow",`+rule+`}`,
		`{"Effect":"Deny",`+rule+`,"Condition":{"StringEquals":{"s3:ExistingObjectTag/keep":"yes"}}}`)
	_, body := w.must(200, ask{
		method: "POST",
		target: "/bucket?delete",
		key:    guestKey,
		body: "<Delete><Object><Key>a</Key><VersionId>" + old + "</VersionId></Object>" +
			"<Object><Key>a</Key><VersionId>" + older + "</VersionId></Object></Delete>",
	})
	if n := strings.Count(body, "AccessDenied"); n != 1 {
		t.Errorf("%d versions were refused, want 1: %s", n, body)
	}
}

//fuzz:strangers
func FuzzTaggingXML(f *testing.F) {
	f.Add([]byte(taggingXML("a", "1", "b", "")))
	f.Fuzz(func(t *testing.T, b []byte) {
		tags, err := s3xml.ParseTagging(b, tagging.ObjectMax)
		if err != nil {
			if f := s3err.From(err, true); f.Status >= 500 || len(f.ClientMessage()) > 9000 {
				t.Fatalf("%q: %v", b, err)
			}
			return
		}
		var d s3xml.Writer
		d.OpenRoot("Tagging")
		d.WriteTagging(tags)
		d.Close("Tagging")
		if again, err := s3xml.ParseTagging(d.Buf, tagging.ObjectMax); err != nil || !slices.Equal(tags, again) {
			t.Fatalf("%q came back as %q, %v", tags, again, err)
		}
	})
}

// While an import is running, no kind of request deletes an object that the import would bring back.
func TestRunningImportRefusesDeletions(t *testing.T) {
	w := newWorld(t)
	setState := func(state string) {
		w.withBucket(func(ctx context.Context, b bucket.Bucket) error {
			return w.host.Node.Buckets().SetTags(ctx, b, tagging.Set{{Key: importstate.TagPrefix + "1", Value: state}})
		})
	}
	w.put("a", "text")
	w.put("b", "text")
	const list = "<Delete><Object><Key>a</Key></Object></Delete>"
	sum := md5.Sum([]byte(list))
	batch := ask{
		method:  "POST",
		target:  "/bucket?delete",
		body:    list,
		headers: []string{"Content-MD5: " + base64.StdEncoding.EncodeToString(sum[:])},
	}
	move := ask{
		method:  "PUT",
		target:  "/bucket/c",
		headers: []string{"X-Amz-Copy-Source: bucket/b", "X-Amz-Metadata-Directive: MOVE"},
	}

	setState(importstate.Running)
	if _, body := w.must(200, batch); !strings.Contains(body, "<Code>InvalidBucketState</Code>") {
		t.Errorf("DeleteObjects: %s", body)
	}
	w.refused(409, "InvalidBucketState", move)
	if got := w.keys(); !slices.Equal(got, []string{"a", "b"}) {
		t.Errorf("during the import, the bucket has %q", got)
	}

	setState(importstate.Finished)
	w.must(200, batch)
	w.must(200, move)
	if got := w.keys(); !slices.Equal(got, []string{"c"}) {
		t.Errorf("after the import, the bucket has %q", got)
	}
}
