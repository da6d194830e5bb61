package mail

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	s3client "granary/core/s3/client"
	"granary/prod/internal/system/durable"
)

// DirArchive is a mail.Archive in the directory with this path.
type DirArchive string

func (d DirArchive) pathOf(name string) string {
	return filepath.Join(string(d), filepath.FromSlash(name))
}

// Put implements mail.Archive.
func (d DirArchive) Put(_ context.Context, name string, content []byte) error {
	if err := durable.MkdirAll(filepath.Dir(d.pathOf(name))); err != nil {
		return err
	}
	return durable.WriteFile(d.pathOf(name), content, func(string) error { return nil })
}

func ignoreNotExist(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// Get implements mail.Archive.
func (d DirArchive) Get(_ context.Context, name string) ([]byte, error) {
	content, err := os.ReadFile(d.pathOf(name))
	return content, ignoreNotExist(err)
}

// List implements mail.Archive.
func (d DirArchive) List(_ context.Context, folder string) (names []string, err error) {
	entries, err := os.ReadDir(d.pathOf(folder))
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, ignoreNotExist(err)
}

// Delete implements mail.Archive.
func (d DirArchive) Delete(_ context.Context, name string) error {
	return ignoreNotExist(os.Remove(d.pathOf(name)))
}

// archiveFileMax is the size in bytes of the largest file that is read from an S3Archive.
const archiveFileMax = 4 << 30

// S3Archive is a mail.Archive in an existing bucket of any S3 endpoint.
type S3Archive struct {
	Bucket s3client.Bucket
	Prefix string // empty, or ends with a slash
}

// Put implements mail.Archive. It sends Content-MD5, which buckets with object lock require.
func (s *S3Archive) Put(ctx context.Context, name string, content []byte) error {
	sum := md5.Sum(content)
	h := http.Header{"Content-Md5": {base64.StdEncoding.EncodeToString(sum[:])}}
	_, err := s.Bucket.Put(ctx, s.Prefix+name, h, bytes.NewReader(content), int64(len(content)))
	return err
}

// Get implements mail.Archive.
func (s *S3Archive) Get(ctx context.Context, name string) ([]byte, error) {
	content, err := s.Bucket.Get(ctx, s.Prefix+name, archiveFileMax)
	if s3client.IsAbsent(err) {
		return nil, nil
	}
	return content, err
}

// List implements mail.Archive.
func (s *S3Archive) List(ctx context.Context, folder string) (names []string, err error) {
	prefix := s.Prefix + folder + "/"
	for marker, more := "", true; more; more = marker != "" {
		page, err := s.Bucket.List(ctx, prefix, marker)
		if err != nil {
			return nil, err
		}
		for _, v := range page.Versions {
			names = append(names, strings.TrimPrefix(v.Key, prefix))
		}
		marker = page.NextKey
	}
	return names, nil
}

// Delete implements mail.Archive.
func (s *S3Archive) Delete(ctx context.Context, name string) error {
	if err := s.Bucket.Delete(ctx, s.Prefix+name, ""); !s3client.IsAbsent(err) {
		return err
	}
	return nil
}
