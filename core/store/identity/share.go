package identity

import (
	"context"
	"encoding/json"
	"fmt"
	"unicode/utf8"

	"granary/core/internal/lib/password"
	"granary/core/lib/weakpassword"
	"granary/core/s3/policy"
)

// ShareFileNameMax is the maximum length of the name of a file that is uploaded through a share link, in bytes.
const ShareFileNameMax = 255

// sharePasswordMin is the minimum length of a share link's password, in characters.
const sharePasswordMin = 8

// Share describes the folder that a share link opens.
type Share struct {
	Bucket string `cbor:"1,keyasint"`
	Prefix string `cbor:"2,keyasint,omitempty"`
	// Upload makes the link write-only. Otherwise it can list and read.
	Upload bool `cbor:"3,keyasint,omitempty"`
	// FileBytesMax limits the size of each uploaded file. Zero means no limit.
	FileBytesMax int64 `cbor:"4,keyasint,omitempty"`
	// Password is the hash of the password that guests must enter, or empty. It needs
	// membership.FeatureLinkPasswords.
	Password password.Hash `cbor:"5,keyasint,omitempty"`
}

// HashSharePassword returns the Share.Password for a password.
//
// Errors: those of password.Hasher.Hash.
func (s *Store) HashSharePassword(ctx context.Context, text string) (password.Hash, error) {
	if utf8.RuneCountInString(text) < sharePasswordMin {
		return "", fmt.Errorf("%w: it must have at least %d characters", password.ErrInvalid, sharePasswordMin)
	}
	if err := weakpassword.Check(text); err != nil {
		return "", fmt.Errorf("%w: %w", password.ErrInvalid, err)
	}
	return s.passwords.Hash(ctx, text)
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
