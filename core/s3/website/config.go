package website

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"
)

// Limits on a website configuration.
const (
	rulesMax = 50
	textMax  = 1024 // bytes per string, the same as for an object key
)

// redirectStatuses lists the HTTP status codes allowed in a routing rule.
var redirectStatuses = []int{301, 302, 303, 307, 308}

// Config is a bucket's website configuration. It either has an index document or redirects all requests.
type Config struct {
	// Index is the name of the index document served for a folder, such as index.html.
	Index string `cbor:"1,keyasint,omitempty"`
	// Error is the key of the error document. If empty, a plain error page is served.
	Error string `cbor:"2,keyasint,omitempty"`
	// All, if not nil, is the target to which all requests are redirected (RedirectAllRequestsTo).
	All *RedirectTarget `cbor:"3,keyasint,omitempty"`
	// Rules holds the routing rules. The first matching rule applies.
	Rules []Rule `cbor:"4,keyasint,omitempty"`
}

// RedirectTarget is the host and protocol to which a request is redirected.
type RedirectTarget struct {
	Host     string `cbor:"1,keyasint,omitempty"` // defaults to the request's host
	Protocol string `cbor:"2,keyasint,omitempty"` // http or https; defaults to the request's
}

// Rule is a routing rule, which redirects the requests that match its condition.
type Rule struct {
	// Prefix restricts the rule to keys with this prefix. If empty, all keys match.
	Prefix string `cbor:"1,keyasint,omitempty"`
	// EmptyPrefix records that the rule was written with an empty KeyPrefixEquals element, so that it is
	// returned in the same form.
	EmptyPrefix bool `cbor:"7,keyasint,omitempty"`
	// Error restricts the rule to requests that fail with this HTTP status. If 0, the rule applies before the
	// object is read.
	Error int `cbor:"2,keyasint,omitempty"`

	Target RedirectTarget `cbor:"3,keyasint"`
	// Status is the HTTP status of the redirect; 0 means 301.
	Status int `cbor:"4,keyasint,omitempty"`
	// Key replaces the whole key, and NewPrefix replaces the part matched by Prefix. At most one of them is
	// set.
	Key       *string `cbor:"5,keyasint,omitempty"`
	NewPrefix *string `cbor:"6,keyasint,omitempty"`
}

// Redirect is the status and Location header of a redirect response.
type Redirect struct {
	Status   int
	Location string
}

// Request holds the parts of a website request that determine its redirect.
type Request struct {
	Key  string // as requested; for a folder, empty or ending in a slash
	Host string // including the port
	TLS  bool
}

// ErrInvalid is wrapped by every validation error of this package.
var ErrInvalid = errors.New("invalid website configuration")

// ObjectKey returns the key of the object to serve for a requested key: the index document for a folder, and
// otherwise the key itself.
func (c *Config) ObjectKey(key string) string {
	if key == "" || strings.HasSuffix(key, "/") {
		return key + c.Index
	}
	return key
}

// FindRedirect returns the redirect for a request, if any. Call it with status 0 before reading the object, and
// again with the HTTP status if the read fails.
func (c *Config) FindRedirect(r Request, status int) (to Redirect, ok bool) {
	if c.All != nil {
		return Redirect{301, c.All.redirectURL(r, URLPath(r.Key))}, true
	}
	for i := range c.Rules {
		if rule := &c.Rules[i]; rule.Error == status && strings.HasPrefix(r.Key, rule.Prefix) {
			to = Redirect{rule.Status, rule.Target.redirectURL(r, rule.rewritePath(r.Key))}
			to.Status = cmp.Or(to.Status, 301)
			return to, true
		}
	}
	return to, false
}

// rewritePath returns the escaped path to which the rule redirects a request for key. As in S3, the rule's
// replacement is a piece of a URL and may begin a query or a fragment. The visitor's part of the key cannot.
func (r *Rule) rewritePath(key string) string {
	switch {
	case r.Key != nil:
		return rootedPath(escapeReplacement(*r.Key))
	case r.NewPrefix != nil:
		rest := escapeKey(key[len(r.Prefix):])
		if strings.Contains(*r.NewPrefix, "?") {
			rest = queryEscaper.Replace(rest)
		}
		return rootedPath(escapeReplacement(*r.NewPrefix) + rest)
	}
	return URLPath(key)
}

// queryEscaper escapes the characters that are literal in a path but not in a query.
var queryEscaper = strings.NewReplacer("&", "%26", "+", "%2B")

