package policy

import "strings"

// variableNames lists the supported policy variables, in lower case. Both stand for the access key ID.
//
// Source: "IAM policy elements: Variables and tags" in the IAM user guide.
var variableNames = [...]string{"${aws:userid}", "${aws:username}"}

// cutVariable returns the text before and after the first supported variable in s. Names are case-insensitive.
func cutVariable(s string) (before, after string, found bool) {
	start := strings.Index(s, "${")
	if start < 0 {
		return s, "", false
	}
	for _, name := range variableNames {
		if end := start + len(name); end <= len(s) && strings.EqualFold(s[start:end], name) {
			return s[:start], s[end:], true
		}
	}
	return s, "", false
}

// checkVariables reports a problem unless every variable in a resource or condition value is supported.
func (r *parser) checkVariables(element, value string) {
	rest := value
	for found := true; found; {
		var after string
		if _, after, found = cutVariable(rest); found {
			rest = after
		}
	}
	switch {
	case strings.Contains(rest, "${"):
		r.addProblem("%s: %.80q: the only supported variables are ${aws:userid} and ${aws:username}", element, value)
	case rest != value && !r.allowsVariables:
		r.addProblem(`%s: %.80q: variables require "Version": "2012-10-17"`, element, value)
	}
}

// expandVariables replaces the variables in a value of a policy with the access key ID. ok is false if the value
// has variables and the request is anonymous, or its ID would act as a wildcard. Such a value matches nothing.
func expandVariables(value, key string) (expanded string, ok bool) {
	before, after, found := cutVariable(value)
	if !found {
		return value, true
	}
	if key == "" || strings.ContainsAny(key, "*?") {
		return "", false
	}
	var b strings.Builder
	for ; found; before, after, found = cutVariable(after) {
		b.WriteString(before)
		b.WriteString(key)
	}
	return b.String() + before, true
}
