package importer

import (
	"crypto/md5"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"granary/core/rt"
	s3client "granary/core/s3/client"
	"granary/prod/internal/system/sched"
)

// listKeys lists keys, some of them several times.
func listKeys(keys string) iter.Seq2[s3client.Version, error] {
	return func(yield func(s3client.Version, error) bool) {
		for key := range strings.FieldsSeq(keys) {
			if !yield(s3client.Version{Key: key}, nil) {
				return
			}
		}
	}
}

// TestMerge checks that each key of either side is yielded once with its versions, and that an unsorted
// listing is rejected.
func TestMerge(t *testing.T) {
	for _, tt := range [][3]string{
		{"a b b d", "b c d d e", "a1-0 b2-1 c0-1 d1-2 e0-1"},
		{"", "", ""},
		{"a", "", "a1-0"},
		{"", "a", "a0-1"},
		{"b a", "c", `"a" is listed after "b": the store does not list keys in order`},
	} {
		var got []string
		for p, err := range mergeListings(groupByKey(listKeys(tt[0])), groupByKey(listKeys(tt[1]))) {
			if err != nil {
				got = []string{err.Error()}
				break
			}
			got = append(got, p.key+string(rune('0'+len(p.from)))+"-"+string(rune('0'+len(p.to))))
		}
		if text := strings.Join(got, " "); text != tt[2] {
			t.Errorf("%q and %q: %s, want %s", tt[0], tt[1], text, tt[2])
		}
	}
}

// TestFolder checks that all entries are listed, and that a symbolic link to a directory fails by itself.
func TestFolder(t *testing.T) {
	root := t.TempDir()
	for _, name := range []string{"a/x", "a-b", "a.b", "a0", "b/c/d"} {
		name = filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	source := &DirectorySource{Root: root}
	list := func() (keys string, err error) {
		for v, err := range sortListing(source.ListObjects(t.Context(), false), sortRunMax) {
			if err != nil {
				return keys, err
			}
			keys += v.Key + " "
		}
		return keys, nil
	}
	if keys, err := list(); keys != "a-b a.b a/x a0 b/c/d " || err != nil {
		t.Errorf("%s, %v", keys, err)
	}
	if err := os.Symlink(root, filepath.Join(root, "link")); err != nil {
		t.Fatal(err)
	}
	if keys, err := list(); !strings.HasSuffix(keys, "b/c/d link ") || err != nil {
		t.Errorf("with a link: %s, %v", keys, err)
	}
	if _, err := source.Current(t.Context(), "link"); !IsPermanentError(err) {
		t.Errorf("a link to a folder: %v", err)
	}
}

// TestUploadOfClient checks that a multipart upload that may belong to a client is never inspected.
func TestUploadOfClient(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !r.URL.Query().Has("uploads") {
			t.Errorf("asked for %s", r.URL)
		}
		io.WriteString(w, "<ListMultipartUploadsResult><Upload><Key>k</Key><UploadId>u</UploadId></Upload>"+
			"</ListMultipartUploadsResult>")
	}))
	defer s.Close()
	i := New(sched.New(rt.NodeID{}, sched.Options{}), 0)
	i.Shared = true
	b := &Bucket{Bucket: s3client.Bucket{
		Env:      i.env,
		HTTP:     s.Client(),
		Endpoint: s.URL,
		Name:     "b",
		Key:      "k",
		Secret:   "s",
	}}
	up, err := i.findResumableUpload(t.Context(), &BucketTask{From: b, To: b, job: i.job}, "k", nil)
	if up != nil || err != nil {
		t.Errorf("upload %+v, %v", up, err)
	}
}

// newTestBucket returns a bucket whose requests are served by handler.
func newTestBucket(t *testing.T, handler http.HandlerFunc) *Bucket {
	s := httptest.NewServer(handler)
	t.Cleanup(s.Close)
	return &Bucket{Bucket: s3client.Bucket{
		Env:      sched.New(rt.NodeID{}, sched.Options{}),
		HTTP:     s.Client(),
		Endpoint: s.URL,
		Name:     "b",
		Key:      "k",
		Secret:   "s",
	}}
}

