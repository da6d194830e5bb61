package outside

import (
	"crypto/md5"
	"encoding/hex"
	"encoding/xml"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
)

// Store is a minimal S3 store without versioning, tags or authentication, for use as a replication destination. It
// keeps the headers and ETag of each object, but not its content. Every bucket exists. The zero value is empty.
type Store struct {
	objects map[string]http.Header // by bucket/key
	uploads []*upload              // by ID; nil once completed or aborted
}

type upload struct {
	header http.Header
	parts  map[int]storedPart
}

type storedPart struct {
	sum  [md5.Size]byte
	size int
}

// ETags returns the ETag of each object of a bucket, by key.
func (s *Store) ETags(bucket string) map[string]string {
	all := map[string]string{}
	for _, path := range slices.Sorted(maps.Keys(s.objects)) {
		if key, ok := strings.CutPrefix(path, bucket+"/"); ok {
			all[key] = s.objects[path].Get("Etag")
		}
	}
	return all
}

// ServeHTTP implements http.Handler. Listings are always empty.
func (s *Store) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil || int64(len(body)) != r.ContentLength {
		panic(http.ErrAbortHandler)
	}
	path, query := strings.TrimPrefix(r.URL.Path, "/"), r.URL.Query()
	switch {
	case query.Has("list-type"):
		fmt.Fprint(w, "<ListBucketResult/>")
	case query.Has("uploads"):
		s.uploads = append(s.uploads, &upload{r.Header, map[int]storedPart{}})
		fmt.Fprintf(w, "<InitiateMultipartUploadResult><UploadId>%d</UploadId></InitiateMultipartUploadResult>",
			len(s.uploads)-1)
	case query.Has("uploadId"):
		s.serveUpload(w, r, path, body)
	case len(query) > 0:
		w.WriteHeader(http.StatusNotImplemented)
	case r.Method == http.MethodPut:
		w.Header().Set("Etag", fmt.Sprintf("%x", md5.Sum(body)))
		s.putObject(path, r.Header, w.Header().Get("Etag"), len(body))
	case r.Method == http.MethodDelete:
		delete(s.objects, path)
	case s.objects[path] == nil:
		writeNoSuchKey(w)
	default:
		maps.Copy(w.Header(), s.objects[path])
	}
}

// writeNoSuchKey answers as MinIO does, whose error code is also in a response to HEAD.
func writeNoSuchKey(w http.ResponseWriter) {
	w.Header().Set("X-Minio-Error-Code", "NoSuchKey")
	w.WriteHeader(http.StatusNotFound)
}

func (s *Store) putObject(path string, h http.Header, etag string, size int) {
	if s.objects == nil {
		s.objects = map[string]http.Header{}
	}
	s.objects[path] = h.Clone()
	s.objects[path].Set("Etag", etag)
	s.objects[path].Set("Content-Length", strconv.Itoa(size))
}

// serveUpload handles the requests on an existing multipart upload.
func (s *Store) serveUpload(w http.ResponseWriter, r *http.Request, path string, body []byte) {
	id, _ := strconv.Atoi(r.URL.Query().Get("uploadId"))
	up := s.uploads[id]
	switch {
	case up == nil:
		w.WriteHeader(http.StatusNotFound)
	case r.Method == http.MethodPut:
		n, _ := strconv.Atoi(r.URL.Query().Get("partNumber"))
		part := storedPart{md5.Sum(body), len(body)}
		up.parts[n] = part
		w.Header().Set("Etag", hex.EncodeToString(part.sum[:]))
	case r.Method == http.MethodGet:
		fmt.Fprint(w, "<ListPartsResult/>")
	case r.Method == http.MethodDelete:
		s.uploads[id] = nil
	default:
		var doc struct{ Part []struct{ PartNumber int } }
		if xml.Unmarshal(body, &doc) != nil {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		var sums []byte
		size := 0
		for _, p := range doc.Part {
			part := up.parts[p.PartNumber]
			sums, size = append(sums, part.sum[:]...), size+part.size
		}
		s.uploads[id] = nil
		s.putObject(path, up.header, fmt.Sprintf("%x-%d", md5.Sum(sums), len(doc.Part)), size)
		fmt.Fprint(w, "<CompleteMultipartUploadResult/>")
	}
}
