package multipart

import (
	"testing"

	"granary/core/api/s3/internal/s3err"
	"granary/core/store/object"
)

//fuzz:strangers
func FuzzCompleteXML(f *testing.F) {
	for _, part := range []string{"<PartNumber>1</PartNumber><ETag>&quot;x&quot;</ETag>",
		"<PartNumber>0</PartNumber>"} {
		f.Add([]byte("<CompleteMultipartUpload><Part>" + part + "</Part></CompleteMultipartUpload>"))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		parts, err := parseCompleteUpload(b)
		if err != nil {
			return
		}
		for _, p := range parts {
			if p.Number < 1 || p.Number > object.PartMax || p.ETag == "" {
				t.Fatalf("%+v", p)
			}
		}
	})
}

func TestIncompletePartIsMalformed(t *testing.T) {
	for _, part := range []string{"", "<ETag>a</ETag>", "<PartNumber>1</PartNumber>"} {
		_, err := parseCompleteUpload([]byte("<CompleteMultipartUpload><Part>" + part +
			"</Part></CompleteMultipartUpload>"))
		if err == nil || s3err.From(err, false).Name != "MalformedXML" {
			t.Errorf("%q: %v", part, err)
		}
	}
}
