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
		{"bucket create home", "home", false},
		{"apply --yes -f f", "create group/family\ncreate user/anna\ncreate role/ci\n", false},
		{"apply -f f", "No changes: ", false},
		{"role list", "ci ", false},
		{"user create anna", "user/anna: already exists", true},
		{explain, "allowed by statement 1 of the policy of group/family", false},
		{explain + " --session-policy put.json", "denied: the session policy does not allow it", false},
		{"key create laptop --user anna --limit put.json", "secret", false},
		{"key info user/anna --show-secret", "not an access key", true},
		{"group info family", "user/anna", false},
		{"group remove family user/anna", "left group family", false},
		{explain, "denied: no grant", false},
		{"bucket allow home --key user/anna --read", "user/anna", false},
		{explain, "allowed by the read permission of user/anna", false},
		{"user disable anna", "is disabled", false},
		{explain, "denied: user/anna is disabled", false},
		{"access end-sessions --yes", "Gave 2 users", false},
		{"user delete anna", "deleted user/anna", false},
		{"user info anna", `no such user: "anna"`, true},
	} {
		code, text := startGranary(t, dir, strings.Fields(c.args)...).awaitExit()
		if (code != 0) != c.fails || !strings.Contains(text, c.want) {
			t.Errorf("granary %s: exit %d: %s; want %q", c.args, code, text, c.want)
		}
	}
}
