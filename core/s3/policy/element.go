package policy

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"unicode"
)

// listOf returns a value as a list: policies may write a single value instead of a list of one.
func listOf(v any) []any {
	if list, ok := v.([]any); ok {
		return list
	}
	return []any{v}
}

// text reads a string.
func (r *reader) text(m member) string {
	s, ok := m.value.(string)
	if !ok || strings.ContainsFunc(s, unicode.IsControl) {
		r.fault("%s: want a string without control characters", m.name)
	}
	return s
}

// texts reads one string or several.
func (r *reader) texts(m member) (list []string) {
	for _, v := range listOf(m.value) {
		list = append(list, r.text(member{m.name, v}))
	}
	if len(list) == 0 {
		r.fault("%s: the list is empty", m.name)
	}
	return list
}

// conditions reads the conditions of a statement: operators, and below each keys with values.
func (r *reader) conditions(v any) (list []condition) {
	block, ok := v.(object)
	if !ok {
		r.fault("Condition: want an object of operators")
	}
	for _, by := range block {
		keys, ok := by.value.(object)
		if !ok {
			r.fault("Condition %.40q: want an object of condition keys", by.name)
		}
		name, ifExists := strings.CutSuffix(by.name, "IfExists")
		name, all := strings.CutPrefix(name, forAll)
		name, any := strings.CutPrefix(name, forAny)
		at := slices.IndexFunc(operators, func(o operator) bool { return o.name == name })
		if at < 0 && by.name != "Null" {
			r.fault("Condition: the operator %.40q is not known", by.name)
			continue
		}
		for _, m := range keys {
			c := condition{ifExists: ifExists, forAll: all}
			if at >= 0 {
				c.op = &operators[at]
			}
			if !r.condition(&c, m) {
				continue
			}
			if several := c.key.all != nil; at >= 0 && several != (all || any) {
				r.fault("Condition %s: %s and %s are for keys with several values, and these need one",
					c.key.name, forAll, forAny)
			}
			list = append(list, c)
		}
	}
	return list
}

// condition reads a key with its values. It returns false if there is no such key.
func (r *reader) condition(c *condition, m member) bool {
	if c.key = findKey(m.name); c.key == nil {
		r.fault("Condition: the key %.80q is not supported", m.name)
		return false
	}
	typ := boolean // of Null
	if c.op != nil {
		typ = c.op.typ
		if typ != c.key.typ {
			r.fault("Condition %s: %s does not go with %s", c.key.name, c.op.name, typeNames[c.key.typ])
			return false
		}
	}
	for _, v := range listOf(m.value) {
		switch v.(type) {
		case string, bool, json.Number:
		default:
			r.fault("Condition %s: want a string, a number, true or false", c.key.name)
			continue
		}
		value, err := typ.parse(fmt.Sprint(v))
		if err != nil {
			r.fault("Condition %s: %.80q: %v", c.key.name, v, err)
		}
		c.values = append(c.values, value)
	}
	if len(c.values) == 0 || c.op == nil && len(c.values) != 1 {
		r.fault("Condition %s: %d values", c.key.name, len(c.values))
	}
	return true
}

// checkResources checks that every action has a resource that it can be about. A listing is about the bucket:
// allowed for the resource bucket/* it does nothing.
func (r *reader) checkResources(s *statement) {
	if s.actions.not || s.resources.not || len(s.resources.patterns) == 0 {
		return
	}
	about := map[kind]bool{
		onBucket: s.resources.has(new(matcher), arn+r.bucket),
		onObject: slices.ContainsFunc(s.resources.patterns,
			func(p string) bool { return strings.ContainsAny(p, "/*") }),
	}
	for _, pattern := range s.actions.patterns {
		fits := matching(pattern)
		if len(fits) == 0 || slices.ContainsFunc(fits, func(a *rule) bool { return about[a.kind] }) {
			continue
		}
		what, resource := "objects", arn+r.bucket+"/*"
		if fits[0].kind == onBucket {
			what, resource = "the bucket", arn+r.bucket
		}
		r.fault("the Action %s is about %s, and no Resource is: add %s", fits[0].name, what, resource)
	}
}

// checkListing checks that a statement with conditions for listings has an action that lists.
func (r *reader) checkListing(s *statement) {
	at := slices.IndexFunc(s.conditions, func(c condition) bool { return c.key.listing })
	if at < 0 || s.actions.not {
		return
	}
	for _, action := range s.actions.patterns {
		if !strings.Contains(action, "*") && !strings.HasPrefix(action, "s3:listbucket") {
			r.fault("Condition %s: only listings have it: put %s into a statement of its own",
				s.conditions[at].key.name, action)
		}
	}
}
