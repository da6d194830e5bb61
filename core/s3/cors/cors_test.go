package cors

import (
	"errors"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func seconds(n int32) *int32 { return &n }

var shop = Rules{
	{
		ID:      "shop",
		Origins: []string{"https://shop.example", "https://*.shop.example"},
		Methods: []string{"GET", "PUT"},
		Headers: []string{"X-Amz-*", "Authorization", "content-type"},
		Expose:  []string{"ETag", "X-Garage-Causality-Token"},
		MaxAge:  seconds(600),
	},
	{Origins: []string{"http://localhost:3000", "*"}, Methods: []string{"GET", "HEAD"}, MaxAge: seconds(0)},
	{Origins: []string{"*"}, Methods: []string{"POST"}, Headers: []string{"*"}},
}

// head makes a header of "Name: value" lines.
func head(lines ...string) http.Header {
	h := http.Header{}
	for _, l := range lines {
		name, value, _ := strings.Cut(l, ": ")
		h.Add(name, value)
	}
	return h
}

func TestPreflight(t *testing.T) {
	const vary = "Vary: Origin, Access-Control-Request-Headers, Access-Control-Request-Method"
	const expose = "Access-Control-Expose-Headers: ETag, X-Garage-Causality-Token"
	origin := func(s string) string { return "Origin: " + s }
	method := func(s string) string { return "Access-Control-Request-Method: " + s }
	headers := func(s string) string { return "Access-Control-Request-Headers: " + s }
	tests := []struct {
		name string
		in   []string
		out  []string
		err  error
	}{
		{
			name: "a named origin",
			in:   []string{origin("https://shop.example"), method("PUT")},
			out: []string{vary, "Access-Control-Allow-Origin: https://shop.example",
				"Access-Control-Allow-Credentials: true", "Access-Control-Allow-Methods: GET, PUT",
				"Access-Control-Max-Age: 600", expose},
		},
		{
			name: "an origin of a pattern, with headers in any case",
			in: []string{origin("https://a.shop.example"), method("PUT"),
				headers("x-amz-date, AUTHORIZATION"), headers("Content-Type,")},
			out: []string{vary, "Access-Control-Allow-Origin: https://a.shop.example",
				"Access-Control-Allow-Credentials: true", "Access-Control-Allow-Methods: GET, PUT",
				"Access-Control-Allow-Headers: x-amz-date, authorization, content-type",
				"Access-Control-Max-Age: 600", expose},
		},
		{
			name: "the first rule that fits",
			in:   []string{origin("https://shop.example"), method("HEAD")},
			out: []string{vary, "Access-Control-Allow-Origin: *", "Access-Control-Allow-Methods: GET, HEAD",
				"Access-Control-Max-Age: 0"},
		},
		{
			name: "the first origin that fits",
			in:   []string{origin("http://localhost:3000"), method("GET")},
			out: []string{vary, "Access-Control-Allow-Origin: http://localhost:3000",
				"Access-Control-Allow-Credentials: true", "Access-Control-Allow-Methods: GET, HEAD",
				"Access-Control-Max-Age: 0"},
		},
		{
			name: "any header",
			in:   []string{origin("null"), method("POST"), headers("x-new")},
			out: []string{vary, "Access-Control-Allow-Origin: *", "Access-Control-Allow-Methods: POST",
				"Access-Control-Allow-Headers: x-new"},
		},
		{
			name: "a header that no rule has",
			in: []string{origin("https://shop.example"), method("PUT"),
				headers("x-new")},
			err: ErrRefused,
		},
		{
			name: "a method that no rule has",
			in:   []string{origin("https://shop.example"), method("DELETE")},
			err:  ErrRefused,
		},
		{
			name: "an origin of another scheme",
			in:   []string{origin("http://shop.example"), method("PUT")},
			err:  ErrRefused,
		},
		{
			name: "an origin that goes on",
			in:   []string{origin("https://shop.example.evil"), method("PUT")},
			err:  ErrRefused,
		},
		{
			name: "more headers than anybody sends",
			in: []string{origin("null"), method("POST"),
				headers(strings.Repeat("x,", 101))},
			err: ErrRefused,
		},
		{name: "no origin", in: []string{method("PUT")}, err: ErrNotPreflight},
		{name: "no method", in: []string{origin("https://shop.example")}, err: ErrNotPreflight},
	}
	for _, tt := range tests {
		out := http.Header{}
		if err := shop.SetPreflightHeaders(out, head(tt.in...)); !errors.Is(err, tt.err) {
			t.Errorf("%s: %v, want %v", tt.name, err, tt.err)
		}
		if d := cmp.Diff(head(tt.out...), out); d != "" {
			t.Errorf("%s (-want +got):\n%s", tt.name, d)
		}
	}
	if err := (Rules)(nil).SetPreflightHeaders(http.Header{}, head(origin("x"), method("GET"))); !errors.Is(err,
		ErrRefused) {
		t.Errorf("without rules: %v", err)
	}
}

func TestSetResponseHeaders(t *testing.T) {
	tests := []struct {
		name, origin, method string
		rules                Rules
		out                  []string
	}{
		{name: "no rules", origin: "https://shop.example", method: "GET"},
		{name: "no page", method: "GET", rules: shop, out: []string{"Vary: Origin"}},
		{
			name:   "a named origin",
			origin: "https://shop.example",
			method: "PUT",
			rules:  shop,
			out: []string{"Vary: Origin",
				"Access-Control-Allow-Origin: https://shop.example", "Access-Control-Allow-Credentials: true",
				"Access-Control-Allow-Methods: GET, PUT", "Access-Control-Max-Age: 600",
				"Access-Control-Expose-Headers: ETag, X-Garage-Causality-Token"},
		},
		{
			name:   "any origin",
			origin: "https://else.example",
			method: "GET",
			rules:  shop,
			out: []string{
				"Vary: Origin",
				"Access-Control-Allow-Origin: *",
				"Access-Control-Allow-Methods: GET, HEAD",
				"Access-Control-Max-Age: 0",
			},
		},
		{
			name:   "another origin",
			origin: "https://else.example",
			method: "PUT",
			rules:  shop,
			out:    []string{"Vary: Origin"},
		},
		{
			name:   "another method",
			origin: "https://shop.example",
			method: "SEARCH",
			rules:  shop,
			out:    []string{"Vary: Origin"},
		},
	}
	for _, tt := range tests {
		in, out := http.Header{}, http.Header{}
		if tt.origin != "" {
			in.Set("Origin", tt.origin)
		}
		tt.rules.SetResponseHeaders(out, in, tt.method)
		if d := cmp.Diff(head(tt.out...), out); d != "" {
			t.Errorf("%s (-want +got):\n%s", tt.name, d)
		}
	}
}

// TestCheck tests each limit at its maximum and just beyond it.
func TestCheck(t *testing.T) {
	with := func(change func(r *Rule)) Rules {
		r := Rule{Origins: []string{"*"}, Methods: []string{"GET"}}
		change(&r)
		return Rules{r}
	}
	many := func(n int) (rs Rules) {
		for range n {
			rs = append(rs, with(func(*Rule) {})...)
		}
		return rs
	}
	tests := []struct {
		name, fault string // none: it is good
		rules       Rules
	}{
		{name: "the example", fault: "", rules: shop},
		{name: "every method", fault: "", rules: with(func(r *Rule) { r.Methods = Methods })},
		{name: "100 rules", fault: "", rules: many(100)},
		{name: "101 rules", fault: "101 rules; want 1 to 100", rules: many(101)},
		{name: "none", fault: "0 rules; want 1 to 100", rules: nil},
		{name: "an ID of 255 bytes", fault: "", rules: with(func(r *Rule) { r.ID = strings.Repeat("x ü.", 51) })},
		{
			name:  "an ID of 256 bytes",
			fault: "ID of 256 bytes",
			rules: with(func(r *Rule) { r.ID = strings.Repeat("x", 256) }),
		},
		{name: "an ID with a line break", fault: "visible", rules: with(func(r *Rule) { r.ID = "a\nb" })},
		{name: "no origin", fault: "rule 1: no AllowedOrigin", rules: with(func(r *Rule) { r.Origins = nil })},
		{name: "an empty origin", fault: `AllowedOrigin ""`, rules: with(func(r *Rule) { r.Origins = []string{""} })},
		{
			name:  "an origin with a space",
			fault: "AllowedOrigin",
			rules: with(func(r *Rule) { r.Origins = []string{"a b"} }),
		},
		{
			name:  "an origin of two wildcards",
			fault: `AllowedOrigin "http://*.*": 2 wildcards`,
			rules: with(func(r *Rule) { r.Origins = []string{"http://*.*"} }),
		},
		{name: "no method", fault: "no AllowedMethod", rules: with(func(r *Rule) { r.Methods = nil })},
		{
			name:  "a method beyond S3's",
			fault: `AllowedMethod "PATCH"`,
			rules: with(func(r *Rule) { r.Methods = []string{"PATCH"} }),
		},
		{
			name:  "a method in lower case",
			fault: `AllowedMethod "get"`,
			rules: with(func(r *Rule) { r.Methods = []string{"get"} }),
		},
		{name: "any header", fault: "", rules: with(func(r *Rule) { r.Headers = []string{"*", "x-amz-*"} })},
		{
			name:  "a header of two wildcards",
			fault: "2 wildcards",
			rules: with(func(r *Rule) { r.Headers = []string{"x-*-*"} }),
		},
		{
			name:  "a header with a colon",
			fault: `AllowedHeader "a:b"`,
			rules: with(func(r *Rule) { r.Headers = []string{"a:b"} }),
		},
		{
			name:  "a wildcard for reading",
			fault: "without wildcard",
			rules: with(func(r *Rule) { r.Expose = []string{"x-*"} }),
		},
		{name: "no time", fault: "", rules: with(func(r *Rule) { r.MaxAge = seconds(0) })},
		{name: "less than no time", fault: "MaxAgeSeconds -1", rules: with(func(r *Rule) { r.MaxAge = seconds(-1) })},
		{
			name:  "64 KiB",
			fault: "",
			rules: with(func(r *Rule) {
				r.Origins = []string{strings.Repeat("x", 64<<10-3)}
			}),
		},
		{
			name:  "a byte more",
			fault: "65537 bytes; at most 65536",
			rules: with(func(r *Rule) {
				r.Origins = []string{strings.Repeat("x", 64<<10-2)}
			}),
		},
		{
			name:  "all at once",
			fault: "no AllowedOrigin; rule 1: AllowedMethod",
			rules: with(func(r *Rule) {
				r.Origins, r.Methods = nil, []string{"PATCH"}
			}),
		},
		{
			name:  "too many to tell",
			fault: "and 2 more problems",
			rules: with(func(r *Rule) { r.Methods = make([]string, 12) }),
		},
	}
	for _, tt := range tests {
		err := tt.rules.Check()
		if good := tt.fault == ""; good != (err == nil) || (!good && (!errors.Is(err, ErrInvalid) ||
			!strings.Contains(err.Error(), tt.fault))) {
			t.Errorf("%s: %v; want %q", tt.name, err, tt.fault)
		}
	}
}

// FuzzPreflight compares with a slow twin that goes by regular expressions: who is allowed is allowed by a
// rule, and nothing that the browser did not ask for gets into the answer.
//
//fuzz:strangers
func FuzzPreflight(f *testing.F) {
	f.Add("https://*.example", "x-*", "https://a.example", "GET", "x-a,X-B")
	f.Add("*", "*", "null", "PUT", "")
	f.Add("https://*", "authorization", "https://", "POST", ", authorization")
	f.Fuzz(func(t *testing.T, pattern, header, origin, method, asked string) {
		rules := Rules{{
			Origins: []string{pattern},
			Methods: []string{"GET", "PUT"},
			Headers: []string{header},
		}}
		if rules.Check() != nil {
			return
		}
		in := http.Header{
			"Origin":                         {origin},
			"Access-Control-Request-Method":  {method},
			"Access-Control-Request-Headers": {asked},
		}
		like := func(pattern, s string) bool {
			parts := strings.Split(pattern, "*")
			for i, p := range parts {
				parts[i] = regexp.QuoteMeta(p)
			}
			return regexp.MustCompile(`(?s)\A` + strings.Join(parts, ".*") + `\z`).MatchString(s)
		}
		want := origin != "" && like(pattern, origin) && (method == "GET" || method == "PUT")
		var names []string
		for _, name := range strings.Split(asked, ",") {
			if name = strings.ToLower(strings.TrimSpace(name)); name != "" {
				names = append(names, name)
				want = want && like(strings.ToLower(header), name)
			}
		}
		out := http.Header{}
		err := rules.SetPreflightHeaders(out, in)
		if want = want && len(names) <= 100; want != (err == nil) {
			t.Fatalf("%q %q of %q %q: %v", method, names, pattern, header, err)
		}
		if err != nil {
			if len(out) > 0 {
				t.Fatalf("refused with %v", out)
			}
			return
		}
		if got := out.Get("Access-Control-Allow-Origin"); (got != "*" && got != origin) || (got == "*" &&
			pattern != "*" && origin != "*") {
			t.Fatalf("origin %q is told %q", origin, got)
		}
		if got := out.Get("Access-Control-Allow-Headers"); got != strings.Join(names, ", ") {
			t.Fatalf("headers %q, asked for %q", got, asked)
		}
		if !slices.Contains(strings.Split(out.Get("Access-Control-Allow-Methods"), ", "), method) {
			t.Fatalf("methods %q", out)
		}
	})
}