// escapeReplacement escapes only the bytes that no URL may contain, and backslashes, which browsers read as
// slashes.
func escapeReplacement(text string) string {
	var b strings.Builder
	for i := range len(text) {
		if c := text[i]; c <= ' ' || c > '~' || strings.IndexByte(`"<>\`, c) >= 0 {
			fmt.Fprintf(&b, "%%%02X", c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}

// redirectURL returns the URL of an escaped path at the target. It is relative if the target sets neither host
// nor protocol.
func (t *RedirectTarget) redirectURL(r Request, path string) string {
	host, protocol := t.Host, t.Protocol
	if host == "" && protocol == "" {
		return path
	}
	host = cmp.Or(host, r.Host)
	if protocol == "" && r.TLS {
		protocol = "https"
	} else if protocol == "" {
		protocol = "http"
	}
	return protocol + "://" + host + path
}

// URLPath returns the escaped URL path of a key. The result never starts with two slashes, which a browser would
// interpret as a host name.
func URLPath(key string) string { return rootedPath(escapeKey(key)) }

// escapeKey escapes a key for use in the path of a URL.
func escapeKey(key string) string { return (&url.URL{Path: "/" + key}).EscapedPath()[1:] }

// rootedPath prefixes an escaped path with a slash, and escapes a second slash after it.
func rootedPath(escaped string) string {
	if rest, ok := strings.CutPrefix(escaped, "/"); ok {
		return "/%2F" + rest
	}
	return "/" + escaped
}

// Check validates the configuration and reports up to ten problems together.
//
// Errors: ErrInvalid.
func (c *Config) Check() error {
	var f validator
	if c.All != nil {
		f.addProblemIf(c.Index != "" || c.Error != "" || len(c.Rules) > 0,
			"RedirectAllRequestsTo cannot be combined with any other element")
		f.addProblemIf(c.All.Host == "", "RedirectAllRequestsTo needs a HostName")
		f.checkTarget("RedirectAllRequestsTo", c.All)
	} else {
		f.addProblemIf(c.Index == "" || strings.Contains(c.Index, "/"),
			"IndexDocument needs a Suffix without slash, as index.html")
	}

	f.checkText("Suffix", c.Index)
	f.checkText("Key of the ErrorDocument", c.Error)
	f.addProblemIf(len(c.Rules) > rulesMax, "%d routing rules; at most %d", len(c.Rules), rulesMax)
	for i := range c.Rules {
		f.checkRule(fmt.Sprintf("routing rule %d: ", i+1), &c.Rules[i])
	}

	if len(f) == 0 {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrInvalid, strings.Join(f[:min(len(f), 10)], "; "))
}

// validator collects the problems found in a website configuration.
type validator []string

func (v *validator) addProblemIf(invalid bool, format string, args ...any) {
	if invalid {
		*v = append(*v, fmt.Sprintf(format, args...))
	}
}

func (v *validator) checkText(element, text string) {
	v.addProblemIf(len(text) > textMax || !utf8.ValidString(text), "%s: want at most %d bytes of UTF-8",
		element, textMax)
}

func (v *validator) checkTarget(element string, t *RedirectTarget) {
	v.addProblemIf(t.Protocol != "" && t.Protocol != "http" && t.Protocol != "https",
		"%s: Protocol %.40q: want http or https", element, t.Protocol)
	v.addProblemIf(len(t.Host) > 255 || strings.ContainsFunc(t.Host, isInvalidHostRune),
		"%s: HostName %.80q: want a host name, with or without port", element, t.Host)
}

// isInvalidHostRune reports whether r is not allowed in a host name with optional port.
func isInvalidHostRune(r rune) bool {
	return r <= ' ' || r > '~' || strings.ContainsRune(`/\?#@"<>%`, r)
}

func (v *validator) checkRule(prefix string, r *Rule) {
	v.checkTarget(prefix+"Redirect", &r.Target)
	v.checkText(prefix+"KeyPrefixEquals", r.Prefix)
	v.addProblemIf(r.Error != 0 && (r.Error < 400 || r.Error > 599),
		"%sHttpErrorCodeReturnedEquals %d: want 400 to 599", prefix, r.Error)
	v.addProblemIf(r.Status != 0 && !slices.Contains(redirectStatuses, r.Status),
		"%sHttpRedirectCode %d: want 301, 302, 303, 307 or 308", prefix, r.Status)
	v.addProblemIf(r.Key != nil && r.NewPrefix != nil, "%sReplaceKeyWith excludes ReplaceKeyPrefixWith", prefix)
	v.addProblemIf(r.Key == nil && r.NewPrefix == nil && r.Target == (RedirectTarget{}) && r.Status == 0,
		"%sRedirect is empty", prefix)
	for _, text := range []*string{r.Key, r.NewPrefix} {
		if text != nil {
			v.checkText(prefix+"the new key", *text)
		}
	}
}

// locationMax is the maximum length of an object's redirect location, in bytes.
const locationMax = 2 << 10

// CheckRedirectLocation validates an object's website redirect location.
//
// Errors: ErrInvalid.
func CheckRedirectLocation(location string) error {
	if !utf8.ValidString(location) {
		return fmt.Errorf("%w: a redirect location must be valid UTF-8", ErrInvalid)
	}
	for _, start := range []string{"/", "http://", "https://"} {
		if strings.HasPrefix(location, start) && len(location) <= locationMax &&
			!strings.ContainsFunc(location, func(r rune) bool { return r < ' ' || r == 0x7f }) {
			return nil
		}
	}
	return fmt.Errorf("%w: a redirect location must begin with /, http:// or https:// and have at most %d bytes",
		ErrInvalid, locationMax)
}
