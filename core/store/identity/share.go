package identity

import (
	"context"
	"encoding/json"
	"time"

	"granary/core/lib/password"
	"granary/core/s3/policy"
)

// ShareFileNameMax is the maximum length of the name of a file that is uploaded through a share link, in bytes.
const ShareFileNameMax = 255

// sharePasswordMin is the minimum length of a share link's password, in characters.
const sharePasswordMin = 8

// Share describes the folder or file that a share link opens.
type Share struct {
	Bucket string `cbor:"1,keyasint"`
	Prefix string `cbor:"2,keyasint,omitempty"`
	// Upload makes the link write-only. Otherwise it can list and read.
	Upload bool `cbor:"3,keyasint,omitempty"`
	// FileBytesMax limits the size of each uploaded file. Zero means no limit.
	FileBytesMax int64 `cbor:"4,keyasint,omitempty"`
	// Password is the hash of the password that guests must enter, or empty.
	Password password.Hash `cbor:"5,keyasint,omitempty"`
	// BucketCreated is the creation time of the bucket in Unix milliseconds. It distinguishes the buckets that have
	// had one name and, unlike a bucket's ID, survives the restore of a backup. It is zero in a link that was created
	// at feature level 1.
	BucketCreated int64 `cbor:"6,keyasint,omitempty"`
	// File makes Prefix the key of the only object that the link can read.
	File bool `cbor:"7,keyasint,omitempty"`
}

// OpensBucket reports whether share link k is for the bucket that has its bucket's name and the given creation time.
// A link that has not recorded that time opens no bucket that is newer than itself.
func (k Key) OpensBucket(created time.Time) bool {
	if k.Share.BucketCreated != 0 {
		return created.UnixMilli() == k.Share.BucketCreated
	}
	return !created.After(k.Created)
}

// LinksTo returns the share links in this node's copy that name a bucket, sorted by ID. Some may be for an earlier
// bucket of that name; see OpensBucket.
func (s *Store) LinksTo(bucket string) (links []Key, err error) {
	rows, err := s.keys.scanKeys(KindAccessKey, bucket)
	for _, row := range rows {
		k, _ := row.toKey(row.id)
		if k.Share != nil && k.Share.Bucket == bucket && !s.keys.isDeleted(k.Parent, row.State.Value.ParentReference) {
			links = append(links, k)
		}
	}
	return links, err
}

// HashSharePassword returns the Share.Password for a password.
//
// Errors: those of password.Hasher.Hash.
func (s *Store) HashSharePassword(ctx context.Context, text string) (password.Hash, error) {
	return s.Passwords.hashNewPassword(ctx, text, sharePasswordMin)
}

// limit returns the policy that confines the link to its folder or file, or "" for a nil Share.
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
	if s.File {
		statements = `{"Effect":"Allow","Action":"s3:GetObject","Resource":` +
			quote(bucket+"/"+policy.EscapeLiteral(s.Prefix)) + `}`
	} else if !s.Upload {
		statements = `{"Effect":"Allow","Action":"s3:GetObject","Resource":` + quote(bucket+"/"+below) + `},` +
			`{"Effect":"Allow","Action":"s3:ListBucket","Resource":` + quote(bucket)
		if s.Prefix != "" {
			statements += `,"Condition":{"StringLike":{"s3:prefix":` + quote(below) + `}}`
		}
		statements += `}`
	}
	return `{"Version":"2012-10-17","Statement":[` + statements + `]}`
}
