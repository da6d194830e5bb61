package policy

import "strings"

// variable is a policy variable.
type variable struct {
	name  string // in lower case
	value func(*Request) (string, bool)
}

// variables lists the supported policy variables. The last three stand for characters that otherwise have a
// special meaning.
//
// Source: "IAM policy elements: Variables and tags" in the IAM user guide.
var variables = [...]variable{
	{"${aws:userid}", principalID},
	{"${aws:username}", userName},
	{"${*}", func(*Request) (string, bool) { return "*", true }},
	{"${?}", func(*Request) (string, bool) { return "?", true }},
	{"${$}", func(*Request) (string, bool) { return "$", true }},
}

// principalID returns the ID of the principal of a signed request.
func principalID(r *Request) (string, bool) { return r.Key, r.Key != "" }

// userName returns the name of a user, or the ID of an access key that belongs to no user. A role has none.
func userName(r *Request) (string, bool) {
	name := strings.TrimPrefix(r.Key, userPrefix)
	return name, name != "" && !strings.Contains(name, "/")
}

// In an expanded pattern, these bytes stand for * and ? as ordinary characters. Neither occurs in UTF-8, and
// therefore in a policy.
const (
	literalStar     = "\xff"
	literalQuestion = "\xfe"
)

var (
	wildcardHider   = strings.NewReplacer("*", literalStar, "?", literalQuestion)
	wildcardShower  = strings.NewReplacer(literalStar, "*", literalQuestion, "?")
	variableEscaper = strings.NewReplacer("*", "${*}", "?", "${?}", "$", "${$}")
)

// EscapeLiteral returns the pattern that matches only the given text, in a policy of version 2012-10-17.
func EscapeLiteral(text string) string { return variableEscaper.Replace(text) }

// cutVariable returns the first variable in s, with the text before and after it. v is nil if there is none, or
// it is not supported. Names are case-insensitive.
func cutVariable(s string) (before string, v *variable, after string) {
	start := strings.Index(s, "${")
	if start < 0 {
		return s, nil, ""
	}
	for i := range variables {
		name := variables[i].name
		if end := start + len(name); end <= len(s) && strings.EqualFold(s[start:end], name) {
			return s[:start], &variables[i], s[end:]
		}
	}
	return s, nil, ""
}

// checkVariables reports a problem unless every variable in a resource or condition value is supported.
func (ps *parser) checkVariables(element, value string) {
	rest := value
	for _, v, after := cutVariable(rest); v != nil; _, v, after = cutVariable(rest) {
		rest = after
	}
	switch {
	case strings.Contains(rest, "${"):
		ps.addProblem("%s: %.80q: the only supported variables are ${aws:userid}, ${aws:username}, ${*}, ${?} "+
			"and ${$}", element, value)
	case rest != value && !ps.allowsVariables:
		ps.addProblem(`%s: %.80q: variables require "Version": "2012-10-17"`, element, value)
	}
}

// expandVariables replaces the variables in a value of a policy. If the value is a wildcard pattern, the
// replacements match only themselves. ok is false if the request lacks one of them; such a value matches nothing.
func expandVariables(value string, r *Request, isPattern bool) (expanded string, ok bool) {
	before, v, after := cutVariable(value)
	if v == nil {
		return value, true
	}
	var b strings.Builder
	for ; v != nil; before, v, after = cutVariable(after) {
		text, ok := v.value(r)
		if !ok {
			return "", false
		}
		if isPattern {
			text = wildcardHider.Replace(text)
		}
		b.WriteString(before)
		b.WriteString(text)
	}
	return b.String() + before, true
}
