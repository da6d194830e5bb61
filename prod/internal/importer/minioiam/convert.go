package minioiam

import (
	"reflect"
	"slices"
	"strings"

	"granary/core/s3/policy"
)

// rule is a part of a converted statement: the actions that have the same resources and conditions.
type rule struct {
	actions    []policy.Action
	resources  resourceSet
	conditions conditions
}

// bucketSelector returns the buckets for which a statement applies to an action. That is the only difference
// between the conversions of identity policies, limits and bucket policies.
type bucketSelector func(statement, policy.Action) resourceSet

// selectLimitBuckets is the bucketSelector for the policy of a service account.
func selectLimitBuckets(s statement, _ policy.Action) resourceSet { return s.buckets() }

func (s statement) buckets() resourceSet { return s.resources().rewrite(matchedBuckets) }

// selectIdentityBuckets is the bucketSelector for the policy of a user or group.
//
// In granary, the creator of a bucket owns it, and needs no Allow there. So a statement lets users create only the
// buckets in which it allows them everything anyway.
func selectIdentityBuckets(s statement, action policy.Action) resourceSet {
	if action != policy.CreateBucket || s.isDeny() {
		return s.buckets()
	}
	allowsEverything := subsumes(s.Action, "s3:*") && len(s.Condition) == 0
	if !allowsEverything || len(s.NotResource) > 0 {
		return resourceSet{}
	}
	return s.resources().rewrite(func(pattern string) []string {
		if coversObjects := strings.HasSuffix(pattern, "*"); coversObjects {
			return matchedBuckets(pattern)
		}
		return nil
	})
}

// convertStatements returns statements that permit in granary what the given ones permit in MinIO, or less.
func convertStatements(statements []statement, selectBuckets bucketSelector) (converted []statement, err error) {
	for _, s := range statements {
		if s.isForeign() {
			// granary enforces a Deny of admin:CreateServiceAccount. MinIO ignores the resources of such actions.
			if s.isDeny() {
				converted = append(converted, statement{Effect: s.Effect, Action: s.Action, Condition: s.Condition})
			}
			continue
		}

		rules, err := s.splitIntoRules(selectBuckets)
		if err != nil {
			return nil, err
		}
		for _, r := range rules {
			converted = appendStatement(converted, r.toStatement(s))
		}
	}
	return converted, nil
}

// splitIntoRules converts a statement for each action separately, and combines the results as far as possible.
func (s statement) splitIntoRules(selectBuckets bucketSelector) (rules []rule, err error) {
	objects := s.resources().rewrite(matchedObjects)
	for _, action := range dataActions {
		if !s.governs(action) {
			continue
		}
		r := rule{actions: []policy.Action{action}, resources: objects}
		if !action.IsObjectAction() {
			r.resources = selectBuckets(s, action)
		} else if substitute, ok := substitutes[action]; ok && !substitute.IsObjectAction() {
			r.resources = selectBuckets(s, substitute).contents(s.isDeny())
		}

		var canApply bool
		if r.conditions, canApply, err = s.convertConditions(action); err != nil {
			return nil, err
		}
		if !canApply || len(r.resources.patterns) == 0 {
			continue
		}

		if i := slices.IndexFunc(rules, r.canMergeWith); i >= 0 {
			rules[i].actions = append(rules[i].actions, action)
			rules[i].resources.patterns = union(rules[i].resources.patterns, r.resources.patterns)
		} else {
			rules = append(rules, r)
		}
	}
	return rules, nil
}

// canMergeWith reports whether one rule with the actions and resources of both would mean the same as the two.
func (r rule) canMergeWith(other rule) bool {
	return r.resources.negated == other.resources.negated && reflect.DeepEqual(r.conditions, other.conditions) &&
		!slices.ContainsFunc(other.resources.patterns, r.isChangedBy) &&
		!slices.ContainsFunc(r.resources.patterns, other.isChangedBy)
}

// isChangedBy reports whether a further resource pattern may change the meaning of the rule.
func (r rule) isChangedBy(pattern string) bool {
	return !subsumes(r.resources.patterns, pattern) &&
		slices.ContainsFunc(r.actions, func(action policy.Action) bool { return canMatch(pattern, action) })
}

func (r rule) toStatement(original statement) statement {
	s := statement{
		Effect:    original.Effect,
		Action:    r.abbreviateActions(original.Action),
		Condition: r.conditions,
	}
	arns := r.resources.rewrite(func(pattern string) []string { return []string{arnPrefix + pattern} })
	if arns.negated {
		s.NotResource = arns.patterns
	} else {
		s.Resource = arns.patterns
	}
	return s
}

// appendStatement adds s to a policy. To save space, it extends a statement that differs only in its Resource.
func appendStatement(all []statement, s statement) []statement {
	for i, other := range all {
		other.Resource = s.Resource
		if reflect.DeepEqual(other, s) {
			all[i].Resource = union(all[i].Resource, s.Resource)
			return all
		}
	}
	return append(all, s)
}
