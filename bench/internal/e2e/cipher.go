package e2e

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/core/lib/aead"
)

// lastAESRelease is the last release that can read only AES-GCM.
const lastAESRelease = "0.5.0"

// cipherUpgrade is a cluster of encrypted nodes whose processors seem to have no AES instructions.
type cipherUpgrade struct {
	populatedCluster
	old     cluster.Options // for lastAESRelease
	current string          // the binary under test
	keyFile string
}

// runCipherScenario checks that such a cluster changes to ChaCha20-Poly1305 only when it can no longer be rolled back.
func runCipherScenario(ctx context.Context, s *testEnv) {
	s.printHeading("Encryption without AES instructions")
	folder := filepath.Join(s.folder, "cipher")
	var oldBinary string
	if s.runStep("version "+lastAESRelease+" is built", func() error {
		releases, err := releasesToUpgradeFrom(ctx, true)
		i := slices.IndexFunc(releases, func(r release) bool { return r.version == lastAESRelease })
		if i < 0 {
			return errors.Join(err, fmt.Errorf("%s does not list it", releasesFile))
		}
		oldBinary, err = buildCommit(ctx, releases[i].commit, folder+"-release")
		return err
	}) {
		runCipherSteps(ctx, s, cluster.Options{Binary: oldBinary, Folder: folder})
	}
}

func runCipherSteps(ctx context.Context, s *testEnv, old cluster.Options) {
	u := cipherUpgrade{current: s.binary, keyFile: old.Folder + ".key"}
	if !s.runStep("it runs on three encrypted nodes", func() (err error) {
		if u.old, err = old.WithEncryption(u.keyFile); err != nil {
			return err
		}
		u.old.Env = append(u.old.Env, cluster.WithoutAESInstructions)
		u.Cluster, err = cluster.StartThreeNodes(ctx, u.old)
		return err
	}) {
		return
	}
	defer u.Close()

	install := func(binary string) func(context.Context) error {
		return func(ctx context.Context) error { return u.install(ctx, binary) }
	}
	expect := func(cipher aead.Cipher) func(context.Context) error {
		return func(ctx context.Context) error { return u.expectCipher(ctx, cipher, u.Nodes...) }
	}
	finish := func(ctx context.Context) error {
		_, err := u.Nodes[0].RunCommand(ctx, "upgrade", "finish")
		return err
	}
	type actions []func(context.Context) error
	for _, step := range []struct {
		name string
		actions
	}{
		{"it stores objects", actions{u.WaitConnected, u.writeAndVerify}},
		{"upgraded nodes keep AES, and so does one that is wiped",
			actions{install(u.current), u.wipeLastNode, expect(aead.AESGCM), u.writeAndVerify}},
		{"all nodes are rolled back", actions{install(u.old.Binary), u.writeAndVerify}},
		{"a finished upgrade changes the cipher without a restart",
			actions{install(u.current), finish, expect(aead.ChaCha20Poly1305), u.writeAndVerify}},
		{"a node that joins then uses ChaCha20", actions{u.wipeLastNode, expect(aead.ChaCha20Poly1305)}},
		{"a node moves to another processor, with a new master key", actions{u.moveFirstNode, u.writeAndVerify}},
		{"salvage reads both ciphers on that processor", actions{u.Stop, u.salvage}},
		{"version " + lastAESRelease + " refuses the directory and the disk", actions{u.checkOldVersionRefuses}},
		{"a new store uses ChaCha20", actions{u.checkNewStore}},
	} {
		if !s.runStep(step.name, func() error {
			for _, action := range step.actions {
				if err := action(ctx); err != nil {
					return err
				}
			}
			return nil
		}) {
			return
		}
	}
}

// install restarts all nodes with a binary, which first checks their directories.
func (u *cipherUpgrade) install(ctx context.Context, binary string) error {
	if err := u.Stop(ctx); err != nil {
		return err
	}
	for _, n := range u.Nodes {
		n.SetBinary(binary)
		if err := errors.Join(checkDataDir(ctx, n), n.Start()); err != nil {
			return err
		}
	}
	return errors.Join(u.WaitReady(ctx), u.WaitConnected(ctx))
}

func (u *cipherUpgrade) wipeLastNode(ctx context.Context) error {
	return errors.Join(u.WipeAndRejoin(ctx, u.Nodes[2]), u.WaitConnected(ctx), u.WaitLayoutStable(ctx))
}

func (u *cipherUpgrade) expectCipher(ctx context.Context, cipher aead.Cipher, nodes ...*cluster.Node) error {
	for _, n := range nodes {
		if err := awaitOutput(ctx, n, "encrypted with "+cipher.String(), "status", "--details"); err != nil {
			return err
		}
	}
	return nil
}

// moveFirstNode restarts a node with all instructions of this machine, and rotates its master key.
func (u *cipherUpgrade) moveFirstNode(ctx context.Context) error {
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
func (u *cipherUpgrade) salvage(ctx context.Context) error {
	to := filepath.Join(u.old.Folder, "rescued")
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

// checkOldVersionRefuses gives the old version a data directory with and without its FORMAT file, and then only
// the block disk. To that version, whatever ChaCha20 has encrypted would look damaged.
func (u *cipherUpgrade) checkOldVersionRefuses(ctx context.Context) error {
	n := u.Nodes[1]
	n.SetBinary(u.old.Binary)
	expectRefusal := func(text string, args ...string) error {
		before, beforeErr := checksumDataDir(n)
		_, err := n.RunCommand(ctx, args...)
		after, afterErr := checksumDataDir(n)
		isLockFile := func(path string, _ [32]byte) bool { return filepath.Base(path) == "LOCK" }
		maps.DeleteFunc(before, isLockFile)
		maps.DeleteFunc(after, isLockFile)
		if !maps.Equal(before, after) {
			return fmt.Errorf("%s has changed the directory", strings.Join(args, " "))
		}
		return errors.Join(beforeErr, afterErr, expectErrorText(err, text))
	}
	salvage := []string{"salvage", n.DataDir, "--to", n.DataDir + "-rescued", "--key-file", u.keyFile}

	err := errors.Join(expectRefusal("too old", "server"), expectRefusal("too old", salvage...),
		os.Remove(filepath.Join(n.DataDir, "FORMAT")),
		expectRefusal("too old", "server"), expectRefusal("too old", salvage...))
	if err != nil {
		return err
	}

	// The old version gets a copy of the DISK file alone, because it would ask for the missing store of a disk
	// with blocks.
	disk := filepath.Join(u.old.Folder, "moved-disk")
	marker, err := os.ReadFile(filepath.Join(n.DataDir, "blocks", "DISK"))
	if err = errors.Join(err, os.Mkdir(disk, 0o700), os.WriteFile(disk+"/DISK", marker, 0o600)); err != nil {
		return err
	}
	n.Setenv("GRANARY_DATA_DIR=" + disk + "-data")
	n.Setenv("GRANARY_DATA_BLOCK_DIR=" + disk)
	return expectRefusal(`its format is "granary disk 4"`, "server")
}

func (u *cipherUpgrade) checkNewStore(ctx context.Context) error {
	opts := u.old
	opts.Binary = u.current
	c, _, err := cluster.StartDev(ctx, opts)
	if err != nil {
		return err
	}
	return errors.Join(u.expectCipher(ctx, aead.ChaCha20Poly1305, c.Nodes[0]), c.Close())
}
