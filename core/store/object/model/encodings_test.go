package model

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
	v := Version{ID: VersionID{3}, Stamp: 4, State: StateComplete, Size: 1, Versioning: bucket.Versioned}
	completed, order := CompletedVersionID(upload, []PartRef{{Number: 1, ETag: "e"}}), v.OrderKey()
	scope := CipherScope{block.Ref{Owner: owner, Bucket: bucket.BucketID{5}, Key: key, Upload: upload, Part: 6}, 7}
	versionKey := golden.Must(VersionSortKey(key, v.S3VersionID()))
	golden.CheckEncodings(t, map[string][]byte{
		"Header.MarshalCBOR":         golden.Must(Header{"Content-Type", "a/b"}.MarshalCBOR()),
		"Header.MarshalCBOR user":    golden.Must(Header{"x-amz-meta-a", "b"}.MarshalCBOR()),
		"Checksum.MarshalCBOR":       golden.Must(Checksum{"CRC32", "AQIDBA==-5", "COMPOSITE"}.MarshalCBOR()),
		"newETag":                    NewETag("d41d8cd98f00b204e9800998ecf8427e-12"),
		"pkOf":                       PartitionKeyOf(bucket.BucketID{5}),
		"changeSortKey":              ChangeSortKey(2, 4, v.ID),
		"contentSortKey":             ContentSortKey([]byte(key), owner, 1),
		"garbageSortKey":             GarbageSortKey([]byte(key), owner),
		"uploadSortKey":              UploadSortKey(key, upload),
		"partSortKey":                PartSortKey(key, upload, 6, owner),
		"nullSortKey":                NullSortKey(key),
		"versionSortKey":             versionKey,
		"indexVersion":               slices.Concat(indexVersion(versionKey, ObjectRow{Winner: v})...),
		"indexAttempt":               slices.Concat(indexAttempt(PartSortKey(key, upload, 6, owner), UploadRow{})...),
		"version.orderKey":           order[:],
		"version.s3VersionID":        []byte(v.S3VersionID()),
		"completedVersionID":         completed[:],
		"cipherScope.associatedData": scope.AssociatedData(8),
	})
}
