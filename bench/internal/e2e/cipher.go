package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/core/lib/aead"
)

// cipherCluster is a cluster of encrypted nodes whose processors seem to have no AES instructions.
type cipherCluster struct {
	populatedCluster
	opts    cluster.Options
	keyFile string
}

// runCipherScenario checks that such a cluster uses ChaCha20-Poly1305, and that other processors read its data.
func runCipherScenario(ctx context.Context, s *testEnv) {
	s.printHeading("Encryption without AES instructions")
	opts := cluster.Options{Binary: s.binary, Folder: filepath.Join(s.folder, "cipher")}
	u := cipherCluster{keyFile: opts.Folder + ".key"}
	if !s.runStep("three encrypted nodes start", func() (err error) {
		if u.opts, err = opts.WithEncryption(u.keyFile); err != nil {
			return err
		}
		u.opts.Env = append(u.opts.Env, cluster.WithoutAESInstructions)
		u.Cluster, err = cluster.StartThreeNodes(ctx, u.opts)
		return err
	}) {
		return
	}
	defer u.Close()

	expectChaCha20 := func(ctx context.Context) error { return u.expectCipher(ctx, aead.ChaCha20Poly1305, u.Nodes...) }
	type actions []func(context.Context) error
	for _, step := range []struct {
		name string
		actions
	}{
		{"they store objects with ChaCha20", actions{u.WaitConnected, u.writeAndVerify, expectChaCha20}},
		{"so does a node that is wiped", actions{u.wipeLastNode, expectChaCha20}},
		{"a node moves to another processor, with a new master key", actions{u.moveFirstNode, u.writeAndVerify}},
		{"salvage reads both ciphers on that processor", actions{u.Stop, u.salvage}},
	} {
		if !s.runStep(step.name, func() error { return runActions(ctx, step.actions...) }) {
			return
		}
	}
}

func (u *cipherCluster) wipeLastNode(ctx context.Context) error {
	return errors.Join(u.WipeAndRejoin(ctx, u.Nodes[2]), u.WaitConnected(ctx), u.WaitLayoutStable(ctx))
}

func (u *cipherCluster) expectCipher(ctx context.Context, cipher aead.Cipher, nodes ...*cluster.Node) error {
	for _, n := range nodes {
		if err := awaitOutput(ctx, n, "encrypted with "+cipher.String(), "status", "--details"); err != nil {
			return err
		}
	}
	return nil
}

// moveFirstNode restarts a node with all instructions of this machine, and rotates its master key.
func (u *cipherCluster) moveFirstNode(ctx context.Context) error {
	n := u.Nodes[0]
	n.Unsetenv("GODEBUG")
	newKey, err := n.RunCommand(ctx, "config", "keygen")
	oldKey, readErr := os.ReadFile(u.keyFile)
	if err := errors.Join(err, readErr, n.Stop(ctx)); err != nil {
		return err
	}
	if err := os.WriteFile(u.keyFile, append([]byte(newKey), oldKey...), 0o600); err != nil {
		return err
	}
	if _, err := n.Restart(ctx); err != nil {
		return err
	}
	return errors.Join(awaitLogText(ctx, n, "the older keys can be removed"), u.WaitConnected(ctx))
}

// salvage extracts the objects with the first node's environment. It reads all nodes, since any may lack a recent
// write.
func (u *cipherCluster) salvage(ctx context.Context) error {
	to := filepath.Join(u.opts.Folder, "rescued")
	args := []string{"salvage", "--to", to, "--key-file", u.keyFile}
	for _, n := range u.Nodes {
		args = append(args, n.DataDir)
	}
	if _, err := u.Nodes[0].RunCommand(ctx, args...); err != nil {
		return err
	}
	for _, want := range u.objects {
		file, err := os.Open(filepath.Join(to, "objects", fmt.Sprint("stock", want.ID), fmt.Sprint(want.Size)))
		if err != nil {
			return err
		}
		got, err := content.ReadAndVerify(file)
		if err := errors.Join(err, file.Close()); err != nil || got != want {
			return errors.Join(err, fmt.Errorf("salvaged %+v, want %+v", got, want))
		}
	}
	return nil
}
