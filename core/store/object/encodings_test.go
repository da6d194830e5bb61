package object

import (
	"slices"
	"testing"

	"granary/core/lib/golden"
	"granary/core/store/block"
	"granary/core/store/bucket"
)

func TestGoldenEncodings(t *testing.T) {
	const key = "a\x00b"
	upload, owner := UploadID{1}, block.Owner{2}
	v := version{ID: VersionID{3}, Stamp: 4, State: stateComplete, Size: 1, Versioning: bucket.Versioned}
	completed, order := completedVersionID(upload, []PartRef{{Number: 1, ETag: "e"}}), v.orderKey()
	scope := cipherScope{block.Ref{Owner: owner, Bucket: bucket.BucketID{5}, Key: key, Upload: upload, Part: 6}, 7}
	versionKey := golden.Must(versionSortKey(key, v.s3VersionID()))
	golden.CheckEncodings(t, map[string][]byte{
		"Header.MarshalCBOR":         golden.Must(Header{"Content-Type", "a/b"}.MarshalCBOR()),
		"Header.MarshalCBOR user":    golden.Must(Header{"x-amz-meta-a", "b"}.MarshalCBOR()),
		"Checksum.MarshalCBOR":       golden.Must(Checksum{"CRC32", "AQIDBA==-5", "COMPOSITE"}.MarshalCBOR()),
		"newETag":                    newETag("d41d8cd98f00b204e9800998ecf8427e-12"),
		"pkOf":                       pkOf(bucket.BucketID{5}),
		"changeSortKey":              changeSortKey(2, 4, v.ID),
		"contentSortKey":             contentSortKey([]byte(key), owner, 1),
		"garbageSortKey":             garbageSortKey([]byte(key), owner),
		"uploadSortKey":              uploadSortKey(key, upload),
		"partSortKey":                partSortKey(key, upload, 6, owner),
		"nullSortKey":                nullSortKey(key),
		"versionSortKey":             versionKey,
		"indexVersion":               slices.Concat(indexVersion(versionKey, objectRow{Winner: v})...),
		"indexAttempt":               slices.Concat(indexAttempt(partSortKey(key, upload, 6, owner), uploadRow{})...),
		"version.orderKey":           order[:],
		"version.s3VersionID":        []byte(v.s3VersionID()),
		"completedVersionID":         completed[:],
		"cipherScope.associatedData": scope.associatedData(8),
	})
}
