package datacmd

import (
	"cmp"
	"mime"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"granary/core/s3/website"
)

// websiteFiles describes the directory of a website.
type websiteFiles struct {
	root    string                 // absolute, and without symbolic links
	files   map[string]websiteFile // by object key
	skipped []string               // sorted keys of the files and directories that must not be published
}

// websiteFile is a regular file to publish.
type websiteFile struct {
	path     string // relative to the root, and without symbolic links
	modified int64  // in seconds, because some compressors copy the original's time with that precision
	size     int64
}

// listWebsiteFiles lists a directory and follows its symbolic links. It skips whatever is hidden, outside the
// directory, or no regular file, and the links to it.
func listWebsiteFiles(folder string) (*websiteFiles, error) {
	root, err := filepath.Abs(folder)
	if err != nil {
		return nil, err
	}
	if root, err = filepath.EvalSymlinks(root); err != nil {
		return nil, err
	}
	w := &websiteFiles{root: root, files: map[string]websiteFile{}}
	err = w.addDirectory("", ".", nil)
	slices.Sort(w.skipped)
	return w, err
}

// addDirectory adds the entries of dir under a prefix. parents lists the directories that have led to it.
func (w *websiteFiles) addDirectory(prefix, dir string, parents []string) error {
	entries, err := os.ReadDir(filepath.Join(w.root, dir))
	if err != nil {
		return err
	}
	parents = append(parents, dir)
	for _, e := range entries {
		key := prefix + e.Name()
		target, info, err := w.resolve(filepath.Join(dir, e.Name()))
		isBrokenLink := err != nil && e.Type() == os.ModeSymlink
		switch {
		case err != nil && !isBrokenLink && !isHidden(key):
			return err
		case err != nil, isHidden(key), !filepath.IsLocal(target), isHidden(filepath.ToSlash(target)):
			w.skipped = append(w.skipped, key)
		case info.Mode().IsRegular():
			w.files[key] = websiteFile{target, info.ModTime().Unix(), info.Size()}
		case !info.IsDir() || slices.Contains(parents, target):
			w.skipped = append(w.skipped, key)
		default:
			if err := w.addDirectory(key+"/", target, parents); err != nil {
				return err
			}
		}
	}
	return nil
}

// isUnread reports whether a key lies at or below a skipped entry that is not hidden, such as a link that leaves the
// directory. Nothing then shows that its file is gone.
func (w *websiteFiles) isUnread(key string) bool {
	for ; key != "." && key != "/"; key = path.Dir(key) {
		if _, isSkipped := slices.BinarySearch(w.skipped, key); isSkipped && !isHidden(key) {
			return true
		}
	}
	return false
}

// resolve follows the symbolic links in a path. The path and the target are relative to the root.
func (w *websiteFiles) resolve(name string) (target string, info os.FileInfo, err error) {
	if target, err = filepath.EvalSymlinks(filepath.Join(w.root, name)); err != nil {
		return "", nil, err
	}
	if info, err = os.Stat(target); err != nil {
		return "", nil, err
	}
	target, err = filepath.Rel(w.root, target)
	return target, info, err
}

// bundledAsset matches the name of a script or style sheet with a hash, which bundlers can begin with a dot: in
// hexadecimal after a dot, or in base64 after a hyphen.
var bundledAsset = regexp.MustCompile(`(\.[0-9a-f]{6,}|-[\w-]{8})\.([cm]?js|css)(\.map|\.br|\.gz|\.zst)?$`)

// isHidden reports whether a path has an element that begins with a dot, other than .well-known and the output of a
// bundler in a subdirectory.
func isHidden(name string) bool {
	dir, base := path.Split(name)
	if dir != "" && bundledAsset.MatchString(base) && !strings.HasPrefix(base, "._") { // macOS keeps attributes there
		name = dir
	}
	return slices.ContainsFunc(strings.Split(name, "/"), func(element string) bool {
		return strings.HasPrefix(element, ".") && element != ".well-known"
	})
}

// extraContentTypes maps file extensions to media types that some systems' MIME databases lack.
var extraContentTypes = map[string]string{".woff": "font/woff", ".woff2": "font/woff2"}

// websiteHeaders is like fileHeaders, but gives a precompressed file a Content-Encoding and the type of its
// uncompressed content, so that browsers decompress it. A tar archive is a download, and must arrive unchanged.
func websiteHeaders(key string, head []byte) http.Header {
	original, coding := website.CutCoding(key)
	if strings.EqualFold(path.Ext(key), ".svgz") {
		original, coding = ".svg", "gzip"
	}
	kind := contentTypeOf(original)
	if coding == "" || kind == "" || strings.EqualFold(path.Ext(original), ".tar") {
		return fileHeaders(key, head)
	}
	return http.Header{"Content-Type": {kind}, "Content-Encoding": {coding}}
}

// fileHeaders returns the Content-Type header for a file, given its key and first bytes.
func fileHeaders(key string, head []byte) http.Header {
	return http.Header{"Content-Type": {cmp.Or(contentTypeOf(key), http.DetectContentType(head))}}
}

// contentTypeOf returns the media type for a key's extension, or "". The system's database comes last, because
// browsers refuse scripts and style sheets of the wrong type.
func contentTypeOf(key string) string {
	ext := strings.ToLower(path.Ext(key))
	return cmp.Or(website.CompressibleType(key), extraContentTypes[ext], mime.TypeByExtension(ext))
}
