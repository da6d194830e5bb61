package cors

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Limits on a bucket's CORS configuration.
const (
	RulesMax = 100
	IDMax    = 255      // bytes
	SizeMax  = 64 << 10 // total bytes of all strings
	// problemsMax is the maximum number of problems listed in one error.
	problemsMax = 10
)

// Methods lists the HTTP methods that a rule may allow.
var Methods = []string{"GET", "PUT", "HEAD", "POST", "DELETE"}

// Rule allows certain cross-origin requests from a set of origins. Its JSON form is the one used by the AWS
// CLI.
type Rule struct {
	ID string `cbor:"1,keyasint,omitempty" json:"ID,omitempty"` // descriptive only
	// Origins lists the allowed origins, such as https://example.org. Each may contain one * wildcard; "*"
	// alone matches every origin.
	Origins []string `cbor:"2,keyasint,omitempty" json:"AllowedOrigins"`
	Methods []string `cbor:"3,keyasint,omitempty" json:"AllowedMethods"`
	// Headers lists the allowed request headers beyond the CORS-safelisted ones. Names are case-insensitive
	// and may contain one * wildcard.
	Headers []string `cbor:"4,keyasint,omitempty" json:"AllowedHeaders,omitempty"`
	// Expose lists the response headers that a page may read beyond the CORS-safelisted ones.
	Expose []string `cbor:"5,keyasint,omitempty" json:"ExposeHeaders,omitempty"`
	// MaxAge is the number of seconds for which a browser may cache a preflight response. If nil, the
	// browser's default applies.
	MaxAge *int32 `cbor:"6,keyasint,omitempty" json:"MaxAgeSeconds,omitempty"`
}

// Rules is a bucket's CORS configuration. The first matching rule applies. Without rules, no cross-origin
// request is allowed.
type Rules []Rule

// AllowOrigins returns rules that let pages from the origins send every request and read every response header. It
// returns no rules if there are no origins. The result is a default for [Rules.Or], and cannot be stored in a bucket.
func AllowOrigins(origins []string) Rules {
	if len(origins) == 0 {
		return nil
	}
	return Rules{{
		Origins: origins,
		Methods: Methods,
		Headers: []string{"*"},
		// Browsers ignore the wildcard in requests with credentials, so the headers that transfers need are named.
		Expose: []string{"ETag", "Accept-Ranges", "Content-Range", "Content-Disposition", "Content-Encoding",
			"Location", "*"},
	}}
}

// Or returns the rules that apply to a bucket whose own rules are rs. The defaults never add to those, so that a
// bucket can be stricter.
func (rs Rules) Or(defaults Rules) Rules {
	if len(rs) == 0 {
		return defaults
	}
	return rs
}

// ErrInvalid is wrapped by every error from Rules.Check.
var ErrInvalid = errors.New("invalid CORS rules")

// Check validates a CORS configuration, which must have at least one rule, and reports its problems together.
//
// Errors: ErrInvalid.
func (rs Rules) Check() error {
	var f validator
	if n := len(rs); n < 1 || n > RulesMax {
		f.addProblem("%d rules; want 1 to %d", n, RulesMax)
	}
	size := 0
	for i, r := range rs {
		f.prefix = fmt.Sprintf("rule %d: ", i+1)
		f.checkRule(r)
		size += r.totalStringBytes()
	}
	f.prefix = ""
	if size > SizeMax {
		f.addProblem("%d bytes; at most %d", size, SizeMax)
	}
	return f.err()
}

func (r Rule) totalStringBytes() int {
	n := len(r.ID)
	for _, list := range [][]string{r.Origins, r.Methods, r.Headers, r.Expose} {
		for _, s := range list {
			n += len(s)
		}
	}
	return n
}

// validator collects the problems found in a CORS configuration.
type validator struct {
	prefix   string
	problems []string
	count    int
}

func (v *validator) addProblem(format string, args ...any) {
	v.count++
	if v.count <= problemsMax {
		v.problems = append(v.problems, v.prefix+fmt.Sprintf(format, args...))
	}
}

func (v *validator) err() error {
	if v.count == 0 {
		return nil
	}
	text := strings.Join(v.problems, "; ")
	if more := v.count - len(v.problems); more > 0 {
		text += fmt.Sprintf("; and %d more problems", more)
	}
	return fmt.Errorf("%w: %s", ErrInvalid, text)
}

func (v *validator) checkRule(r Rule) {
	if n := len(r.ID); n > IDMax {
		v.addProblem("ID of %d bytes; at most %d", n, IDMax)
	}
	hidden := func(c rune) bool { return !unicode.IsPrint(c) }
	if !utf8.ValidString(r.ID) || strings.ContainsFunc(r.ID, hidden) {
		v.addProblem("ID %.80q: want visible characters", r.ID)
	}
	if len(r.Origins) == 0 {
		v.addProblem("no AllowedOrigin")
	}
	if len(r.Methods) == 0 {
		v.addProblem("no AllowedMethod")
	}

	for _, o := range r.Origins {
		v.checkWildcards("AllowedOrigin", o)
		if o == "" || !isVisibleASCII(o) {
			v.addProblem("AllowedOrigin %.80q: want visible ASCII characters, as in https://example.org", o)
		}
	}

	for _, m := range r.Methods {
		if !slices.Contains(Methods, m) {
			v.addProblem("AllowedMethod %.80q: want one of %s", m, strings.Join(Methods, ", "))
		}
	}

	for _, h := range r.Headers {
		v.checkWildcards("AllowedHeader", h)
		if !isToken(h) {
			v.addProblem("AllowedHeader %.80q: want the name of a header, or a pattern with *", h)
		}
	}

	for _, h := range r.Expose {
		if strings.Contains(h, "*") || !isToken(h) {
			v.addProblem("ExposeHeader %.80q: want the name of a header, without wildcard", h)
		}
	}

	if r.MaxAge != nil && *r.MaxAge < 0 {
		v.addProblem("MaxAgeSeconds %d: must not be negative", *r.MaxAge)
	}
}

func (v *validator) checkWildcards(element, pattern string) {
	if n := strings.Count(pattern, "*"); n > 1 {
		v.addProblem("%s %.80q: %d wildcards; at most one", element, pattern, n)
	}
}

// isVisibleASCII reports whether s consists only of visible ASCII characters.
func isVisibleASCII(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' })
}

// isToken reports whether s is an HTTP token, and therefore a valid header name.
func isToken(s string) bool {
	return s != "" && isVisibleASCII(s) && !strings.ContainsAny(s, `"(),/:;<=>?@[\]{}`)
}
