package auth

import (
	"crypto/hmac"
	"crypto/sha1"
	"encoding/base64"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"
	"pgregory.net/rapid"
)

// v2Time is the day of the examples of "Signing and Authenticating REST Requests" in the S3 developer guide.
var v2Time = time.Date(2007, 3, 27, 19, 40, 0, 0, time.UTC)

func v2Verifier(allowed SigV2Mode) *Verifier {
	v := docVerifier()
	v.V2 = allowed
	return v
}

// signV2 returns the signature of a string to sign.
func signV2(text string) string {
	h := hmac.New(sha1.New, []byte(docSecret))
	h.Write([]byte(text))
	return base64.StdEncoding.EncodeToString(h.Sum(nil))
}

// linkV2 is the URL that signs a text for an hour.
func linkV2(method, path, query, rest string) *Request {
	end := strconv.FormatInt(v2Time.Add(time.Hour).Unix(), 10)
	return &Request{
		Method: method,
		Path:   path,
		Header: map[string][]string{},
		Query: query + "&AWSAccessKeyId=" + string(docKey) + "&Expires=" + end + "&Signature=" +
			EscapeQuery(signV2(method+"\n\n\n"+end+"\n"+rest)),
	}
}

func TestDocumentedV2Examples(t *testing.T) {
	for _, c := range []struct {
		name string
		r    Request
		date string
		sum  string
	}{
		{
			name: "get",
			r:    Request{Method: "GET", HostBucket: "johnsmith", Path: "/photos/puppy.jpg"},
			date: "Tue, 27 Mar 2007 19:36:42 +0000",
			sum:  "bWq2s1WEIj+Ydj0vQ697zp+IXMU=",
		},
		{
			name: "put",
			r: Request{
				Method:     "PUT",
				HostBucket: "johnsmith",
				Path:       "/photos/puppy.jpg",
				Header:     map[string][]string{"Content-Type": {"image/jpeg"}},
			},
			date: "Tue, 27 Mar 2007 21:15:45 +0000",
			sum:  "MyyxeRY7whkBe+bq8fHCL/2kKUg=",
		},
		{
			name: "list",
			r: Request{
				Method:     "GET",
				HostBucket: "johnsmith",
				Path:       "/",
				Query:      "prefix=photos&max-keys=50&marker=puppy",
			},
			date: "Tue, 27 Mar 2007 19:42:41 +0000",
			sum:  "htDYFYduRNen8P9ZfE/s9SuKy0U=",
		},
		{
			name: "sub-resource",
			r:    Request{Method: "GET", Path: "/johnsmith/", Query: "acl"},
			date: "Tue, 27 Mar 2007 19:44:46 +0000",
			sum:  "c2WLPFtWHVgbEmeEG93a4cG37dM=",
		},
		{
			name: "upload",
			r: Request{
				Method:     "PUT",
				HostBucket: "static.johnsmith.net",
				Path:       "/db-backup.dat.gz",
				Header: map[string][]string{
					"X-Amz-Acl":                    {"public-read"},
					"Content-Type":                 {"application/x-download"},
					"Content-Md5":                  {"4gJE4saaMU4BqNR0kLY+lw=="},
					"X-Amz-Meta-Checksumalgorithm": {"crc32"},
					"X-Amz-Meta-Reviewedby":        {"joe@johnsmith.net", "jane@johnsmith.net"},
					"X-Amz-Meta-Filechecksum":      {"0x02661779"},
					"Content-Encoding":             {"gzip"},
				},
			},
			date: "Tue, 27 Mar 2007 21:06:08 +0000",
			sum:  "ilyl83RwaSoYIEdixDQcA4OnAnc=",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.r.Header == nil {
				c.r.Header = map[string][]string{}
			}
			c.r.Header["Date"] = []string{c.date}
			c.r.Header["Authorization"] = []string{"AWS " + string(docKey) + ":" + c.sum}
			at, _ := time.Parse(time.RFC1123Z, c.date)
			v, err := v2Verifier(SigV2All).Verify(&c.r, at, docLookup)
			if err != nil || v.Key != docKey || v.Mechanism != ByHeader || !v.At.Equal(at) {
				t.Fatalf("%+v, %v", v, err)
			}
			if _, err := v2Verifier(SigV2Links).Verify(&c.r, at, docLookup); !errors.Is(err, ErrUnsupportedMechanism) ||
				!strings.Contains(err.Error(), `s3.signature_v2 = "all"`) {
				t.Errorf("a header with only links allowed: %v", err)
			}
		})
	}
	link := &Request{
		Method:     "GET",
		HostBucket: "johnsmith",
		Path:       "/photos/puppy.jpg",
		Query: "AWSAccessKeyId=" + string(docKey) +
			"&Signature=NpgCjnDzrM%2BWFzoENXmpNDUsSn8%3D&Expires=1175139620",
	}
	v, err := v2Verifier(SigV2Links).Verify(link, v2Time, docLookup)
	if err != nil || v.Mechanism != ByQuery {
		t.Errorf("%+v, %v", v, err)
	}
	if _, err := v2Verifier(SigV2None).Verify(link, v2Time, docLookup); !errors.Is(err, ErrUnsupportedMechanism) {
		t.Errorf("none allowed: %v", err)
	}
}

