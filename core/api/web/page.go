package web

import (
	"net/http"
	"path"
	"strconv"
	"strings"
	"time"

	"granary/core/store/object"
	"granary/core/store/table"
)

// compressibleExtensions lists the file extensions for which precompressed variants are served.
var compressibleExtensions = map[string]bool{
	".atom":        true,
	".css":         true,
	".csv":         true,
	".htm":         true,
	".html":        true,
	".ico":         true,
	".js":          true,
	".json":        true,
	".map":         true,
	".md":          true,
	".mjs":         true,
	".otf":         true,
	".rss":         true,
	".svg":         true,
	".ttf":         true,
	".txt":         true,
	".wasm":        true,
	".webmanifest": true,
	".xhtml":       true,
	".xml":         true,
}

// contentCodings lists the supported content codings, best compression first, with the key extension of each
// variant.
var contentCodings = []struct{ name, extension string }{{"br", ".br"}, {"zstd", ".zst"}, {"gzip", ".gz"}}

// variantsMax is the number of objects that are listed when looking for precompressed variants.
const variantsMax = 32

// variantLeadMax is how much older than its original a variant may be, because one deployment uploads the two in any
// order. An older one is left from a previous original.
const variantLeadMax = time.Minute

// serveObject responds with an object, or with a precompressed variant that the browser accepts. On failure
// it sends no response and returns the error.
func (p *pageRequest) serveObject(key string) pageError {
	coding, vary := p.choosePrecompressedVariant(key)
	if coding >= 0 {
		if original := p.headObject(key, true); original.succeeded() && original.redirectLocation() == "" {
			a := &responseInterceptor{
				pageRequest: p,
				vary:        true,
				coding:      contentCodings[coding].name,
				original:    original.header,
			}
			p.fetchObject(a, key+contentCodings[coding].extension)

			// A failed condition or range is an answer about the variant. The original has other bytes and another
			// ETag, so it must not be tried instead.
			if a.succeeded() || a.failure.dependsOnRepresentation() {
				return a.capturedError()
			}
		}
	}
	a := &responseInterceptor{pageRequest: p, vary: vary}
	p.fetchObject(a, key)
	return a.capturedError()
}

// fetchObject requests an object from the S3 endpoint and writes the response to a.
func (p *pageRequest) fetchObject(a *responseInterceptor, key string) {
	r := p.newS3Request(p.http.Method, key, selectingHeaders...)
	if r.Method != http.MethodGet {
		delete(r.Header, "Range") // unlike S3, HTTP defines ranges only for GET (RFC 9110, section 14.2)
	}
	p.callS3(a, r)
}

// headObject sends a HEAD request for a key to the S3 endpoint, without conditions or a range. If allowStale
// is set, it uses eventual consistency.
func (p *pageRequest) headObject(key string, allowStale bool) *responseInterceptor {
	r := p.newS3Request(http.MethodHead, key)
	if allowStale {
		r.Header["X-Granary-Consistency"] = []string{table.Eventual.String()}
	}
	a := &responseInterceptor{pageRequest: p, probe: true}
	p.callS3(a, r)
	return a
}

// choosePrecompressedVariant returns the index in contentCodings of the variant to serve, or -1 for the original. vary
// reports whether any variant exists, so that the response depends on Accept-Encoding.
func (p *pageRequest) choosePrecompressedVariant(key string) (coding int, vary bool) {
	if !compressibleExtensions[strings.ToLower(path.Ext(key))] {
		return -1, false
	}

	// only a hint; the object itself is read with the usual consistency
	objects := p.h.Objects(table.ReadOptions{Consistency: table.Eventual, Offline: p.offline != nil})
	variants, err := objects.List(p.http.Context(), p.bucket.ID, object.ListQuery{Prefix: key, Max: variantsMax})
	if err != nil {
		return -1, false // fetching the original will report the error
	}

	var outdated time.Time
	if len(variants.Entries) > 0 && string(variants.Entries[0].Key) == key {
		outdated = variants.Entries[0].Modified.Add(-variantLeadMax)
	}
	wanted, best := parseAcceptEncoding(p.http.Header["Accept-Encoding"]), 0.0
	coding = -1
	for i, c := range contentCodings {
		for _, e := range variants.Entries {
			if string(e.Key) != key+c.extension {
				continue
			}
			vary = true
			if wanted[c.name] > best && wanted[c.name] >= wanted["identity"] && !e.Modified.Before(outdated) {
				coding, best = i, wanted[c.name]
			}
		}
	}
	return coding, vary
}

// parseAcceptEncoding returns the quality value of each content coding, from 0 (not acceptable) to 1.
//
// Source: RFC 9110, section 12.5.3.
func parseAcceptEncoding(fields []string) map[string]float64 {
	wanted := map[string]float64{}
	for item := range strings.SplitSeq(strings.Join(fields, ","), ",") {
		name, weight, _ := strings.Cut(item, ";")
		q := 1.0
		if text, ok := strings.CutPrefix(strings.ToLower(strings.TrimSpace(weight)), "q="); ok {
			q, _ = strconv.ParseFloat(text, 64) // a malformed weight counts as 0
		}
		wanted[strings.ToLower(strings.TrimSpace(name))] = q
	}
	for _, c := range contentCodings {
		if _, ok := wanted[c.name]; !ok {
			wanted[c.name] = wanted["*"]
		}
	}
	return wanted
}
