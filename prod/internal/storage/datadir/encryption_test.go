package datadir

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/encrypt"

	"granary/core/layout"
	"granary/core/store/identity"
	"granary/core/store/k2v"
	"granary/prod/internal/config"
	"granary/prod/internal/network/tcp"
	"granary/prod/internal/system/encryption"
)

// keyFile writes a file of master keys, and returns its path.
func keyFile(t testing.TB, keys ...string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(path, []byte(strings.Join(keys, "\n")+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// secrets are bytes that a node stores, by what they are. None can be compressed.
func secrets() map[string][]byte {
	all := map[string][]byte{
		"small object":            nil,
		"large object":            make([]byte, 3<<20),
		"k2v value":               nil,
		"header":                  nil,
		"file":                    nil,
		"secret of an access key": nil,
	}
	for name, data := range all {
		if data == nil {
			data = make([]byte, 500)
		}
		rand.Read(data)
		all[name] = data
	}
	for _, name := range []string{"header", "secret of an access key"} { // they are text
		all[name] = []byte(hex.EncodeToString(all[name][:20]))
	}
	return all
}

// storeSecrets writes them through a node.
func storeSecrets(t *testing.T, d *testNode, all map[string][]byte) {
	t.Helper()
	ctx, c := context.Background(), s3Client(t, d)
	for _, name := range []string{"small object", "large object"} {
		if _, err := c.PutObject(ctx, devBucket, name, bytes.NewReader(all[name]), int64(len(all[name])),
			minio.PutObjectOptions{UserMetadata: map[string]string{"a": string(all["header"])}}); err != nil {
			t.Fatal(err)
		}
	}
	b, err := d.node.Buckets().ByName(ctx, devBucket)
	if err != nil {
		t.Fatal(err)
	}
	_, err = d.node.Identities().PutKey(ctx,
		identity.Key{ID: "GKother", Secret: string(all["secret of an access key"])})
	if err == nil { // certificates are such files
		err = d.node.Buckets().Cluster().WriteFile(ctx, "acme/key", all["file"])
	}
	if err == nil {
		_, err = d.node.K2VStore().Insert(ctx, k2v.Write{
			Key:   k2v.Key{Bucket: b.ID, PK: "p", SK: "s"},
			Value: k2v.Value{Bytes: all["k2v value"]},
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	if err := newTestSnapshotter(d).takeSnapshot(ctx); err != nil {
		t.Fatal(err)
	}
}

// findPlaintextSecrets returns which of the secrets some file of a folder has. The credentials of a --dev
// store are left out: granary env reads them.
func findPlaintextSecrets(t *testing.T, folder string, all map[string][]byte) map[string]string {
	t.Helper()
	found := map[string]string{}
	err := filepath.WalkDir(folder, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() || e.Name() == devName {
			return err
		}
		raw, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) { // a running node has renamed a temporary file
			return nil
		}
		for name, secret := range all {
			if bytes.Contains(raw, secret[len(secret)-16:]) {
				found[name] = path
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// TestEncryption searches the data directory for the plaintext of everything that a node stored. It must find
// all of it without encryption, and none with encryption. Start, Check and RestoreSnapshot work either way.
func TestEncryption(t *testing.T) {
	for _, file := range []string{"", keyFile(t, encryption.GenerateMasterKey())} {
		all := secrets()
		opts := options(filepath.Join(t.TempDir(), "data"))
		opts.Config.Encryption.KeyFile = file
		folder := opts.Config.Data.Dir
		opts.Config.Data.Disks = []string{filepath.Join(folder, "a"), filepath.Join(folder, "b")}
		d := start(t, opts)
		storeSecrets(t, d, all)
		id, err := tcp.LoadNodeKey(d.dir.filePath(keyName), d.dir.key)
		if err != nil {
			t.Fatal(err)
		}
		all["seed of the node"] = []byte(base64.StdEncoding.EncodeToString(id.Seed[2:])) // as its file has it
		d.StopWithShortTimeout()
		found := findPlaintextSecrets(t, folder, all)
		if file == "" {
			if len(found) != len(all) {
				t.Errorf("not encrypted: only %v were found: the test is blind", found)
			}
			continue
		}
		if len(found) > 0 {
			t.Errorf("encrypted: the disk shows %v", found)
		}
		if faults := faultsOf(t, opts.Config); len(faults) > 0 {
			t.Errorf("check: %q", faults)
		}
		if _, err := runRestore(t.Context(), opts.Config, listSnapshotNames(t, folder)[0]); err != nil {
			t.Error(err)
		}
		d = start(t, opts)
		if d.env.Self() != tcp.NodeIDOf(id) {
			t.Error("the node has another identity after a restart")
		}
		for _, name := range []string{"small object", "large object"} {
			o, err := s3Client(t, d).GetObject(t.Context(), devBucket, name, minio.GetObjectOptions{})
			if err != nil {
				t.Fatal(err)
			}
			var got bytes.Buffer
			if _, err := got.ReadFrom(o); err != nil || !bytes.Equal(got.Bytes(), all[name]) {
				t.Errorf("%s: %d bytes, %v", name, got.Len(), err)
			}
		}
		d.StopWithShortTimeout()
	}
}

// TestEncryptionKeys checks that a node starts only with its own master key, that the errors state a remedy,
// and that adding a new key above the old one rotates it.
func TestEncryptionKeys(t *testing.T) {
	old, next := encryption.GenerateMasterKey(), encryption.GenerateMasterKey()
	opts := options(filepath.Join(t.TempDir(), "data"))
	plain := options(filepath.Join(t.TempDir(), "data"))
	for _, step := range []struct {
		name string
		opts *NodeOptions
		keys []string
		want string // in the error; empty: it starts
	}{
		{name: "a new folder", opts: &opts, keys: []string{old}, want: ""},
		{name: "again", opts: &opts, keys: []string{old}, want: ""},
		{name: "no key", opts: &opts, want: "set encryption.key_file to its key file"},
		{name: "another key", opts: &opts, keys: []string{next}, want: "encrypted with a key that is not in"},
		{name: "no key in the file", opts: &opts, keys: []string{"x"}, want: "expected 1 to 16 lines"},
		{name: "rotation", opts: &opts, keys: []string{next, old}, want: ""},
		{name: "the old key alone", opts: &opts, keys: []string{old}, want: "encrypted with a key that is not in"},
		{name: "the new key alone", opts: &opts, keys: []string{next}, want: ""},
		{name: "a folder without encryption", opts: &plain, want: ""},
		{
			name: "a key for a folder with data",
			opts: &plain,
			keys: []string{old},
			want: "has data but no ENCRYPTION file",
		},
		{name: "still without", opts: &plain, want: ""},
	} {
		step.opts.Config.Encryption.KeyFile = ""
		if step.keys != nil {
			step.opts.Config.Encryption.KeyFile = keyFile(t, step.keys...)
		}
		d, err := tryStart(t.Context(), *step.opts)
		switch {
		case err == nil && step.want == "":
			if err := d.StopWithShortTimeout(); err != nil {
				t.Errorf("%s: stop: %v", step.name, err)
			}
			continue
		case err == nil:
			d.StopWithShortTimeout()
			t.Errorf("%s: the node started", step.name)
		case step.want == "" || !strings.Contains(err.Error(), step.want):
			t.Errorf("%s: %v, want %q", step.name, err, step.want)
		}
		if _, err := runCheck(t.Context(), step.opts.Config, CheckOptions{}); step.opts == &opts && err == nil {
			t.Errorf("%s: check works", step.name)
		}
	}
	inside, link := filepath.Join(opts.Config.Data.Dir, "key"), filepath.Join(t.TempDir(), "key")
	if err := errors.Join(os.Rename(keyFile(t, next), inside), os.Symlink(inside, link)); err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{inside, link} {
		opts.Config.Encryption.KeyFile = file
		_, err := tryStart(t.Context(), opts)
		if err == nil || !strings.Contains(err.Error(), "move it elsewhere") {
			t.Errorf("a key in the data folder, named as %s: %v", file, err)
		}
	}
}

// TestEncryptedDisk checks that a block disk that does not match the directory's data key is rejected.
func TestEncryptedDisk(t *testing.T) {
	key := keyFile(t, encryption.GenerateMasterKey())
	for _, c := range []struct{ filled, opened, want string }{
		{filled: "", opened: key, want: "the disk is not encrypted"},
		{filled: key, opened: "", want: "the disk is encrypted, but this node is not"},
		{filled: key, opened: key, want: "encrypted with the key of another data directory"},
	} {
		blocks := filepath.Join(t.TempDir(), "blocks")
		at := func(file string) NodeOptions {
			opts := options(filepath.Join(t.TempDir(), "data"))
			opts.Config.Data.BlockDir, opts.Config.Encryption.KeyFile = blocks, file
			return opts
		}
		start(t, at(c.filled)).StopWithShortTimeout()
		if _, err := tryStart(t.Context(), at(c.opened)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%v, want %q", err, c.want)
		}
	}
}

// A reset without the master key must not put an unencrypted store beside encrypted disks. The node could then use
// them neither with the key nor without it.
func TestResetNeedsKeyOfEncryptedDisk(t *testing.T) {
	opts := options(t.TempDir())
	opts.Config.Data.BlockDir, opts.Config.Encryption.KeyFile = t.TempDir(), keyFile(t, encryption.GenerateMasterKey())
	d := start(t, opts)
	mustSucceed(t, d.disk.Write(t.Context(), [32]byte{255}, []byte("content")), d.StopWithShortTimeout())

	opts.Config.Data.Dir = t.TempDir()
	withoutKey := opts.Config
	withoutKey.Encryption.KeyFile = ""
	if _, err := runReset(t.Context(), withoutKey, true); !errors.Is(err, ErrWrongEncryptionKey) {
		t.Errorf("a reset without the key: %v", err)
	}

	_, err := runReset(t.Context(), opts.Config, true)
	mustSucceed(t, err)
	opts.Dev, opts.Config.Peers.Listen = false, "127.0.0.1:0"
	_, err = start(t, opts).disk.Read(t.Context(), [32]byte{255}, nil)
	mustSucceed(t, err)
}

// The data key survives on the block disk if its file is lost. Commands without the master key must leave it there.
func TestLostDataKeyFileWithoutMasterKey(t *testing.T) {
	opts := options(t.TempDir())
	opts.Config.Data.BlockDir, opts.Config.Encryption.KeyFile = t.TempDir(), keyFile(t, encryption.GenerateMasterKey())
	mustSucceed(t, start(t, opts).StopWithShortTimeout())
	dir := opts.Config.Data.Dir
	disk := opts.Config.Data.BlockDir
	withoutKey := opts.Config
	withoutKey.Encryption.KeyFile = ""

	mustSucceed(t, os.Remove(filepath.Join(dir, dataKeyName)))
	if err := runAdopt(withoutKey, disk); !errors.Is(err, ErrWrongEncryptionKey) {
		t.Errorf("an adoption without the key: %v", err)
	}
	mustSucceed(t, os.Remove(filepath.Join(dir, keyName)))
	if err := runAdopt(withoutKey, disk); !errors.Is(err, ErrWrongEncryptionKey) {
		t.Errorf("an adoption without the key and without node.key: %v", err)
	}
	spare, aside := filepath.Join(dir, spareKeyName), filepath.Join(t.TempDir(), "spare")
	mustSucceed(t, os.Rename(spare, aside))
	if err := runAdopt(withoutKey, disk); err == nil || !strings.Contains(err.Error(), "set encryption.key_file") {
		t.Errorf("an adoption without any key: %v", err)
	}
	mustSucceed(t, os.Rename(aside, spare))
	start(t, opts)
}

// TestEncryptionOfCluster checks that encrypted and unencrypted nodes work together, and that clients may
// request encryption once all nodes have it. The last node is encrypted by restarting it with an empty
// directory and resyncing.
func TestEncryptionOfCluster(t *testing.T) {
	folders := map[int]string{}
	ds := startThreeNodes(t, func(i int, c *config.Config) {
		folders[i] = c.Data.Dir
		if i > 0 {
			c.Encryption.KeyFile = keyFile(t, encryption.GenerateMasterKey())
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), waitMax)
	defer cancel()
	owner, err := ds[0].node.Identities().CreateKey(ctx, "owner", false)
	if err == nil {
		_, err = ds[0].node.Buckets().Create(ctx, "bucket", owner.ID)
	}
	if err != nil {
		t.Fatal(err)
	}
	put := func(d *testNode, key string) error {
		c, err := minio.New(strings.TrimPrefix(d.S3URL, "http://"), &minio.Options{
			Creds:  credentials.NewStaticV4(string(owner.ID), owner.Secret, ""),
			Region: "us-east-1",
		})
		if err == nil {
			_, err = c.PutObject(ctx, "bucket", key, strings.NewReader(key), int64(len(key)),
				minio.PutObjectOptions{ServerSideEncryption: encrypt.NewSSE()})
		}
		return err
	}
	if err := put(ds[1], "early"); minio.ToErrorResponse(err).StatusCode != http.StatusNotImplemented {
		t.Errorf("one node does not encrypt: %v", err)
	}

	last := ds[0].opts
	ds[0].StopWithShortTimeout()
	identity, err := os.ReadFile(filepath.Join(folders[0], keyName))
	if err != nil {
		t.Fatal(err)
	}
	last.Config.Data.Dir, last.Config.Encryption.KeyFile = t.TempDir(), keyFile(t, encryption.GenerateMasterKey())
	if err := os.WriteFile(filepath.Join(last.Config.Data.Dir, keyName), identity, 0o600); err != nil {
		t.Fatal(err)
	}
	d := start(t, last)
	token, err := ds[1].node.Cluster().Inviter().NewJoinToken(ctx)
	if err == nil {
		role := layout.Role{Node: d.env.Self(), Zone: "a", Capacity: 1 << 40}
		err = d.node.Cluster().Joiner().JoinWith(ctx, token, role)
	}
	if err != nil {
		t.Fatal(err)
	}
	for !ds[1].node.Cluster().Encrypted() || d.node.Ready() != nil {
		if d.env.Sleep(ctx, 10*time.Millisecond) != nil {
			t.Fatalf("encrypted: %v, ready: %v", ds[1].node.Cluster().Encrypted(), d.node.Ready())
		}
	}
	for _, d := range []*testNode{d, ds[1], ds[2]} {
		if err := put(d, "late"); err != nil {
			t.Error(err)
		}
	}
}
