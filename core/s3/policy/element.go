package policy

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"unicode"
)

// asList returns v as a list. Policies may use a single value in place of a one-element list.
func asList(v any) []any {
	if list, ok := v.([]any); ok {
		return list
	}
	return []any{v}
}

// parseString parses an element whose value must be a string without control characters.
func (ps *parser) parseString(m jsonMember) string {
	s, ok := m.value.(string)
	if !ok || strings.ContainsFunc(s, unicode.IsControl) {
		ps.addProblem("%s: want a string without control characters", m.name)
	}
	return s
}

// parseStrings parses an element whose value is a string or a non-empty list of strings.
func (ps *parser) parseStrings(m jsonMember) (list []string) {
	for _, v := range asList(m.value) {
		list = append(list, ps.parseString(jsonMember{m.name, v}))
	}
	if len(list) == 0 {
		ps.addProblem("%s: the list is empty", m.name)
	}
	return list
}

// parseConditions parses a statement's Condition block, which maps operators to condition keys and their
// values.
func (ps *parser) parseConditions(v any) (list []condition) {
	block, ok := v.(jsonObject)
	if !ok {
		ps.addProblem("Condition: want an object of operators")
	}

	for _, by := range block {
		keys, ok := by.value.(jsonObject)
		if !ok {
			ps.addProblem("Condition %.40q: want an object of condition keys", by.name)
		}

		name, ifExists := strings.CutSuffix(by.name, "IfExists")
		name, all := strings.CutPrefix(name, forAllValuesPrefix)
		name, any := strings.CutPrefix(name, forAnyValuePrefix)
		at := slices.IndexFunc(operators, func(o operator) bool { return o.name == name })
		if at < 0 && by.name != "Null" {
			ps.addProblem("Condition: the operator %.40q is not known", by.name)
			continue
		}

		for _, m := range keys {
			c := condition{ifExists: ifExists, forAll: all}
			if at >= 0 {
				c.op = &operators[at]
			}
			if !ps.parseCondition(&c, m) {
				continue
			}
			if several := c.key.values != nil; at >= 0 && several != (all || any) {
				ps.addProblem("Condition %s: %s or %s is required for multivalued keys, and not allowed for "+
					"other keys", c.key.name, forAllValuesPrefix, forAnyValuePrefix)
			}
			list = append(list, c)
		}
	}
	return list
}

// parseCondition parses one condition key and its values into c. It returns false if the key is unsupported
// or does not suit the operator.
func (ps *parser) parseCondition(c *condition, m jsonMember) bool {
	c.key = findConditionKey(m.name)
	if c.key == nil {
		ps.addProblem("Condition: the key %.80q is not supported", m.name)
		return false
	}

	typ := boolType // the value type of Null
	if c.op != nil {
		typ = c.op.typ
		if typ != c.key.typ && !c.isNumericTime() {
			ps.addProblem("Condition %s: %s cannot be applied to %s", c.key.name, c.op.name, typeNames[c.key.typ])
			return false
		}
	}

	for _, v := range asList(m.value) {
		switch v.(type) {
		case string, bool, json.Number:
		default:
			ps.addProblem("Condition %s: want a string, a number, true or false", c.key.name)
			continue
		}
		value, err := typ.parseValue(fmt.Sprint(v))
		if err != nil {
			ps.addProblem("Condition %s: %.80q: %v", c.key.name, v, err)
		}
		ps.checkVariables("Condition "+c.key.name, value)
		c.values = append(c.values, value)
	}

	if len(c.values) == 0 || (c.op == nil && len(c.values) != 1) {
		ps.addProblem("Condition %s: %d values", c.key.name, len(c.values))
	}
	return true
}

// checkActionsHaveResources checks that every action has a resource to which it can apply. For example, a listing
// applies to the bucket, so allowing it on bucket/* would have no effect.
func (ps *parser) checkActionsHaveResources(s *statement) {
	if s.actions.negated || s.resources.negated || len(s.resources.patterns) == 0 {
		return
	}
	about := map[resourceKind]bool{
		onBucket: s.resources.contains(new(Request), arnPrefix+ps.bucket),
		onObject: slices.ContainsFunc(s.resources.patterns,
			func(p string) bool { return strings.ContainsAny(p, "/*") }),
	}

	for _, pattern := range s.actions.patterns {
		fits := ps.matchingActions(pattern)
		if len(fits) == 0 || slices.ContainsFunc(fits, func(a *actionInfo) bool { return about[a.kind] }) {
			continue
		}
		what, resource := "objects", arnPrefix+ps.bucket+"/*"
		if fits[0].kind == onBucket {
			what, resource = "the bucket", arnPrefix+ps.bucket
		}
		ps.addProblem("the Action %s applies to %s, which no Resource covers: add %s", fits[0].name, what, resource)
	}
}

// checkListingOnlyKeys rejects a statement that combines a condition key found only in list requests, such as
// s3:prefix, with an action that is not a listing.
func (ps *parser) checkListingOnlyKeys(s *statement) {
	at := slices.IndexFunc(s.conditions, func(c condition) bool { return c.key.listingOnly })
	if at < 0 || s.actions.negated {
		return
	}
	for _, action := range s.actions.patterns {
		if !strings.Contains(action, "*") && !strings.HasPrefix(action, "s3:listbucket") &&
			len(ps.matchingActions(action)) > 0 {
			ps.addProblem("Condition %s: applies only to listings: move %s to a separate statement",
				s.conditions[at].key.name, action)
		}
	}
}
