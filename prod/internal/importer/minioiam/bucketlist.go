package minioiam

import (
	"slices"
	"strings"

	"granary/core/s3/policy"
)

// permissions holds MinIO's policies for one access key, all of which must allow a request. The first has the
// statements of the user and their groups. A service account may have a second.
type permissions [][]statement

// ListBuckets has no exact conversion. MinIO shows all buckets to a key with s3:ListAllMyBuckets, and otherwise those
// for which it has one of revealingActions. granary shows those for which the user's policies name one of
// namingActions, regardless of conditions, denials and limits.
var (
	revealingActions = []policy.Action{"s3:ListBucket", "s3:GetBucketLocation"}
	namingActions    = []policy.Action{"s3:ListBucket", "s3:GetObject", "s3:PutObject"}
)

// bucketListStatement returns the statement that decides ListBuckets. It is a Deny if granary might show a name that
// MinIO hides.
func (p permissions) bucketListStatement() statement {
	s := statement{
		Sid:      "ListBuckets",
		Effect:   "Allow",
		Action:   stringSet{string(policy.ListAllMyBuckets)},
		Resource: stringSet{arnPrefix + "*"},
	}
	if p.alwaysAllows(policy.ListAllMyBuckets, "*") {
		return s
	}
	for _, buckets := range p.namedBuckets() {
		if !slices.ContainsFunc(revealingActions, func(a policy.Action) bool { return p.alwaysAllows(a, buckets) }) {
			s.Effect = "Deny"
		}
	}
	return s
}

// namedBuckets returns patterns for at least the buckets that granary would list.
func (p permissions) namedBuckets() (patterns []string) {
	for _, s := range p[0] {
		if s.isDeny() || !slices.ContainsFunc(namingActions, s.matches) {
			continue
		}
		if len(s.NotResource) > 0 {
			return []string{"*"}
		}
		for _, pattern := range union(s.resources().patterns, s.buckets().patterns) {
			bucket, _, _ := strings.Cut(pattern, "/")
			patterns = append(patterns, bucket)
		}
	}
	return patterns
}

// alwaysAllows reports whether MinIO certainly allows an action on all buckets that match a pattern.
func (p permissions) alwaysAllows(action policy.Action, buckets string) bool {
	allows := func(s statement) bool {
		isPlainAllow := !s.isDeny() && len(s.Condition) == 0 && len(s.NotResource) == 0
		if action == policy.ListAllMyBuckets {
			return isPlainAllow && s.matchesBucketList()
		}
		return isPlainAllow && s.matches(action) && subsumes(s.buckets().patterns, buckets)
	}
	mayDeny := func(s statement) bool {
		if action == policy.ListAllMyBuckets {
			return s.isDeny() && s.matchesBucketList()
		}
		return s.isDeny() && s.matches(action) && s.buckets().mayOverlap(buckets)
	}
	for _, statements := range p {
		if !slices.ContainsFunc(statements, allows) || slices.ContainsFunc(statements, mayDeny) {
			return false
		}
	}
	return true
}

// matchesBucketList reports whether MinIO applies the statement to s3:ListAllMyBuckets, whose resource is "/".
func (s statement) matchesBucketList() bool {
	r := s.resources()
	isListed := slices.ContainsFunc(r.patterns, func(pattern string) bool { return policy.Match(pattern, "/") })
	return s.matches(policy.ListAllMyBuckets) && isListed != r.negated
}

// mayLoseBucketNames reports whether granary may refuse ListBuckets, or show fewer names than MinIO.
func (p permissions) mayLoseBucketNames() bool {
	if !p.mayAllow(policy.ListAllMyBuckets) && !slices.ContainsFunc(revealingActions, p.mayAllow) {
		return false
	}
	if p.bucketListStatement().isDeny() {
		return true
	}

	var shown []string
	for _, s := range p[0] {
		if !s.isDeny() && s.matches("s3:ListBucket") && len(s.Condition) == 0 && len(s.NotResource) == 0 {
			shown = append(shown, s.buckets().patterns...)
		}
	}
	isHidden := func(buckets string) bool { return !subsumes(shown, buckets) }
	return p.hasStatement(func(s statement) bool {
		switch {
		case s.isDeny():
			return s.matchesBucketList()
		case s.matchesBucketList() || len(s.NotResource) > 0:
			return isHidden("*")
		}
		return slices.ContainsFunc(revealingActions, s.matches) && slices.ContainsFunc(s.buckets().patterns, isHidden)
	})
}
