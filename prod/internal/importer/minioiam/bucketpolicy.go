package minioiam

import (
	"encoding/json"
	"fmt"
	"slices"

	"granary/core/s3/policy"
)

// BucketPolicy is the result of converting a bucket policy.
type BucketPolicy struct {
	// Document is the policy for granary, which has not been validated. It is empty if none is needed.
	Document string
	// Ignored counts the statements for named users. They have no effect in MinIO, and are left out.
	Ignored int
	// Losses describes what anonymous clients may no longer be able to do.
	Losses []Loss
}

// ConvertBucketPolicy converts the policy that a bucket has in MinIO, which applies it only to anonymous requests. The
// result denies a signed request nothing, and allows it no more than the same request without a signature.
func ConvertBucketPolicy(bucket string, document []byte) (BucketPolicy, error) {
	all, err := parsePolicy(document)
	if err != nil {
		return BucketPolicy{}, err
	}
	var effective []statement
	for _, s := range all {
		isForEveryone, err := s.isForEveryone()
		if err != nil {
			return BucketPolicy{}, err
		}
		if isForEveryone {
			s.isPublic = !s.isDeny()
			effective = append(effective, s)
		}
	}

	converted, err := convertStatements(effective, selectOwnBucket(bucket))
	if err != nil {
		return BucketPolicy{}, err
	}

	// The usual public policy needs no condition, and mc would not recognize it with one. But a Deny must spare signed
	// requests, and an Allow beside it would then give those more than MinIO gives to anybody.
	needsCondition := slices.ContainsFunc(effective, func(s statement) bool {
		return s.isDeny() || s.Condition.hasKey(func(key string) bool { return key != "s3:prefix" })
	})
	needsCondition = needsCondition || variablePattern.Match(document)
	for i := range converted {
		converted[i].Principal = json.RawMessage(`{"AWS":["*"]}`)
		if needsCondition {
			converted[i].Condition.add(condition{"Null", "aws:userid", stringSet{"true"}})
		}
	}
	return BucketPolicy{
		Document: encodePolicy(converted),
		Ignored:  len(all) - len(effective),
		Losses:   permissions{effective}.findLosses(anonymousLosses),
	}, nil
}

// isForEveryone reports whether MinIO applies a statement of a bucket policy to anonymous S3 requests.
func (s statement) isForEveryone() (bool, error) {
	principal := struct{ AWS stringSet }{}
	if json.Unmarshal(s.Principal, &principal) != nil {
		if err := json.Unmarshal(s.Principal, &principal.AWS); err != nil {
			return false, fmt.Errorf("a Principal cannot be read: %w", err)
		}
	}
	matchesNoName := func(pattern string) bool { return policy.Match(pattern, "") }
	return !s.isForeign() && slices.ContainsFunc(principal.AWS, matchesNoName), nil
}

// selectOwnBucket returns the bucketSelector for a bucket policy, in which MinIO matches a bucket as granary does.
func selectOwnBucket(bucket string) bucketSelector {
	return func(s statement, action policy.Action) resourceSet {
		r := s.resources()
		isListed := slices.ContainsFunc(r.patterns, func(pattern string) bool { return policy.Match(pattern, bucket) })
		if isListed == r.negated || action == policy.CreateBucket {
			return resourceSet{}
		}
		return resourceSet{patterns: stringSet{bucket}}
	}
}
