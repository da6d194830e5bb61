package policy

import "testing"

// Only a statement that names the service denies share links, so no policy of version 0.1 does.
func TestDenyOfShareLinks(t *testing.T) {
	for _, c := range []struct {
		elements        string
		denies, refused bool
	}{
		{elements: `"Action":"*","Resource":"*"`, denies: false, refused: false},
		{
			elements: `"Action":["s3:*","iam:*","admin:*","sts:*","*:Create*"],"Resource":"*"`,
			denies:   false,
			refused:  false,
		},
		{elements: `"NotAction":"s3:Get*","Resource":"*"`, denies: false, refused: false},
		{elements: `"Action":"granary:CreateShareLink","Resource":"*"`, denies: true, refused: false},
		{
			elements: `"Action":["granary:*","iam:CreateAccessKey"],"Resource":"arn:aws:iam::1:user/anna"`,
			denies:   true,
			refused:  false,
		},
		{elements: `"Action":"granary:*","NotResource":"arn:aws:iam::1:user/anna"`, denies: false, refused: false},
		{
			elements: `"Action":"granary:*","Resource":"*","Condition":{"Bool":{"aws:SecureTransport":"true"}}`,
			denies:   false,
			refused:  false,
		},
		{
			elements: `"Action":"granary:*","Resource":"*","Condition":{"Bool":{"other:Key":"true"}}`,
			denies:   true,
			refused:  false,
		},
		{elements: `"Action":"granary:*","Resource":"arn:aws:s3:::photos/*"`, denies: false, refused: true},
		{elements: `"Action":"granary:CreateLink","Resource":"*"`, denies: false, refused: true},
		{elements: `"Action":"iam:CreateShareLink","Resource":"*"`, denies: false, refused: true},
		{elements: `"Action":"granary:*","Resource":"arn:aws:iam::*:group/children"`, denies: false, refused: true},
		{
			elements: `"Action":"granary:*","Resource":"*","Condition":{"StringLike":{"s3:prefix":"*"}}`,
			denies:   false,
			refused:  true,
		},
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
