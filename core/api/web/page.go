package web

import (
	"net/http"
	"path"
	"strconv"
	"strings"

	"granary/core/store/object"
	"granary/core/store/table"
)

// texts are the endings of keys whose objects become smaller by compression.
var texts = map[string]bool{".atom": true, ".css": true, ".csv": true, ".htm": true, ".html": true,
	".ico": true, ".js": true, ".json": true, ".map": true, ".md": true, ".mjs": true, ".otf": true,
	".rss": true, ".svg": true, ".ttf": true, ".txt": true, ".wasm": true, ".webmanifest": true,
	".xhtml": true, ".xml": true}

// codings are the ways of compression, the one that makes texts smallest first, with the endings of their
// objects.
var codings = []struct{ name, ending string }{{"br", ".br"}, {"zstd", ".zst"}, {"gzip", ".gz"}}

// besideMax is how many objects are listed to find compressed ones.
const besideMax = 32

// page answers with an object, compressed if it lies there so and the browser wants it. What is refused is
// not answered yet.
func (v *visit) page(key string) refusal {
	coding, vary := v.compressed(key)
	if coding >= 0 {
		if original := v.head(key, true); original.found() && original.redirect() == "" {
			a := &answer{visit: v, vary: true, coding: codings[coding].name, original: original.header}
			if v.fetch(a, key+codings[coding].ending); a.found() {
				return refusal{}
			}
		}
	}
	a := &answer{visit: v, vary: vary}
	v.fetch(a, key)
	return a.reason()
}

// fetch gets an object from the S3 endpoint.
func (v *visit) fetch(a *answer, key string) { v.ask(a, v.request(v.http.Method, key)) }

// head asks the S3 endpoint what it would answer for a key, whatever the conditions of the request. Hint says
// that an answer that is a little old will do.
func (v *visit) head(key string, hint bool) *answer {
	r := v.request(http.MethodHead, key)
	r.Header = http.Header{}
	if hint {
		r.Header["X-Granary-Consistency"] = []string{table.Eventual.String()}
	}
	a := &answer{visit: v, hidden: true}
	v.ask(a, r)
	return a
}

// compressed returns which of codings the browser gets, -1 for none, and whether another browser may get
// another one.
func (v *visit) compressed(key string) (coding int, vary bool) {
	if !texts[strings.ToLower(path.Ext(key))] {
		return -1, false
	}
	ctx := table.WithConsistency(v.http.Context(), table.Eventual) // a hint: what is served is read as usual
	beside, err := v.h.Objects.List(ctx, v.bucket.ID, object.ListQuery{Prefix: key + ".", Max: besideMax})
	if err != nil {
		return -1, false // the original tells what is wrong
	}
	wanted, best := accepted(v.http.Header["Accept-Encoding"]), 0.0
	coding = -1
	for i, c := range codings {
		for _, e := range beside.Entries {
			if string(e.Key) != key+c.ending {
				continue
			}
			if vary = true; wanted[c.name] > best {
				coding, best = i, wanted[c.name]
			}
		}
	}
	return coding, vary
}

// accepted returns how much a browser wants each content coding: from 0, not at all, to 1.
//
// Source: RFC 9110, section 12.5.3.
func accepted(fields []string) map[string]float64 {
	wanted := map[string]float64{}
	for item := range strings.SplitSeq(strings.Join(fields, ","), ",") {
		name, weight, _ := strings.Cut(item, ";")
		q := 1.0
		if text, ok := strings.CutPrefix(strings.TrimSpace(weight), "q="); ok {
			q, _ = strconv.ParseFloat(text, 64) // what is malformed is not wanted
		}
		wanted[strings.ToLower(strings.TrimSpace(name))] = q
	}
	for _, c := range codings {
		if _, ok := wanted[c.name]; !ok {
			wanted[c.name] = wanted["*"]
		}
	}
	return wanted
}
