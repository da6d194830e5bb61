package s3_test

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"

	"granary/core/s3/auth"
)

// oneIf returns 1 if the condition holds, and 0 otherwise.
func oneIf(condition bool) int {
	if condition {
		return 1
	}
	return 0
}

// ask is a request in the making. Headers are "Name: value".
type ask struct {
	method, target string
	body           string
	headers        []string
	host           string
	key            string // admin unless set; "-" for none
	chunks         auth.PayloadMode
	trailer        string // "name:value"
	tamper         func(*http.Request)
	noSum          bool // sign as UNSIGNED-PAYLOAD
	wire           io.Reader
	secret         string
}

// request builds the signed request.
func (w *world) request(a ask) *http.Request {
	if a.host == "" {
		a.host = "s3.example.org"
	}
	r := httptest.NewRequest(a.method, "http://"+a.host+"/", nil)
	a.target = strings.Replace(a.target, lastUpload, "uploadId="+w.uploadID.String(), 1)
	r.RequestURI = a.target
	r.Header = http.Header{}
	for _, h := range a.headers {
		name, value, _ := strings.Cut(h, ": ")
		r.Header.Add(name, value)
	}
	wire := w.sign(r, &a)
	r.Body = io.NopCloser(strings.NewReader(wire))
	if a.wire != nil {
		r.Body = io.NopCloser(a.wire)
	}
	if a.tamper != nil {
		a.tamper(r)
	}
	return r
}

func (a ask) build(w *world) *http.Request { return w.request(a) }

// sign signs the request and returns its body as it goes over the wire.
func (w *world) sign(r *http.Request, a *ask) string {
	if a.key == "" {
		a.key = adminKey
	}
	mode, sum := auth.Hashed, sha256.Sum256([]byte(a.body))
	r.ContentLength = int64(len(a.body))
	if a.noSum {
		mode = auth.Unsigned
	}
	if a.chunks.Chunked() {
		mode = a.chunks
		r.Header.Set("X-Amz-Decoded-Content-Length", fmt.Sprint(len(a.body)))
		if a.trailer != "" {
			name, _, _ := strings.Cut(a.trailer, ":")
			r.Header.Set("X-Amz-Trailer", name)
		}
		r.ContentLength = -1
	}
	if a.key == "-" {
		return a.body
	}
	if a.secret == "" {
		a.secret = w.secrets[a.key]
	}
	s := auth.Signer{Key: auth.KeyID(a.key), Secret: auth.Secret(a.secret), Region: w.config.Region, Service: "s3"}
	path, query, _ := strings.Cut(a.target, "?")
	ar := &auth.Request{
		Method:        r.Method,
		Path:          path,
		Query:         query,
		Host:          r.Host,
		Header:        r.Header,
		ContentLength: r.ContentLength,
	}
	chunker, err := s.Sign(ar, w.env.wall, auth.PayloadHash(mode, sum))
	if err != nil {
		w.t.Fatal(err)
	}
	if !a.chunks.Chunked() {
		return a.body
	}
	var wire []byte
	for rest := a.body; rest != ""; {
		n := min(len(rest), 8192)
		wire = chunker.AppendChunk(wire, []byte(rest[:n]))
		rest = rest[n:]
	}
	var fields []auth.TrailerField
	if a.trailer != "" {
		name, value, _ := strings.Cut(a.trailer, ":")
		fields = []auth.TrailerField{{Name: name, Value: value}}
	}
	return string(chunker.AppendEnd(wire, a.chunks != auth.SignedChunks, fields))
}

// do sends a request. A cut-off answer has the status -1.
func (w *world) do(a ask) *http.Response { return w.serve(w.request(a)) }

func (w *world) serve(r *http.Request) *http.Response {
	w.t.Helper()
	rec, aborted := httptest.NewRecorder(), false
	w.run(func(context.Context) error {
		aborted = w.serveInTask(rec, r)
		return nil
	})
	resp := rec.Result()
	if aborted {
		resp.StatusCode = -1
	}
	return resp
}

// text reads an answer's body.
func text(r *http.Response) string {
	b, _ := io.ReadAll(r.Body)
	return string(b)
}

var codeElement = regexp.MustCompile(`<Code>([^<]*)</Code>`)

// errorCode returns the code of an error document.
func errorCode(body string) string {
	if m := codeElement.FindStringSubmatch(body); m != nil {
		return m[1]
	}
	return ""
}

// must sends a request that has to succeed with a status.
func (w *world) must(status int, a ask) (*http.Response, string) {
	w.t.Helper()
	resp := w.do(a)
	body := text(resp)
	if resp.StatusCode != status {
		w.t.Fatalf("%s %s: status %d, want %d: %s", a.method, a.target, resp.StatusCode, status, body)
	}
	return resp, body
}

// refused sends a request that has to fail with a status and code.
func (w *world) refused(status int, code string, a ask) string {
	w.t.Helper()
	resp := w.do(a)
	body := text(resp)
	if resp.StatusCode != status || errorCode(body) != code {
		w.t.Errorf("%s %s: %d %s, want %d %s: %s", a.method, a.target, resp.StatusCode, errorCode(body),
			status, code, body)
	}
	return body
}

// md5Of returns an ETag.
func md5Of(s string) string {
	h := auth.NewHasher(auth.HasherOptions{})
	h.Write([]byte(s))
	sum := h.Sums().MD5
	return hex.EncodeToString(sum[:])
}
