package web

import (
	"net/http"
	"strconv"
	"strings"

	"granary/core/s3/website"
	"granary/core/store/object"
	"granary/core/store/table"
)

// variantsMax is the number of objects that are listed when looking for precompressed variants.
const variantsMax = 32

// serveObject responds with an object, or with a precompressed variant that the browser accepts. On failure
// it sends no response and returns the error.
func (p *pageRequest) serveObject(key string) pageError {
	coding, etag, vary := p.choosePrecompressedVariant(key)
	if coding.Name != "" {
		original := p.headObject(key)
		isCurrent := strings.Trim(original.Header().Get("Etag"), `"`) == etag // the listing may lag
		if original.succeeded() && isCurrent && original.redirectLocation() == "" {
			a := &responseInterceptor{
				pageRequest: p,
				vary:        true,
				coding:      coding.Name,
				original:    original.header,
			}
			p.fetchObject(a, key+coding.Extension)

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

// headObject sends a HEAD request for a key to the S3 endpoint, without conditions or a range.
func (p *pageRequest) headObject(key string) *responseInterceptor {
	a := &responseInterceptor{pageRequest: p, probe: true}
	p.callS3(a, p.newS3Request(http.MethodHead, key))
	return a
}

// choosePrecompressedVariant returns the coding of the variant to serve, or the zero value for the original, and the
// ETag of the original that the variant belongs to. vary reports whether any variant exists, so that the response
// depends on Accept-Encoding.
func (p *pageRequest) choosePrecompressedVariant(key string) (coding website.Coding, etag string, vary bool) {
	if website.CompressibleType(key) == "" {
		return coding, "", false
	}

	// only a hint; the objects themselves are read with the usual consistency
	objects := p.h.Objects(table.ReadOptions{Consistency: table.Eventual, Offline: p.offline != nil})
	variants, err := objects.List(p.http.Context(), p.bucket.ID, object.ListQuery{Prefix: key, Max: variantsMax})
	if err != nil || len(variants.Entries) == 0 {
		return coding, "", false // fetching the original will report the error
	}

	original := variants.Entries[0]
	wanted, best := parseAcceptEncoding(p.http.Header["Accept-Encoding"]), 0.0
	for _, c := range website.Codings {
		for _, e := range variants.Entries {
			if string(e.Key) != key+c.Extension {
				continue
			}
			vary = true
			// An earlier upload may be left from a previous original, however short the interval.
			isFresh := string(original.Key) == key && !e.Modified.Before(original.Modified)
			if isFresh && wanted[c.Name] > best && wanted[c.Name] >= wanted["identity"] {
				coding, best = c, wanted[c.Name]
			}
		}
	}
	return coding, original.ETag, vary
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
	for _, c := range website.Codings {
		if _, ok := wanted[c.Name]; !ok {
			wanted[c.Name] = wanted["*"]
		}
	}
	return wanted
}
