package importer

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	s3client "granary/core/s3/client"
)

func TestVersionThatOnlyGetFinds(t *testing.T) {
	b := newTestBucket(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodHead {
			w.WriteHeader(http.StatusNotFound)
			return
		}
		w.Header().Set("X-Amz-Meta-Id", r.URL.Query().Get("versionId"))
		io.WriteString(w, "x")
	})
	h, _, err := b.CopyParams(t.Context(), &s3client.Version{Key: "k", VersionId: "01A", Size: 5})
	if err != nil || h.Get("X-Amz-Meta-Id") != "01A" {
		t.Errorf("headers %v, %v", h, err)
	}
}

func TestOverwrittenNullVersionThatOnlyGetFinds(t *testing.T) {
	b := newTestBucket(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodHead {
			w.WriteHeader(http.StatusNotFound)
			return
		}
		w.Header().Set("ETag", `"new"`)
		io.WriteString(w, "x")
	})
	for listed, isOverwritten := range map[string]bool{"old": true, "new": false} {
		v := s3client.Version{Key: "k", VersionId: nullVersion, ETag: listed, Size: 1}
		if _, _, err := b.headVersion(t.Context(), &v); (err != nil) != isOverwritten {
			t.Errorf("listed with the ETag %s: %v", listed, err)
		}
	}
}

// The tags of the current object stand in for those of the null version only if it is that version.
func TestNullVersionThatIsNotFoundByID(t *testing.T) {
	for currentID, isNull := range map[string]bool{"": true, "null": true, "01B": false} {
		b := newTestBucket(t, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Query().Has("versionId") {
				w.WriteHeader(http.StatusNotFound)
				return
			}
			w.Header().Set("X-Amz-Version-Id", currentID)
			io.WriteString(w, "<Tagging><TagSet><Tag><Key>k</Key></Tag></TagSet></Tagging>")
		})
		if tags, err := b.Tags(t.Context(), "old", nullVersion); (err == nil && len(tags) == 1) != isNull {
			t.Errorf("current version %q: tags %v, %v", currentID, tags, err)
		}
	}
}

// versitygw lists delete markers first, and nothing after the marker of an overwritten null version.
func TestListingOfVersitygw(t *testing.T) {
	entry := func(element, key, id string, isLatest bool) string {
		return fmt.Sprintf("<%s><Key>%s</Key><VersionId>%s</VersionId><IsLatest>%v</IsLatest></%[1]s>",
			element, key, id, isLatest)
	}
	b := newTestBucket(t, func(w http.ResponseWriter, r *http.Request) {
		page := entry("DeleteMarker", "a", "01A", false) + entry("Version", "a", "01C", true) +
			entry("Version", "a", "01B", false) + entry("Version", "a", "null", false)
		switch q := r.URL.Query(); {
		case !q.Has("key-marker"):
			page += "<IsTruncated>true</IsTruncated><NextKeyMarker>a</NextKeyMarker>" +
				"<NextVersionIdMarker>null</NextVersionIdMarker>"
		case q.Get("version-id-marker") == "":
			page += entry("DeleteMarker", "b", "01D", true)
		}
		io.WriteString(w, "<ListVersionsResult>"+page+"</ListVersionsResult>")
	})
	b.isVersitygw = true
	task := BucketTask{From: b, remote: b}

	var got []string
	for listed, err := range groupByKey(b.ListObjects(t.Context(), true)) {
		var history []s3client.Version
		if err == nil {
			history, err = task.orderVersions(t.Context(), listed)
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range history {
			got = append(got, v.VersionId)
		}
	}
	if want := "null 01A 01B 01C 01D"; strings.Join(got, " ") != want {
		t.Errorf("listed %q, want %s", got, want)
	}
}
