package importer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	s3client "granary/core/s3/client"
)

// DirectorySource is a Source that reads a local directory tree. The keys are the files' slash-separated relative
// paths.
type DirectorySource struct {
	Root string
	// Headers returns the HTTP headers for a file, given its key and its first bytes.
	Headers func(key string, head []byte) http.Header
}

// Current implements Source.
func (s *DirectorySource) Current(_ context.Context, key string) (*s3client.Version, error) {
	info, err := os.Stat(s.filePath(key))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) || (err == nil && info.IsDir()) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return &s3client.Version{Key: key, Size: info.Size(), LastModified: info.ModTime()}, nil
}

// ListObjects implements Source. It follows symbolic links to files, and fails on anything that is neither a regular
// file nor a directory.
func (s *DirectorySource) ListObjects(context.Context, bool) iter.Seq2[s3client.Version, error] {
	return func(yield func(s3client.Version, error) bool) {
		if err := s.listDir("", yield); err != nil && err != errStopListing {
			yield(s3client.Version{}, err)
		}
	}
}

// errStopListing aborts a directory walk after the consumer has stopped iterating.
var errStopListing = fmt.Errorf("enough")

// listDir yields the files below dir, which is empty or ends with a slash.
func (s *DirectorySource) listDir(dir string, yield func(s3client.Version, error) bool) error {
	entries, err := os.ReadDir(s.filePath(dir))
	if err != nil {
		return err
	}

	var names []string
	for _, e := range entries {
		name := e.Name()
		if e.IsDir() {
			name += "/"
		}
		names = append(names, name)
	}

	slices.Sort(names) // in key order: a-b before a/b
	for _, name := range names {
		key := dir + name
		if strings.HasSuffix(name, "/") {
			if err := s.listDir(key, yield); err != nil {
				return err
			}
			continue
		}

		info, err := os.Stat(s.filePath(key))
		if err != nil {
			return err
		}
		if !info.Mode().IsRegular() {
			return fmt.Errorf("%s is neither a regular file nor a directory: move it elsewhere, or replace it "+
				"with a copy of its target", s.filePath(key))
		}
		if !yield(s3client.Version{Key: key, Size: info.Size(), LastModified: info.ModTime()}, nil) {
			return errStopListing
		}
	}
	return nil
}

func (s *DirectorySource) filePath(key string) string {
	return filepath.Join(s.Root, filepath.FromSlash(key))
}

// ETag implements Source. It reads the whole file.
func (s *DirectorySource) ETag(ctx context.Context, v *s3client.Version) (string, error) {
	if v.Size <= partSize {
		return md5Range(ctx, nil, s, v, 0, v.Size)
	}
	var parts []s3client.Part
	for off, size := int64(0), partSizeFor(v.Size); off < v.Size; off += size {
		etag, err := md5Range(ctx, nil, s, v, off, min(size, v.Size-off))
		if err != nil {
			return "", err
		}
		parts = append(parts, s3client.Part{ETag: etag})
	}
	return s3client.MultipartETag(parts), nil
}

// CopyParams implements Source.
func (s *DirectorySource) CopyParams(ctx context.Context, v *s3client.Version) (h http.Header, part int64, err error) {
	err = s.GetRange(ctx, v, 0, min(v.Size, 512), func(head io.Reader) error {
		raw, err := io.ReadAll(head)
		h = s.Headers(v.Key, raw)
		return err
	})
	if v.Size > partSize {
		part = partSizeFor(v.Size)
	}
	return h, part, err
}

// GetRange implements Source.
func (s *DirectorySource) GetRange(_ context.Context, v *s3client.Version, off, n int64,
	use func(io.Reader) error) error {
	file, err := os.Open(s.filePath(v.Key))
	if err != nil {
		return err
	}
	defer file.Close()
	return use(io.NewSectionReader(file, off, n))
}