// TestCopyParamsWithoutFirstPart checks that a multipart object with no part 1 gets the default part size.
func TestCopyParamsWithoutFirstPart(t *testing.T) {
	b := newTestBucket(t, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Query().Has("partNumber"):
			w.WriteHeader(http.StatusRequestedRangeNotSatisfiable)
		case r.Method == http.MethodHead:
			w.Header().Set("Content-Length", "11000000")
			w.Header().Set("Content-Type", "text/x")
		default:
			io.WriteString(w, "<Tagging/>")
		}
	})
	h, part, err := b.CopyParams(t.Context(), &s3client.Version{Key: "k", ETag: "e-3", Size: 11_000_000})
	if err != nil || part != partSize || h.Get("Content-Type") != "text/x" {
		t.Errorf("headers %v, part size %d, error %v", h, part, err)
	}
}

// TestCopyParamsReportsReason checks that the error for an unreadable object includes the source's message.
func TestCopyParamsReportsReason(t *testing.T) {
	b := newTestBucket(t, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusBadRequest)
		io.WriteString(w, "<Error><Code>InvalidRequest</Code><Message>stored with SSE-C</Message></Error>")
	})
	for _, etag := range []string{"e", "e-2"} {
		_, _, err := b.CopyParams(t.Context(), &s3client.Version{Key: "k", ETag: etag, Size: 1})
		if !IsPermanentError(err) || !strings.Contains(err.Error(), "stored with SSE-C") {
			t.Errorf("ETag %s: %v", etag, err)
		}
	}
}

// TestCopyParamsWhenHeadIgnoresParts checks that the part size, and so the ETag, is kept with a store like
// SeaweedFS, which honors a part number only in a GET.
func TestCopyParamsWhenHeadIgnoresParts(t *testing.T) {
	b := newTestBucket(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Length", "11000000")
		if r.Method == http.MethodGet && r.URL.Query().Get("partNumber") == "1" {
			w.Header().Set("Content-Length", "5242880")
		}
	})
	_, part, err := b.CopyParams(t.Context(), &s3client.Version{Key: "k", ETag: "e-3", Size: 11_000_000})
	if err != nil || part != 5<<20 {
		t.Errorf("part size %d, error %v", part, err)
	}
}

// TestOverwrittenNullVersion checks that new content is never read as the listed null version.
func TestOverwrittenNullVersion(t *testing.T) {
	b := newTestBucket(t, func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Etag", `"new"`) })
	_, err := md5Range(t.Context(), b, &s3client.Version{Key: "k", VersionId: nullVersion, ETag: "old"}, 0, 0)
	if !isPreconditionFailed(err) {
		t.Errorf("got %v, want status 412", err)
	}
}

// TestOnlyTheStoreCanReportAbsence checks that a 404 from a proxy, or for the whole bucket, does not make an import
// leave out a setting, the locks or an unlisted key without a report.
func TestOnlyTheStoreCanReportAbsence(t *testing.T) {
	for body, absent := range map[string]bool{
		"<Error><Code>NoSuchThing</Code></Error>":  true,
		"<Error><Code>NoSuchBucket</Code></Error>": false,
		"404 page not found":                       false,
	} {
		b := newTestBucket(t, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusNotFound)
			io.WriteString(w, body)
		})
		_, settingErr := readSetting(t.Context(), b, &lifecycleSetting)
		_, lockErr := b.ObjectLockEnabled(t.Context())
		_, keyErr := b.Current(t.Context(), "k")
		for what, err := range map[string]error{"setting": settingErr, "object lock": lockErr, "key": keyErr} {
			if (err == nil) != absent {
				t.Errorf("%s with the response %q: %v", what, body, err)
			}
		}
	}
}

