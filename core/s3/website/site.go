package website

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"
)

// Limits of a configuration.
const (
	rulesMax = 50
	textMax  = 1024 // bytes of any one text, as of a key
)

// redirects are the valid statuses of a redirect.
var redirects = []int{301, 302, 303, 307, 308}

// Site is the configuration of one bucket. It has an index document, or redirects all requests.
type Site struct {
	// Index is the name of the document for a folder, such as index.html.
	Index string `cbor:"1,keyasint,omitempty"`
	// Error is the key of the document for errors; empty: a plain page.
	Error string `cbor:"2,keyasint,omitempty"`
	// All is the target of all requests; nil: the site has pages of its own.
	All *Target `cbor:"3,keyasint,omitempty"`
	// Rules redirect some requests; the first matching one counts.
	Rules []Rule `cbor:"4,keyasint,omitempty"`
}

// Target is the target of a redirect.
type Target struct {
	Host     string `cbor:"1,keyasint,omitempty"` // empty: the one that was asked
	Protocol string `cbor:"2,keyasint,omitempty"` // http or https; empty: that of the request
}

// Rule redirects the requests that match its condition.
type Rule struct {
	// Prefix is the prefix of matching keys; empty: all.
	Prefix string `cbor:"1,keyasint,omitempty"`
	// Error is the status of matching errors; 0: the rule applies before anything is read.
	Error int `cbor:"2,keyasint,omitempty"`

	Target Target `cbor:"3,keyasint"`
	// Status is that of the answer; 0: 301.
	Status int `cbor:"4,keyasint,omitempty"`
	// Key replaces the whole key, NewPrefix what Prefix has matched; at most one is set.
	Key       *string `cbor:"5,keyasint,omitempty"`
	NewPrefix *string `cbor:"6,keyasint,omitempty"`
}

// Redirect is the answer that redirects a client.
type Redirect struct {
	Status   int
	Location string
}

// Request has the parts of a request that a redirect needs.
type Request struct {
	Key  string // as asked for: a folder's ends with a slash or is empty
	Host string // with the port
	TLS  bool
}

// ErrInvalid is the kind of every fault of a configuration.
var ErrInvalid = errors.New("invalid website configuration")

// Document returns the key of the object for a path's key: the index of a folder, or the key itself.
func (s *Site) Document(key string) string {
	if key == "" || strings.HasSuffix(key, "/") {
		return key + s.Index
	}
	return key
}

// Redirect returns the redirect of a request, if any. status is 0 before anything was read, then the status
// of the error.
func (s *Site) Redirect(r Request, status int) (to Redirect, ok bool) {
	if s.All != nil {
		return Redirect{301, s.All.location(r, r.Key)}, true
	}
	for i := range s.Rules {
		if rule := &s.Rules[i]; rule.Error == status && strings.HasPrefix(r.Key, rule.Prefix) {
			to = Redirect{rule.Status, rule.Target.location(r, rule.key(r.Key))}
			if to.Status == 0 {
				to.Status = 301
			}
			return to, true
		}
	}
	return to, false
}

// key returns the target key of a request for another one.
func (r *Rule) key(key string) string {
	switch {
	case r.Key != nil:
		return *r.Key
	case r.NewPrefix != nil:
		return *r.NewPrefix + key[len(r.Prefix):]
	}
	return key
}

// location returns the URL of a key at the target.
func (t *Target) location(r Request, key string) string {
	host, protocol := t.Host, t.Protocol
	if host == "" && protocol == "" {
		return Path(key)
	}
	if host == "" {
		host = r.Host
	}
	if protocol == "" && r.TLS {
		protocol = "https"
	} else if protocol == "" {
		protocol = "http"
	}
	return protocol + "://" + host + Path(key)
}

// Path returns the path of a key, escaped. It never begins with two slashes, which would name a host.
func Path(key string) string {
	path := (&url.URL{Path: "/" + key}).EscapedPath()
	if rest, ok := strings.CutPrefix(path, "//"); ok {
		return "/%2F" + rest
	}
	return path
}

// Check reports all faults of a configuration.
//
// Errors: ErrInvalid.
func (s *Site) Check() error {
	var f faults
	if s.All != nil {
		f.when(s.Index != "" || s.Error != "" || len(s.Rules) > 0,
			"RedirectAllRequestsTo goes with no other element")
		f.when(s.All.Host == "", "RedirectAllRequestsTo needs a HostName")
		f.target("RedirectAllRequestsTo", s.All)
	} else {
		f.when(s.Index == "" || strings.Contains(s.Index, "/"),
			"IndexDocument needs a Suffix without slash, as index.html")
	}
	f.text("Suffix", s.Index)
	f.text("Key of the ErrorDocument", s.Error)
	f.when(len(s.Rules) > rulesMax, "%d routing rules; at most %d", len(s.Rules), rulesMax)
	for i := range s.Rules {
		f.rule(fmt.Sprintf("routing rule %d: ", i+1), &s.Rules[i])
	}
	if len(f) == 0 {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrInvalid, strings.Join(f[:min(len(f), 10)], "; "))
}

// faults are all that is wrong.
type faults []string

func (f *faults) when(wrong bool, format string, args ...any) {
	if wrong {
		*f = append(*f, fmt.Sprintf(format, args...))
	}
}

func (f *faults) text(what, text string) {
	f.when(len(text) > textMax || !utf8.ValidString(text), "%s: want at most %d bytes of UTF-8",
		what, textMax)
}

func (f *faults) target(what string, t *Target) {
	f.when(t.Protocol != "" && t.Protocol != "http" && t.Protocol != "https",
		"%s: Protocol %.40q: want http or https", what, t.Protocol)
	f.when(len(t.Host) > 255 || strings.ContainsFunc(t.Host, notOfHost),
		"%s: HostName %.80q: want a host name, with or without port", what, t.Host)
}

// notOfHost reports whether a character does not occur in a host with port.
func notOfHost(r rune) bool {
	return r <= ' ' || r > '~' || strings.ContainsRune(`/\?#@"<>%`, r)
}

func (f *faults) rule(what string, r *Rule) {
	f.target(what+"Redirect", &r.Target)
	f.text(what+"KeyPrefixEquals", r.Prefix)
	f.when(r.Error != 0 && (r.Error < 400 || r.Error > 599),
		"%sHttpErrorCodeReturnedEquals %d: want 400 to 599", what, r.Error)
	f.when(r.Status != 0 && !slices.Contains(redirects, r.Status),
		"%sHttpRedirectCode %d: want 301, 302, 303, 307 or 308", what, r.Status)
	f.when(r.Key != nil && r.NewPrefix != nil, "%sReplaceKeyWith excludes ReplaceKeyPrefixWith", what)
	f.when(r.Key == nil && r.NewPrefix == nil && r.Target == (Target{}) && r.Status == 0,
		"%sRedirect is empty", what)
	for _, text := range []*string{r.Key, r.NewPrefix} {
		if text != nil {
			f.text(what+"the new key", *text)
		}
	}
}

// locationMax is the most bytes of the location that an object may have.
const locationMax = 2 << 10

// CheckLocation checks the redirect location of an object.
//
// Errors: ErrInvalid.
func CheckLocation(location string) error {
	for _, start := range []string{"/", "http://", "https://"} {
		if strings.HasPrefix(location, start) && len(location) <= locationMax &&
			!strings.ContainsFunc(location, func(r rune) bool { return r < ' ' || r == 0x7f }) {
			return nil
		}
	}
	return fmt.Errorf("%w: a redirect location begins with /, http:// or https:// and has at most %d bytes",
		ErrInvalid, locationMax)
}
