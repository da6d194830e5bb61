package client

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/sim/outside"
)

func refuseRequest(w http.ResponseWriter, r *http.Request, status int, code, more string) {
	w.WriteHeader(status)
	if r.Method != http.MethodHead {
		fmt.Fprintf(w, "<Error><Code>%s</Code>%s</Error>", code, more)
	}
}

// A store that wants another region and virtual-hosted requests gets them, although the first request is HEAD.
func TestAddressIsLearnedOnce(t *testing.T) {
	var served []string
	requests := 0
	store := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests++
		switch {
		case !strings.HasPrefix(r.Host, "b."):
			refuseRequest(w, r, http.StatusForbidden, "SecondLevelDomainForbidden", "")
		case !strings.Contains(r.Header.Get("Authorization"), "/eu-1/"):
			refuseRequest(w, r, http.StatusBadRequest, "AuthorizationHeaderMalformed", "<Region>eu-1</Region>")
		default:
			served = append(served, r.Method+" "+r.URL.Path+" "+r.Header.Get("X-Amz-Security-Token"))
			w.Header().Set("Content-Length", "0")
		}
	})
	against(t, store, func(ctx context.Context, b *Bucket) {
		b.HTTP = outside.Servers{"other:1": store, "b.other:1": store}.Client(b.Env)
		b.Traits, b.Token = new(Traits), "token"
		if _, _, err := b.Head(ctx, "k", ""); err != nil {
			t.Error(err)
		}
		before := requests
		if _, err := b.HeadBucket(ctx, nil); err != nil || requests != before+1 {
			t.Errorf("%d further requests: %v", requests-before, err)
		}
		if want := []string{"HEAD /k token", "HEAD / token"}; !slices.Equal(served, want) {
			t.Errorf("served %q, want %q", served, want)
		}

		b.Region = "us-2"
		if _, _, err := b.Head(ctx, "k", ""); !strings.Contains(fmt.Sprint(err), "in the region eu-1") {
			t.Errorf("with a wrong region: %v", err)
		}
	})
}

func TestRefusalNamesReasonAndRemedy(t *testing.T) {
	against(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Amz-Bucket-Region", "eu-1")
		refuseRequest(w, r, http.StatusForbidden, "SignatureDoesNotMatch", "")
	}, func(ctx context.Context, b *Bucket) {
		const reason = ": status 403: SignatureDoesNotMatch (check the secret)"
		if _, _, err := b.Head(ctx, "k", ""); fmt.Sprint(err) != `HEAD "k"`+reason {
			t.Errorf("HEAD: %v", err)
		}
		if _, err := b.ObjectLockEnabled(ctx); fmt.Sprint(err) != `GET the object-lock setting of bucket "b"`+reason {
			t.Errorf("a setting: %v", err)
		}
	})
}

func TestUnsupportedHeaderOfBackblaze(t *testing.T) {
	err := &Error{Status: http.StatusBadRequest, Code: "InvalidArgument", Message: "Unsupported header 'x-amz-tagging'"}
	if !IsUnsupported(err) {
		t.Errorf("%v has the class %v", err, Classify(err))
	}
}

// Clients often set Expires to the end of max-age, and a replica is read back within the same second.
func TestFreshExpiryIsKept(t *testing.T) {
	now := time.Unix(1e9, 0).UTC()
	h := http.Header{"Cache-Control": {"public, max-age=3600"}, "Date": {now.Format(http.TimeFormat)}}
	h.Set("Expires", now.Add(time.Hour).Format(http.TimeFormat))
	traits := new(Traits)
	traits.removeDerivedExpiry(h)
	if h.Get("Expires") == "" || traits.IsDefaultHeader("Cache-Control", h.Get("Cache-Control")) {
		t.Errorf("the headers were taken for the store's own: %v", h)
	}
}

// Replication would otherwise send every object again in each comparison.
func TestImmediateExpiryIsTheStoresOwn(t *testing.T) {
	now := time.Unix(1e9, 0).UTC().Format(http.TimeFormat)
	h, traits := http.Header{"Cache-Control": {"private, max-age=0"}, "Date": {now}, "Expires": {now}}, new(Traits)
	traits.removeDerivedExpiry(h)
	if h.Get("Expires") != "" || !traits.IsDefaultHeader("Cache-Control", h.Get("Cache-Control")) {
		t.Errorf("the headers were taken for the object's: %v", h)
	}
}

// An object is read as it is stored, from a store that decompresses it and adds an Expires header, as Google's does.
func TestTranscodedObject(t *testing.T) {
	now := time.Unix(1e9, 0).UTC()
	against(t, func(w http.ResponseWriter, r *http.Request) {
		h, body := w.Header(), "expanded"
		h.Set("X-Goog-Stored-Content-Encoding", "gzip")
		h.Set("Cache-Control", "public, max-age=3600")
		h.Set("Date", now.Format(http.TimeFormat))
		h.Set("Expires", now.Add(time.Hour).Format(http.TimeFormat))
		if r.Header.Get("Accept-Encoding") == "gzip" {
			h.Set("Content-Encoding", "gzip")
			body = "zip"
		}
		h.Set("Content-Length", fmt.Sprint(len(body)))
		io.WriteString(w, body)
	}, func(ctx context.Context, b *Bucket) {
		b.Traits = new(Traits)
		h, size, err := b.Head(ctx, "k", "")
		if !b.Traits.IsDefaultHeader("Cache-Control", h.Get("Cache-Control")) {
			t.Error("the default of Cache-Control was not learned")
		}
		if err != nil || size != 3 || h.Get("Content-Encoding") != "gzip" || h.Get("Expires") != "" {
			t.Errorf("HEAD: %v, %d bytes, %v", h, size, err)
		}
		var content []byte
		err = b.GetRange(ctx, &Version{Key: "k"}, 0, 3, func(body io.Reader) (err error) {
			content, err = io.ReadAll(body)
			return err
		})
		if err != nil || string(content) != "zip" {
			t.Errorf("GET: %q, %v", content, err)
		}
	})
}

// The next page starts at the last key, whether or not the store encodes the marker like that key.
func TestMarkerEncoding(t *testing.T) {
	for _, marker := range []string{"caf%25C3", "caf%C3"} {
		against(t, func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, "<ListVersionsResult><EncodingType>url</EncodingType><IsTruncated>true</IsTruncated>"+
				"<NextKeyMarker>%s</NextKeyMarker><Version><Key>caf%%25C3</Key></Version></ListVersionsResult>", marker)
		}, func(ctx context.Context, b *Bucket) {
			if page, err := b.ListVersions(ctx, "", "", ""); page.NextKey != "caf%C3" || err != nil {
				t.Errorf("marker %s: %q, %v", marker, page.NextKey, err)
			}
		})
	}
}
