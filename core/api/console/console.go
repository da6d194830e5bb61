// Package console has the pages with which operators use the admin API in a browser. They are ES modules and
// CSS, served as they are written. They hold no data, and decide nothing.
//
// The contract:
//
//  1. The console's origin serves these files and the admin API, and never content of a bucket. Objects go
//     between the browser and the S3 endpoint, by presigned URLs.
//  2. The pages run only these scripts, make no markup of text, and connect only to their own origin and to
//     the S3 endpoint. The content security policy has the browser enforce that.
//  3. There are no cookies, which browsers would send to the host's other ports, too. A page sends a bearer
//     token, as any program does.
package console

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"fmt"
	"net/http"
	"path"
	"strings"

	"granary/core/rt"
	"granary/core/s3/cors"
)

//go:embed static
var static embed.FS

var contentTypes = map[string]string{".html": "text/html", ".js": "text/javascript", ".css": "text/css",
	".svg": "image/svg+xml"}

type file struct {
	name    string
	content []byte
}

// files returns the files by their paths. All but the first page are in a folder that is named by a hash of
// all. So browsers may keep them, and never mix two versions.
func files() map[string]file {
	entries, err := static.ReadDir("static")
	list, hash := make([]file, len(entries)), sha256.New()
	for i := 0; i < len(list) && err == nil; i++ {
		list[i].name = entries[i].Name()
		list[i].content, err = static.ReadFile("static/" + list[i].name)
		hash.Write(list[i].content)
	}
	if err != nil {
		rt.Break("console: %v", err)
	}
	folder, byPath := fmt.Sprintf("/console/%.6x/", hash.Sum(nil)), map[string]file{}
	for _, f := range list {
		if f.name == "index.html" {
			byPath["/"] = file{f.name, bytes.ReplaceAll(f.content, []byte(`"./`), []byte(`"`+folder))}
		} else {
			byPath[folder+f.name] = f
		}
	}
	return byPath
}

// Pages serves the console at /, and passes other requests to the admin API. s3 is the origin at which
// browsers reach the S3 endpoint.
func Pages(s3 string, api http.Handler) http.Handler {
	all := files()
	policy := "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' " + s3 +
		"; connect-src 'self' " + s3 + "; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; " +
		"require-trusted-types-for 'script'; trusted-types 'none'"
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", policy)
		h.Set("X-Content-Type-Options", "nosniff")
		f, ok := all[r.URL.Path]
		if !ok || r.Method != http.MethodGet && r.Method != http.MethodHead {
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

// CrossOrigin lets the console at an origin use presigned URLs of an S3 endpoint, whatever the CORS rules of
// the bucket are. The endpoint checks signature and permissions as always.
func CrossOrigin(origin string, s3 http.Handler) http.Handler {
	alias := strings.Replace(origin, "//127.0.0.1:", "//localhost:", 1)
	rules := cors.Rules{{Origins: []string{origin, alias}, Methods: []string{"GET", "PUT", "DELETE"},
		Headers: []string{"content-type", "range"}}}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if cors.CrossOrigin(r.Header) && r.URL.Query().Has("X-Amz-Signature") {
			if r.Method == http.MethodOptions && rules.Preflight(w.Header(), r.Header) == nil {
				return
			}
			rules.Answer(w.Header(), r.Header, r.Method)
		}
		s3.ServeHTTP(w, r)
	})
}
