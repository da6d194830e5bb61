package client

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// Traits records how a store differs from Amazon S3, as its responses reveal that. The zero value knows no difference.
// It is safe for concurrent use.
type Traits struct {
	// NoTags is set once the store has rejected or ignored the tags of an object.
	NoTags atomic.Bool
	// OpaqueETags is set once a copy's ETag has differed from that of its original.
	OpaqueETags atomic.Bool
	// EqualParts is set once the store has refused the parts of an upload. Cloudflare R2 needs parts of one size, and
	// Scaleway takes at most EqualPartsMax.
	EqualParts atomic.Bool

	virtualHosted atomic.Bool            // the bucket's name belongs in the host name
	region        atomic.Pointer[string] // which the store has named in a refusal
	cacheControl  atomic.Pointer[string] // which it serves for an object that has none
}

// EqualPartsMax is the number of parts that every known store accepts.
const EqualPartsMax = 1000

// pathStyleRefusals are the error codes with which Alibaba, Tencent, Volcano Engine and Huawei ask for virtual-hosted
// requests.
var pathStyleRefusals = []string{"SecondLevelDomainForbidden", "PathStyleDomainForbidden", "InvalidPathAccess",
	"VirtualHostDomainRequired"}

// SigningRegion returns the region for which requests are signed.
func (b *Bucket) SigningRegion() string {
	if b.Region == "" && b.Traits != nil && b.Traits.region.Load() != nil {
		return *b.Traits.region.Load()
	}
	return cmp.Or(b.Region, "us-east-1")
}

// learnAddress reports whether a refusal has shown how the request should have been addressed. b.Traits must be set.
func (b *Bucket) learnAddress(e *Error) bool {
	switch {
	case slices.Contains(pathStyleRefusals, e.Code):
		b.Traits.virtualHosted.Store(true)
	case e.Region != "" && b.Region == "" && e.Status == http.StatusBadRequest:
		b.Traits.region.Store(&e.Region)
	default:
		return false
	}
	return true
}

// LearnDefaultHeaders compares the headers with which an object was written and is served.
func (t *Traits) LearnDefaultHeaders(sent, served http.Header) {
	if value := served.Get("Cache-Control"); value != "" && sent.Get("Cache-Control") == "" {
		t.cacheControl.Store(&value)
	}
}

// IsDefaultHeader reports whether the store serves a header, given by its canonical name, for objects that lack it.
func (t *Traits) IsDefaultHeader(name, value string) bool {
	known := t.cacheControl.Load()
	return name == "Cache-Control" && known != nil && *known == value
}

// removeDerivedExpiry removes an Expires header that follows from the time of the response, and so is not the object's.
// Google Cloud Storage adds one, which also gives its default for Cache-Control away. t may be nil.
func (t *Traits) removeDerivedExpiry(h http.Header) {
	// With any other lifetime, and without Google's header, a client may have just set both headers.
	if h.Get("X-Goog-Stored-Content-Encoding") == "" && h.Get("Cache-Control") != "private, max-age=0" {
		return
	}
	_, maxAge, found := strings.Cut(h.Get("Cache-Control"), "max-age=")
	maxAge, _, _ = strings.Cut(maxAge, ",")
	seconds, _ := strconv.Atoi(maxAge)
	expires, err := http.ParseTime(h.Get("Expires"))
	now, _ := http.ParseTime(h.Get("Date"))
	if !found || err != nil || (expires.Sub(now)-time.Duration(seconds)*time.Second).Abs() > time.Second {
		return
	}
	h.Del("Expires")
	if value := h.Get("Cache-Control"); t != nil && (value == "private, max-age=0" || value == "public, max-age=3600") {
		t.cacheControl.Store(&value)
	}
}

// isTranscoded reports whether a response may have decompressed an object with the Content-Encoding gzip. Google Cloud
// Storage and Cloudflare R2 do that unless the request accepts gzip, and then send no length.
func isTranscoded(r *http.Response) bool {
	isStoredGzip := r.Header.Get("X-Goog-Stored-Content-Encoding") == "gzip"
	return r.Header.Get("Content-Encoding") == "" && (r.ContentLength < 0 || isStoredGzip)
}