func TestValidPresignedURLsV2(t *testing.T) {
	for name, r := range map[string]*Request{
		"plain":   linkV2("GET", "/b/k", "", "/b/k"),
		"escapes": linkV2("GET", "/b/a%20%2Fb+c", "", "/b/a%20%2Fb+c"),
		"override": linkV2("GET", "/b/k", "response-content-type=text%2Fplain",
			"/b/k?response-content-type=text/plain"),
		"file name with &": linkV2("GET", "/b/k", "response-content-disposition=a%26b",
			"/b/k?response-content-disposition=a&b"),
		"part": linkV2("PUT", "/b/k", "uploadId=u&partNumber=2", "/b/k?partNumber=2&uploadId=u"),
		"metadata in the query": linkV2("PUT", "/b/k", "x-amz-meta-b=2&x-amz-acl=private&content-type=a",
			"x-amz-acl:private\nx-amz-meta-b:2\n/b/k"),
	} {
		if _, err := v2Verifier(SigV2Links).Verify(r, v2Time, docLookup); err != nil {
			t.Errorf("%s: %v", name, explain(err))
		}
	}
	r := linkV2("PUT", "/b/k", "x-amz-meta-b=2", "x-amz-meta-b:2\n/b/k")
	r.Header["X-Amz-Meta-B"] = []string{"2"}
	if _, err := v2Verifier(SigV2Links).Verify(r, v2Time, docLookup); err != nil {
		t.Errorf("metadata in query and header: %v", err)
	}
}

