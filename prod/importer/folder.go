package importer

import (
	"context"
	"fmt"
	"io"
	"iter"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	s3client "granary/core/s3/client"
)

// Folder is a folder of files. Their paths are the keys, with slashes.
type Folder struct {
	Root string
	// Headers returns those of a file, by its key and its first bytes.
	Headers func(key string, head []byte) http.Header
}

// KeepsVersions implements Source.
func (f *Folder) KeepsVersions(context.Context) (bool, error) { return false, nil }

// All implements Source. It follows links to files, and refuses what is neither a file nor a folder.
func (f *Folder) All(context.Context, bool) iter.Seq2[s3client.Version, error] {
	return func(yield func(s3client.Version, error) bool) {
		if err := f.list("", yield); err != nil && err != errEnough {
			yield(s3client.Version{}, err)
		}
	}
}

// errEnough ends a listing that nobody reads any more.
var errEnough = fmt.Errorf("enough")

// list lists the files below a folder, whose key ends with a slash.
func (f *Folder) list(folder string, yield func(s3client.Version, error) bool) error {
	entries, err := os.ReadDir(f.path(folder))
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
	slices.Sort(names) // as keys are ordered: a-b before a/b
	for _, name := range names {
		key := folder + name
		if strings.HasSuffix(name, "/") {
			if err := f.list(key, yield); err != nil {
				return err
			}
			continue
		}
		info, err := os.Stat(f.path(key))
		if err != nil {
			return err
		}
		if !info.Mode().IsRegular() {
			return fmt.Errorf("%s is neither a file nor a folder: move it elsewhere, or copy what it leads "+
				"to to its place", f.path(key))
		}
		if !yield(s3client.Version{Key: key, Size: info.Size(), LastModified: info.ModTime()}, nil) {
			return errEnough
		}
	}
	return nil
}

func (f *Folder) path(key string) string { return filepath.Join(f.Root, filepath.FromSlash(key)) }

// ETag implements Source. It reads the file.
func (f *Folder) ETag(ctx context.Context, v *s3client.Version) (string, error) {
	if v.Size <= partSize {
		return sum(ctx, nil, f, v, 0, v.Size)
	}
	var parts []s3client.Part
	for off, size := int64(0), partOf(v.Size); off < v.Size; off += size {
		etag, err := sum(ctx, nil, f, v, off, min(size, v.Size-off))
		if err != nil {
			return "", err
		}
		parts = append(parts, s3client.Part{ETag: etag})
	}
	return s3client.ETagOf(parts), nil
}

// NoTags implements Source: files have none.
func (f *Folder) NoTags() bool { return false }

// Describe implements Source.
func (f *Folder) Describe(ctx context.Context, v *s3client.Version) (h http.Header, part int64, err error) {
	err = f.Get(ctx, v, 0, min(v.Size, 512), func(head io.Reader) error {
		raw, err := io.ReadAll(head)
		h = f.Headers(v.Key, raw)
		return err
	})
	if v.Size > partSize {
		part = partOf(v.Size)
	}
	return h, part, err
}

// Get implements Source.
func (f *Folder) Get(_ context.Context, v *s3client.Version, off, n int64, use func(io.Reader) error) error {
	file, err := os.Open(f.path(v.Key))
	if err != nil {
		return err
	}
	defer file.Close()
	return use(io.NewSectionReader(file, off, n))
}
