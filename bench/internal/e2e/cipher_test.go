package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/proctest"
	"granary/core/lib/aead"
)

// TestCipher checks that encrypted nodes whose processors seem to have no AES instructions use ChaCha20-Poly1305, and
// that other processors read their data.
func TestCipher(test *testing.T) {
	t := proctest.StartParallel(test)
	ctx, keyFile := t.Context(), filepath.Join(t.Dir, "master.key")
	c := startPopulatedCluster(t, t.Get(t.Options(cluster.WithoutAESInstructions).WithEncryption(keyFile)))
	expectChaCha20 := func() {
		for _, n := range c.Nodes {
			awaitOutput(t, n, "encrypted with "+aead.ChaCha20Poly1305.String(), "status", "--details")
		}
	}
	t.Must(c.WaitConnected(ctx))
	c.writeAndVerify()
	expectChaCha20()

	t.Log("a node that is wiped keeps the cipher")
	t.Must(c.WipeAndRejoin(ctx, c.Nodes[2]))
	t.Must(c.WaitConnected(ctx))
	t.Must(c.WaitLayoutStable(ctx))
	expectChaCha20()

	t.Log("a node moves to a processor with all instructions, and gets a new master key")
	moved := c.Nodes[0]
	moved.Unsetenv("GODEBUG")
	keys := t.Command(moved, "config", "keygen") + string(t.Get(os.ReadFile(keyFile)))
	t.Must(moved.Stop(ctx))
	t.Must(os.WriteFile(keyFile, []byte(keys), 0o600))
	t.Get(moved.Restart(ctx))
	awaitLogText(t, moved, "the older keys can be removed")
	t.Must(c.WaitConnected(ctx))
	c.writeAndVerify()

	t.Log("salvage reads both ciphers on that processor")
	t.Must(c.Stop(ctx))
	to := filepath.Join(t.Dir, "rescued")
	args := []string{"salvage", "--to", to, "--key-file", keyFile}
	for _, n := range c.Nodes { // any of them may lack a recent write
		args = append(args, n.DataDir)
	}
	t.Command(moved, args...)
	for _, want := range c.objects {
		data := t.Get(os.ReadFile(filepath.Join(to, "objects", fmt.Sprint("stock", want.ID), fmt.Sprint(want.Size))))
		if got := t.Get(content.ReadAndVerify(bytes.NewReader(data))); got != want {
			t.Errorf("salvaged %+v, want %+v", got, want)
		}
	}
}