// TestInvalidPresignedURLsV2 tries to turn a presigned URL into a different request, and to use URLs that
// Version 2 cannot make safe.
func TestInvalidPresignedURLsV2(t *testing.T) {
	good := func() *Request {
		return linkV2("GET", "/b/k", "x-amz-meta-a=1&x-amz-meta-b=2&versionId=1",
			"x-amz-meta-a:1\nx-amz-meta-b:2\n/b/k?versionId=1")
	}
	for _, c := range []badCase{
		{
			name:  "method",
			spoil: func(r *Request) { r.Method = "DELETE" },
			kind:  ErrSignature,
			code:  "SignatureDoesNotMatch",
		},
		{name: "key", spoil: func(r *Request) { r.Path = "/b/k2" }, kind: ErrSignature, code: "SignatureDoesNotMatch"},
		{
			name:  "bucket",
			spoil: func(r *Request) { r.HostBucket = "c" },
			kind:  ErrSignature,
			code:  "SignatureDoesNotMatch",
		},
		{
			name:  "version",
			spoil: query("versionId=1", "versionId=2"),
			kind:  ErrSignature,
			code:  "SignatureDoesNotMatch",
		},
		{name: "version dropped", spoil: query("versionId=1&", ""), kind: ErrSignature, code: "SignatureDoesNotMatch"},
		{
			name:  "sub-resource",
			spoil: query("versionId", "acl&versionId"),
			kind:  ErrSignature,
			code:  "SignatureDoesNotMatch",
		},
		{
			name:  "override",
			spoil: query("versionId", "response-content-type=text/html&versionId"),
			kind:  ErrSignature,
			code:  "SignatureDoesNotMatch",
		},
		{
			name:  "header",
			spoil: head("X-Amz-Copy-Source", "/b/other"),
			kind:  ErrSignature,
			code:  "SignatureDoesNotMatch",
		},
		{
			name:  "header among the parameters",
			spoil: query("versionId", "x-amz-copy-source=%2Fb%2Fother&versionId"),
			kind:  ErrSignature,
			code:  "SignatureDoesNotMatch",
		},
		{
			name:  "content type",
			spoil: head("Content-Type", "text/html"),
			kind:  ErrSignature,
			code:  "SignatureDoesNotMatch",
		},
		{
			name:  "digest",
			spoil: head("Content-Md5", "1B2M2Y8AsgTpgAmY7PhCfg=="),
			kind:  ErrSignature,
			code:  "SignatureDoesNotMatch",
		},
		{
			name:  "header that differs from its parameter",
			spoil: head("X-Amz-Meta-A", "2"),
			kind:  ErrMalformedURI,
			code:  "InvalidURI",
		},
		{
			name:  "two headers in one value",
			spoil: query("-a=1&x-amz-meta-b=2", "-a=1%0Ax-amz-meta-b:2"),
			kind:  ErrMalformedURI,
			code:  "InvalidURI",
		},
		{
			name:  "value in the name",
			spoil: query("x-amz-meta-a=1", "x-amz-meta-a:1="),
			kind:  ErrMalformedURI,
			code:  "InvalidURI",
		},
		{
			name:  "unsigned operation",
			spoil: query("versionId", "attributes&versionId"),
			kind:  ErrUnsignedParameter,
			code:  "AccessDenied",
		},
		{
			name:  "unsigned parameter",
			spoil: query("versionId", "max-parts=1&versionId"),
			kind:  ErrUnsignedParameter,
			code:  "AccessDenied",
		},
		{
			name:  "later end",
			spoil: query("Expires=11750", "Expires=11751"),
			kind:  ErrSignature,
			code:  "SignatureDoesNotMatch",
		},
		{
			name:  "no end",
			spoil: query("Expires=", "Y="),
			kind:  ErrMalformedAuthorization,
			code:  "AuthorizationQueryParametersError",
		},
		{
			name:  "end twice",
			spoil: query("Expires=", "Expires=9999999999&Expires="),
			kind:  ErrMalformedAuthorization,
			code:  "AuthorizationQueryParametersError",
		},
		{
			name:  "signature",
			spoil: query("Signature=", "Signature=x"),
			kind:  ErrMalformedAuthorization,
			code:  "AuthorizationQueryParametersError",
		},
		{name: "unknown key", spoil: query("AKIA", "AKIB"), kind: ErrUnknownKey, code: "InvalidAccessKeyId"},
		{
			name:  "token",
			spoil: query("versionId", "x-amz-security-token=t&versionId"),
			kind:  ErrSessionToken,
			code:  "InvalidToken",
		},
		{
			name:  "header as well",
			spoil: head("Authorization", "AWS "+string(docKey)+":x"),
			kind:  ErrTwoMechanisms,
			code:  "InvalidArgument",
		},
		{
			name:  "signed chunks",
			spoil: head("X-Amz-Content-Sha256", modeNames[SignedChunks]),
			kind:  ErrMalformedContentSHA256,
			code:  "InvalidArgument",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := good()
			c.spoil(r)
			v, err := v2Verifier(SigV2All).Verify(r, v2Time, docLookup)
			var e *Error
			if !errors.Is(err, c.kind) || !errors.As(err, &e) || e.Code() != c.code || v.Key != "" {
				t.Fatalf("got %+v, %v, want kind %q, code %s", v, err, c.kind, c.code)
			}
		})
	}
	if _, err := v2Verifier(SigV2Links).Verify(good(), v2Time.Add(2*time.Hour), docLookup); !errors.Is(err,
		ErrExpired) {
		t.Errorf("after its end: %v", err)
	}
	for _, r := range []*Request{
		linkV2("GET", "/b", "prefix=a", "/b"), linkV2("GET", "/b/", "", "/b/"), linkV2("GET", "/", "", "/"),
		linkV2("GET", "/b%2Fk", "", "/b%2Fk"),
	} {
		if _, err := v2Verifier(SigV2All).Verify(r, v2Time, docLookup); !errors.Is(err, ErrUnsignedParameter) {
			t.Errorf("a link to %s: %v", r.Path, err)
		}
	}
	split := linkV2("GET", "/b/k", "response-expires=1%26versionId=2", "/b/k?response-expires=1&versionId=2")
	if _, err := v2Verifier(SigV2All).Verify(split, v2Time, docLookup); !errors.Is(err, ErrMalformedURI) {
		t.Errorf("a value that reads as another parameter: %v", err)
	}
}

// TestPresignedURLLifetimeV2 checks that, as with Version 4, a presigned URL is valid for at most seven days.
func TestPresignedURLLifetimeV2(t *testing.T) {
	end := v2Time.Add(time.Hour) // of linkV2
	for ahead, want := range map[time.Duration]error{
		ExpiresMax:               nil,
		ExpiresMax + time.Second: ErrMalformedAuthorization,
	} {
		_, err := v2Verifier(SigV2Links).Verify(linkV2("GET", "/b/k", "", "/b/k"), end.Add(-ahead), docLookup)
		if !errors.Is(err, want) {
			t.Errorf("%v before its end: %v, want %v", ahead, err, want)
		}
	}
}

