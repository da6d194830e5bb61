package acme

import (
	"context"
	"errors"
	"io/fs"
	"strings"
	"sync"

	"github.com/caddyserver/certmagic"

	"granary/core/store/bucket"
)

// filePrefix is the name prefix of all ACME files in the cluster.
const filePrefix = "acme/"

// clusterStorage implements certmagic.Storage with the cluster's replicated files and locks.
type clusterStorage struct {
	files *bucket.ClusterStore
	held  sync.Map // release functions of held locks, by name
}

var _ certmagic.Storage = (*clusterStorage)(nil)

// Lock implements certmagic.Locker. It acquires the named cluster-wide lock and holds it until Unlock.
func (s *clusterStorage) Lock(ctx context.Context, name string) error {
	release, err := s.files.AcquireLock(ctx, filePrefix+name)
	if err == nil {
		s.held.Store(name, release)
	}
	return err
}

// Unlock implements certmagic.Locker.
func (s *clusterStorage) Unlock(_ context.Context, name string) error {
	if release, ok := s.held.LoadAndDelete(name); ok {
		release.(func())()
	}
	return nil
}

// Store implements certmagic.Storage.
func (s *clusterStorage) Store(ctx context.Context, key string, value []byte) error {
	if value == nil {
		value = []byte{}
	}
	return s.files.WriteFile(ctx, filePrefix+key, value)
}

func (s *clusterStorage) readFile(ctx context.Context, key string) (bucket.ReplicatedFile, error) {
	f, err := s.files.ReadFile(ctx, filePrefix+key)
	if errors.Is(err, bucket.ErrNoSuchFile) {
		err = fs.ErrNotExist
	}
	return f, err
}

// Load implements certmagic.Storage.
func (s *clusterStorage) Load(ctx context.Context, key string) ([]byte, error) {
	f, err := s.readFile(ctx, key)
	return f.Data, err
}

// Delete implements certmagic.Storage. It deletes directories recursively.
func (s *clusterStorage) Delete(ctx context.Context, key string) error {
	names, err := s.files.ListFiles(filePrefix + key)
	for _, name := range names {
		if rest := name[len(filePrefix+key):]; err == nil && (rest == "" || rest[0] == '/') {
			err = s.files.WriteFile(ctx, name, nil)
		}
	}
	return err
}

// Exists implements certmagic.Storage.
func (s *clusterStorage) Exists(ctx context.Context, key string) bool {
	_, err := s.Stat(ctx, key)
	return err == nil
}

// List implements certmagic.Storage.
func (s *clusterStorage) List(_ context.Context, dir string, recursive bool) (keys []string, err error) {
	if dir != "" {
		dir = strings.TrimSuffix(dir, "/") + "/"
	}
	names, err := s.files.ListFiles(filePrefix + dir)
	for _, name := range names {
		key := strings.TrimPrefix(name, filePrefix)
		if end := strings.IndexByte(key[len(dir):], '/'); end >= 0 && !recursive {
			key = key[:len(dir)+end]
		}
		if len(keys) == 0 || keys[len(keys)-1] != key {
			keys = append(keys, key)
		}
	}
	if err == nil && len(keys) == 0 {
		err = fs.ErrNotExist
	}
	return keys, err
}

// Stat implements certmagic.Storage.
func (s *clusterStorage) Stat(ctx context.Context, key string) (certmagic.KeyInfo, error) {
	if names, err := s.files.ListFiles(filePrefix + key + "/"); err != nil || len(names) > 0 {
		return certmagic.KeyInfo{Key: key}, err
	}
	f, err := s.readFile(ctx, key)
	return certmagic.KeyInfo{Key: key, Modified: f.Modified, Size: int64(len(f.Data)), IsTerminal: true}, err
}
