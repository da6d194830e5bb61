package policy

import (
	"slices"
	"strings"
	"testing"
)

func TestFavorsName(t *testing.T) {
	const (
		allow = `"Effect":"Allow","Principal":"*",`
		deny  = `"Effect":"Deny","Principal":"*",`
		all   = `"Resource":"arn:aws:s3:::b/*"`
		home  = `"Resource":"arn:aws:s3:::b/${aws:username}/*"`
	)
	for _, test := range []struct{ statement, want string }{
		{allow + all, ""},
		{allow + home, "anna user/anna user/ben"},
		{allow + `"Resource":"arn:aws:s3:::b/${AWS:UserID}"`, "anna user/anna user/ben role/ci"},
		{`"Effect":"Allow","Principal":{"AWS":"user/carl"},` + home, ""},
		{`"Effect":"Allow","Principal":{"AWS":"group/staff"},` + home, "anna user/anna user/ben"},
		{`"Effect":"Deny","NotPrincipal":{"AWS":["anna","group/staff"]},` + all, "anna user/anna group/staff"},
		{allow + all + `,"Condition":{"StringLike":{"aws:username":"b*"}}`, "user/ben"},
		{allow + all + `,"Condition":{"Null":{"aws:username":"false"}}`, ""},
		{deny + all + `,"Condition":{"StringNotEquals":{"aws:userid":"role/ci"}}`, "role/ci"},
		{deny + all + `,"Condition":{"StringEquals":{"aws:username":"ben"}}`, ""},
	} {
		p, err := Parse("b", `{"Version":"2012-10-17","Statement":{"Action":"s3:GetObject",`+test.statement+`}}`)
		if err != nil {
			t.Fatal(err)
		}
		ids := []string{"anna", "user/anna", "user/ben", "role/ci", "group/staff"}
		ids = slices.DeleteFunc(ids, func(id string) bool { return !p.FavorsName(id) })
		if got := strings.Join(ids, " "); got != test.want {
			t.Errorf("%s favors %q, want %q", test.statement, got, test.want)
		}
	}
}
