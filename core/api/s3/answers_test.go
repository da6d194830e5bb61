package s3_test

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"granary/core/api/s3/internal/s3xml"
	"granary/core/lib/golden"
	"granary/core/s3/auth"
	"granary/core/store/object"
)

// transcript writes what was asked and answered: status, headers in order, body.
type transcript struct {
	w       *world
	b       strings.Builder
	uploads []string // IDs, in the order of creation
}

// comment adds a line of prose.
func (t *transcript) comment(text string) { fmt.Fprintf(&t.b, "# %s\n\n", text) }

// createUpload starts a multipart upload, and returns its ID.
func (t *transcript) createUpload(target string, headers ...string) string {
	body := t.ask(ask{method: "POST", target: target + "?uploads", headers: headers})
	t.uploads = append(t.uploads, uploadElement.FindStringSubmatch(body)[1])
	return t.uploads[len(t.uploads)-1]
}

// String returns the transcript, with serial numbers in place of the random upload IDs.
func (t *transcript) String() string {
	all := t.b.String()
	for i, id := range t.uploads {
		all = strings.ReplaceAll(all, id, object.UploadID{15: byte(i + 1)}.String())
	}
	return all
}

// ask sends a request, writes it down, and returns the body of the response.
func (t *transcript) ask(a ask) string {
	fmt.Fprintf(&t.b, "> %s %s\n", a.method, a.target)
	for _, h := range a.headers {
		fmt.Fprintf(&t.b, "> %s\n", h)
	}
	if len(a.body) > 0 && len(a.body) < 1000 {
		fmt.Fprintf(&t.b, "> | %s\n", a.body)
	}
	resp := t.w.do(a)
	fmt.Fprintf(&t.b, "%d\n", resp.StatusCode)
	var names []string
	for name := range resp.Header {
		if name != "Server" && name != "X-Amz-Id-2" && name != "X-Amz-Request-Id" {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	for _, name := range names {
		fmt.Fprintf(&t.b, "%s: %s\n", name, strings.Join(resp.Header[name], " / "))
	}
	body := text(resp)
	if strings.HasPrefix(body, s3xml.Declaration) {
		body = strings.TrimPrefix(strings.ReplaceAll(body, "><", ">\n<"), s3xml.Declaration)
		body = emptyElement.ReplaceAllString(body, "<$1></")
	}
	if body != "" {
		fmt.Fprintf(&t.b, "\n%s\n", body)
	}
	t.b.WriteString("\n")
	return body
}

var emptyElement = regexp.MustCompile(`<(\w+)>\n</`)

// TestAnswers compares every kind of response, byte for byte, with testdata/answers.txt.
func TestAnswers(t *testing.T) {
	w := newWorld(t)
	s := &transcript{w: w}
	for _, chapter := range []func(*transcript){
		answersBuckets, answersObjects, answersReads, answersLists, answersCopies, answersUploads,
		answersCORS, answersWebsite, answersTags, answersLifecycle, answersErrors,
	} {
		chapter(s)
	}
	golden.Check(t, "testdata/answers.txt", s.String())
}

func answersBuckets(s *transcript) {
	s.comment("Buckets.")
	s.ask(ask{method: "PUT", target: "/other"})
	s.ask(ask{method: "PUT", target: "/other"})
	s.ask(ask{
		method: "PUT",
		target: "/else",
		body: `<CreateBucketConfiguration xmlns="` + s3xml.Namespace +
			`"><LocationConstraint>mars-1</LocationConstraint></CreateBucketConfiguration>`,
	})
	s.ask(ask{method: "GET", target: "/"})
	s.ask(ask{method: "GET", target: "/?max-buckets=1&prefix=b&continuation-token=a"})
	s.ask(ask{method: "HEAD", target: "/bucket"})
	s.ask(ask{method: "GET", target: "/bucket?location"})
	s.ask(ask{method: "DELETE", target: "/other"})
	s.ask(ask{method: "HEAD", target: "/other"})
}

func answersObjects(s *transcript) {
	s.comment("Objects.")
	s.ask(ask{method: "PUT", target: "/bucket/plain", body: "hello"})
	s.ask(ask{
		method: "PUT",
		target: "/bucket/rich%20%26%20co",
		body:   "hello",
		headers: []string{
			"Content-Type: text/plain", "Cache-Control: max-age=3", "Content-Encoding: aws-chunked,gzip",
			"Content-Disposition: attachment", "Content-Language: de", "Expires: Thu, 01 Jan 2032 00:00:00 GMT",
			"X-Amz-Meta-Color: red", "X-Amz-Meta-Color: green", "X-Amz-Meta-A: b",
			"X-Amz-Storage-Class: STANDARD",
			"X-Amz-Acl: private", "X-Amz-Checksum-Crc32c: " + checksum(auth.CRC32C, "hello")},
	})
	s.ask(ask{
		method:  "HEAD",
		target:  "/bucket/rich%20%26%20co",
		headers: []string{"X-Amz-Checksum-Mode: ENABLED"},
	})
	s.ask(ask{
		method: "GET",
		target: "/bucket/rich%20%26%20co?response-content-type=a/b&response-expires=never",
	})
	s.ask(ask{method: "DELETE", target: "/bucket/plain"})
	s.ask(ask{method: "DELETE", target: "/bucket/plain"})
	s.ask(ask{method: "GET", target: "/bucket/plain"})
	s.ask(ask{method: "HEAD", target: "/bucket/plain"})
	s.w.put("a", "1")
	s.w.put("b<&>", "2")
	s.ask(ask{
		method: "POST",
		target: "/bucket?delete",
		body: "<Delete><Object><Key>a</Key></Object>" +
			"<Object><Key>b&lt;&amp;&gt;</Key></Object><Object><Key>" + strings.Repeat("k", 1025) +
			"</Key></Object></Delete>",
	})
	s.ask(ask{
		method: "POST",
		target: "/bucket?delete",
		body:   "<Delete><Quiet>true</Quiet><Object><Key>a</Key></Object></Delete>",
	})
}

func checksum(a auth.Algorithm, data string) string { return checksumOf(a, data).String() }

func checksumOf(a auth.Algorithm, data string) auth.Checksum {
	h := auth.NewHasher(auth.HasherOptions{Algorithm: a})
	h.Write([]byte(data))
	return h.Sums().Checksum
}

func answersReads(s *transcript) {
	s.comment("Ranges and conditions.")
	s.w.put("digits", "0123456789")
	for _, h := range []string{"Range: bytes=2-4", "Range: bytes=-3", "Range: bytes=10-",
		"Range: bytes=0-1,3-4",
		`If-None-Match: "` + md5Of("0123456789") + `"`, `If-Match: "other"`} {
		s.ask(ask{method: "GET", target: "/bucket/digits", headers: []string{h}})
	}
	s.ask(ask{method: "HEAD", target: "/bucket/digits", headers: []string{"Range: bytes=1-"}})
	s.ask(ask{method: "GET", target: "/bucket/digits?partNumber=1"})
	s.ask(ask{method: "GET", target: "/bucket/digits?partNumber=2"})
}

func answersLists(s *transcript) {
	s.comment("Listings.")
	for _, k := range []string{"dir/1", "dir/2", "dir2/ü &", "z"} {
		s.w.put(k, k)
	}
	s.ask(ask{method: "GET", target: "/bucket?delimiter=/&max-keys=3"})
	s.ask(ask{method: "GET", target: "/bucket?delimiter=/&max-keys=2&marker=dir/"})
	s.ask(ask{method: "GET", target: "/bucket?list-type=2&prefix=dir2/&encoding-type=url&fetch-owner=true"})
	s.ask(ask{method: "GET", target: "/bucket?list-type=2&max-keys=1&start-after=dir/1"})
	s.ask(ask{
		method: "GET",
		target: "/bucket?list-type=2&max-keys=1&continuation-token=AQFkaXIvMg&delimiter=%20",
	})
	s.ask(ask{method: "GET", target: "/bucket?list-type=2&max-keys=0"})
	s.ask(ask{method: "GET", target: "/bucket?list-type=2&continuation-token=x"})
}

func answersCopies(s *transcript) {
	s.comment("Copies.")
	s.ask(ask{
		method:  "PUT",
		target:  "/bucket/copy",
		headers: []string{"X-Amz-Copy-Source: /bucket/dir2%2F%C3%BC%20&"},
	})
	s.ask(ask{
		method: "PUT",
		target: "/bucket/copy",
		headers: []string{"X-Amz-Copy-Source: bucket/copy",
			"X-Amz-Metadata-Directive: REPLACE", "X-Amz-Meta-New: yes", "X-Amz-Checksum-Algorithm: SHA256"},
	})
	s.ask(ask{method: "HEAD", target: "/bucket/copy", headers: []string{"X-Amz-Checksum-Mode: enabled"}})
	s.ask(ask{method: "PUT", target: "/bucket/copy", headers: []string{"X-Amz-Copy-Source: bucket/copy"}})
	s.ask(ask{method: "PUT", target: "/bucket/copy", headers: []string{"X-Amz-Copy-Source: bucket/absent"}})
}

func answersUploads(s *transcript) {
	s.comment("Multipart.")
	u := "/bucket/big?uploadId=" + s.createUpload("/bucket/big", "Content-Type: a/b",
		"X-Amz-Checksum-Algorithm: CRC64NVME")
	first, second := strings.Repeat("x", object.PartSizeMin), "the end"
	sum := func(data string) []string {
		return []string{"X-Amz-Checksum-Crc64nvme: " + checksum(auth.CRC64NVME, data)}
	}
	s.ask(ask{method: "PUT", target: u + "&partNumber=1", body: first, headers: sum(first)})
	s.ask(ask{method: "PUT", target: u + "&partNumber=2", body: second, headers: sum(second)})
	s.ask(ask{
		method: "PUT",
		target: u + "&partNumber=3",
		headers: []string{"X-Amz-Copy-Source: bucket/digits",
			"X-Amz-Copy-Source-Range: bytes=2-5"},
	})
	s.ask(ask{method: "GET", target: u + "&max-parts=2"})
	s.ask(ask{method: "GET", target: u + "&max-parts=2&part-number-marker=2"})
	other := s.createUpload("/bucket/dir/x")
	s.ask(ask{method: "GET", target: "/bucket?uploads&delimiter=/&max-uploads=1"})
	s.ask(ask{method: "GET", target: "/bucket?uploads&delimiter=/&key-marker=big&encoding-type=url"})
	s.ask(ask{method: "DELETE", target: "/bucket/dir/x?uploadId=" + other})
	part := func(n int, data string) string {
		return fmt.Sprintf(`<Part><PartNumber>%d</PartNumber><ETag>"%s"</ETag></Part>`, n, md5Of(data))
	}
	complete := func(parts string, headers ...string) {
		s.ask(ask{
			method:  "POST",
			target:  u,
			headers: headers,
			body: `<CompleteMultipartUpload xmlns="` + s3xml.Namespace +
				`">` + parts + "</CompleteMultipartUpload>",
		})
	}
	complete(part(1, first) + part(2, second) + part(3, "2345"))
	complete(part(3, "2345") + part(1, first))
	complete(part(1, first)+part(3, "2345"), "X-Amz-Checksum-Crc64nvme: "+checksum(auth.CRC64NVME, first))
	complete(part(1, first)+part(3, "2345"), "X-Amz-Mp-Object-Size: 5242884",
		"X-Amz-Checksum-Type: FULL_OBJECT",
		"X-Amz-Checksum-Crc64nvme: "+checksum(auth.CRC64NVME, first+"2345"))
	s.ask(ask{method: "GET", target: "/bucket/big?partNumber=2"})
	s.ask(ask{method: "GET", target: "/bucket/big?partNumber=3"})
	s.ask(ask{method: "HEAD", target: "/bucket/big?partNumber=1"})
	s.ask(ask{method: "GET", target: u})
}

func answersCORS(s *transcript) {
	s.comment("Pages of other origins.")
	s.ask(ask{
		method: "PUT",
		target: "/bucket?cors",
		body: `<CORSConfiguration xmlns="` + s3xml.Namespace +
			`">` + corsXML("https://*.example", "GET</AllowedMethod>\n<AllowedMethod>PUT", "<ID>1</ID>"+
			"<AllowedHeader>*</AllowedHeader><ExposeHeader>ETag</ExposeHeader>"+
			"<MaxAgeSeconds>60</MaxAgeSeconds>") +
			corsXML("*", "HEAD", "") + "</CORSConfiguration>",
	})
	s.ask(ask{method: "GET", target: "/bucket?cors"})
	page := preflight("/bucket/new?partNumber=1&uploadId=x")
	page.headers[1] = "Access-Control-Request-Method: PUT"
	page.headers = append(page.headers, "Access-Control-Request-Headers: authorization,x-amz-date")
	s.ask(page)
	page.headers[0] = "Origin: https://b.example.org"
	s.ask(page)
	s.w.put("new", "1")
	s.ask(ask{method: "GET", target: "/bucket/new", headers: []string{"Origin: https://a.example"}})
	s.ask(ask{method: "HEAD", target: "/bucket/new", headers: []string{"Origin: https://b.example.org"}})
	s.ask(ask{
		method: "HEAD",
		target: "/bucket/new",
		headers: []string{"Origin: https://a.example",
			"Access-Control-Request-Method: PUT"},
	})
	s.ask(ask{method: "GET", target: "/bucket/new"})
	s.ask(ask{method: "GET", target: "/bucket/new", key: "-", headers: []string{"Origin: https://a.example"}})
	s.ask(ask{method: "GET", target: "/bucket?analytics", headers: []string{"Origin: https://a.example"}})
	s.ask(ask{method: "DELETE", target: "/bucket?cors"})
	s.ask(ask{method: "GET", target: "/bucket/new", headers: []string{"Origin: https://a.example"}})
}

func answersErrors(s *transcript) {
	s.comment("Errors.")
	s.ask(ask{method: "GET", target: "/bucket/a", key: "-"})
	s.ask(ask{method: "GET", target: "/nowhere/a"})
	s.ask(ask{method: "GET", target: "/bucket?session"})
	s.ask(ask{method: "PUT", target: "/bucket/a", headers: []string{"If-None-Match: *"}})
	s.ask(ask{method: "PUT", target: "/bucket/a", headers: []string{"X-Amz-Server-Side-Encryption: AES256"}})
	s.ask(ask{method: "PUT", target: "/bucket/a", headers: []string{"X-Amz-Storage-Class: GLACIER"}})
	s.ask(ask{method: "PUT", target: "/bucket/a?partNumber=1"})
	s.ask(ask{method: "PATCH", target: "/bucket/a"})
	s.w.ready = errNotReady
	s.ask(ask{method: "GET", target: "/bucket/a"})
	s.w.ready = nil
}

var errNotReady = errors.New("2 more nodes needed")
