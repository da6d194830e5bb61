package policy

import "testing"

// Only a statement that names the service denies share links, so no policy of version 0.1 does.
func TestDenyOfShareLinks(t *testing.T) {
	for _, c := range []struct {
		elements        string
		denies, refused bool
	}{
		{`"Action":"*","Resource":"*"`, false, false},
		{`"Action":["s3:*","iam:*","admin:*","sts:*","*:Create*"],"Resource":"*"`, false, false},
		{`"NotAction":"s3:Get*","Resource":"*"`, false, false},
		{`"Action":"granary:CreateShareLink","Resource":"*"`, true, false},
		{`"Action":["granary:*","iam:CreateAccessKey"],"Resource":"arn:aws:iam::1:user/anna"`, true, false},
		{`"Action":"granary:*","NotResource":"arn:aws:iam::1:user/anna"`, false, false},
		{`"Action":"granary:*","Resource":"*","Condition":{"Bool":{"aws:SecureTransport":"true"}}`, false, false},
		{`"Action":"granary:*","Resource":"*","Condition":{"Bool":{"other:Key":"true"}}`, true, false},
		{`"Action":"granary:*","Resource":"arn:aws:s3:::photos/*"`, false, true},
		{`"Action":"granary:CreateLink","Resource":"*"`, false, true},
		{`"Action":"iam:CreateShareLink","Resource":"*"`, false, true},
		{`"Action":"granary:*","Resource":"arn:aws:iam::*:group/children"`, false, true},
		{`"Action":"granary:*","Resource":"*","Condition":{"StringLike":{"s3:prefix":"*"}}`, false, true},
	} {
		p, err := ParseIdentity(`{"Statement":{"Effect":"Deny",` + c.elements + `}}`)
		if err != nil {
			t.Fatal(err)
		}
		by := p.DeniesIssuing(&Request{Action: CreateShareLink, Key: "user/anna"}, "user/anna", false)
		if err := p.CheckOwnActions(); (by != "") != c.denies || (err != nil) != c.refused {
			t.Errorf("%s: denied by %q, refused with %v", c.elements, by, err)
		}
	}
}
