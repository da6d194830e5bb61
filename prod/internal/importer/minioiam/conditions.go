package minioiam

import (
	"fmt"
	"slices"
	"strings"

	"granary/core/s3/policy"
)

// conditions is a Condition element: the values by operator and key.
type conditions map[string]map[string]stringSet

const (
	forAllValues = "ForAllValues:"
	forAnyValue  = "ForAnyValue:"

	existingTagPrefix = "s3:ExistingObjectTag/"
	requestTagPrefix  = "s3:RequestObjectTag/"
	tagKeysKey        = "s3:RequestObjectTagKeys"
	copySourceKey     = "s3:x-amz-copy-source"
)

// alwaysPresentKeys lists the condition keys that are empty in MinIO when they are absent in granary.
var alwaysPresentKeys = []string{"aws:Referer", "aws:UserAgent", "aws:username", "s3:authType", "s3:signatureversion"}

// storedTagActions lists the actions for which MinIO tests the tags of the stored object. For all others, it tests
// those of the request. Unlike in granary, that does not depend on the name of the condition key.
var storedTagActions = []policy.Action{"s3:GetObject", "s3:GetObjectVersion", "s3:GetObjectTagging",
	"s3:GetObjectVersionTagging", "s3:DeleteObjectTagging", "s3:DeleteObjectVersionTagging"}

// condition is one test of a Condition element.
type condition struct {
	operator string
	key      string
	values   stringSet
}

// convertConditions returns the conditions under which the statement applies to an action of granary. canApply is
// false if no request for that action can satisfy them.
func (s statement) convertConditions(action policy.Action) (all conditions, canApply bool, err error) {
	all = conditions{}
	for _, operator := range sortedNames(s.Condition) {
		for _, key := range sortedNames(s.Condition[operator]) {
			original := condition{operator, convertKey(key, action), s.Condition[operator][key]}
			converted, canHold := original.convert(action, s.isDeny())
			if !canHold {
				return nil, false, nil
			}

			for _, c := range converted {
				earlier, exists := all[c.operator][c.key]
				switch {
				case !exists || slices.Equal(earlier, c.values):
					all.add(c)
				case c.operator == "Null": // the key would have to be both present and absent
					return nil, false, nil
				default:
					return nil, false, fmt.Errorf("a statement of its policy has two conditions that both mean "+
						"%s on %s: combine them", c.operator, c.key)
				}
			}
		}
	}
	return all, true, nil
}

func (all conditions) add(c condition) {
	if all[c.operator] == nil {
		all[c.operator] = map[string]stringSet{}
	}
	all[c.operator][c.key] = c.values
}

// hasKey reports whether any condition has a key that satisfies match.
func (all conditions) hasKey(match func(key string) bool) bool {
	for _, byKey := range all {
		if slices.ContainsFunc(sortedNames(byKey), match) {
			return true
		}
	}
	return false
}

// convertKey returns the condition key under which granary has the value that MinIO tests for an action.
func convertKey(key string, action policy.Action) string {
	if key == "aws:userid" {
		return "aws:username"
	}
	if !strings.HasPrefix(key, existingTagPrefix) && !strings.HasPrefix(key, requestTagPrefix) {
		return key
	}
	_, tag, _ := strings.Cut(key, "/")
	if slices.Contains(storedTagActions, action) {
		return existingTagPrefix + tag
	}
	return requestTagPrefix + tag
}

// convert returns the conditions that together mean in granary what c means in MinIO, for one action. There are none
// if c always holds, and canHold is false if it never does. Unsupported keys and operators are left to the parser.
func (c condition) convert(action policy.Action, isDeny bool) (converted []condition, canHold bool) {
	switch {
	case c.key == tagKeysKey && slices.Contains(storedTagActions, action):
		return nil, isDeny // granary cannot test the keys of stored tags, so assume the worst
	case action.LacksConditionKey(c.key), c.operator == "Null" && slices.Contains(alwaysPresentKeys, c.key):
		return nil, c.holdsWithoutKey()
	case c.operator == "Null":
		return []condition{c}, true
	case c.key == "aws:EpochTime":
		// MinIO compares this key only as a number. All feature levels of granary can compare it as a date.
		canHold = !strings.HasPrefix(c.operator, "Date")
		c.operator = strings.Replace(c.operator, "Numeric", "Date", 1)
		return []condition{c}, canHold
	case c.key == copySourceKey: // granary removes the optional slash from the header
		var sources []string
		for _, value := range c.values {
			sources = append(sources, strings.TrimPrefix(value, "/"))
		}
		c.values = union(sources)
	}

	holdsWithoutKey, isForAll := c.holdsWithoutKey(), strings.HasPrefix(c.operator, forAllValues)
	c.operator = strings.TrimPrefix(strings.TrimPrefix(c.operator, forAllValues), forAnyValue)
	c.operator = strings.TrimSuffix(c.operator, "IfExists")
	switch {
	// MinIO negates the result for the whole set of values, and granary that for each value.
	case c.key == tagKeysKey && isForAll != c.isNegated():
		c.operator = forAllValues + c.operator
	case c.key == tagKeysKey:
		c.operator = forAnyValue + c.operator

	// Without the key, exactly the negated operators hold in granary.
	case holdsWithoutKey && !c.isNegated():
		c.operator += "IfExists"
	case !holdsWithoutKey && c.isNegated():
		converted = []condition{{"Null", c.key, stringSet{"false"}}}
	}
	return append(converted, c), true
}

func (c condition) isNegated() bool { return strings.Contains(c.operator, "Not") }

// holdsWithoutKey returns MinIO's result for a request in which granary finds no value for the key.
func (c condition) holdsWithoutKey() bool {
	isEmpty := slices.Contains(alwaysPresentKeys, c.key)
	switch {
	case c.operator == "Null":
		return slices.Contains(c.values, "true") != isEmpty
	case strings.Contains(c.operator, "Numeric") || strings.Contains(c.operator, "Date"):
		return strings.HasSuffix(c.operator, "IfExists")
	case !isEmpty:
		return strings.HasPrefix(c.operator, forAllValues) != c.isNegated()
	}

	matchesEmpty := slices.ContainsFunc(c.values, func(want string) bool {
		return want == "" || (strings.HasSuffix(c.operator, "Like") && policy.Match(want, ""))
	})
	return matchesEmpty != c.isNegated()
}
