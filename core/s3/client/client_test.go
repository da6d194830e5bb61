package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/rt"
	"granary/sim/outside"
	"granary/sim/sched"
)

// against runs f with a bucket of a store that answers by a handler.
func against(t *testing.T, h http.HandlerFunc, f func(ctx context.Context, b *Bucket)) {
	t.Helper()
	s := sched.New(sched.Options{Seed: 1})
	t.Cleanup(s.Stop)
	env := s.NewEnv(rt.NodeID{1}, "a")
	env.Go("test", func() {
		f(env.Background(), &Bucket{
			Env:      env,
			HTTP:     outside.Servers{"other:1": h}.Client(env),
			Endpoint: "http://other:1",
			Name:     "b",
			Key:      "GK",
			Secret:   "secret",
		})
	})
	if err := s.Run(time.Hour); err != nil {
		t.Fatal(err)
	}
}

// TestPutVerifiesDigest checks that an upload is verified by its MD5, or by its CRC-64/NVME if the ETag is
// not an MD5.
func TestPutVerifiesDigest(t *testing.T) {
	for _, tt := range []struct {
		header, value string
		err           error
	}{
		{header: "ETag", value: `"9dd4e461268c8034f5c8564e155c67a6"`, err: nil},
		{header: "X-Amz-Checksum-Crc64nvme", value: "Lb1nAmRU5LE=", err: nil},
		{header: "ETag", value: `"0cc175b9c0f1b6a831c399e269772661"`, err: ErrUnconfirmed},
	} {
		against(t, func(w http.ResponseWriter, r *http.Request) {
			if body, err := io.ReadAll(r.Body); string(body) != "x" || err != nil || r.ContentLength != 1 {
				t.Errorf("got %q, %v", body, err)
			}
			w.Header().Set(tt.header, tt.value)
		}, func(ctx context.Context, b *Bucket) {
			if _, err := b.Put(ctx, "k", nil, strings.NewReader("x"), 1); !errors.Is(err, tt.err) {
				t.Errorf("%s %s: %v, want %v", tt.header, tt.value, err, tt.err)
			}
		})
	}
}

// TestErrorResponses checks that an error names the request and the reason, even if it is sent with status
// 200.
func TestErrorResponses(t *testing.T) {
	const doc = "<Error><Code>Busy</Code><Message>later</Message></Error>"
	head := func(ctx context.Context, b *Bucket) error { _, _, err := b.Head(ctx, "k", ""); return err }
	for _, tt := range []struct {
		status int
		body   string
		do     func(context.Context, *Bucket) error
		want   string
	}{
		{
			status: 503,
			body:   doc,
			do:     func(ctx context.Context, b *Bucket) error { return b.Delete(ctx, "k", "") },
			want:   `DELETE "k": status 503: Busy: later`,
		},
		{
			status: 200,
			body:   doc,
			do:     func(ctx context.Context, b *Bucket) error { return b.CompleteUpload(ctx, "k", "u", nil, nil) },
			want:   `POST "k": status 200: Busy: later`,
		},
		{status: 404, do: head, want: `HEAD "k": status 404`},
		{
			status: 503,
			body:   "<Error><Op>x</Op><Status>404</Status></Error>",
			do:     func(ctx context.Context, b *Bucket) error { return b.Delete(ctx, "k", "") },
			want:   `DELETE "k": status 503`,
		},
		{status: 301, do: head, want: `HEAD "k": status 301: http://elsewhere/`},
	} {
		against(t, func(w http.ResponseWriter, r *http.Request) {
			if tt.status == 301 {
				w.Header().Set("Location", "http://elsewhere/")
			}
			w.WriteHeader(tt.status)
			fmt.Fprint(w, tt.body)
		}, func(ctx context.Context, b *Bucket) {
			if err := tt.do(ctx, b); err == nil || err.Error() != tt.want {
				t.Errorf("%v, want %s", err, tt.want)
			} else if IsNotFound(err) != (tt.status == 404) || IsPermanentError(err) != (tt.status == 404) {
				t.Errorf("%v is of the wrong kind", err)
			}
		})
	}
}

// TestListVersions checks that versions and delete markers are returned in document order.
func TestListVersions(t *testing.T) {
	against(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.RawQuery != "encoding-type=url&key-marker=a%20b&prefix=a&version-id-marker=v9&versions=" {
			t.Errorf("asked for %s", r.URL.RawQuery)
		}
		fmt.Fprint(w, `<ListVersionsResult><EncodingType>url</EncodingType><IsTruncated>true</IsTruncated>`+
			`<NextKeyMarker>a%2Bb</NextKeyMarker><NextVersionIdMarker>v1</NextVersionIdMarker>`+
			`<Version><Key>a+b</Key><VersionId>v3</VersionId><ETag>"00"</ETag><Size>7</Size></Version>`+
			`<DeleteMarker><Key>a%2Bb</Key><VersionId>v2</VersionId></DeleteMarker>`+
			`<Version><Key>a%2Bb</Key><VersionId>v1</VersionId></Version></ListVersionsResult>`)
	}, func(ctx context.Context, b *Bucket) {
		page, err := b.ListVersions(ctx, "a", "a b", "v9")
		got := fmt.Sprint(page.NextKey, page.NextVersion, err)
		for _, v := range page.Versions {
			got += fmt.Sprint("|", v.Key, v.VersionId, v.ETag, v.Size, v.IsDeleteMarker())
		}
		if want := "a+bv1<nil>|a bv3007 false|a+bv20 true|a+bv10 false"; got != want {
			t.Errorf("%s, want %s", got, want)
		}
	})
}

// TestMultipartETag compares with the ETag that S3 computes for two parts.
func TestMultipartETag(t *testing.T) {
	parts := []Part{{ETag: "0cc175b9c0f1b6a831c399e269772661"},
		{ETag: "92eb5ffee6ae2fec3ad71c777531578f"}}
	if got, want := MultipartETag(parts), "96e024ba2074fe77e8e965ba43a704be-2"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

// TestGet checks that a response that does not match the requested range is rejected.
func TestGet(t *testing.T) {
	against(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Range") != "bytes=1-2" || r.Header.Get("If-Match") != `"e"` {
			t.Errorf("asked with %v", r.Header)
		}
		w.Header().Set("Content-Length", "4") // the store ignores the range
		fmt.Fprint(w, "0123")
	}, func(ctx context.Context, b *Bucket) {
		err := b.GetRange(ctx, &Version{Key: "k", ETag: "e"}, 1, 2, func(io.Reader) error { return nil })
		if !errors.Is(err, ErrLength) {
			t.Errorf("%v, want %v", err, ErrLength)
		}
	})
}