// TestEmptyNotFound checks that status 404 without a body means absence only where Garage sends it.
func TestEmptyNotFound(t *testing.T) {
	b := newTestBucket(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNotFound) })
	for _, s := range settings {
		absent := s.subresource == "cors" || s.subresource == "lifecycle"
		_, err := readSetting(t.Context(), b, &s)
		if (err == nil) != absent {
			t.Errorf("%s: %v", s.name, err)
		}
	}
}

// TestTagsAfterDeletedObject checks that an object which is deleted during the import does not make the source look
// like one without tags. S3 and granary answer a request for the tags of a delete marker with status 405.
func TestTagsAfterDeletedObject(t *testing.T) {
	b := newTestBucket(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/b/deleted" {
			w.Header().Set("X-Amz-Delete-Marker", "true")
			w.WriteHeader(http.StatusMethodNotAllowed)
			return
		}
		io.WriteString(w, "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>")
	})
	i, task := New(b.Env, 0), &BucketTask{remote: b}
	for _, key := range []string{"before", "deleted", "after"} {
		tags, _, err := i.readSourceTags(t.Context(), task, &s3client.Version{Key: key})
		if key != "deleted" && (len(tags) != 1 || err != nil) {
			t.Errorf("%s: tags %v, error %v", key, tags, err)
		}
	}
}

func TestVersionsPerKeyAreBounded(t *testing.T) {
	for _, count := range []int{versionsMax, versionsMax + 1} {
		var failed []string
		source := groupByKey(listKeys(strings.Repeat("a ", count) + "b"))
		for p, err := range mergeListings(source, groupByKey(listKeys(""))) {
			if err != nil {
				t.Fatal(err)
			}
			if isOverfull(p.from) && new(Importer).resolveKey(t.Context(), nil, &p) == nil && IsPermanentError(p.err) {
				failed = append(failed, p.key)
			}
		}
		if want := []string{"a"}[:count-versionsMax]; !slices.Equal(failed, want) {
			t.Errorf("%d versions: the keys %q fail, want %q", count, failed, want)
		}
	}
}

// A file above partSize is uploaded in parts. Its ETag must be theirs, or every import would copy it again.
func TestLargeFileHasMultipartETag(t *testing.T) {
	source := &DirectorySource{Root: t.TempDir(), Headers: func(string, []byte) http.Header { return nil }}
	v, data := &s3client.Version{Key: "large", Size: partSize + 1}, make([]byte, partSize+1)
	if err := os.WriteFile(source.filePath(v.Key), data, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, part, err := source.CopyParams(t.Context(), v); part != partSize || err != nil {
		t.Errorf("part size %d, error %v", part, err)
	}

	first, second := md5.Sum(data[:partSize]), md5.Sum(data[partSize:])
	want := fmt.Sprintf("%x-2", md5.Sum(append(first[:], second[:]...)))
	if got, err := source.ETag(t.Context(), v); got != want || err != nil {
		t.Errorf("ETag %s and error %v, want %s", got, err, want)
	}
}

// A full destination and a redirect are reported at once, whereas an upload that has timed out is repeated. The import
// can be resumed after each of them.
func TestRetriedErrors(t *testing.T) {
	for failure, want := range map[*s3client.Error]int{
		{Status: http.StatusInsufficientStorage}:                1,
		{Status: http.StatusMovedPermanently}:                   1,
		{Status: http.StatusBadRequest, Code: "RequestTimeout"}: 2,
	} {
		attempts := 0
		err := retry(t.Context(), sched.New(rt.NodeID{}, sched.Options{}), func() error {
			attempts++
			if attempts > 1 {
				return nil
			}
			return failure
		})
		if attempts != want || (err == nil) != (want > 1) || IsPermanentError(failure) {
			t.Errorf("%v: got %v after %d attempts, want %d attempts", failure, err, attempts, want)
		}
	}
}

func TestGuessPartSize(t *testing.T) {
	for parts, want := range map[int64]int64{20: 5 << 20, 13: 8 << 20, 7: 16 << 20, 99: 0} {
		if got := guessPartSize(100<<20, parts); got != want {
			t.Errorf("%d parts: %d, want %d", parts, got, want)
		}
	}
}
