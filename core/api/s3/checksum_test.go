package s3_test

import (
	"fmt"
	"strings"
	"testing"

	"granary/core/api/s3/internal/request"
	"granary/core/s3/auth"
	"granary/core/store/object"
	"granary/sim/testtier"
)

// upload makes an object of parts, each sent with a checksum unless sent is none.
func (w *world) upload(key string, sent auth.Algorithm, numbers []int, parts []string, headers ...string) {
	w.t.Helper()
	_, body := w.must(200, ask{method: "POST", target: "/bucket/" + key + "?uploads", headers: headers})
	_, id, _ := strings.Cut(body, "<UploadId>")
	id, _, _ = strings.Cut(id, "<")
	upload, list := "/bucket/"+key+"?uploadId="+id, ""
	for i, data := range parts {
		part := ask{method: "PUT", target: fmt.Sprintf("%s&partNumber=%d", upload, numbers[i]), body: data}
		if sent != auth.NoAlgorithm {
			part.headers = []string{sent.HeaderName() + ": " + checksum(sent, data)}
		}
		w.must(200, part)
		list += fmt.Sprintf("<Part><PartNumber>%d</PartNumber><ETag>%s</ETag></Part>", numbers[i], md5Of(data))
	}
	w.must(200, ask{
		method: "POST",
		target: upload,
		body:   "<CompleteMultipartUpload>" + list + "</CompleteMultipartUpload>",
	})
}

// whole checks that an object has a checksum of its whole content.
func (w *world) whole(key, data string, a auth.Algorithm) {
	w.t.Helper()
	resp, _ := w.must(200, ask{
		method:  "HEAD",
		target:  "/bucket/" + key,
		headers: []string{"X-Amz-Checksum-Mode: ENABLED"},
	})
	sum, typ := resp.Header.Get(a.HeaderName()), resp.Header.Get("X-Amz-Checksum-Type")
	if sum != checksum(a, data) || typ != request.FullObject {
		w.t.Errorf("%s: %v %q of type %q", key, a, sum, typ)
	}
}

// TestDefaultChecksum checks that an object gets a full-object checksum if the client requests none,
// regardless of its parts' checksums.
func TestDefaultChecksum(t *testing.T) {
	w := newWorld(t)
	resp, _ := w.must(200, ask{method: "PUT", target: "/bucket/plain", body: "x"})
	if got := resp.Header.Get(request.DefaultChecksum.HeaderName()); got != checksum(request.DefaultChecksum, "x") {
		t.Errorf("a PUT answered %q", got)
	}
	w.whole("plain", "x", request.DefaultChecksum)
	w.must(200, ask{
		method:  "PUT",
		target:  "/bucket/plain",
		body:    "x",
		headers: []string{"X-Amz-Checksum-Algorithm: SHA1"},
	})
	w.whole("plain", "x", auth.SHA1)
	parts := []string{strings.Repeat("x", object.PartSizeMin), "end"}
	for _, sent := range []auth.Algorithm{auth.NoAlgorithm, auth.CRC32, auth.CRC64NVME, auth.SHA256} {
		w.upload("parts", sent, []int{1, 2}, parts)
		w.whole("parts", parts[0]+parts[1], request.DefaultChecksum)
	}
}

// TestCopiedChecksum checks that a copy gets a full-object checksum even if its source has a composite
// checksum.
func TestCopiedChecksum(t *testing.T) {
	testtier.SkipSlow(t)
	w := newWorld(t)
	parts := []string{strings.Repeat("x", object.PartSizeMin), "end"}
	for a := range auth.Algorithms {
		w.upload("parts", a, []int{1, 2}, parts, "X-Amz-Checksum-Algorithm: "+a.String())
		_, body := w.must(200, ask{
			method:  "PUT",
			target:  "/bucket/copy",
			headers: []string{"X-Amz-Copy-Source: bucket/parts"},
		})
		if want := checksum(a, parts[0]+parts[1]) + "<"; !strings.Contains(body, want) {
			t.Errorf("%v: no %s in %s", a, want, body)
		}
		w.whole("copy", parts[0]+parts[1], a)
	}
}

// Clients that download in parts verify each part, whatever the type of the object's checksum.
func TestPartIsReturnedWithItsChecksum(t *testing.T) {
	for _, typ := range []string{"COMPOSITE", "FULL_OBJECT"} {
		w := newWorld(t)
		parts := []string{strings.Repeat("a", 5<<20), "second"}
		w.upload("big", auth.CRC32C, []int{1, 2}, parts, "X-Amz-Checksum-Algorithm: CRC32C",
			"X-Amz-Checksum-Type: "+typ)
		resp, _ := w.must(206, ask{
			method:  "GET",
			target:  "/bucket/big?partNumber=2",
			headers: []string{"X-Amz-Checksum-Mode: ENABLED"},
		})
		if got, want := resp.Header.Get(auth.CRC32C.HeaderName()), checksum(auth.CRC32C, parts[1]); got != want {
			t.Errorf("%s: the checksum of part 2 is %q, want %q", typ, got, want)
		}

		w.upload("single", auth.CRC32C, []int{1}, parts[1:], "X-Amz-Checksum-Algorithm: CRC32C",
			"X-Amz-Checksum-Type: "+typ)
		first, second := checksum(auth.CRC32C, parts[0]), checksum(auth.CRC32C, parts[1])
		for _, c := range []struct{ method, key, span, mode, want string }{
			{"HEAD", "big", "0-5242879", "ENABLED", first},
			{"GET", "big", "5242880-", "ENABLED", second},
			{"GET", "big", "5242880-9999999", "ENABLED", second},
			{"GET", "big", "-6", "ENABLED", second},
			{"GET", "single", "0-5", "ENABLED", second},
			{"HEAD", "big", "-6", "", ""},
			{"HEAD", "big", "1-5242880", "ENABLED", ""},
			{"GET", "big", "5242880-5242884", "ENABLED", ""},
		} {
			headers := []string{"Range: bytes=" + c.span, "X-Amz-Checksum-Mode: " + c.mode}
			resp, _ := w.must(206, ask{method: c.method, target: "/bucket/" + c.key, headers: headers})
			if got := resp.Header.Get(auth.CRC32C.HeaderName()); got != c.want {
				t.Errorf("%s, %+v: the checksum is %q", typ, c, got)
			}
			if c.key == "big" && resp.Header.Get("X-Amz-Checksum-Type") == request.FullObject {
				t.Errorf("%s, %+v: a part's checksum is presented as the object's", typ, c)
			}
		}
	}
}
