package identity

import (
	"encoding/json"

	"granary/core/s3/policy"
)

// Share describes the folder that a share link opens.
type Share struct {
	Bucket string `cbor:"1,keyasint"`
	Prefix string `cbor:"2,keyasint,omitempty"`
	// Upload makes the link write-only. Otherwise it can list and read.
	Upload bool `cbor:"3,keyasint,omitempty"`
	// FileBytesMax limits the size of each uploaded file. Zero means no limit.
	FileBytesMax int64 `cbor:"4,keyasint,omitempty"`
}

// limit returns the policy that confines the link to its folder, or "" for a nil Share.
func (s *Share) limit() string {
	if s == nil {
		return ""
	}
	bucket := "arn:aws:s3:::" + s.Bucket
	quote := func(text string) string {
		b, _ := json.Marshal(text) // a string can always be encoded
		return string(b)
	}
	below := policy.EscapeLiteral(s.Prefix) + "*"
	statements := `{"Effect":"Allow","Action":"s3:PutObject","Resource":` + quote(bucket+"/"+below) + `}`
	if !s.Upload {
		statements = `{"Effect":"Allow","Action":"s3:GetObject","Resource":` + quote(bucket+"/"+below) + `},` +
			`{"Effect":"Allow","Action":"s3:ListBucket","Resource":` + quote(bucket)
		if s.Prefix != "" {
			statements += `,"Condition":{"StringLike":{"s3:prefix":` + quote(below) + `}}`
		}
		statements += `}`
	}
	return `{"Version":"2012-10-17","Statement":[` + statements + `]}`
}
