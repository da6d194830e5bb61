package policy

import (
	"fmt"
	"slices"
	"strings"
)

// The lists of actions whose requests can have a condition key. They describe what granary evaluates, which is
// sometimes more than AWS documents.
var (
	allActions = selectActions(func(actionInfo) bool { return true })
	// s3Actions are the actions of requests to the S3 endpoint, which also serves STS.
	s3Actions = selectActions(func(a actionInfo) bool {
		return !a.name.IsK2V() && a.name != CreateAccessKey && a.name != CreateServiceAccount
	})
	objectActions  = selectActions(func(a actionInfo) bool { return a.kind == onObject })
	listingActions = selectActions(func(a actionInfo) bool { return a.name.isListing() })

	contentReadActions = []Action{"s3:GetObject", "s3:GetObjectVersion", "s3:GetObjectAttributes",
		"s3:GetObjectVersionAttributes"}
	// uploadActions are the actions that an upload or a copy can require, all of which see its headers. No request
	// needs s3:ReplicateObject, but policies for AWS treat it as an upload.
	uploadActions = []Action{"s3:PutObject", "s3:PutObjectAcl", "s3:PutObjectTagging", "s3:PutObjectRetention",
		"s3:PutObjectLegalHold", "s3:ReplicateObject"}

	aclActions         = append(slices.Clip(uploadActions), "s3:PutObjectVersionAcl", "s3:PutBucketAcl", CreateBucket)
	requestTagActions  = append(slices.Clip(uploadActions), "s3:PutObjectVersionTagging")
	ssecActions        = slices.Concat(uploadActions, contentReadActions)
	ifNoneMatchActions = slices.Concat(uploadActions, contentReadActions)
	ifMatchActions     = append(slices.Clip(ifNoneMatchActions), "s3:DeleteObject")
)

func selectActions(keep func(actionInfo) bool) (list []Action) {
	for _, a := range governedActions {
		if keep(a) {
			list = append(list, a.name)
		}
	}
	return list
}

// DataActions returns the S3 actions that apply to a bucket or an object, including CreateBucket.
func DataActions() []Action {
	return selectActions(func(a actionInfo) bool {
		return a.kind != onIdentity && !a.name.IsK2V() && a.name != ListAllMyBuckets
	})
}

// LacksConditionKey reports whether name is a supported condition key that the action's requests never have.
func (a Action) LacksConditionKey(name string) bool {
	key := findConditionKey(name)
	return key != nil && !slices.Contains(key.actions, a)
}

// CheckConditionKeys refuses a statement with a condition key that none of its actions has, because such a condition
// does not depend on the request: a Deny with it usually never applies.
//
// It is separate from Parse, because earlier versions have stored such statements, and they must keep working. For
// the same reason it accepts those that previous, the policy that p replaces, already has. Either policy may be nil.
//
// Errors: ErrMalformed.
func (p *Policy) CheckConditionKeys(previous *Policy) error {
	if problem := p.findMisplacedKey(previous); problem != "" {
		return fmt.Errorf("%w: %s", ErrMalformed, problem)
	}
	return nil
}

// DescribeMisplacedKey describes the first statement that CheckConditionKeys would refuse in a new policy. It returns
// "" if there is none.
func (p *Policy) DescribeMisplacedKey() string { return p.findMisplacedKey(nil) }

func (p *Policy) findMisplacedKey(previous *Policy) string {
	if p == nil {
		return ""
	}
	for i := range p.statements {
		s := &p.statements[i]
		for _, c := range s.conditions {
			if s.lacksKey(c.key) && (previous == nil || !slices.ContainsFunc(previous.statements, s.hasSameMeaning)) {
				return fmt.Sprintf("%s has the condition key %.80q, which exists for none of its actions on its "+
					"resources, but for example for %s", s.displayName(i), c.key.name, c.key.actions[0])
			}
		}
	}
	return ""
}

// lacksKey reports whether the statement applies to some actions, and none of them has the key.
func (s *statement) lacksKey(key *conditionKey) bool {
	applies := func(a actionInfo) bool {
		name := strings.ToLower(string(a.name))
		matches := func(pattern string) bool { return Match(pattern, name) }
		named := slices.ContainsFunc(s.actions.patterns, matches) != s.actions.negated
		return named && (s.resources.negated || slices.ContainsFunc(s.resources.patterns, a.acceptsResource))
	}
	hasKey := slices.ContainsFunc(key.actions, func(a Action) bool { return applies(actionByName[a]) })
	return !hasKey && slices.ContainsFunc(governedActions, applies)
}

// hasSameMeaning reports whether two statements are equal, except for their Sid and the order of their conditions,
// which tools change when they rewrite a document.
func (s *statement) hasSameMeaning(o statement) bool {
	isMissingInOther := func(c condition) bool { return !slices.ContainsFunc(o.conditions, c.equals) }
	return s.deny == o.deny && s.actions.equals(o.actions) && s.resources.equals(o.resources) &&
		s.principals.negated == o.principals.negated && s.principals.everyone == o.principals.everyone &&
		slices.Equal(s.principals.keys, o.principals.keys) &&
		len(s.conditions) == len(o.conditions) && !slices.ContainsFunc(s.conditions, isMissingInOther)
}

func (c *condition) equals(o condition) bool {
	return c.op == o.op && c.key.name == o.key.name && c.ifExists == o.ifExists && c.forAll == o.forAll &&
		slices.Equal(c.values, o.values)
}

func (p *patternSet) equals(o patternSet) bool {
	return p.negated == o.negated && slices.Equal(p.patterns, o.patterns)
}
