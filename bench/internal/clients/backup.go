//go:build linux

package clients

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/minio/minio-go/v7"
)

// backupTrial saves two runs in a real store, checks and prunes the backup, and restores its files.
type backupTrial struct{ peer peerStore }

func (t *backupTrial) label() string { return "backup-" + t.peer.name }

func (t *backupTrial) run(ctx context.Context, e *testEnv) (cells []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	s := &importSession{home: filepath.Join(e.runDir, t.label())}
	stop, err := s.startStores(ctx, e, t.peer)
	if err != nil {
		return nil, err
	}
	defer stop()
	vault, store := s.from, s.to
	node := s.destination.Nodes[0]
	if err := errors.Join(vault.MakeBucket(ctx, "vault", minio.MakeBucketOptions{}),
		store.MakeBucket(ctx, "photos", minio.MakeBucketOptions{})); err != nil {
		return nil, err
	}

	node.Setenv("GRANARY_PASSPHRASE=" + rand.Text())
	node.Setenv("GRANARY_BACKUP_KEY=" + s.source.Key.ID)
	node.Setenv("GRANARY_BACKUP_SECRET=" + s.source.Key.Secret)
	backup := func(command string, args ...string) error {
		location := "http://" + s.source.Nodes[0].S3 + "/vault/nightly"
		_, err := node.RunCommand(ctx, append([]string{"backup", command, location}, args...)...)
		return err
	}
	files := map[string][]byte{}
	put := func(key string, size int) error {
		files[key] = make([]byte, size)
		rand.Read(files[key])
		body := bytes.NewReader(files[key])
		_, err := store.PutObject(ctx, "photos", key, body, int64(size), minio.PutObjectOptions{})
		return err
	}
	restored := filepath.Join(s.home, "restored")
	if err := errors.Join(put("large", 30<<20), put("small", 10), backup("create", "--new"),
		put("large", 25<<20), put("a b/ü", 1), backup("create"),
		backup("prune", "--keep", "1", "--keep-monthly", "0"), backup("check"),
		backup("restore", "photos", "--to", restored)); err != nil {
		return nil, err
	}
	for key, want := range files {
		if got, err := os.ReadFile(filepath.Join(restored, "photos", key)); !bytes.Equal(got, want) {
			return nil, errors.Join(fmt.Errorf("%q was not restored", key), err)
		}
	}

	node.Setenv("GRANARY_BACKUP_SECRET=wrong-secret")
	if err := backup("list"); !strings.Contains(fmt.Sprint(err), "check the secret") {
		return nil, errors.Join(errors.New("a wrong secret is not named"), err)
	}
	return []string{t.peer.version, "two runs, prune, check, restore, a wrong secret"}, nil
}