func TestDatesV2(t *testing.T) {
	for _, c := range []struct {
		header, date string
		kind         error
	}{
		{header: "Date", date: "Tue, 27 Mar 2007 19:40:00 GMT", kind: nil},
		{header: "X-Amz-Date", date: "Tue, 27 Mar 2007 19:40:00 +0000", kind: nil},
		{header: "X-Amz-Date", date: "20070327T194000Z", kind: nil},
		{header: "Date", date: "Tue, 27 Mar 2007 19:20:00 GMT", kind: ErrSkew},
		{header: "Date", date: "1175024202", kind: ErrMalformedDate}, // a link's end is no date
		{header: "X-Other", date: "", kind: ErrMissingDate},
	} {
		text := "GET\n\n\n" + c.date + "\n/b/k"
		if c.header == "X-Amz-Date" {
			text = "GET\n\n\n\nx-amz-date:" + c.date + "\n/b/k"
		}
		r := &Request{
			Method: "GET",
			Path:   "/b/k",
			Header: map[string][]string{
				c.header:        {c.date},
				"Authorization": {"AWS " + string(docKey) + ":" + signV2(text)},
			},
		}
		if _, err := v2Verifier(SigV2All).Verify(r, v2Time, docLookup); !errors.Is(err, c.kind) {
			t.Errorf("%s %q: %v", c.header, c.date, err)
		}
	}
}

// TestMinioSignsV2 verifies requests signed by an independent implementation.
func TestMinioSignsV2(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		text := rapid.StringOfN(rapid.RuneFrom([]rune("aZ09-._~ +%=&?#:;,é")), 1, 12, -1)
		key := EscapePath(text.Draw(t, "key"))
		link, err := http.NewRequest("GET", "http://localhost:3900/bucket/"+key+"?versionId=1", nil)
		if err != nil {
			t.Fatal(err)
		}
		header := link.Clone(t.Context())
		header.Header.Set("X-Amz-Meta-Name", "a b")
		for _, r := range []*http.Request{
			signer.PreSignV2(*link, string(docKey), string(docSecret), 60, false),
			signer.SignV2(*header, string(docKey), string(docSecret), false),
		} {
			if _, err := v2Verifier(SigV2All).Verify(fromHTTP(r), time.Now(), docLookup); err != nil {
				t.Fatal(explain(err))
			}
		}
	})
}

func TestFormsV2(t *testing.T) {
	const policy = `{"expiration": "2015-12-30T12:00:00Z", "conditions": [{"bucket": "sigv4examplebucket"},
		["starts-with", "$key", "user/"]]}`
	document := base64.StdEncoding.EncodeToString([]byte(policy))
	form := Form{{"key", "user/${filename}"}, {"policy", document}, {"AWSAccessKeyId", string(docKey)},
		{"signature", signer.PostPresignSignatureV2(document, string(docSecret))}}
	verify := func(f Form, allowed SigV2Mode) error {
		v, err := v2Verifier(allowed).VerifyPost(f, "sigv4examplebucket", "user/a", postTime, docLookup)
		if err == nil && (v.Key != docKey || v.Mechanism != ByForm || v.Policy.SizeMax != -1) {
			t.Errorf("%+v", v)
		}
		return err
	}
	if err := verify(form, SigV2Links); err != nil {
		t.Error(err)
	}
	if err := verify(form, SigV2None); !errors.Is(err, ErrUnsupportedMechanism) {
		t.Errorf("none allowed: %v", err)
	}
	for name, bad := range map[string]struct {
		field FormField
		kind  error
	}{
		"signature":     {field: FormField{"signature", signV2("x")}, kind: ErrSignature},
		"no signature":  {field: FormField{"signature", ""}, kind: ErrMalformedAuthorization},
		"another field": {field: FormField{"acl", "public-read"}, kind: ErrPolicyViolated},
		"unknown key":   {field: FormField{"AWSAccessKeyId", "x"}, kind: ErrUnknownKey},
		"other policy":  {field: FormField{"policy", "e30="}, kind: ErrSignature},
	} {
		f := append(Form{bad.field}, slices.DeleteFunc(slices.Clone(form), func(f FormField) bool {
			return f.Name == bad.field.Name
		})...)
		if err := verify(f, SigV2Links); !errors.Is(err, bad.kind) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
