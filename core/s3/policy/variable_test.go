package policy

import (
	"errors"
	"testing"
)

// homeFolders gives each access key its own folder, as in the IAM user guide.
const homeFolders = `"Statement":[
	{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::b/home/${aws:userid}/*"},
	{"Effect":"Allow","Principal":"*","Action":"s3:ListBucket","Resource":"arn:aws:s3:::b"},
	{"Effect":"Deny","Principal":"*","Action":"s3:ListBucket","Resource":"arn:aws:s3:::b",
		"Condition":{"StringNotLike":{"s3:prefix":"home/${AWS:UserName}/*"}}}]`

func TestVariables(t *testing.T) {
	p, err := Parse("b", `{`+homeFolders+`,"Version":"2012-10-17"}`)
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		key, folder string
		own         bool
	}{
		{key: "alice", folder: "home/alice/", own: true},
		{key: "alice", folder: "home/bob/", own: false},
		{key: "alice", folder: "home/${aws:userid}/", own: false},
		{key: "", folder: "home//", own: false},
		{key: "*", folder: "home/bob/", own: false},
	} {
		read, _ := p.Evaluate(&Request{Key: tt.key, Bucket: "b", Action: "s3:GetObject", Object: tt.folder + "x"})
		list, _ := p.Evaluate(&Request{
			Key:    tt.key,
			Bucket: "b",
			Action: "s3:ListBucket",
			Param:  func(string) (string, bool) { return tt.folder, true },
		})
		if (read == Allow) != tt.own || (list == Allow) != tt.own {
			t.Errorf("%+v: effects %d and %d", tt, read, list)
		}
	}
}

// A variable is never compared as text.
func TestUnsupportedVariablesAreRejected(t *testing.T) {
	condition := func(value string) string {
		return `{"Version":"2012-10-17","Statement":{"Effect":"Deny","Principal":"*","Action":"s3:ListBucket",` +
			`"Resource":"*","Condition":{"StringLike":{"s3:prefix":"` + value + `"}}}}`
	}
	for _, document := range []string{condition("${aws:SourceIp}"), condition("${aws:userid}/${jwt:sub}"),
		condition("${x}/${aws:userid}"), condition("${aws:userid"), `{` + homeFolders + `}`,
		`{"Version":"2008-10-17",` + homeFolders + `}`} {
		if _, err := Parse("b", document); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: %v", document, err)
		}
	}
}
