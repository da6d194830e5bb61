package cli

import (
	"net/http/httptest"
	"strings"
	"testing"

	"granary/core/api/admin/statusapi"
	s3client "granary/core/s3/client"
)

// TestImportReadThrough checks that an object is readable before it is imported, that a client write during
// the import is kept, and that read-through is disabled when the import completes.
func TestImportReadThrough(t *testing.T) {
	here, ctx := t.TempDir(), t.Context()
	from, _ := startDevStore(t, t.TempDir(), "demo")
	to, _ := startDevStore(t, here, "demo")
	put := func(b *s3client.Bucket, text string) {
		t.Helper()
		if _, err := b.Put(ctx, "k", nil, strings.NewReader(text), int64(len(text))); err != nil {
			t.Fatal(err)
		}
	}
	sees := func(text string) {
		t.Helper()
		if _, size, err := to.Head(ctx, "k", ""); err != nil || size != int64(len(text)) {
			t.Errorf("%d bytes, %v; want %q", size, err, text)
		}
	}
	put(from, "old")
	proxy, reached, free := newBlockingProxy(t, from.Endpoint, "bytes=0-")
	p := startGranaryWithInput(t, here, from.Secret+"\n", "import", proxy, "--key", from.Key, "--read-through")
	p.awaitOutput("read-through is enabled")
	<-reached
	sees("old")
	if _, text := startGranary(t, here, "bucket", "read-through", "demo", "--json").awaitExit(); !strings.Contains(text,
		proxy) || strings.Contains(text, from.Secret) {
		t.Errorf("want the source without its secret: %s", text)
	}
	put(to, "newer")
	close(free)
	if code, text := p.awaitExit(); code != 0 || !strings.Contains(text, "demo/k: newer in the destination") {
		t.Error(text)
	}
	sees("newer")
	if err := to.Delete(ctx, "k", ""); err != nil {
		t.Errorf("after the import: %v", err)
	}
}

// TestImportAfterRecovery resumes an import with read-through in a cluster that was restored from a backup. It must
// keep an application's writes whatever their dates, and remember the key that only read-through has found.
func TestImportAfterRecovery(t *testing.T) {
	t.Parallel()
	const future = 30_000 // days after the start of 2001
	listed := []fakeVersion{
		{key: "ahead", content: "1", day: future, latest: true},
		{key: "behind", content: "1", day: 1, latest: true},
	}
	// MinIO counts more keys than are found, which keeps read-through enabled after the first run.
	source := httptest.NewServer(&fakeSource{server: "MinIO", counted: 5, versions: append(listed, hiddenObjects...)})
	defer source.Close()
	command := "granary import " + source.URL + " old --key key --read-through"

	s := newSandbox(t)
	s.startSingleNode("oak")
	s.run("granary key create me --create-buckets")
	s.find("read-through remains enabled", "! "+command)
	b := clientOn(s, "oak", "old")
	putText(s, b, "ahead", "333", nil)
	putText(s, b, "behind", "333", nil)
	if _, _, err := b.Head(t.Context(), "docs/a", ""); err != nil {
		t.Fatal(err)
	}
	s.run("granary backup create saved --new")
	s.stopNode("oak")

	s.at = "elm"
	s.startNode("elm", "granary init --from saved --zone paris --yes")
	s.awaitStatus(func(status statusapi.Status) bool { return status.Ready })
	s.find("read-through is disabled", command+" --replace --skip count")
	const want = "ahead:3* behind:3* docs:1* docs/a:2*"
	if got := describeHistories(t, clientOn(s, "elm", "old")); got != want {
		t.Errorf("versions %q, want %q", got, want)
	}
}
