package importer

import (
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"io"
	"io/fs"
	"iter"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	s3client "granary/core/s3/client"
)

// DirectorySource is a Source that reads a local directory tree. The keys are the files' slash-separated relative
// paths.
type DirectorySource struct {
	Root string
	// Headers returns the HTTP headers for a file, given its key and its first bytes.
	Headers func(key string, head []byte) http.Header
	// Exclude holds valid patterns of path.Match for the files and directories to leave out. A pattern without a slash
	// applies to names at any depth, and any other to the path from Root.
	Exclude []string
}

// oddElement is the XML name of a listed entry that is no readable file. Source.Current returns the reason.
const oddElement = "Odd"

func (s *DirectorySource) isExcluded(key string) bool {
	return slices.ContainsFunc(s.Exclude, func(pattern string) bool {
		pattern = path.Clean(pattern)
		isPath, _ := path.Match(strings.TrimPrefix(pattern, "/"), key)
		isName, _ := path.Match(pattern, path.Base(key))
		return isPath || isName
	})
}

// Current implements Source.
func (s *DirectorySource) Current(_ context.Context, key string) (*s3client.Version, error) {
	entry, err := os.Lstat(s.filePath(key))
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
		return nil, nil
	case err != nil:
		return nil, err
	case entry.IsDir() && strings.HasSuffix(key, "/"):
		_, err = os.ReadDir(s.filePath(key))
		return nil, cmp.Or(err, refuse("the directory could not be listed"))
	case entry.IsDir():
		return nil, nil
	}

	info, err := os.Stat(s.filePath(key))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, refuse("a symbolic link that leads nowhere: remove it, or leave it out with --exclude")
	case err != nil:
		return nil, err
	case info.IsDir():
		return nil, refuse("a symbolic link to a directory: import that separately, and --exclude the link")
	case !info.Mode().IsRegular():
		return nil, refuse("not a regular file: leave it out with --exclude")
	}
	return &s3client.Version{Key: key, Size: info.Size(), LastModified: info.ModTime()}, nil
}

// ListObjects implements Source. It follows symbolic links to files, and fails only if Root cannot be read.
func (s *DirectorySource) ListObjects(context.Context, bool) iter.Seq2[s3client.Version, error] {
	return func(yield func(s3client.Version, error) bool) { s.listDir("", yield) }
}

// listDir yields the entries below dir, which is empty or ends with a slash. It reports whether yield wants more.
func (s *DirectorySource) listDir(dir string, yield func(s3client.Version, error) bool) bool {
	entries, err := os.ReadDir(s.filePath(dir))
	if err != nil && dir == "" {
		return yield(s3client.Version{}, err)
	} else if err != nil { // its files can have any date
		v := s3client.Version{XMLName: xml.Name{Local: oddElement}, Key: dir, LastModified: time.Unix(1, 0)}
		return yield(v, nil)
	}

	for _, e := range entries {
		v := s3client.Version{Key: dir + e.Name()}
		if s.isExcluded(v.Key) {
			continue
		}
		if e.IsDir() {
			if !s.listDir(v.Key+"/", yield) {
				return false
			}
			continue
		}
		if info, err := os.Stat(s.filePath(v.Key)); err == nil && info.Mode().IsRegular() {
			v.Size, v.LastModified = info.Size(), info.ModTime()
		} else {
			v.XMLName.Local = oddElement
		}
		if !yield(v, nil) {
			return false
		}
	}
	return true
}

func (s *DirectorySource) filePath(key string) string {
	return filepath.Join(s.Root, filepath.FromSlash(key))
}

// ETag implements Source. It reads the whole file.
func (s *DirectorySource) ETag(ctx context.Context, v *s3client.Version) (string, error) {
	if v.Size <= partSize {
		return md5Range(ctx, s, v, 0, v.Size)
	}
	var parts []s3client.Part
	for off, size := int64(0), partSizeFor(v.Size); off < v.Size; off += size {
		etag, err := md5Range(ctx, s, v, off, min(size, v.Size-off))
		if err != nil {
			return "", err
		}
		parts = append(parts, s3client.Part{ETag: etag})
	}
	return s3client.MultipartETag(parts), nil
}

// isSettledFile reports whether a key is a file whose date would show a change during this run. That date can have a
// precision of two seconds.
func (t *BucketTask) isSettledFile(p keyVersions) bool {
	return t.remote == nil && len(p.from) == 1 && t.objectWatermark.began.Sub(p.from[0].LastModified) > 2*time.Second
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
