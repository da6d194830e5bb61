package s3_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"granary/core/service/quota"
	"granary/core/store/object"
)

// fakeQuotas records what is asked for.
type fakeQuotas struct {
	asked  []string
	ended  int
	refuse error
}

func (q *fakeQuotas) Admit(_ context.Context, w quota.WriteRequest) (func(), error) {
	q.asked = append(q.asked, fmt.Sprintf("%s/%s %d objects %d bytes", w.Bucket.Name, w.Replaces,
		w.Size.Objects, w.Size.Bytes))
	return func() { q.ended++ }, q.refuse
}

// TestWritesCheckQuotas checks that every operation that stores data reports its replaced key and size to the
// quotas, and stores nothing if denied. Other operations do not check quotas.
func TestWritesCheckQuotas(t *testing.T) {
	w, q := newWorld(t), &fakeQuotas{}
	w.config.Quotas = q
	w.restart()
	w.put("a", "hello")
	begin := func() string {
		_, doc := w.must(200, ask{method: "POST", target: "/bucket/m?uploads"})
		_, id, _ := strings.Cut(doc, "<UploadId>")
		id, _, _ = strings.Cut(id, "</UploadId>")
		return "/bucket/m?uploadId=" + id
	}
	up := begin()
	list := `<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>"` + md5Of("hello") +
		`"</ETag></Part></CompleteMultipartUpload>`
	const row = 257 // the charge for a row with a key of one byte
	source := []string{"X-Amz-Copy-Source: bucket/a"}
	for _, c := range []struct {
		what string
		do   func() *http.Request
		want string // empty: it does not ask
	}{
		{
			what: "object",
			do: func() *http.Request {
				return w.request(ask{method: "PUT", target: "/bucket/b", body: "hello"})
			},
			want: fmt.Sprintf("bucket/b 1 objects %d bytes", row+5),
		},
		{
			what: "copy",
			do: func() *http.Request {
				return w.request(ask{method: "PUT", target: "/bucket/c", headers: source})
			},
			want: fmt.Sprintf("bucket/c 1 objects %d bytes", row+5),
		},
		{
			what: "part",
			do: func() *http.Request {
				return w.request(ask{method: "PUT", target: up + "&partNumber=1", body: "hello"})
			},
			want: fmt.Sprintf("bucket/ 0 objects %d bytes", row+5),
		},
		{
			what: "copied part",
			do: func() *http.Request {
				return w.request(ask{
					method:  "PUT",
					target:  up + "&partNumber=2",
					headers: append(source, "X-Amz-Copy-Source-Range: bytes=1-3"),
				})
			},
			want: fmt.Sprintf("bucket/ 0 objects %d bytes", row+3),
		},
		{
			what: "upload",
			do: func() *http.Request {
				return w.request(ask{method: "POST", target: "/bucket/n?uploads"})
			},
			want: fmt.Sprintf("bucket/ 0 objects %d bytes", row),
		},
		{
			what: "completion",
			do: func() *http.Request {
				return w.request(ask{method: "POST", target: up, body: list})
			},
			want: "bucket/m 1 objects 0 bytes",
		},
		{
			what: "form without a length",
			do: func() *http.Request {
				r := w.form(formAsk{file: "hello", fields: []string{"key=up/a"}})
				r.ContentLength = -1
				return r
			},
			want: fmt.Sprintf("bucket/up/a 1 objects %d bytes", int64(object.PutMax)+row+3),
		},
		{
			what: "form with the greatest length",
			do: func() *http.Request {
				r := w.form(formAsk{file: "hello", fields: []string{"key=up/a"}})
				r.ContentLength = 1<<63 - 1
				return r
			},
			want: fmt.Sprintf("bucket/up/a 1 objects %d bytes", int64(object.PutMax)+row+3),
		},
		{what: "read", do: func() *http.Request { return w.request(ask{method: "GET", target: "/bucket/a"}) }},
		{
			what: "deletion",
			do: func() *http.Request {
				return w.request(ask{method: "DELETE", target: "/bucket/a"})
			},
		},
	} {
		q.refuse = &quota.ExceededError{Subject: "bucket bucket", Unit: "bytes", Quota: 1, Used: 2, Requested: 3}
		for _, refused := range []bool{true, false} {
			if refused && c.want == "" {
				continue
			}
			if !refused {
				q.refuse = nil
			}
			q.asked, q.ended = nil, 0
			r := w.serve(c.do())
			asked := strings.Join(q.asked, ", ")
			if asked != c.want || refused != (r.StatusCode == http.StatusForbidden) ||
				(!refused && (r.StatusCode >= 300 || q.ended != len(q.asked))) {
				t.Errorf("%s, refused: %v: status %d, asked %q, ended %d, want %q", c.what, refused,
					r.StatusCode, asked, q.ended, c.want)
			}
		}
	}
}
