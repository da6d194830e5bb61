package ingest

import (
	"testing"
	"unicode/utf8"

	"granary/core/s3/auth"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

//fuzz:strangers
func FuzzCopySource(f *testing.F) {
	for _, s := range []string{"bucket/key", "/bucket/a%20b//c", "bucket/a?versionId=1", "arn:aws:s3:::b",
		"%", "bucket/%ff"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, value string) {
		s, err := parseCopySource(value)
		if err != nil {
			return
		}
		if bucket.CheckName(s.bucket) != nil || s.key == "" || len(s.key) > object.KeyMax ||
			!utf8.ValidString(string(s.key)) {
			t.Fatalf("%q became %+v", value, s)
		}
		text := s.bucket + "/" + string(auth.AppendEscapedPath(nil, string(s.key)))
		if s.version != "" {
			text += "?versionId=" + s.version
		}
		again, err := parseCopySource(text)
		if err != nil || again != s {
			t.Fatalf("%+v does not come back: %+v, %v", s, again, err)
		}
	})
}
