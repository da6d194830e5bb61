package minioiam

import (
	"encoding/json"
	"slices"
	"strings"

	"granary/core/s3/policy"
)

// restrictBuckets rewrites the resources of a statement so that it permits no request for a bucket, such as a listing
// or a change of its policy, that it does not permit in MinIO. It reports whether it has changed the statement.
//
// Amazon S3 and granary match such a request as "BUCKET". In an identity policy, MinIO matches it as "BUCKET/", and
// also accepts a pattern that equals the bucket's name. So "private/*" covers a bucket only in MinIO, and "*-public"
// only here. MinIO's bucket policies match as Amazon's do, and need no such conversion.
//
// Source: the answers of MinIO in testdata/decisions.txt.
func restrictBuckets(s statement) (changed bool) {
	if s.hasOnlyObjectActions() {
		return false
	}

	for _, field := range []string{"Resource", "NotResource"} {
		convert := removeBucketMatches
		if matchRestricts := s.isDeny() == (field == "Resource"); matchRestricts {
			convert = addBucketMatches
		}

		patterns := decodeStrings(s[field])
		if converted := convert(patterns); !slices.Equal(converted, patterns) {
			s[field], _ = json.Marshal(converted) // strings can always be encoded
			changed = true
		}
	}
	return changed
}

// hasOnlyObjectActions reports whether the statement certainly applies to no request for a bucket.
func (s statement) hasOnlyObjectActions() bool {
	actions := decodeStrings(s["Action"])
	mayApplyToBucket := func(action string) bool { return !policy.Action(action).IsObjectAction() }
	return len(actions) > 0 && !slices.ContainsFunc(actions, mayApplyToBucket)
}

// addBucketMatches extends patterns to the buckets that they match only in MinIO. An added pattern with wildcards can
// match further objects too, which errs on the safe side.
func addBucketMatches(patterns []string) []string {
	extended := slices.Clone(patterns)
	for _, pattern := range patterns {
		if bucket, ok := cutBucketSlash(pattern); ok && !slices.Contains(extended, bucket) {
			extended = append(extended, bucket)
		}
	}
	return extended
}

// cutBucketSlash returns the part of a pattern before the "/" or "?" that matches the slash of "BUCKET/". ok is false
// if there is no such character.
func cutBucketSlash(pattern string) (bucket string, ok bool) {
	pattern = strings.TrimRight(pattern, "*")
	if !strings.HasSuffix(pattern, "/") && !strings.HasSuffix(pattern, "?") {
		return "", false
	}
	bucket = pattern[:len(pattern)-1]
	return bucket, !strings.Contains(bucket, "/")
}

// removeBucketMatches replaces each pattern that may match a bucket only in granary with patterns that match the same
// objects, but no bucket.
func removeBucketMatches(patterns []string) (reduced []string) {
	for _, pattern := range patterns {
		matchesOtherBuckets := strings.ContainsAny(pattern, "*?") && !strings.Contains(pattern, "/") &&
			!strings.HasSuffix(pattern, "*")
		// In the usual pair of "*-logs" and "*-logs/*", the second pattern gives MinIO the buckets of the first.
		if !matchesOtherBuckets || slices.Contains(patterns, pattern+"/*") {
			reduced = append(reduced, pattern)
			continue
		}

		// The resource of an object contains a slash, which one of the wildcards has to match.
		for i, c := range pattern {
			switch c {
			case '*':
				reduced = append(reduced, pattern[:i]+"*/*"+pattern[i+1:])
			case '?':
				reduced = append(reduced, pattern[:i]+"/"+pattern[i+1:])
			}
		}
	}
	return reduced
}
