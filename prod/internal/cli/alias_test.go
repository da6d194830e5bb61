package cli

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"granary/core/api/admin/statusapi"
	k2v "granary/core/api/k2v/client"
	"granary/core/rt"
	s3client "granary/core/s3/client"
	"granary/prod/internal/system/sched"
)

// startAliasCase starts a node on which the key app owns the website blog, whose alias is blog.example.org.
func startAliasCase(t *testing.T) garageCase {
	c := garageCase{sandbox: newSandbox(t)}
	c.startNode("oak", "granary init --replicas 1 --zone paris --set audit.file="+c.dir+"/audit.log")
	c.awaitSettled()
	c.status = c.awaitStatus(func(statusapi.Status) bool { return true })
	writeFiles(t, c.dir, map[string]string{"pages/index.html": "hello"})
	c.run("printf %064d 1 | granary key import " + garageKeyID(garageApp) + " --name app")
	c.runLines(`granary website publish pages blog
		granary bucket alias blog blog.example.org`)
	return c
}

func (c garageCase) expectFailure(pattern, command string) {
	c.t.Helper()
	c.find(pattern, "if "+command+"; then exit 1; fi")
}

func TestAliasNamesOneBucket(t *testing.T) {
	t.Parallel()
	c, ctx := startAliasCase(t), t.Context()
	c.run("granary bucket alias blog.example.org notes")
	settings := c.clientSettings("app")
	notes := s3client.Bucket{
		Env:      sched.New(rt.NodeID{}, sched.Options{}),
		HTTP:     http.DefaultClient,
		Name:     "notes",
		Endpoint: c.status.S3.Endpoint,
		Key:      settings["AWS_ACCESS_KEY_ID"],
		Secret:   settings["AWS_SECRET_ACCESS_KEY"],
	}
	_, err := notes.Put(ctx, "page", http.Header{}, strings.NewReader("text"), 4)
	if got := c.expectWebsite("/", http.StatusOK) + c.expectWebsite("/page", http.StatusOK); got != "hellotext" {
		t.Errorf("the website serves %q after an upload with the result %v", got, err)
	}
	if _, err := c.k2vClient(garageApp, "notes").Insert(ctx, "p", "s", "", k2v.Value("v")); err != nil {
		t.Error(err)
	}
	c.expectItem(c.k2vClient(garageApp, "blog"), "p", "s", "v")

	if listed, err := notes.ListBuckets(ctx); !slices.Equal(listed, []string{"blog"}) {
		t.Errorf("the buckets are %v, %v", listed, err)
	}
	c.expectFailure("notes is an alias of the bucket blog",
		"printf %064d 1 | granary import "+notes.Endpoint+" blog:notes --key "+notes.Key)

	// A policy names the bucket, whatever name has set it or is used by a request.
	deny := `{"Statement":{"Effect":"Deny","Principal":"*","Action":"s3:GetObject",` +
		`"Resource":"arn:aws:s3:::blog/page"}}`
	if _, err := notes.PutSubresource(ctx, "policy", []byte(deny)); err != nil {
		t.Error(err)
	}
	if _, err := notes.Get(ctx, "page", 10); err == nil || !strings.Contains(err.Error(), "AccessDenied") {
		t.Errorf("a read that the policy denies: %v", err)
	}
	if err := notes.CreateBucket(ctx); err == nil || !strings.Contains(err.Error(), "BucketAlreadyOwnedByYou") {
		t.Errorf("the creation with which rclone begins: %v", err)
	}
	if err := notes.DeleteBucket(ctx); err == nil || !strings.Contains(err.Error(), "alias of the bucket blog") {
		t.Errorf("the deletion of an alias: %v", err)
	}
	c.expectFailure("bucket unalias notes", "granary bucket delete notes --with-contents --yes")
	c.expectFailure(`alias of "blog"`, "granary bucket create notes")
	c.expectFailure("keeps its own name", "granary bucket unalias blog")
	c.find(`aliases +blog.example.org, notes\n`, "granary bucket info notes")

	c.run("granary bucket unalias blog.example.org")
	c.expectWebsite("/", http.StatusNotFound)
	c.stopNode("oak")
	log := c.run("cat audit.log")
	if strings.Contains(log, `"notes","object"`) || !strings.Contains(log, `"InsertItem","bucket":"blog"`) {
		t.Errorf("the audit log must know the bucket by its own name:\n%s", log)
	}
}

func TestApplyAndBackupsCarryAliases(t *testing.T) {
	t.Parallel()
	c := startAliasCase(t)
	writeFiles(t, c.dir, map[string]string{
		"taken.toml": "[buckets.'blog.example.org']\nowner = 'app'\n",
		"moved.toml": "[buckets.app]\nowner = 'app'\naliases = ['blog.example.org', 'files']\n" +
			"[buckets.blog]\nowner = 'app'\naliases = ['notes']\n",
	})
	c.expectFailure("already a name of the bucket blog", "granary apply -f taken.toml --yes")
	c.run("granary apply -f moved.toml --yes")
	c.find("No changes", "granary apply -f moved.toml")
	c.run("granary backup create ./backup --new")

	c.runLines(`granary bucket delete app
		granary bucket create files`)
	c.find("lacks its alias files", "granary backup restore ./backup app --yes")
	c.find(`aliases +blog.example.org\n`, "granary bucket info app")

	c.stopNode("oak")
	c.at = ""
	c.startNode("elm", "granary init --from ./backup --zone paris --replicas 1")
	c.awaitSettled()
	c.find("No changes", "granary apply -f moved.toml")
}

func TestGarageCommandsPointToOurs(t *testing.T) {
	for command, want := range map[string]string{"repair --yes blocks": "granary scrub", "worker list": "granary job"} {
		var out strings.Builder
		code := Main(t.Context(), Invocation{Args: strings.Fields(command), Out: &out, Err: &out})
		if code != ExitUsage || !strings.Contains(out.String(), want) {
			t.Errorf("%s: exit %d: %s", command, code, &out)
		}
	}
}
