package e2e

import (
	"bytes"
	"crypto/md5"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/proctest"
	"granary/bench/parallel"
)

// The object size and key counts used with every client.
const (
	bigSize    = 64 << 20
	listedKeys = 1500
	listPage   = 1000
)

const (
	minioBucket    = "minio-go"
	restartTestKey = "kept until the next start"
)

var restartTestContent = content.Content{ID: 1, Size: 3<<20 + 17}

// checkMinioClient tests minio-go on one node, and leaves an object for checkRestart.
func checkMinioClient(t *proctest.T, c *cluster.Cluster) {
	client := t.Get(c.S3Client(0))
	t.Must(client.MakeBucket(t.Context(), minioBucket, minio.MakeBucketOptions{Region: cluster.Region}))
	putAndVerify(t, client, restartTestKey, restartTestContent, true)
	putAndVerify(t, client, "big", content.Content{ID: 2, Size: bigSize}, true)
	putAndVerify(t, client, "parts", content.Content{ID: 3, Size: bigSize + 1}, false)
	checkObjectFeatures(t, client)
	putManyKeys(t, client, minioBucket)
	checkListings(t, client)
	checkPresignedURLs(t, client)
	checkCORS(t, client)
	deleteAll(t, client, "list/")
}

// putAndVerify uploads a generated object, in one request if single is set, and checks that it reads back
// byte for byte.
func putAndVerify(t *proctest.T, client *minio.Core, key string, c content.Content, single bool) {
	opts := minio.PutObjectOptions{DisableMultipart: single, PartSize: 16 << 20, NumThreads: 4}
	info := t.Get(client.Client.PutObject(t.Context(), minioBucket, key, c.Reader(), c.Size, opts))
	if want := fmt.Sprintf("%x", md5.Sum(c.Bytes())); single && info.ETag != want {
		t.Errorf("the ETag of %s is %q, want the MD5 %s", key, info.ETag, want)
	}
	expectObject(t, client, minioBucket, key, c)
}

// checkObjectFeatures checks range reads, metadata, conditional GET, copy, deletion and checksums.
func checkObjectFeatures(t *proctest.T, client *minio.Core) {
	ctx, c := t.Context(), content.Content{ID: 4, Size: 2<<20 + 100}
	put := t.Get(client.PutObject(ctx, minioBucket, "details", bytes.NewReader(c.Bytes()), c.Size, "", "",
		minio.PutObjectOptions{ContentType: "text/x-details", UserMetadata: map[string]string{"Colour": "blue"}}))

	var ranged, unlessUnchanged minio.GetObjectOptions
	t.Must(ranged.SetRange(1<<20-3, 1<<20+3))
	body, info, _, err := client.GetObject(ctx, minioBucket, "details", ranged)
	if part := t.Get(io.ReadAll(t.Own(body, err))); !bytes.Equal(part, c.Bytes()[1<<20-3:1<<20+4]) {
		t.Errorf("GET of a range: %x", part)
	}
	if info.ContentType != "text/x-details" || info.UserMetadata["Colour"] != "blue" {
		t.Errorf("type %q, metadata %v", info.ContentType, info.UserMetadata)
	}
	t.Must(unlessUnchanged.SetMatchETagExcept(put.ETag))
	_, _, _, err = client.GetObject(ctx, minioBucket, "details", unlessUnchanged)
	if httpStatus(err) != http.StatusNotModified {
		t.Errorf("GET if none match: %v, want 304", err)
	}

	t.Get(client.CopyObject(ctx, minioBucket, "details", minioBucket, "details copied", nil, minio.CopySrcOptions{},
		minio.PutObjectOptions{}))
	expectObject(t, client, minioBucket, "details copied", c)
	t.Must(client.RemoveObject(ctx, minioBucket, "details", minio.RemoveObjectOptions{}))
	_, err = client.StatObject(ctx, minioBucket, "details", minio.StatObjectOptions{})
	if httpStatus(err) != http.StatusNotFound {
		t.Errorf("HEAD of what was deleted: %v, want 404", err)
	}
	checkChecksums(t, client)
}

// checkChecksums uploads with a correct and an incorrect checksum header for each algorithm, and with a
// trailing checksum.
func checkChecksums(t *proctest.T, client *minio.Core) {
	c := content.Content{ID: 5, Size: 300_000}
	for _, kind := range []minio.ChecksumType{minio.ChecksumCRC32, minio.ChecksumCRC32C, minio.ChecksumCRC64NVME,
		minio.ChecksumSHA1, minio.ChecksumSHA256} {
		put := func(sum string) error {
			_, err := client.PutObject(t.Context(), minioBucket, "sums", c.Reader(), c.Size, "", "",
				minio.PutObjectOptions{UserMetadata: map[string]string{kind.Key(): sum}})
			return err
		}
		sum := t.Get(kind.ChecksumReader(c.Reader())).Encoded()
		if err := put(sum); err != nil {
			t.Errorf("PUT with %s: %v", kind, err)
		}
		if err := put(corruptChecksum(sum)); minio.ToErrorResponse(err).Code != "BadDigest" {
			t.Errorf("PUT with a wrong %s: %v, want BadDigest", kind, err)
		}
	}
	for _, signed := range []bool{true, false} {
		c := content.Content{ID: 7, Size: 300_001}
		opts := minio.PutObjectOptions{Checksum: minio.ChecksumCRC32C, DisableContentSha256: !signed}
		t.Get(client.PutObject(t.Context(), minioBucket, "trailer", c.Reader(), c.Size, "", "", opts))
		expectObject(t, client, minioBucket, "trailer", c)
	}
	expectObject(t, client, minioBucket, "sums", c)
}

