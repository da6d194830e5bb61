package access

import (
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// ActionForVersion returns the policy action for an object version, such as s3:GetObjectVersion, or a itself if
// version is empty.
func ActionForVersion(a policy.Action, version string) policy.Action {
	if version != "" {
		return a.WithVersionID()
	}
	return a
}

// NormalizeVersion returns the version that a version ID refers to, where "" means the current version. In a
// bucket that never had versioning, the null version is the current version.
func NormalizeVersion(b *bucket.Bucket, id string) string {
	if b.Versioning == bucket.Unversioned && id == object.NullVersion {
		return ""
	}
	return id
}
