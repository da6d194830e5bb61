package daemon

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"granary/core/api/audit"
)

// TestAudit checks that the audit log has a line for each request, and identifies the client with a wrong
// signature.
func TestAudit(t *testing.T) {
	opts := options(t.TempDir())
	opts.Config.Audit.File = filepath.Join(t.TempDir(), "audit")
	d := start(t, opts)
	id := d.DevCredentials().KeyID
	put := func(c *minio.Client) error {
		_, err := c.PutObject(t.Context(), DevBucket, "a b", strings.NewReader("12345"), 5,
			minio.PutObjectOptions{DisableContentSha256: true})
		return err
	}
	if err := put(s3Client(t, d)); err != nil {
		t.Fatal(err)
	}
	thief, err := minio.New(strings.TrimPrefix(d.S3URL(), "http://"), &minio.Options{
		Creds:  credentials.NewStaticV4(id, "guessed", ""),
		Region: "us-east-1",
	})
	if err != nil {
		t.Fatal(err)
	}
	if put(thief) == nil {
		t.Error("a wrong secret was accepted")
	}
	resp, err := overSocket(d).Post("http://admin/v1/nodes", "application/json", http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if err := d.StopWithShortTimeout(); err != nil {
		t.Fatal(err)
	}

	raw, err := os.ReadFile(opts.Config.Audit.File)
	if err != nil {
		t.Fatal(err)
	}
	var got []audit.Entry
	for line := range bytes.Lines(raw) {
		var e audit.Entry
		if err := json.Unmarshal(line, &e); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		if e.API == "s3" && !strings.HasPrefix(e.From, "127.0.0.1:") {
			t.Errorf("from %q", e.From)
		}
		if e.API == "s3" && len(e.RequestID) != 16 {
			t.Errorf("request ID %q", e.RequestID)
		}
		e.From = ""
		e.Sent = 0
		e.RequestID = ""
		e.DurationMillis = 0
		got = append(got, e)
	}
	want := []audit.Entry{
		{
			API:       "s3",
			Key:       id,
			Verified:  true,
			Operation: "PutObject",
			Bucket:    DevBucket,
			Object:    "a b",
			Status:    200,
			Received:  5,
		},
		{
			API:       "s3",
			Key:       id,
			Operation: "PutObject",
			Bucket:    DevBucket,
			Object:    "a b",
			Status:    403,
			Error:     "SignatureDoesNotMatch",
		},
		{
			API:       "admin",
			Verified:  true,
			Operation: "POST /v1/nodes",
			Status:    resp.StatusCode,
			Error:     "dev_store",
		},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got)\n%s", diff)
	}
}

// TestFail2banFilter checks that the filter in the guide matches wrong credentials, and nothing that an ordinary
// visitor of the sign-in page sends.
func TestFail2banFilter(t *testing.T) {
	opts := options(t.TempDir())
	opts.Config.Audit.File = filepath.Join(t.TempDir(), "audit")
	opts.Config.Admin.Listen = "127.0.0.1:0"
	d := start(t, opts)

	for _, path := range []string{"/v1/login", "/v1/status"} { // only the second needs a token
		get(t, http.DefaultClient, "http://"+d.AdminAddr()+path)
	}
	for _, secret := range []string{d.DevCredentials().Secret, "guessed"} {
		c, err := minio.New(strings.TrimPrefix(d.S3URL(), "http://"), &minio.Options{
			Creds:  credentials.NewStaticV4(d.DevCredentials().KeyID, secret, ""),
			Region: "us-east-1",
		})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.ListBuckets(t.Context()); (err != nil) != (secret == "guessed") {
			t.Fatalf("ListBuckets: %v", err)
		}
	}
	if err := d.StopWithShortTimeout(); err != nil {
		t.Fatal(err)
	}

	raw, err := os.ReadFile(opts.Config.Audit.File)
	if err != nil {
		t.Fatal(err)
	}
	filter := readFail2banFilter(t)
	var matched []string
	for line := range bytes.Lines(raw) {
		var e audit.Entry
		if err := json.Unmarshal(line, &e); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		if filter.Match(line) {
			matched = append(matched, fmt.Sprint(e.Operation, " ", e.Status))
		}
	}
	slices.Sort(matched)
	if diff := cmp.Diff([]string{"GET /v1/status 401", "ListBuckets 403"}, matched); diff != "" {
		t.Errorf("matched requests (-want +got)\n%s", diff)
	}
}

// readFail2banFilter returns the guide's expressions as one, with the loopback address for <HOST>.
func readFail2banFilter(t *testing.T) *regexp.Regexp {
	t.Helper()
	page, err := os.ReadFile("../../../docs/how-to/monitoring.md")
	_, rest, found := strings.Cut(string(page), "failregex = ")
	if !found {
		t.Fatalf("the guide has no filter: %v", err)
	}
	block, _, _ := strings.Cut(rest, "```")
	alternatives := strings.Join(strings.Fields(block), "|")
	return regexp.MustCompile(strings.ReplaceAll(alternatives, "<HOST>", `127\.0\.0\.1`))
}
