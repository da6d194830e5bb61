package cli

import (
	"strings"
	"testing"
)

// TestIdentities takes users, groups and policies through their life, by commands and by a manifest.
func TestIdentities(t *testing.T) {
	dir := t.TempDir()
	startDevStore(t, dir, "home")
	writeFiles(t, dir, map[string]string{
		"home.json": `{"Version":"2012-10-17","Statement":{"Effect":"Allow","Action":"s3:*",` +
			`"Resource":"arn:aws:s3:::home/${aws:username}/*"}}`,
		"put.json": `{"Statement":{"Effect":"Allow","Action":"s3:PutObject","Resource":"*"}}`,
		"f":        "[groups.family]\npolicy = 'home.json'\n[users.anna]\ngroups = ['family']\n[roles.ci]\n",
	})
	const explain = "access explain user/anna s3:GetObject home/anna/a"
	for _, c := range []struct {
		args, want string
		fails      bool
	}{
		{args: "bucket create home", want: "home", fails: false},
		{args: "apply --yes -f f", want: "create group/family\ncreate user/anna\ncreate role/ci\n", fails: false},
		{args: "apply -f f", want: "No changes: ", fails: false},
		{args: "role list", want: "ci ", fails: false},
		{args: "user create anna", want: "user/anna: already exists", fails: true},
		{args: explain, want: "allowed by statement 1 of the policy of group/family", fails: false},
		{
			args:  explain + " --session-policy put.json",
			want:  "denied: the session policy does not allow it",
			fails: false,
		},
		{args: "key create laptop --user anna --limit put.json", want: "secret", fails: false},
		{args: "key info user/anna --show-secret", want: "not an access key", fails: true},
		{args: "group info family", want: "user/anna", fails: false},
		{args: "group remove family user/anna", want: "left group family", fails: false},
		{args: explain, want: "denied: no grant", fails: false},
		{args: "bucket allow home --key user/anna --read", want: "user/anna", fails: false},
		{args: explain, want: "allowed by the read permission of user/anna", fails: false},
		{args: "user disable anna", want: "is disabled", fails: false},
		{args: explain, want: "denied: user/anna is disabled", fails: false},
		{args: "access end-sessions --yes", want: "Gave 2 users", fails: false},
		{args: "user delete anna", want: "deleted user/anna", fails: false},
		{args: "user info anna", want: `no such user: "anna"`, fails: true},
	} {
		code, text := startGranary(t, dir, strings.Fields(c.args)...).awaitExit()
		if (code != 0) != c.fails || !strings.Contains(text, c.want) {
			t.Errorf("granary %s: exit %d: %s; want %q", c.args, code, text, c.want)
		}
	}
}
