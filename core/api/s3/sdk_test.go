package s3_test

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/s3"
	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/request"
	"granary/core/s3/auth"
)

// rightAnswers says what the answer to an operation that succeeds holds.
var rightAnswers = map[*operation.Operation]struct {
	status int
	holds  string
}{
	operation.HeadBucket:              {status: 200},
	operation.PutObject:               {status: 200},
	operation.GetObject:               {status: 200}, // what is stored
	operation.HeadObject:              {status: 200},
	operation.ListObjectsV2:           {status: 200, holds: "<Contents><Key>"},
	operation.CopyObject:              {status: 200, holds: "<CopyObjectResult"},
	operation.CreateMultipartUpload:   {status: 200, holds: "<UploadId>"},
	operation.UploadPart:              {status: 200},
	operation.CompleteMultipartUpload: {status: 200, holds: "-1&quot;</ETag>"},
	operation.DeleteObjects:           {status: 200, holds: "<Deleted><Key>"},
	operation.DeleteObject:            {status: 204},
}

// TestSDKs replays the requests of AWS SDKs with new signatures. Each file in testdata/sdk was recorded by
// "bench record", unless it notes that it was derived from the SDK's source.
func TestSDKs(t *testing.T) {
	files, err := filepath.Glob("testdata/sdk/*.txt")
	if err != nil || len(files) < 9 {
		t.Fatal(files, err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			r := &replay{world: newWorld(t)}
			for record := range strings.SplitSeq(string(text), "\n\n") {
				r.send(record)
			}
			for _, id := range []*operation.Operation{operation.PutObject, operation.GetObject, operation.HeadObject,
				operation.ListObjectsV2, operation.CopyObject, operation.CreateMultipartUpload, operation.UploadPart,
				operation.CompleteMultipartUpload, operation.DeleteObjects} {
				if !slices.Contains(r.seen, id) {
					t.Errorf("there is no %s", id.Name)
				}
			}
		})
	}
}

// replay sends records one after the other.
type replay struct {
	*world
	upload string // the id of the last upload
	seen   []*operation.Operation
}

// send sends one record and checks its answer.
func (r *replay) send(record string) {
	r.t.Helper()
	lines := slices.DeleteFunc(strings.Split(strings.Trim(record, "\n"), "\n"),
		func(line string) bool { return strings.HasPrefix(line, "#") })
	if len(lines) == 0 {
		return
	}
	a := parseRecord(lines)
	a.target = strings.Replace(a.target, "uploadId=-", "uploadId="+r.upload, 1)
	if strings.Contains(a.target, "X-Amz-Signature=") {
		r.presign(&a)
	}
	req := r.request(a)
	routed, err := s3.RouteForTest(r.h, httptest.NewRecorder(), req)
	if err != nil {
		r.t.Fatal(lines[0], err)
	}
	want, known := rightAnswers[routed.Op]
	if routed.Op == operation.GetObject || routed.Op == operation.HeadObject {
		want.status, want.holds = r.stored(routed)
	}
	resp := r.serve(req)
	body := text(resp)
	if !known || resp.StatusCode != want.status || !strings.Contains(body, want.holds) {
		r.t.Errorf("%s: %s is answered with %d %s, want %d and %q", lines[0], routed.OpName, resp.StatusCode, body,
			want.status, want.holds)
	}
	if m := uploadElement.FindStringSubmatch(body); m != nil {
		r.upload = m[1]
	}
	r.seen = append(r.seen, routed.Op)
}

// stored returns the right answer to a GetObject or HeadObject.
func (r *replay) stored(routed *request.Request) (status int, holds string) {
	switch {
	case r.head(routed.Key) == nil:
		return 404, ""
	case routed.Op == operation.HeadObject:
		return 200, ""
	case routed.Headers["Range"] != nil:
		return 206, r.content(routed.Key)
	}
	return 200, r.content(routed.Key)
}

var uploadElement = regexp.MustCompile(`<UploadId>(.*)</UploadId>`)

// parseRecord parses a request in the output format of "bench record".
func parseRecord(lines []string) (a ask) {
	a.method, a.target, _ = strings.Cut(lines[0], " ")
	var body []string
	for _, line := range lines[1:] {
		switch {
		case strings.HasPrefix(line, "| "):
			body = append(body, line[2:])
		case strings.HasPrefix(line, "~ "):
			a.trailer = line[2:]
		case strings.HasSuffix(line, ": UNSIGNED-PAYLOAD"):
			a.noSum = true
		case strings.HasSuffix(line, ": STREAMING-UNSIGNED-PAYLOAD-TRAILER"):
			a.chunks = auth.UnsignedTrailer
		case strings.HasSuffix(line, ": STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER"):
			a.chunks = auth.SignedChunksTrailer
		case strings.HasSuffix(line, ": STREAMING-AWS4-HMAC-SHA256-PAYLOAD"):
			a.chunks = auth.SignedChunks
		default:
			a.headers = append(a.headers, line)
		}
	}
	a.body = strings.Join(body, "\n")
	return a
}

var signatureParams = regexp.MustCompile(
	`&?X-Amz-(Algorithm|Credential|Date|Expires|Signature|SignedHeaders)=[^&]*`)

// presign signs a record's URL, with the headers that it was signed with.
func (r *replay) presign(a *ask) {
	path, query, _ := strings.Cut(a.target, "?")
	_, signed, _ := strings.Cut(query, "X-Amz-SignedHeaders=")
	signed, _, _ = strings.Cut(signed, "&")
	header := http.Header{}
	for _, h := range a.headers {
		name, value, _ := strings.Cut(h, ": ")
		if slices.Contains(strings.Split(signed, "%3B"), strings.ToLower(name)) {
			header.Set(name, value)
		}
	}
	s := auth.Signer{Key: adminKey, Secret: "admin-secret", Region: region, Service: "s3"}
	query = strings.TrimPrefix(signatureParams.ReplaceAllString(query, ""), "&")
	query, err := s.Presign(&auth.Request{
		Method: a.method,
		Path:   path,
		Query:  query,
		Header: header,
		Host:   "s3.example.org",
	}, r.env.wall, time.Hour)
	if err != nil {
		r.t.Fatal(err)
	}
	a.target, a.key = path+"?"+query, "-"
}
