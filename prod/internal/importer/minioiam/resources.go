package minioiam

import (
	"slices"
	"strings"

	"granary/core/s3/policy"
)

const arnPrefix = "arn:aws:s3:::"

// resourceSet is a Resource element or, if negated, a NotResource element. Its patterns lack arnPrefix.
type resourceSet struct {
	patterns stringSet
	negated  bool
}

func (s statement) resources() resourceSet {
	r := resourceSet{patterns: union(s.Resource, s.NotResource), negated: len(s.NotResource) > 0}
	return r.rewrite(func(arn string) []string { return []string{strings.TrimPrefix(arn, arnPrefix)} })
}

// rewrite replaces each pattern with any number of others.
func (r resourceSet) rewrite(replace func(pattern string) []string) resourceSet {
	var patterns []string
	for _, pattern := range r.patterns {
		patterns = append(patterns, replace(pattern)...)
	}
	if r.negated && len(patterns) == 0 {
		return resourceSet{patterns: stringSet{"*"}}
	}
	return resourceSet{patterns: union(patterns), negated: r.negated}
}

func hasWildcard(pattern string) bool { return strings.ContainsAny(pattern, "*?") }

// matchedBuckets returns the patterns for the buckets that a pattern of an identity policy matches in MinIO.
//
// Amazon S3 and granary match a request for a bucket as "BUCKET". MinIO matches it as "BUCKET/", and also accepts a
// pattern that equals the bucket's name. So "private/*" covers a bucket only in MinIO, and "*-logs" only here.
func matchedBuckets(pattern string) (buckets []string) {
	if !strings.Contains(pattern, "/") && (!hasWildcard(pattern) || strings.HasSuffix(pattern, "*")) {
		buckets = append(buckets, pattern)
	}
	stem := strings.TrimRight(pattern, "*")
	if canEndWithSlash := strings.HasSuffix(stem, "/") || strings.HasSuffix(stem, "?"); canEndWithSlash {
		if name := stem[:len(stem)-1]; name != "" && !strings.Contains(name, "/") {
			buckets = append(buckets, name)
		}
	}
	return buckets
}

// matchedObjects returns the patterns for the objects that a pattern matches in MinIO, where the exact name of an
// object also covers the folder marker of that name.
func matchedObjects(pattern string) []string {
	switch {
	case hasWildcard(pattern) || strings.HasSuffix(pattern, "/"):
		return []string{pattern}
	case strings.Contains(pattern, "/"):
		return []string{pattern, pattern + "/"}
	}
	return nil
}

// contents returns the objects in a set of buckets. There is no exact pattern for the contents of "*-logs", because a
// wildcard also matches slashes. The result is then too large for a Deny, and too small for an Allow.
func (r resourceSet) contents(isDeny bool) resourceSet {
	return r.rewrite(func(bucket string) []string {
		isExact := !hasWildcard(strings.TrimRight(bucket, "*"))
		matchRestricts := isDeny != r.negated
		switch {
		case !isExact && !matchRestricts:
			return nil
		case strings.HasSuffix(bucket, "*"):
			return []string{bucket}
		}
		return []string{bucket + "/*"}
	})
}

// canMatch reports whether granary can match a pattern with the resource of an action.
func canMatch(pattern string, action policy.Action) bool {
	if action.IsObjectAction() {
		return strings.ContainsAny(pattern, "/*?")
	}
	return !strings.Contains(pattern, "/")
}

func (r resourceSet) canApplyTo(action policy.Action) bool {
	return r.negated || slices.ContainsFunc(r.patterns, func(pattern string) bool { return canMatch(pattern, action) })
}

// subsumes reports whether one of the patterns certainly matches everything that other matches.
func subsumes(patterns []string, other string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		prefix, isOpen := strings.CutSuffix(pattern, "*")
		return pattern == other || (isOpen && strings.HasPrefix(other, prefix))
	})
}

// mayOverlap reports whether the set may contain a name that a pattern matches.
func (r resourceSet) mayOverlap(pattern string) bool {
	if r.negated {
		return !subsumes(r.patterns, pattern)
	}
	return slices.ContainsFunc(r.patterns, func(own string) bool {
		return own == pattern || strings.ContainsAny(own+pattern, "*?$")
	})
}
