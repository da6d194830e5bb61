package policy

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// plain is a statement as its document has it, for a slow and obvious judgement.
type plain struct {
	Effect    string
	Principal map[string][]string
	Action    []string
	Resource  []string
	Condition map[string]map[string][]string `json:",omitempty"`
}

// fits goes by regular expressions.
func fits(pattern, s string) bool {
	pattern = regexp.QuoteMeta(pattern)
	pattern = strings.ReplaceAll(strings.ReplaceAll(pattern, `\*`, `.*`), `\?`, `.`)
	return regexp.MustCompile(`(?s)^` + pattern + `$`).MatchString(s)
}

func anyLike(patterns []string, s string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool { return fits(p, s) })
}

func (p *plain) covers(r *Request) bool {
	resource := "arn:aws:s3:::bucket"
	if r.Object != "" {
		resource += "/" + r.Object
	}
	keys := p.Principal["AWS"]
	if (!slices.Contains(keys, "*") && (r.Key == "" || !slices.Contains(keys, r.Key))) ||
		!anyLike(p.Action, string(r.Action)) || !anyLike(p.Resource, resource) {
		return false
	}
	prefix, sent := r.Param("prefix")
	sent = sent && r.Action == "s3:ListBucket"
	if want, ok := p.Condition["StringLike"]["s3:prefix"]; ok && !(sent && anyLike(want, prefix)) {
		return false
	}
	want, ok := p.Condition["StringNotLike"]["s3:prefix"]
	return !ok || !sent || !anyLike(want, prefix)
}

// TestEvaluateMatchesReference compares Evaluate with a naive implementation on random policies and requests.
func TestEvaluateMatchesReference(t *testing.T) {
	some := func(of ...string) *rapid.Generator[[]string] {
		return rapid.SliceOfN(rapid.SampledFrom(of), 1, 3)
	}
	prefixes := some("a*", "*b", "", "a/?", "*")
	statement := rapid.Custom(func(t *rapid.T) (s plain) {
		s.Effect = rapid.SampledFrom([]string{"Allow", "Deny"}).Draw(t, "effect")
		s.Principal = map[string][]string{"AWS": some("*", "GK1", "GK2").Draw(t, "principal")}
		s.Action = some("s3:*", "s3:List*", "s3:ListBucket", "*").Draw(t, "action")
		s.Resource = append(some("arn:aws:s3:::bucket/a*", "arn:aws:s3:::b*", "arn:aws:s3:::bucket/*/b?",
			"arn:aws:s3:::bucket/?*a").Draw(t, "resource"), "arn:aws:s3:::bucket")
		if rapid.Bool().Draw(t, "conditions") {
			operator := rapid.SampledFrom([]string{"StringLike", "StringNotLike"}).Draw(t, "operator")
			s.Condition = map[string]map[string][]string{operator: {"s3:prefix": prefixes.Draw(t, "prefixes")}}
		}
		return s
	})
	rapid.Check(t, func(t *rapid.T) {
		statements := rapid.SliceOfN(statement, 1, 4).Draw(t, "statements")
		document, err := json.Marshal(map[string]any{"Statement": statements})
		if err != nil {
			t.Fatal(err)
		}
		p, err := Parse("bucket", string(document))
		if err != nil {
			t.Fatal(err)
		}
		r := Request{
			Key:    rapid.SampledFrom([]string{"", "GK1", "GK3"}).Draw(t, "key"),
			Bucket: "bucket",
			Action: rapid.SampledFrom([]Action{"s3:ListBucket", "s3:GetObject"}).Draw(t, "action"),
			Param:  params(),
		}
		if r.Action.IsObjectAction() {
			r.Object = rapid.StringMatching(`[ab/]{1,5}`).Draw(t, "object")
		}
		if rapid.Bool().Draw(t, "prefix sent") {
			r.Param = params("prefix", rapid.StringMatching(`[ab/]{0,3}`).Draw(t, "prefix"))
		}
		want := None
		for _, s := range statements {
			if effect := map[string]Effect{"Allow": Allow, "Deny": Deny}[s.Effect]; s.covers(&r) {
				want = max(want, effect)
			}
		}
		if got, by := p.Evaluate(&r); got != want {
			t.Fatalf("effect %d by %q, want %d", got, by, want)
		}
	})
}

// FuzzMatch compares with regular expressions.
//
//fuzz:strangers
func FuzzMatch(f *testing.F) {
	f.Add("a*b?c*", "aabxcd")
	f.Add("*a*a", "aa")
	f.Add("", "")
	f.Fuzz(func(t *testing.T, pattern, s string) {
		if strings.ContainsFunc(pattern+s, func(r rune) bool { return r >= 0x80 }) {
			return // a byte here, a character there
		}
		if got := Match(pattern, s); got != fits(pattern, s) {
			t.Errorf("match(%q, %q) = %v", pattern, s, got)
		}
	})
}

// FuzzParse: a policy that is taken is JSON, and means the same when it is loaded again.
//
//fuzz:others
func FuzzParse(f *testing.F) {
	f.Add(with(``), "a")
	f.Add(with(`"Effect":"Deny","NotPrincipal":{"AWS":"GK1"},"NotAction":"s3:Get*"`), "a/b")
	f.Add(with(`"Condition":{"IpAddress":{"aws:SourceIp":"192.0.2.0/24"},"Null":{"aws:Referer":"true"}}`), "")
	f.Fuzz(func(t *testing.T, document, key string) {
		p, err := Parse("b", document)
		if err != nil {
			return
		}
		if !json.Valid([]byte(document)) {
			t.Fatalf("not JSON: %q", document)
		}
		for _, r := range requests {
			r.Bucket, r.Key = "b", key
			effect, by := p.Evaluate(&r)
			if again, _ := ParseOrDenyAll("b", p.Document()).Evaluate(&r); again != effect ||
				(effect == None) != (by == "") {
				t.Errorf("effect %d by %q, then %d", effect, by, again)
			}
		}
	})
}

// BenchmarkLoad is the price of a policy for every request in its bucket.
func BenchmarkLoad(b *testing.B) {
	document := with(`"Sid":"PublicRead","Principal":"*","Action":["s3:GetObject"],` +
		`"Resource":["arn:aws:s3:::b/*"]`)
	r := Request{Action: "s3:GetObject", Bucket: "b", Object: "a/b/c"}
	b.ReportAllocs()
	for b.Loop() {
		if effect, _ := ParseOrDenyAll("b", document).Evaluate(&r); effect != Allow {
			b.Fatal(effect)
		}
	}
}
