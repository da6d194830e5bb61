package website

import (
	"path"
	"strings"
)

// Coding is a content coding, with the extension that a precompressed variant adds to the key of its original.
type Coding struct{ Name, Extension string }

// Codings lists the supported content codings, best compression first.
var Codings = []Coding{{"br", ".br"}, {"zstd", ".zst"}, {"gzip", ".gz"}}

// CutCoding returns a key without the extension of a content coding, and that coding's name or "".
func CutCoding(key string) (original, coding string) {
	for _, c := range Codings {
		if original, ok := strings.CutSuffix(key, c.Extension); ok {
			return original, c.Name
		}
	}
	return key, ""
}

// compressibleTypes maps the extensions of files that can have precompressed variants to their media types.
var compressibleTypes = map[string]string{
	".atom":        "application/atom+xml",
	".cjs":         "text/javascript; charset=utf-8",
	".css":         "text/css; charset=utf-8",
	".csv":         "text/csv; charset=utf-8",
	".data":        "application/octet-stream", // Unity and Emscripten
	".htm":         "text/html; charset=utf-8",
	".html":        "text/html; charset=utf-8",
	".ico":         "image/x-icon",
	".js":          "text/javascript; charset=utf-8",
	".json":        "application/json",
	".map":         "application/json",
	".md":          "text/markdown",
	".mjs":         "text/javascript; charset=utf-8",
	".otf":         "font/otf",
	".rss":         "application/rss+xml",
	".svg":         "image/svg+xml",
	".ttf":         "font/ttf",
	".txt":         "text/plain; charset=utf-8",
	".wasm":        "application/wasm",
	".webmanifest": "application/manifest+json",
	".xhtml":       "application/xhtml+xml",
	".xml":         "application/xml",
}

// CompressibleType returns the media type of a file that can have precompressed variants, and otherwise "".
func CompressibleType(key string) string { return compressibleTypes[strings.ToLower(path.Ext(key))] }
