package object

import (
	"encoding/base64"
	"errors"
	"testing"

	"granary/core/store/object/model"
	"granary/core/store/table"
)

// FuzzMarkers passes the same text as the continuation token of a listing, as an upload ID and as a version ID. Each
// parser must accept it, or refuse it with its documented error.
//
//fuzz:strangers
func FuzzMarkers(f *testing.F) {
	token := base64.RawURLEncoding.EncodeToString(table.AfterKey([]byte("k")).Encode())
	versionID := base64.RawURLEncoding.EncodeToString(make([]byte, model.BallotOrderLen))
	f.Add("a/b/", "", "a/", "/")
	f.Add("a\x00", UploadID{1}.String(), "", "")
	f.Add("a", NullVersion, "", "")
	f.Add("a", token, "", "")
	f.Add("a", versionID, "", "")

	f.Fuzz(func(t *testing.T, key, marker, prefix, delimiter string) {
		query := ListQuery{After: key, Token: marker, Prefix: prefix, Delimiter: delimiter}
		_, err := query.resumePoint()
		if err != nil && !errors.Is(err, ErrBadToken) {
			t.Errorf("continuation token %q: got %v, want ErrBadToken or no error", marker, err)
		}

		_, err = uploadsResumePoint(key, marker, prefix, delimiter)
		if err != nil && !errors.Is(err, ErrBadToken) {
			t.Errorf("upload ID %q: got %v, want ErrBadToken or no error", marker, err)
		}

		sortKey, err := model.VersionSortKey(Key(key), marker)
		if errors.Is(err, ErrBadVersion) {
			return
		}
		if err != nil {
			t.Fatalf("version ID %q: got %v, want ErrBadVersion or no error", marker, err)
		}

		// No version ID may lead to a row of another object.
		escapedKey := sortKey[:model.EscapedKeyLen(sortKey)]
		if got := model.UnescapePrefix(escapedKey); got != key {
			t.Errorf("version ID %q of the key %q selects a row of the key %q", marker, key, got)
		}
	})
}
