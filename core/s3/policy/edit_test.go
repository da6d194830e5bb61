package policy

import (
	"strings"
	"testing"
)

// TestEdit checks that folder statements can be added, replaced and removed without changing other
// statements.
func TestEdit(t *testing.T) {
	step := func(p *Policy, err error) *Policy {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	const theirs = `{"Sid":"mine", "Effect":"Deny", "Principal":"*", "Action":"s3:*", ` +
		`"Resource":"arn:aws:s3:::b/x"}`
	p := step(Parse("b", `{"Id":"I","Statement":`+theirs+`}`))
	for range 2 { // the second time changes nothing
		p = step(p.WithStatements("b", FolderStatement("b", "home/", "GK1", AccessRead),
			FolderStatement("b", "home/", "GK1", AccessList)))
		p = step(p.WithStatements("b", FolderStatement("b", "", "", AccessRead)))
	}
	judge := func(r Request) Effect {
		r.Bucket = "b"
		effect, _ := p.Evaluate(&r)
		return effect
	}
	for _, tt := range []struct {
		request Request
		want    Effect
	}{
		{request: Request{Key: "GK1", Action: "s3:ListBucket", Param: params("prefix", "home/a")}, want: Allow},
		{request: Request{Key: "GK1", Action: "s3:ListBucket"}, want: None},
		{request: Request{Key: "GK1", Action: "s3:GetBucketLocation"}, want: Allow},
		{request: Request{Key: "GK1", Action: "s3:PutObject", Object: "home/a"}, want: None},
		{request: Request{Action: "s3:GetObject", Object: "a"}, want: Allow},
		{request: Request{Action: "s3:GetObject", Object: "x"}, want: Deny},
	} {
		if got := judge(tt.request); got != tt.want {
			t.Errorf("%+v: effect %d, want %d", tt.request, got, tt.want)
		}
	}
	if !p.IsPublic() || len(p.statements) != 4 || !strings.Contains(p.Document(), `"Id":"I"`) {
		t.Errorf("%s", p.Document())
	}
	p = step(p.WithoutPublicAccess("b"))
	p = step(p.WithoutStatements("b", FolderSid("home/", "GK1", AccessRead), FolderSid("home/", "GK1", AccessList)))
	if p.IsPublic() || len(p.statements) != 1 || p.statements[0].sid != "mine" {
		t.Errorf("%s", p.Document())
	}
	if p = step(p.WithoutStatements("b", "mine")); p != nil {
		t.Errorf("an empty policy: %s", p.Document())
	}
	if _, err := ParseOrDenyAll("b", `{"Statement":"new"}`).WithoutPublicAccess("b"); err == nil {
		t.Error("a policy that is not understood was edited")
	}
}

// Removing a principal never makes a policy longer, so it also works on one that is near the size limit.
func TestRemovalDoesNotLengthenPolicy(t *testing.T) {
	p, err := Parse("photos", `{"Version":"2012-10-17","Statement":[{"Effect":"Allow",`+
		`"Principal":{"AWS":["user/anna","user/ben"]},"Action":"s3:GetObject",`+
		`"Resource":"arn:aws:s3:::photos/`+strings.Repeat("R&D<>", 100)+`"}]}`)
	if err != nil {
		t.Fatal(err)
	}
	rest, err := p.WithoutAccessKey("photos", "user/ben")
	if err != nil || len(rest.Document()) >= len(p.Document()) {
		t.Errorf("%s became %s, %v", p.Document(), rest.Document(), err)
	}
}

func TestRestrictedTo(t *testing.T) {
	statement := func(effect, key string) string {
		return `{"Effect":"` + effect + `","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::b/` + key +
			`","Condition":{"StringEquals":{"s3:ExistingObjectTag/a":"b"},"Bool":{"aws:SecureTransport":"true"}}}`
	}
	policyOf := func(letters string) *Policy { // a capital letter is a Deny
		var list []string
		for _, c := range letters {
			list = append(list, statement(map[bool]string{true: "Deny", false: "Allow"}[c < 'a'], string(c)))
		}
		if list == nil {
			return nil
		}
		p, err := Parse("b", `{"Version":"2012-10-17","Statement":[`+strings.Join(list, ",")+`]}`)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	for _, c := range [][3]string{{"", "", ""}, {"", "a", ""}, {"a", "", ""}, {"aX", "Xba", "aX"}, {"abX", "b", "bX"},
		{"aX", "aY", "aXY"}, {"", "aY", "Y"}} {
		p := policyOf(c[0])
		got, err := p.RestrictedTo("b", policyOf(c[1]))
		if err != nil || got.Document() != policyOf(c[2]).Document() || (got == p) != (c[0] == c[2]) {
			t.Errorf("%q: got %s, %v", c, got.Document(), err)
		}
	}
}
