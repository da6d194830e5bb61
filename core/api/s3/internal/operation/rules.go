package operation

import (
	"net/http"
	"slices"
	"strings"
)

// Rejects reports whether the rule rejects a header or parameter with these values.
func (r *Rule) Rejects(values []string) bool {
	isUnlisted := func(v string) bool { return !slices.Contains(r.Values, v) }
	return r.Handling == Rejected || (r.Handling == Fixed && slices.ContainsFunc(values, isUnlisted))
}

// HeaderTransitionMinimum selects the size below which S3 does not transition objects, and has one of the two
// values below.
const (
	HeaderTransitionMinimum = "X-Amz-Transition-Default-Minimum-Object-Size"
	Minimum128K             = "all_storage_classes_128K"
	MinimumVariesByClass    = "varies_by_storage_class"
)

// Handling specifies whether the endpoint implements, ignores, restricts or rejects a header or
// parameter.
type Handling uint8

// The ways to handle a header, parameter or element.
const (
	Used     Handling = iota + 1 // implemented with the same meaning as in S3
	Ignored                      // has no effect, in granary or in S3
	Fixed                        // accepted only with the listed values
	Rejected                     // the request fails with an explanation
)

// String returns the name of the support level, as shown on the compatibility page.
func (h Handling) String() string {
	return [...]string{"", "used", "ignored", "accepted with", "rejected"}[h]
}

// Rule specifies whether a header, parameter or XML element is implemented, ignored or rejected for a
// set of operations. If several rules have the same name, the first that applies to the operation wins. If
// none applies, the name is unknown for that operation.
type Rule struct {
	Name     string // as spelled by S3; a trailing * matches any suffix
	Ops      Set
	Handling Handling
	Values   []string // accepted values, for fixed handling
	Code     string   // S3 error code on rejection; NotImplemented if empty
	Note     string   // explanation for the compatibility page and for error messages
}

// ruleIndex looks up rules by header or parameter name.
type ruleIndex struct {
	exact  map[string][]*Rule
	prefix []*Rule // wildcard rules, with the trailing * removed
}

var (
	headerIndex = indexRules(HeaderRules, http.CanonicalHeaderKey)
	paramIndex  = indexRules(ParamRules, func(name string) string { return name })
)

// HeaderRule returns the operation's rule for a header with a canonical name, or nil if the header is unknown.
func (o *Operation) HeaderRule(name string) *Rule { return headerIndex.find(name, o) }

// ParamRule returns the operation's rule for a query parameter, or nil if the parameter is unknown.
func (o *Operation) ParamRule(name string) *Rule { return paramIndex.find(name, o) }

// IsKnownHeader reports whether any operation has a rule for exactly this canonical name.
func IsKnownHeader(name string) bool { return headerIndex.exact[name] != nil }

// indexRules builds an index of rules. canonicalize converts each name to the form used in requests.
func indexRules(table []Rule, canonicalize func(string) string) ruleIndex {
	x := ruleIndex{exact: make(map[string][]*Rule, len(table))}
	for i := range table {
		r := &table[i]
		if stem, ok := strings.CutSuffix(r.Name, "*"); ok {
			r := *r
			r.Name = canonicalize(stem)
			x.prefix = append(x.prefix, &r)
			continue
		}
		x.exact[canonicalize(r.Name)] = append(x.exact[canonicalize(r.Name)], r)
	}
	return x
}

// find returns the rule for a name and operation, or nil if no rule applies.
func (index *ruleIndex) find(name string, op *Operation) *Rule {
	for _, r := range index.exact[name] {
		if r.Ops.Has(op) {
			return r
		}
	}
	for _, r := range index.prefix {
		if strings.HasPrefix(name, r.Name) && r.Ops.Has(op) {
			return r
		}
	}
	return nil
}
