package minioiam

import (
	"slices"
	"strings"

	"granary/core/s3/policy"
)

// dataActions lists the actions of granary that a converted statement can name.
var dataActions = policy.DataActions()

// substitutes maps an action of granary to the one that MinIO checks for the same request.
var substitutes = map[policy.Action]policy.Action{
	"s3:GetObjectVersion":           "s3:GetObject",
	"s3:GetObjectVersionTagging":    "s3:GetObjectTagging",
	"s3:PutObjectVersionTagging":    "s3:PutObjectTagging",
	"s3:DeleteObjectVersionTagging": "s3:DeleteObjectTagging",

	"s3:GetAccelerateConfiguration": policy.GetBucketPolicy,
	"s3:GetBucketAcl":               policy.GetBucketPolicy,
	"s3:GetBucketLogging":           policy.GetBucketPolicy,
	"s3:GetBucketRequestPayment":    policy.GetBucketPolicy,
	"s3:GetBucketWebsite":           policy.GetBucketPolicy,
	"s3:GetObjectAcl":               policy.GetBucketPolicy,
	"s3:GetObjectVersionAcl":        policy.GetBucketPolicy,
	"s3:PutBucketAcl":               policy.PutBucketPolicy,
	"s3:PutObjectAcl":               policy.PutBucketPolicy,
	"s3:PutObjectVersionAcl":        policy.PutBucketPolicy,
}

// versionActions lists the actions that MinIO allows along with their counterparts for current objects.
var versionActions = []policy.Action{"s3:ListBucketVersions", "s3:GetObjectVersion", "s3:DeleteObjectVersion",
	"s3:GetObjectVersionTagging", "s3:PutObjectVersionTagging", "s3:DeleteObjectVersionTagging"}

// matches reports whether MinIO applies the statement to one of its own actions.
func (s statement) matches(action policy.Action) bool {
	matchesAction := func(pattern string) bool {
		return policy.Match(pattern, string(action)) || (pattern == "s3:GetObjectVersion" && action == "s3:GetObject")
	}
	if len(s.NotAction) > 0 {
		return !slices.ContainsFunc(s.NotAction, matchesAction)
	}
	return slices.ContainsFunc(s.Action, matchesAction)
}

// governs reports whether the converted statement must name an action of granary.
func (s statement) governs(action policy.Action) bool {
	if s.isPublic && slices.Contains(versionActions, action) && !s.matches(action) {
		return false
	}
	if substitute, ok := substitutes[action]; ok {
		return s.matches(substitute)
	}
	switch action {
	case "s3:ListBucketVersions":
		return s.matches(action) || s.matches("s3:ListBucket")
	case "s3:DeleteObjectVersion":
		return s.matches("s3:DeleteObject") || (s.isDeny() && s.matches(action))
	case "s3:GetObjectVersionAttributes":
		return s.governsBoth(action, "s3:GetObjectVersion")
	case "s3:GetBucketCORS":
		return s.matches("s3:GetBucketCors")
	case "s3:PutBucketCORS":
		return s.matches("s3:PutBucketCors") || (s.isDeny() && s.matches("s3:DeleteBucketCors"))
	case "s3:PutBucketOwnershipControls", "s3:PutBucketPublicAccessBlock", "s3:PutBucketWebsite":
		// MinIO lacks these ways to publish a bucket, so its policies cannot exclude them by name.
		return s.governsBoth(action, policy.PutBucketPolicy)
	}
	return s.matches(action)
}

// governsBoth reports whether the statement alone decides a request that needs two of MinIO's actions.
func (s statement) governsBoth(a, b policy.Action) bool {
	if s.isDeny() {
		return s.matches(a) || s.matches(b)
	}
	return s.matches(a) && s.matches(b)
}

// isForeign reports whether the statement is about another service of MinIO, such as its admin API.
func (s statement) isForeign() bool {
	mayBeS3 := func(pattern string) bool {
		service, _, _ := strings.Cut(pattern, ":")
		return service == "s3" || hasWildcard(service)
	}
	return len(s.Action) > 0 && !slices.ContainsFunc(s.Action, mayBeS3)
}

// abbreviateActions returns the actions of a rule, using each of the given patterns that adds no action to it.
func (r rule) abbreviateActions(patterns []string) stringSet {
	var names []string
	remaining := slices.Clone(r.actions)
	for _, pattern := range append([]string{"s3:*"}, patterns...) {
		matches := func(a policy.Action) bool {
			return policy.Match(strings.ToLower(pattern), strings.ToLower(string(a)))
		}
		isAdded := func(a policy.Action) bool {
			return matches(a) && r.resources.canApplyTo(a) && !slices.Contains(r.actions, a)
		}
		isUseful := strings.HasPrefix(pattern, "s3:") && strings.Contains(pattern, "*") &&
			slices.ContainsFunc(remaining, matches)
		if isUseful && !slices.ContainsFunc(dataActions, isAdded) {
			names = append(names, pattern)
			remaining = slices.DeleteFunc(remaining, matches)
		}
	}
	for _, action := range remaining {
		names = append(names, string(action))
	}
	return union(names)
}