// corruptChecksum changes the first character of a checksum in base64.
func corruptChecksum(sum string) string {
	if sum[0] == 'A' {
		return "B" + sum[1:]
	}
	return "A" + sum[1:]
}

// httpStatus returns the HTTP status of an error of minio-go, 0 if it has none.
func httpStatus(err error) int { return minio.ToErrorResponse(err).StatusCode }

// putManyKeys stores listedKeys small objects in 30 folders below list/.
func putManyKeys(t *proctest.T, client *minio.Core, bucket string) {
	const workers = 8
	t.Must(parallel.Workers(workers, listedKeys, func(i int) error {
		c := content.Content{ID: uint64(i), Size: content.HeaderSize}
		_, err := client.PutObject(t.Context(), bucket, fmt.Sprintf("list/f%02d/key %04d", i%30, i), c.Reader(), c.Size,
			"", "", minio.PutObjectOptions{DisableContentSha256: true})
		return err
	}))
}

// checkListings lists the keys with both API versions and several page sizes and delimiters, and checks the
// counts and order.
func checkListings(t *proctest.T, client *minio.Core) {
	for _, c := range []struct {
		delimiter      string
		page           int
		keys, prefixes int
		pages          int
	}{{"", listPage, listedKeys, 0, 2}, {"", 77, listedKeys, 0, 20}, {"/", 7, 0, 30, 5}, {"/", 0, 0, 30, 1}} {
		for _, list := range []func(*proctest.T, *minio.Core, string, int) listResult{listV2, listV1} {
			got := list(t, client, c.delimiter, c.page)
			if len(got.keys) != c.keys || got.prefixes != c.prefixes || got.pages != c.pages {
				t.Errorf("by %q, pages of %d: %d keys, %d prefixes, %d pages, want %d, %d, %d",
					c.delimiter, c.page, len(got.keys), got.prefixes, got.pages, c.keys, c.prefixes, c.pages)
			}
			for i := 1; i < len(got.keys); i++ {
				if got.keys[i-1] >= got.keys[i] {
					t.Fatalf("%q follows %q", got.keys[i], got.keys[i-1])
				}
			}
		}
	}
}

type listResult struct {
	keys            []string
	prefixes, pages int
}

func listV2(t *proctest.T, client *minio.Core, delimiter string, page int) (l listResult) {
	for token, hasMore := "", true; hasMore; {
		r := t.Get(client.ListObjectsV2(minioBucket, "list/", "", token, delimiter, page))
		l.addPage(r.Contents, r.CommonPrefixes)
		token, hasMore = r.NextContinuationToken, r.IsTruncated
	}
	return l
}

func listV1(t *proctest.T, client *minio.Core, delimiter string, page int) (l listResult) {
	for marker, hasMore := "", true; hasMore; {
		r := t.Get(client.ListObjects(minioBucket, "list/", marker, delimiter, page))
		l.addPage(r.Contents, r.CommonPrefixes)
		marker, hasMore = r.NextMarker, r.IsTruncated
		if hasMore && marker == "" { // NextMarker is returned only with a delimiter
			marker = l.keys[len(l.keys)-1]
		}
	}
	return l
}

func (l *listResult) addPage(contents []minio.ObjectInfo, prefixes []minio.CommonPrefix) {
	l.pages++
	l.prefixes += len(prefixes)
	for _, o := range contents {
		l.keys = append(l.keys, o.Key)
	}
}

// checkPresignedURLs writes and reads an object using only presigned URLs.
func checkPresignedURLs(t *proctest.T, client *minio.Core) {
	want := content.Content{ID: 6, Size: 100_000}.Bytes()
	put := t.Get(client.PresignedPutObject(t.Context(), minioBucket, "presigned", time.Minute))
	sendExpectingOK(t, http.MethodPut, put.String(), want)
	get := t.Get(client.PresignedGetObject(t.Context(), minioBucket, "presigned", time.Minute, nil))
	expectDownload(t, get.String(), want)
}

func expectDownload(t *proctest.T, url string, want []byte) {
	if got := sendExpectingOK(t, http.MethodGet, strings.TrimSpace(url), nil); !bytes.Equal(got, want) {
		t.Errorf("the presigned URL gave %d other bytes", len(got))
	}
}

// sendExpectingOK sends a request, requires status 200, and returns the body of the response.
func sendExpectingOK(t *proctest.T, method, url string, body []byte) []byte {
	req := t.Get(http.NewRequestWithContext(t.Context(), method, url, bytes.NewReader(body)))
	resp := t.Get(http.DefaultClient.Do(req))
	defer resp.Body.Close()
	answer := t.Get(io.ReadAll(resp.Body))
	if resp.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s: %.1000s", method, resp.Status, answer)
	}
	return answer
}

// deleteAll deletes everything under a prefix by DeleteObjects.
func deleteAll(t *proctest.T, client *minio.Core, prefix string) {
	objects := client.Client.ListObjects(t.Context(), minioBucket,
		minio.ListObjectsOptions{Prefix: prefix, Recursive: true})
	for e := range client.RemoveObjects(t.Context(), minioBucket, objects, minio.RemoveObjectsOptions{}) {
		t.Errorf("delete %q: %v", e.ObjectName, e.Err)
	}
	if left := t.Get(client.ListObjectsV2(minioBucket, prefix, "", "", "", listPage)).Contents; len(left) > 0 {
		t.Errorf("%d keys are left, the first is %q", len(left), left[0].Key)
	}
}
