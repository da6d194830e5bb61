package applycmd

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/bucketcmd"
)

// TestManifestRejectsDurationWithoutUnit checks that a bare number is not taken for nanoseconds, which would turn
// the setting off.
func TestManifestRejectsDurationWithoutUnit(t *testing.T) {
	dir := t.TempDir()
	for value, valid := range map[string]bool{`"1h"`: true, `3600`: false, `"3600"`: false} {
		text := "[buckets.b]\noffline_reads = { max_age = " + value + " }"
		if err := os.WriteFile(filepath.Join(dir, "f"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := readManifest(filepath.Join(dir, "f")); (err == nil) != valid {
			t.Errorf("max_age = %s: %v", value, err)
		}
	}
}

// TestApplyRevokesBeforeUnblocking checks that removing the public access block, even if apply is interrupted,
// does not expose a prefix or a listing that the manifest revokes.
func TestApplyRevokesBeforeUnblocking(t *testing.T) {
	p := settingsPlan{
		applyPlan: &applyPlan{},
		now: bucketapi.Bucket{
			Name:              "b",
			ACLs:              true,
			PublicAccessBlock: new(bucketcmd.FullPublicAccessBlock(true)),
			PublicPrefixes:    []bucketapi.PublicPrefix{{Prefix: "old/"}},
		},
		want: bucketManifest{
			BlockPublic:   new(false),
			ACLPublicList: new(false),
			Public:        &[]bucketapi.PublicPrefix{{Prefix: "new/"}},
		},
	}
	p.planPublicAccess()
	var steps string
	for _, s := range p.steps {
		steps += s.description + "\n"
	}
	const want = `without anonymous listings\n.*revoke .*old/.*\n.*remove the public access block\n.*allow .*new/`
	if !regexp.MustCompile(want).MatchString(steps) {
		t.Errorf("the steps are\n%s", steps)
	}
}

// The node may refuse to enable ACLs without a confirmation, which ends the command.
func TestApplyRevokesBeforeEnablingACLs(t *testing.T) {
	state := clusterState{keys: []accessapi.Key{{ID: "k"}}}
	d := applyManifest{Buckets: map[string]bucketManifest{}}
	for _, name := range []string{"first", "second"} {
		public := []bucketapi.PublicPrefix{{Prefix: "old/"}}
		state.buckets = append(state.buckets, bucketapi.Bucket{Name: name, Owner: "k", PublicPrefixes: public})
		d.Buckets[name] = bucketManifest{
			Owner:       "k",
			ACLs:        new(name == "first"),
			BlockPublic: new(true),
			Public:      &[]bucketapi.PublicPrefix{},
		}
	}
	var steps string
	for _, s := range newPlan(nil, "f.toml", d, state, planOptions{}).steps {
		steps += s.description + "\n"
	}
	const want = `(?s)first: revoke .*first: block .*second: revoke .*second: block .*first: enable ACLs`
	if !regexp.MustCompile(want).MatchString(steps) {
		t.Errorf("the steps are\n%s", steps)
	}
}

// TestApplyRepeatsEnablingOfVersioning checks that apply completes an interrupted change, which it cannot tell from a
// finished one.
func TestApplyRepeatsEnablingOfVersioning(t *testing.T) {
	p := settingsPlan{
		applyPlan: &applyPlan{},
		want:      bucketManifest{Versioning: new(true)},
		now:       bucketapi.Bucket{Name: "b", Versioning: bucketapi.VersioningEnabled},
	}
	p.planVersioningAndLock()
	if len(p.steps) != 1 || !p.steps[0].isRepetition {
		t.Errorf("the steps are %+v, want one repetition", p.steps)
	}
}

func TestApplyChangesOnlyWebhooksThatDiffer(t *testing.T) {
	const url = "https://example.org/"
	var p applyPlan
	p.planWebhooks(applyManifest{Webhooks: map[string]webhookManifest{
		"moved":    {URL: url + "new"},
		"narrowed": {URL: url, Buckets: []string{"app-*"}},
		"same":     {URL: url},
	}}, []bucketapi.Webhook{{Name: "moved", URL: url}, {Name: "narrowed", URL: url}, {Name: "same", URL: url}})
	var steps string
	for _, s := range p.steps {
		steps += s.description + "\n"
	}
	const want = "change webhook moved: https://example.org/new for all buckets, with a new signing secret\n" +
		"change webhook narrowed: https://example.org/ for app-*\n"
	if steps != want {
		t.Errorf("the steps are\n%s", steps)
	}
}

// The plan refuses new destinations with plain HTTP on a public host. No step is executed here.
func TestPlanRefusesPlainHTTP(t *testing.T) {
	const url = "http://example.org"
	a := &app.App{}
	a.Env = []string{"SECRET=secret"}
	for _, c := range []struct {
		allowHTTP, isStored bool
		problems            int
	}{{problems: 3}, {allowHTTP: true}, {isStored: true, problems: 1}} {
		want := bucketManifest{
			Notify:    &[]webhookSpec{{URL: url + "/new", AllowHTTP: c.allowHTTP}},
			Replicate: &replicationSpec{URL: url, Key: "key", SecretEnv: "SECRET", AllowHTTP: c.allowHTTP},
		}
		p := settingsPlan{applyPlan: &applyPlan{a: a}, want: want}
		var stored []bucketapi.Webhook
		if c.isStored {
			stored = []bucketapi.Webhook{{Name: "audit", URL: url, Buckets: []string{"other"}}}
			p.now.Replication = &bucketapi.ReplicationTarget{Endpoint: url}
		}
		webhooks := map[string]webhookManifest{"audit": {URL: url, AllowHTTP: c.allowHTTP}}
		p.planWebhooks(applyManifest{Webhooks: webhooks}, stored)
		p.planNotifications()
		p.planReplication()
		if len(p.problems) != c.problems || strings.Count(strings.Join(p.problems, ""), "allow_http") != c.problems {
			t.Errorf("%+v: the problems are %q", c, p.problems)
		}
	}
}

// A bucket that was created for the key of a user belongs to that user, and still matches the file.
func TestOwnerIsKeyOfUser(t *testing.T) {
	for owner, matches := range map[string]bool{"user/anna": true, "user/ben": false} {
		grants := []bucketapi.Grant{{Key: owner, Read: true, Write: true, Owner: true}}
		state := clusterState{
			keys:    []accessapi.Key{{ID: "laptop", User: "anna"}},
			buckets: []bucketapi.Bucket{{Name: "photos", Owner: owner, Grants: grants}},
		}
		d := applyManifest{Buckets: map[string]bucketManifest{"photos": {Owner: "laptop"}}}
		p := newPlan(nil, "f.toml", d, state, planOptions{})
		if err := p.joinProblems(); (err == nil) != matches || (matches && len(p.steps) > 0) {
			t.Errorf("owned by %s: %v, with the steps %+v", owner, err, p.steps)
		}
	}
}
