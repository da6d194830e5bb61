package s3_test

import (
	"bytes"
	"encoding/base64"
	"mime/multipart"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"

	"granary/core/s3/auth"
	"granary/core/store/object"
)

// formAsk is a form in the making. Fields are "name=value".
type formAsk struct {
	conditions string // of the policy, besides bucket and key
	fields     []string
	file       string
	v2, anon   bool
	last       string // name of the last field; file unless set
}

// form makes the request, with every field of the form named in its policy.
func (w *world) form(f formAsk) *http.Request {
	conditions := `{"bucket":"bucket"},["starts-with","$key","up/"]` + f.conditions
	for _, field := range f.fields {
		name, _, _ := strings.Cut(field, "=")
		conditions += `,["starts-with","$` + name + `",""]`
	}
	for _, name := range []string{"x-amz-algorithm", "x-amz-credential", "x-amz-date"} {
		if !f.v2 {
			conditions += `,["starts-with","$` + name + `",""]`
		}
	}
	policy := base64.StdEncoding.EncodeToString([]byte(`{"expiration":"` +
		w.env.wall.Add(time.Hour).UTC().Format(time.RFC3339) + `","conditions":[` + conditions + `]}`))
	s := auth.Signer{Key: adminKey, Secret: "admin-secret", Region: region, Service: "s3"}
	signed := s.SignPolicy(policy, w.env.wall)
	switch {
	case f.anon:
		signed = nil
	case f.v2:
		signed = auth.Form{{Name: "policy", Value: policy}, {Name: "AWSAccessKeyId", Value: adminKey},
			{Name: "signature", Value: signer.PostPresignSignatureV2(policy, "admin-secret")}}
	}
	var b bytes.Buffer
	m := multipart.NewWriter(&b)
	for _, field := range signed {
		_ = m.WriteField(field.Name, field.Value)
	}
	for _, field := range f.fields {
		name, value, _ := strings.Cut(field, "=")
		_ = m.WriteField(name, value)
	}
	if f.last == "" {
		f.last = "file"
	}
	part, _ := m.CreateFormFile(f.last, "a ü.txt")
	_, _ = part.Write([]byte(f.file))
	m.Close()
	r := w.request(ask{method: "POST", target: "/bucket", key: "-", body: b.String()})
	r.Header.Set("Content-Type", m.FormDataContentType())
	r.Header.Set("Cache-Control", "max-age=0") // as browsers do
	return r
}

