// Package console serves the web console, a browser front end for the admin API. It consists of ES modules
// and CSS that are served without a build step. The console stores no data and leaves all decisions to the
// API.
//
// The security contract:
//
//  1. The console's origin serves only these files and the admin API, never bucket contents. Objects are
//     transferred directly between the browser and the S3 endpoint with presigned URLs.
//  2. The pages run only their own scripts, never interpret text as markup, and connect only to their own
//     origin and the S3 endpoint. A Content-Security-Policy makes the browser enforce this.
//  3. The console uses no cookies, because browsers would also send them to the host's other ports. It sends
//     a bearer token like any other client.
//
// This package is not public API, and may change at any time.
package console

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"fmt"
	"net/http"
	"path"
	"strings"

	"granary/core/lib/mtime"
	"granary/core/rt"
	"granary/core/s3/cors"
)

//go:embed static
var static embed.FS

var contentTypes = map[string]string{
	".html": "text/html",
	".js":   "text/javascript",
	".css":  "text/css",
	".svg":  "image/svg+xml",
}

type staticFile struct {
	name    string
	content []byte
}

// loadFiles returns the embedded files by URL path. All files except the index page are under a directory
// named after a hash of their contents, so browsers can cache them forever and never mix two versions.
func loadFiles() map[string]staticFile {
	entries, err := static.ReadDir("static")
	list, hash := make([]staticFile, len(entries)), sha256.New()
	for i := 0; i < len(list) && err == nil; i++ {
		list[i].name = entries[i].Name()
		list[i].content, err = static.ReadFile("static/" + list[i].name)
		hash.Write(list[i].content)
	}
	if err != nil {
		rt.Break("console: %v", err)
	}

	dir, byPath := fmt.Sprintf("/console/%.6x/", hash.Sum(nil)), map[string]staticFile{}
	for _, f := range list {
		if f.name == "index.html" {
			byPath["/"] = staticFile{f.name, bytes.ReplaceAll(f.content, []byte(`"./`), []byte(`"`+dir))}
		} else {
			byPath[dir+f.name] = f
		}
	}
	return byPath
}

// policySource returns the narrowest expression by which a content security policy allows an origin. A policy cannot
// name an IPv6 address, so for one of those it allows the same scheme and port at any host.
func policySource(origin string) string {
	scheme, rest, isIPv6 := strings.Cut(origin, "[")
	if !isIPv6 {
		return origin
	}
	_, port, _ := strings.Cut(rest, "]")
	return scheme + "*" + port
}

// NewHandler returns a handler that serves the console at / and passes all other requests to the admin API.
// s3 is the origin at which browsers reach the S3 endpoint.
func NewHandler(s3 string, api http.Handler) http.Handler {
	all := loadFiles()
	s3 = policySource(s3)
	policy := "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' blob: " + s3 +
		"; connect-src 'self' " + s3 + "; base-uri 'none'; form-action " + s3 + "; frame-ancestors 'none'; " +
		"require-trusted-types-for 'script'; trusted-types 'none'; media-src " + s3 + "; frame-src " + s3
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", policy)
		h.Set("X-Content-Type-Options", "nosniff")
		f, ok := all[r.URL.Path]
		if !ok || (r.Method != http.MethodGet && r.Method != http.MethodHead) {
			api.ServeHTTP(w, r)
			return
		}

		h.Set("Content-Type", contentTypes[path.Ext(f.name)]+"; charset=utf-8")
		h.Set("Cache-Control", "max-age=31536000, immutable")
		if r.URL.Path == "/" {
			h.Set("Cache-Control", "no-cache")
			h.Set("Cross-Origin-Opener-Policy", "same-origin")
			h.Set("Referrer-Policy", "no-referrer")
		}
		w.Write(f.content)
	})
}

// AllowOrigin wraps an S3 endpoint so that the console at the given origin can use presigned URLs regardless
// of the bucket's CORS rules. The endpoint still checks signatures and permissions.
func AllowOrigin(origin string, s3 http.Handler) http.Handler {
	alias := strings.Replace(origin, "//127.0.0.1:", "//localhost:", 1)
	rules := cors.Rules{{
		Origins: []string{origin, alias},
		Methods: []string{"GET", "HEAD", "PUT", "POST", "DELETE"},
		Headers: []string{"content-type", "range", "x-amz-checksum-sha256", "x-amz-copy-source"},
		Expose: []string{"etag", mtime.Header, "x-amz-storage-class", "x-amz-version-id",
			"x-amz-website-redirect-location"},
	}}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if cors.HasOrigin(r.Header) && r.URL.Query().Has("X-Amz-Signature") {
			if r.Method == http.MethodOptions && rules.SetPreflightHeaders(w.Header(), r.Header) == nil {
				return
			}
			rules.SetResponseHeaders(w.Header(), r.Header, r.Method)

			// A rule of the bucket that also matches would replace the list of exposed headers.
			if w.Header().Get("Access-Control-Allow-Origin") != "" {
				r = r.Clone(r.Context())
				r.Header.Del("Origin")
			}
		}
		s3.ServeHTTP(w, r)
	})
}
