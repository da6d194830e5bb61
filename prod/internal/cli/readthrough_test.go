package cli

import (
	"strings"
	"testing"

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