func TestForms(t *testing.T) {
	sum := "x-amz-checksum-crc32=" + checksum(auth.CRC32, "hello")
	for _, c := range []struct {
		name   string
		f      formAsk
		status int
		want   string // a code, a part of the document, or the end of Location
	}{
		{name: "plain", f: formAsk{}, status: 204, want: "/bucket/up/a%20%C3%BC.txt"},
		{name: "version 2", f: formAsk{v2: true}, status: 204},
		{name: "status 200", f: formAsk{fields: []string{"success_action_status=200"}}, status: 200},
		{
			name:   "status 201",
			f:      formAsk{fields: []string{"success_action_status=201"}},
			status: 201,
			want:   "<Key>up/a ü.txt</Key>",
		},
		{
			name:   "redirect",
			f:      formAsk{fields: []string{"success_action_redirect=https://a.example/done?x=1"}},
			status: 303,
			want: "https://a.example/done?x=1&bucket=bucket&key=up%2Fa+%C3%BC.txt&etag=%22" +
				md5Of("hello") + "%22",
		},
		{name: "no address", f: formAsk{fields: []string{"success_action_redirect=javascript:x"}}, status: 204},
		{
			name:   "headers",
			f:      formAsk{fields: []string{"Content-Type=text/x", "x-amz-meta-a=b", sum, "acl=private"}},
			status: 204,
		},
		{name: "class", f: formAsk{fields: []string{"x-amz-storage-class=GLACIER"}}, status: 204},
		{name: "range", f: formAsk{conditions: `,["content-length-range",5,5]`}, status: 204},
		{
			name:   "too small",
			f:      formAsk{conditions: `,["content-length-range",6,9]`},
			status: 400,
			want:   "EntityTooSmall",
		},
		{
			name:   "too large",
			f:      formAsk{conditions: `,["content-length-range",1,4]`},
			status: 400,
			want:   "EntityTooLarge",
		},
		{
			name:   "checksum",
			f:      formAsk{fields: []string{"x-amz-checksum-crc32=AAAAAA=="}},
			status: 400,
			want:   "BadDigest",
		},
		{name: "MD5", f: formAsk{fields: []string{"Content-MD5=" + checksum(auth.MD5, "hello")}}, status: 204},
		{
			name:   "another MD5",
			f:      formAsk{fields: []string{"Content-MD5=" + checksum(auth.MD5, "bye")}},
			status: 400,
			want:   "BadDigest",
		},
		{
			name:   "a copy",
			f:      formAsk{fields: []string{"x-amz-copy-source=bucket/a"}},
			status: 400,
			want:   "InvalidArgument",
		},
		{
			name:   "condition",
			f:      formAsk{conditions: `,["eq","$x-amz-meta-a","b"]`},
			status: 403,
			want:   `<Message>Invalid according to Policy: Policy Condition failed: ["eq", "$x-amz-meta-a", "b"]`,
		},
		{
			name:   "header that is not supported",
			f:      formAsk{fields: []string{"x-amz-server-side-encryption=aws:kms"}},
			status: 501,
			want:   "NotImplemented",
		},
		{
			name:   "a lock where there is none",
			f:      formAsk{fields: []string{"x-amz-object-lock-mode=GOVERNANCE"}},
			status: 400,
			want:   "Bucket is missing Object Lock Configuration",
		},
		{name: "no header", f: formAsk{fields: []string{"x-amz-meta-a=b\nc"}}, status: 400, want: "InvalidArgument"},
		{
			name:   "large field",
			f:      formAsk{fields: []string{"x-ignore-a=" + strings.Repeat("x", formFieldBytesMax)}},
			status: 400,
			want:   "MaxPostPreDataLengthExceededError",
		},
		{
			name:   "many fields",
			f:      formAsk{fields: slices.Repeat([]string{"x-ignore-a="}, formFieldsMax)},
			status: 400,
			want:   "The form has more than",
		},
		{name: "no name", f: formAsk{fields: []string{"=x"}}, status: 400, want: "A part of the form has no name."},
		{name: "no file", f: formAsk{last: "x"}, status: 400, want: "InvalidArgument"},
		{name: "unsigned", f: formAsk{anon: true}, status: 403, want: "AccessDenied"},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t)
			c.f.file, c.f.fields = "hello", append([]string{"key=up/${filename}"}, c.f.fields...)
			resp := w.serve(w.form(c.f))
			got := text(resp)
			if resp.StatusCode != c.status || (errorCode(got) != c.want && !strings.Contains(got, c.want) &&
				!strings.HasSuffix(resp.Header.Get("Location"), c.want)) {
				t.Fatalf("%d %v %s", resp.StatusCode, resp.Header, got)
			}
			o := w.head("up/a ü.txt")
			if (o != nil) != (c.status < 400) || (o != nil && w.content(o.Key) != "hello") {
				t.Errorf("stored: %+v", o)
			}
			if (c.name == "class" && object.StorageClassOf(o.Headers) != "GLACIER") ||
				(c.name == "headers" && len(o.Headers)+len(o.Checksums) != 3) {
				t.Errorf("%+v", o)
			}
		})
	}
}

// TestUnsignedForms checks that an anonymous form can write only where the bucket policy allows public
// writes.
func TestUnsignedForms(t *testing.T) {
	w := newWorld(t)
	w.setPolicy(allowed("Allow", "*", "s3:PutObject", "/up/*"))
	for key, status := range map[string]int{"up/${filename}": 204, "${filename}": 403, "up": 403} {
		resp := w.serve(w.form(formAsk{anon: true, file: "hello", fields: []string{"key=" + key}}))
		if resp.StatusCode != status {
			t.Errorf("%s: %d, want %d: %s", key, resp.StatusCode, status, text(resp))
		}
	}
	if keys := w.keys(); len(keys) != 1 || w.content("up/a ü.txt") != "hello" {
		t.Errorf("stored: %v", keys)
	}
}
